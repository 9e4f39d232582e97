package group

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: only commands that can wait are held back, for a bounded time and in their order. Method: a log that is stepped by hand.

// unhurried is a proposal that can wait.
type unhurried struct{ *testkit.Try }

func (unhurried) CanWait() bool { return true }

// lingering returns a leader's log with two such proposals, and the time at which it will send them.
func lingering(t *testing.T) (p *steppedLog, s *testkit.Stream, due time.Time) {
	p, s = newSteppedLog(t), testkit.NewStream(t)
	p.elect(5)
	for id := range uint64(2) { // the second does not extend the linger
		s.Open++
		require.NoError(t, p.Propose(unhurried{&testkit.Try{Of: s, ID: id + 1, Number: uint32(id + 1)}}))
		passed := time.Duration(id) * maxLinger / 2
		again, _ := p.step(p.now.Add(passed))
		require.Equal(t, maxLinger-passed, again)
		require.Empty(t, p.sent)
	}
	return p, s, p.now.Add(maxLinger)
}

func (p *steppedLog) sentOneBatchOf(commands uint32) {
	p.t.Helper()
	require.Len(p.t, p.sent, 1)
	require.Equal(p.t, commands, raftentry.ParseHeader(p.sent[0]).Commands)
	p.commit(p.sent[0])
	require.Equal(p.t, int(commands), p.m.Count())
}

func TestLingerEnds(t *testing.T) {
	t.Run("in time", func(t *testing.T) {
		p, _, due := lingering(t)
		p.step(due)
		p.sentOneBatchOf(2)
	})
	t.Run("with a command that cannot wait", func(t *testing.T) {
		p, s, due := lingering(t)
		<-p.wake
		s.Open++
		require.NoError(t, p.Propose(&testkit.Try{Of: s, ID: 3, Number: 3}))
		require.Len(t, p.wake, 1)
		p.step(due.Add(-1))
		p.sentOneBatchOf(3)
	})
	t.Run("with CatchUp", func(t *testing.T) {
		p, _, due := lingering(t)
		p.read = func(context.Context) error { return nil }
		require.NoError(t, p.CatchUp(t.Context()))
		p.step(due.Add(-1))
		p.sentOneBatchOf(2)
	})
	t.Run("with Close", func(t *testing.T) {
		p, _, due := lingering(t)
		p.closing = true
		p.step(due.Add(-1))
		p.sentOneBatchOf(2)
	})
}

func TestOnlyConcurrentCallersAreGathered(t *testing.T) {
	p, s := newSteppedLog(t), testkit.NewStream(t)
	p.elect(5)
	_, first := p.put(s, 1)
	p.commit(first)
	s.Open += 2
	require.NoError(t, p.Propose(&testkit.Try{Of: s, ID: 2, Number: 2}))
	require.False(t, p.moreLikely(), "one caller, who waits for each outcome")
	p.stepOnce()
	require.NoError(t, p.Propose(&testkit.Try{Of: s, ID: 3, Number: 3}))
	require.True(t, p.moreLikely())
}
