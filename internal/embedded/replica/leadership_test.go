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
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// askedLog hands its proposals to the test.
type askedLog struct {
	logapi.Log
	asked chan logapi.Proposal
}

func (l askedLog) Propose(p logapi.Proposal) error {
	p.AppendTo(nil)
	l.asked <- p
	return nil
}

// followerMode is as much of a Mode as these tests need: an engine on which leaders come and go.
type followerMode struct{ Mode }

func (followerMode) WallCorrection() model.Instant { return 0 }
func (followerMode) Alone() bool                   { return false }

func (followerMode) AnyNode() bool { return false }

func (followerMode) KnowsTime(uint64) bool { return true }

func (followerMode) AwaitReady(context.Context) error { return nil }

func (followerMode) BeforeLead(uint64, *machine.Machine) func() bool { return nil }

func (followerMode) SetRules(*Replica) {}

func (followerMode) Lease(uint64, *machine.Machine) time.Duration { return 0 }

func (followerMode) IsNew([]byte) bool { return true }

func newTestReplica() *Replica {
	env := &Env{Mode: followerMode{}}
	env.Clock = clock.New(nil, nil)
	env.Log = slog.New(slog.DiscardHandler)
	env.LostLog = engine.ErrNotLeader
	env.On = Hooks{TopologyChanged: func(*topology.Topology) {}, Leading: func() {}, Deposed: func(*Replica) {}}
	return New(env, MetadataNumber, func() *machine.Machine { return machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{})) })
}

// The replica wins, loses and wins the leadership, and the second session opens. The late failure of the first must not close it.
func TestSessionRefusedLate(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan logapi.Proposal)}
	r.Opened(log)
	r.Lead(true)
	first := <-log.asked
	r.Lead(false)
	r.Lead(true)
	second := <-log.asked
	second.Done(logapi.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, r.Leader.AwaitServing(context.Background()))
	first.Done(logapi.Answer{}, engine.ErrNotLeader)
	r.State.WaitForGoroutines()
	require.NoError(t, r.Leader.AwaitServing(context.Background()))
}

// Leadership and commands may come before the log is known.
func TestLeadBeforeOpened(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan logapi.Proposal)}
	r.Lead(true)
	r.State.Lock()
	r.runEffectsLocked(nil, []machine.Effect{{Kind: machine.EffectWake, At: 1}})
	set := r.timer.stop != nil
	r.State.Unlock()
	require.False(t, set, "a tick without a log")
	r.Opened(log)
	(<-log.asked).Done(logapi.Answer{Code: machine.AnswerNumber + 1}, nil)
	require.NoError(t, r.Leader.AwaitServing(context.Background()))
	r.State.WaitForGoroutines()
}

// The command that switches the rules precedes the one that opens the session, and may ask for a tick. After a correction of the clock that
// tick would undo the correction: messages with DeliverAt would come early, and schedules would skip runs.
func TestNoTickBeforeTheSession(t *testing.T) {
	r, log := newTestReplica(), askedLog{asked: make(chan logapi.Proposal)}
	wakes := func() bool {
		r.State.Lock()
		defer r.State.Unlock()
		r.runEffectsLocked(nil, []machine.Effect{{Kind: machine.EffectWake, At: r.env.Now() + model.Instant(time.Hour)}})
		return r.timer.stop != nil
	}
	r.State.MachineLocked().Offset = -model.Instant(72 * time.Hour)
	r.Opened(log)
	r.Lead(true)
	open := <-log.asked
	require.False(t, wakes())
	open.Done(logapi.Answer{Code: machine.AnswerNumber + 1}, nil)
	r.State.WaitForGoroutines()
	require.True(t, wakes())
	r.Lead(false)
}
