package embedded

// Goal: a Raft group without a majority does not stop the forwarder. Method: a source whose log never answers.

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

type silentLog struct{ logapi.Log }

func (silentLog) Propose(logapi.Proposal) error { return nil }

type stalledMode struct{ replica.Mode }

func (stalledMode) Alone() bool { return false }

func (stalledMode) Stalled(uint64) (is, can bool) { return true, true }

func TestAMoveDoesNotWaitForItsStalledSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Broker{Env: replica.Env{Mode: stalledMode{}}}
		b.Clock = clock.New(nil, nil)
		b.Log = slog.New(slog.DiscardHandler)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m := &move{forwarder: &forwarder{broker: b}, source: replica.New(&b.Env, 2, machine.NewGroupMachine)}
		m.forwarder.Ctx = ctx
		m.source.Log.Open(silentLog{})

		m.finish()
		require.NoError(t, ctx.Err(), "the move has waited for as long as it could")
		require.True(t, m.task.shared().retryDue)
	})
}
