package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: what scripts cannot say in a few lines and random walks do not reach: limits of one step, of consumers,
// and what a broken log does. Method: a machine driven by a bench of one queue.

// single is a machine with a queue "q" and a session, at a fixed time.
type single struct {
	t   testing.TB
	m   *Machine
	q   *Queue
	now model.Instant
	ref logapi.Ref
	out []Effect
}

func newSingle(t testing.TB, def model.Settings) *single {
	s := &single{t: t, m: NewMachine(RoleAll, topology.New(topology.Limits{})), now: model.Instant(time.Hour)}
	def.Name = "q"
	s.apply(AppendOpen(nil, s.now, false))
	res := s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{def}))
	require.Equal(t, AnswerOK, res.Answer.Code)
	s.q = s.m.Order[1]
	return s
}

func (s *single) apply(cmd []byte) Applied {
	var res Applied
	s.ref++
	res, s.out = s.m.Apply(s.ref, cmd, s.out[:0])
	return res
}

func (s *single) consumer(n int) model.ConsumerID {
	return model.ConsumerID(s.m.session)<<32 | model.ConsumerID(n)
}

func (s *single) attach(n, prefetch int) Applied {
	return s.apply(Attach{Queue: s.q.Def.ID, Consumer: s.consumer(n), Prefetch: int32(prefetch)}.AppendTo(nil, s.now))
}

func (s *single) enqueue(priority uint8) Applied {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
	return s.apply(model.AppendMessage(cmd, &model.Message{Priority: priority}, model.MessageID{}, nil))
}

func (s *single) effects(kind EffectKind) (found []Effect) {
	for _, e := range s.out {
		if e.Kind == kind {
			found = append(found, e)
		}
	}
	return found
}

// One tick does a bounded number of things, and asks for another at once.
func TestMachineStepLimit(t *testing.T) {
	if invariant.Costly {
		t.Skip("thousands of messages, walked after each of thousands of commands")
	}
	const n = stepLimit + 100
	cases := []struct {
		name  string
		setup func(s *single)
	}{
		{"deadlines", func(s *single) {}},
		{"delays", func(s *single) {
			for s.q.ledger.Len() > 0 {
				dv := s.q.ledger.Slots()[s.q.ledger.NextDeadline()]
				c := model.Settle{Queue: s.q.Def.ID, Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: s.q.ledger.NextDeadline(),
					Kind: model.SettleRelease, Pause: time.Minute, Note: "", Key: model.IDKey{},
					Result: ""}
				require.Equal(s.t, AnswerOK, s.apply(c.AppendTo(nil, s.now)).Answer.Code)
			}
			s.apply(Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now))
		}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newSingle(t, model.Settings{AckDeadline: time.Minute, MaxRetries: model.NoRetry})
			s.attach(1, n)
			for range n {
				s.enqueue(0)
			}
			require.Equal(t, n, s.q.ledger.Len())
			c.setup(s)
			waiting := func() int { return s.q.ledger.Len() + btree.Len(s.q.delayed) }
			s.now += model.Instant(time.Minute)
			s.apply(AppendTick(nil, s.now))
			require.Equal(t, n-stepLimit, waiting())
			wakes := s.effects(EffectWake)
			require.Len(t, wakes, 1, "the rest is due and nobody is told")
			require.LessOrEqual(t, wakes[0].At, s.now)
			s.apply(AppendTick(nil, s.now))
			require.Zero(t, waiting())
			s.m.Check()
		})
	}
}

func TestMachineConsumerLimit(t *testing.T) {
	s := newSingle(t, model.Settings{})
	for i := range MaxConsumersFirst {
		require.Equal(t, AnswerOK, s.attach(1+i, 1).Answer.Code)
	}
	require.Equal(t, AnswerTooMany, s.attach(1+MaxConsumersFirst, 1).Answer.Code)
	require.Equal(t, AnswerOK, s.attach(1, 7).Answer.Code, "another prefetch is no other consumer")
	s.apply(Detach{s.q.Def.ID, s.consumer(1), false}.AppendTo(nil, s.now))
	require.Equal(t, AnswerOK, s.attach(1+MaxConsumersFirst, 1).Answer.Code)
	s.m.SetRules(RulesAMQPParity)
	require.Equal(t, AnswerOK, s.attach(2+MaxConsumersFirst, 1).Answer.Code)
	s.m.Check()
}

// What does not decode stops the process: guessing would let replicas differ.
func TestMachineRefusesWhatDoesNotDecode(t *testing.T) {
	s := newSingle(t, model.Settings{})
	good := [][]byte{
		Attach{s.q.Def.ID, s.consumer(1), 1, 2, false}.AppendTo(nil, s.now),
		Detach{s.q.Def.ID, s.consumer(1), true}.AppendTo(nil, s.now),
		model.Settle{Queue: s.q.Def.ID, Kind: model.SettleNack, Note: "note"}.AppendTo(nil, s.now),
		AckUpTo{s.q.Def.ID, s.consumer(1), 3}.AppendTo(nil, s.now),
		Take{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now),
		AppendOpen(nil, s.now, true),
		AppendDeclare(nil, s.now, 0, topology.Limits{}, []model.Declaration{model.Settings{Name: "other"}}),
		AppendRemove(nil, s.now, 0, model.OnlyEmpty, []model.Declaration{model.Settings{Name: "other"}}),
		AppendForwarded(nil, s.now, s.q.Def.ID, 300),
		model.Settle{Queue: s.q.Def.ID, Kind: model.SettleDone, Key: model.KeyOf(nil)}.AppendTo(nil, s.now),
		AppendPurge(nil, s.now, s.q.Def.ID),
		AppendPause(nil, s.now, s.q.Def.ID, false),
		AppendTick(nil, s.now),
		RulesLatest.AppendTo(nil, s.now),
		Rest{Queue: s.q.Def.ID, Seq: 300, Deliveries: 32}.AppendTo(nil, s.now),
		CutOff{Step: CutOffDrop, Group: 3, Consumers: []model.ConsumerID{7, 8}}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 300, Next: 5}.AppendTo(nil, s.now),
	}
	for _, cmd := range good {
		require.Panics(t, func() { s.apply(cmd[:len(cmd)-1]) }, "kind %d cut short", cmd[0])
		require.Panics(t, func() { s.apply(append(cmd[:len(cmd):len(cmd)], 0)) }, "kind %d with more behind it", cmd[0])
		require.NotPanics(t, func() { s.apply(cmd) })
	}
	for _, cmd := range [][]byte{
		nil,
		model.AppendHeader(nil, 0, s.now),
		model.AppendHeader(nil, 200, s.now),
		(RulesLatest + 1).AppendTo(nil, s.now),
		CutOff{Step: CutOffDrop + 1}.AppendTo(nil, s.now),
		CutOff{Step: CutOffDrop, Consumers: []model.ConsumerID{8, 7}}.AppendTo(nil, s.now),
		model.AppendHeader(nil, model.CmdEnqueue, s.now),
		Attach{s.q.Def.ID, s.consumer(1), model.MaxPrefetch + 1, 0, false}.AppendTo(nil, s.now),
		Attach{s.q.Def.ID, s.consumer(1), 1, model.MaxConsumerPriority + 1, false}.AppendTo(nil, s.now),
		Attach{s.q.Def.ID, s.consumer(1), 1, -model.MaxConsumerPriority - 1, false}.AppendTo(nil, s.now),
		model.Settle{Queue: s.q.Def.ID, Slot: model.NoSlot}.AppendTo(nil, s.now),
		model.Settle{Queue: s.q.Def.ID, Kind: model.SettleDone + 1}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, Next: 5}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, Outcome: model.OutcomeUnroutable + 1, RunAt: 5, Next: 6}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, Outcome: model.OutcomeUnroutable, RunAt: 4, Next: 6}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, Outcome: model.OutcomeUnroutable, RunAt: 6, Next: 6}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, Outcome: model.OutcomeUnroutable, Next: 6}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Due: 5, RunAt: 5, Next: 6}.AppendTo(nil, s.now),
		model.ScheduleRun{Schedule: 1, Outcome: model.OutcomeUnroutable, RunAt: 5, Next: 6}.AppendTo(nil, s.now),
		model.Settle{Queue: s.q.Def.ID, Kind: model.SettleNack, Pause: model.MaxDelay + 1}.AppendTo(nil, s.now),
	} {
		require.Panics(t, func() { s.apply(cmd) }, "%x", cmd)
	}
	s.m.Check()
}

// A delivery that is extended ends at the latest after the most that a delivery may last.
func TestMachineExtendIsCapped(t *testing.T) {
	s := newSingle(t, model.Settings{})
	s.attach(1, 1)
	s.enqueue(0)
	e := s.effects(EffectDeliver)[0]
	s.apply(model.Settle{Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleExtend, Pause: model.MaxDelay,
		Note: "", Key: model.IDKey{}, Result: ""}.AppendTo(nil,
		s.now))
	require.Equal(t, s.now+model.Instant(model.MaxAckDeadline), s.q.due())
}

// A full queue name space and full limits travel with the command, not with the replica.
func TestMachineDeclareLimits(t *testing.T) {
	s := newSingle(t, model.Settings{})
	res := s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{Queues: 1}, []model.Declaration{model.Settings{Name: "second"}}))
	require.Equal(t, AnswerError, res.Answer.Code)
	require.ErrorIs(t, DecodeError(res.Answer.Data), engine.ErrTooMany)
	res = s.apply(AppendDeclare(nil, s.now, 0, topology.Limits{Queues: 2}, []model.Declaration{model.Settings{Name: "second"}}))
	require.Equal(t, AnswerOK, res.Answer.Code)
	s.m.Check()
}

// The parking queue is the broker's own: no command removes it.
func TestMachineKeepsTheParkingQueue(t *testing.T) {
	s := newSingle(t, model.Settings{})
	before := s.m.AppendTo(nil)
	for _, d := range []model.Declaration{model.Settings{Name: model.ParkingQueue}, route.Exchange{}, route.Binding{Exchange: "e"}} {
		res := s.apply(AppendRemove(nil, s.now, 0, 0, []model.Declaration{model.Settings{Name: "q"}, d}))
		require.Equal(t, AnswerError, res.Answer.Code)
		require.ErrorIs(t, DecodeError(res.Answer.Data), engine.ErrInvalid)
	}
	require.Equal(t, before, s.m.AppendTo(nil), "a refused command changes nothing")
}

// Older versions wrote all settings of what is deleted, which nobody had checked. Such a command stopped the program that applied it, and
// must not stop the next one.
func TestRemoveWithInvalidSettings(t *testing.T) {
	for _, d := range []model.Declaration{
		model.Settings{Name: "q", Retry: model.Backoff{Factor: model.MaxBackoffFactor + 1}},
		model.Schedule{Name: "s", Message: model.Message{ID: "given"}},
	} {
		s := newSingle(t, model.Settings{Name: "q"})
		cmd := append(model.AppendHeader(nil, model.CmdRemove, s.now), make([]byte, 1+8)...)
		res := s.apply(model.AppendDeclarations(cmd, []model.Declaration{d}))
		require.Equal(t, AnswerError, res.Answer.Code, "%+v", d)
		require.ErrorIs(t, DecodeError(res.Answer.Data), engine.ErrInvalid)
		require.Len(t, s.m.Queues, 2)
	}
}

// declared returns a topology of ds, which must be acceptable.
func declared(t testing.TB, ds ...model.Declaration) *topology.Topology {
	t.Helper()
	top, _, err := topology.New(topology.Limits{}).Declare(ds)
	require.NoError(t, err)
	return top
}
