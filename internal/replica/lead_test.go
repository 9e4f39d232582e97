package replica

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
)

// askedLog hands its proposals to the test.
type askedLog struct {
	engine.Log
	asked chan engine.Proposal
}

func (l askedLog) Propose(p engine.Proposal) error {
	p.AppendTo(nil)
	l.asked <- p
	return nil
}

// followerMode is the little that these tests need of a mode: an engine on which leaders come and go.
type followerMode struct{ Mode }

func (followerMode) Alone() bool { return false }

func (followerMode) AnyNode() bool { return false }

func (followerMode) AwaitEntry(context.Context) error { return nil }

func (followerMode) BeforeLead(uint64, *machine.Machine) func() bool { return nil }

func (followerMode) SetRules(*Replica) {}

func (followerMode) Lease(uint64, *machine.Machine) time.Duration { return 0 }

func (followerMode) IsNew([]byte) bool { return true }

func newTestShard() *Replica {
	b := &Env{Clock: clock.New(nil, nil), Log: slog.New(slog.DiscardHandler), LostLog: engine.ErrNotLeader, Mode: followerMode{}}
	b.On = events{Led: func() {}, Deposed: func(*Replica) {}}
	return New(b, 1, machine.NewMachine(machine.RoleAll, machine.NewTopology(machine.TopologyLimits{})))
}

// 1. It leads, and loses and wins the lead again. 2. The second session is open. 3. The goroutine that hears that the first
// was not comes late: it does not close the second.
func TestSessionRefusedLate(t *testing.T) {
	s, log := newTestShard(), askedLog{asked: make(chan engine.Proposal)}
	s.Opened(log)
	s.Lead(true)
	first := <-log.asked
	s.Lead(false)
	s.Lead(true)
	second := <-log.asked
	second.Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, s.Serves(context.Background()))
	first.Done(engine.Answer{}, engine.ErrNotLeader)
	s.starts.Wait()
	require.NoError(t, s.Serves(context.Background()))
}

// The lead, and commands, may come before the log is known.
func TestLeadBeforeOpened(t *testing.T) {
	s, log := newTestShard(), askedLog{asked: make(chan engine.Proposal)}
	s.Lead(true)
	s.mu.Lock()
	s.run(nil, []machine.Effect{{Kind: machine.EffectWake, At: 1}})
	set := s.timer.stop != nil
	s.mu.Unlock()
	require.False(t, set, "a tick without a log")
	s.Opened(log)
	(<-log.asked).Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, s.Serves(context.Background()))
	s.starts.Wait()
}

// The command that switches the rules precedes the one that opens the session, and may ask for a tick. After a correction of the clock
// that tick would undo the correction: messages with DeliverAt would come early, and schedules would skip runs.
func TestNoTickBeforeTheSession(t *testing.T) {
	s, log := newTestShard(), askedLog{asked: make(chan engine.Proposal)}
	wakes := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.run(nil, []machine.Effect{{Kind: machine.EffectWake, At: s.env.Now() + machine.Instant(time.Hour)}})
		return s.timer.stop != nil
	}
	s.m.Offset = -machine.Instant(72 * time.Hour)
	s.Opened(log)
	s.Lead(true)
	open := <-log.asked
	require.False(t, wakes())
	open.Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	s.starts.Wait()
	require.True(t, wakes())
	s.Lead(false)
}
