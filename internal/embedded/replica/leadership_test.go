package replica

// Goal: sessions and timers follow changes of leadership in any order. Method: a log that hands each proposal to the test, which
// chooses when and how it is answered.

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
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

// followerMode is as much of a Mode as these tests need: an engine on which leaders come and go.
type followerMode struct{ Mode }

func (followerMode) Alone() bool { return false }

func (followerMode) AnyNode() bool { return false }

func (followerMode) AwaitEntry(context.Context) error { return nil }

func (followerMode) BeforeLead(uint64, *machine.Machine) func() bool { return nil }

func (followerMode) SetRules(*Replica) {}

func (followerMode) Lease(uint64, *machine.Machine) time.Duration { return 0 }

func (followerMode) IsNew([]byte) bool { return true }

func newTestReplica() *Replica {
	env := &Env{Clock: clock.New(nil, nil), Log: slog.New(slog.DiscardHandler), LostLog: engine.ErrNotLeader, Mode: followerMode{}}
	env.On = events{Declared: func(*topology.Topology) {}, Led: func() {}, Deposed: func(*Replica) {}}
	return New(env, 1, machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{})))
}

// The replica wins, loses and wins the leadership, and the second session opens. The late failure of the first must not close it.
func TestSessionRefusedLate(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan engine.Proposal)}
	r.Opened(log)
	r.Lead(true)
	first := <-log.asked
	r.Lead(false)
	r.Lead(true)
	second := <-log.asked
	second.Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, r.Serves(context.Background()))
	first.Done(engine.Answer{}, engine.ErrNotLeader)
	r.goroutines.Wait()
	require.NoError(t, r.Serves(context.Background()))
}

// Leadership and commands may come before the log is known.
func TestLeadBeforeOpened(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan engine.Proposal)}
	r.Lead(true)
	r.mu.Lock()
	r.runLocked(nil, []machine.Effect{{Kind: machine.EffectWake, At: 1}})
	set := r.timer.stop != nil
	r.mu.Unlock()
	require.False(t, set, "a tick without a log")
	r.Opened(log)
	(<-log.asked).Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, r.Serves(context.Background()))
	r.goroutines.Wait()
}

// The command that switches the rules precedes the one that opens the session, and may ask for a tick. After a correction of the clock that
// tick would undo the correction: messages with DeliverAt would come early, and schedules would skip runs.
func TestNoTickBeforeTheSession(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan engine.Proposal)}
	wakes := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.runLocked(nil, []machine.Effect{{Kind: machine.EffectWake, At: r.env.Now() + model.Instant(time.Hour)}})
		return r.timer.stop != nil
	}
	r.m.Offset = -model.Instant(72 * time.Hour)
	r.Opened(log)
	r.Lead(true)
	open := <-log.asked
	require.False(t, wakes())
	open.Done(engine.Answer{Code: machine.AnswerNumber + 1}, nil)
	r.goroutines.Wait()
	require.True(t, wakes())
	r.Lead(false)
}
