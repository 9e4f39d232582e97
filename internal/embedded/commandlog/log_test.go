package commandlog_test

// Goal: the errors of a log name the real cause, and no call waits for a stalled group. Method: an engine's log that never answers by
// itself.

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

// silentLog keeps the last proposal, and returns err.
type silentLog struct {
	logapi.Log
	last logapi.Proposal
	err  error
}

func (l *silentLog) Propose(p logapi.Proposal) error {
	l.last = p
	return l.err
}

// stallingCluster reports the group as stalled from its third check on.
type stallingCluster struct {
	commandlog.Cluster
	checks int
}

func (c *stallingCluster) Stalled(uint64) (is, can bool) {
	c.checks++
	return c.checks >= 3, true
}

func TestAClosedLogNamesTheCause(t *testing.T) {
	for name, c := range map[string]struct {
		kind               commandlog.Kind
		queueGone, closing bool
		want               error
	}{
		"the broker closes":           {kind: commandlog.Stored, closing: true, want: engine.ErrClosed},
		"the queue was deleted":       {kind: commandlog.Transient, queueGone: true, want: engine.ErrQueueGone},
		"an overlay is led elsewhere": {kind: commandlog.Overlay, want: engine.ErrNotLeader},
		"an overlay closes":           {kind: commandlog.Overlay, closing: true, want: engine.ErrClosed},
	} {
		env := &brokerenv.Env{LostLog: engine.ErrNotLeader}
		env.Closing.Store(c.closing)
		l := commandlog.New(env, nil, 2, c.kind)
		l.Open(&silentLog{err: engine.ErrClosed})
		l.SetQueueGone(c.queueGone)
		require.Equal(t, c.want, l.Post(machine.AppendTick), name)
	}
}

func TestACallLeavesAGroupThatStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, log := commandlog.New(&brokerenv.Env{Clock: clock.New(nil, nil)}, new(stallingCluster), 2, commandlog.Stored), new(silentLog)
		l.Open(log)
		_, pending, err := l.CallUnlessStalled(t.Context(), commandlog.Lazily, machine.AppendTick)
		require.ErrorIs(t, err, engine.ErrNoQuorum)

		log.last.Done(logapi.Answer{Code: machine.AnswerGone}, nil) // the group is back
		late, err := pending.Wait()
		require.NoError(t, err)
		require.EqualValues(t, machine.AnswerGone, late.Code)
	})
}
