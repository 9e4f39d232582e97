package replicate

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: only commands that can wait are held back, for a bounded time and in their order. Method: a log that is stepped by hand.

// patient is a proposal that can wait.
type patient struct{ *try }

func (patient) CanWait() bool { return true }

// lingering returns a leader's log with two such proposals, and the time at which it will send them.
func lingering(t *testing.T) (p *puppet, s *stream, due time.Time) {
	p, s = newPuppet(t), newStream(t)
	p.elect(5)
	for id := range uint64(2) { // the second does not extend the linger
		s.open++
		require.NoError(t, p.Propose(patient{&try{of: s, id: id + 1, number: uint32(id + 1)}}))
		passed := time.Duration(id) * maxLinger / 2
		again, _ := p.step(p.now.Add(passed))
		require.Equal(t, maxLinger-passed, again)
		require.Empty(t, p.sent)
	}
	return p, s, p.now.Add(maxLinger)
}

func (p *puppet) sentOneBatchOf(commands uint32) {
	p.t.Helper()
	require.Len(p.t, p.sent, 1)
	require.Equal(p.t, commands, parseHeader(p.sent[0]).commands)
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
		s.open++
		require.NoError(t, p.Propose(&try{of: s, id: 3, number: 3}))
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

func TestOnlyACrowdIsGathered(t *testing.T) {
	p, s := newPuppet(t), newStream(t)
	p.elect(5)
	_, first := p.put(s, 1)
	p.commit(first)
	s.open += 2
	require.NoError(t, p.Propose(&try{of: s, id: 2, number: 2}))
	require.False(t, p.crowded(), "one caller, who waits for each outcome")
	p.look()
	require.NoError(t, p.Propose(&try{of: s, id: 3, number: 3}))
	require.True(t, p.crowded())
}
