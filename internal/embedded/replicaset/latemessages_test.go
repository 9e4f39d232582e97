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
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

type lostHosts struct{ direct.GroupLog }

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
		late := &LateMessages{set: setOf(env, nil, map[model.QueueID]*replica.Replica{queue: proxy})}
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

// acceptingHosts is an endingHosts that answers each proposal at once.
type acceptingHosts struct{ *endingHosts }

func (acceptingHosts) Propose(p logapi.Proposal) error { return acceptingLog{}.Propose(p) }

func TestExpectDoesNotWaitForAGroupThatStallsMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		def := model.QueueDef{ID: 7, Settings: model.Settings{Name: "q", Expires: time.Hour}.WithDefaults()}
		env := &replica.Env{Mode: parkingStalls{at: time.Now().Add(time.Second)}}
		env.Clock = clock.New(nil, nil)
		env.Routes.Store(topology.OfQueue(def))
		first := replica.New(env, replica.MetadataNumber, machine.NewGroupMachine)
		first.State.Look(func(m *machine.Machine) { m.SetRules(machine.RulesLatest) })
		first.Log.Open(acceptingLog{})
		proxy := replica.New(env, parkingGroup, machine.NewGroupMachine)
		proxy.State.Lock()
		proxy.Log.Open(acceptingHosts{&endingHosts{replies: 1, until: env.Now()}})
		proxy.State.SwitchRoleLocked()
		proxy.State.Unlock()
		queues := map[model.QueueID]*replica.Replica{def.ID: proxy}
		late := &LateMessages{set: setOf(env, first, queues)}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		err := late.Expect(ctx, env.Routes.Load(), []model.QueueID{def.ID}, env.Now()-model.Instant(time.Minute))
		require.ErrorIs(t, err, engine.ErrNoQuorum)
		require.NoError(t, ctx.Err(), "the call has waited for as long as it could")
	})
}
