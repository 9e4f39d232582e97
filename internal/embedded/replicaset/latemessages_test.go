package replicaset

// Goal: the forwarder and the scheduler, which serve all queues, do not wait for the hosts of one. Method: a proxy whose hosts never reply.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

type lostHosts struct{ engine.Asker }

func (lostHosts) Reachable() bool { return false }

func (lostHosts) Ask(ctx context.Context, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, engine.ErrNoQuorum
}

type stallingMode struct {
	replica.Mode
	stalled bool
}

func (*stallingMode) Alone() bool { return false }

func (m *stallingMode) Stalled(uint64) (is, can bool) { return m.stalled, true }

func TestExpiredDoesNotWaitForLostHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queue = 7
		mode := new(stallingMode)
		env := &replica.Env{Mode: mode}
		env.Clock = clock.New(nil, nil)
		proxy := replica.New(env, 2, machine.NewGroupMachine)
		proxy.State.Lock()
		proxy.Log.Open(lostHosts{})
		proxy.State.SwitchRoleLocked()
		proxy.State.Unlock()
		late := &LateMessages{set: &Set{env: env, SeparateLogs: true, queues: map[model.QueueID]*replica.Replica{queue: proxy}}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		_, err := late.Expired(ctx, queue)
		require.ErrorIs(t, err, engine.ErrNoQuorum)
		require.NoError(t, ctx.Err(), "the call has waited for as long as it could")

		mode.stalled = true
		began := time.Now()
		_, err = late.Expired(ctx, queue)
		require.ErrorIs(t, err, engine.ErrNoQuorum)
		require.Zero(t, time.Since(began), "each dead letter would cost a timeout")
	})
}
