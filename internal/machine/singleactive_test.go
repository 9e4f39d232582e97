package machine

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: what scripts (testdata/scripts/single_active.txt) do not show of the active consumer: snapshots that no machine wrote, and the
// ends of the numbers. Method: a machine with one queue.

// succession is a machine whose queue is at its second active consumer, with one unacked, one ready, and two that stand by.
func succession(t testing.TB) *single {
	s := newSingle(t, model.Settings{SingleActiveConsumer: true, AckDeadline: time.Minute})
	s.attach(1, 1)
	s.attach(2, 1)
	s.attach(3, 1)
	s.attach(4, 0)
	s.enqueue(0)
	s.enqueue(0)
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: s.consumer(1)}.AppendTo(nil, s.now))
	require.Equal(t, []Effect{{Kind: EffectActive, Queue: 2, Consumer: s.consumer(2), Seq: 2<<32 | 2}}, s.effects(EffectActive))
	s.m.Check()
	return s
}

func TestActivationOfNoMachine(t *testing.T) {
	for name, corrupt := range map[string]func(q *Queue){
		"nobody active":              func(q *Queue) { *private[*ledger.Consumer](&q.consumers, "single", "active") = nil },
		"one who takes is active":    func(q *Queue) { *private[*ledger.Consumer](&q.consumers, "single", "active") = q.consumers.All()[2] },
		"active without activations": func(q *Queue) { *private[uint32](&q.consumers, "single", "count") = 0 },
		"another has the delivery":   func(q *Queue) { *private[*ledger.Consumer](&q.consumers, "single", "active") = q.consumers.All()[1] },
	} {
		t.Run(name, func(t *testing.T) {
			s := succession(t)
			corrupt(s.q)
			_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
			require.Error(t, err)
		})
	}
	idle := newSingle(t, model.Settings{SingleActiveConsumer: true})
	idle.attach(1, 1)
	idle.attach(2, 0)
	*private[*ledger.Consumer](&idle.q.consumers, "single", "active") = idle.q.consumers.All()[1]
	_, err := DecodeMachine(idle.m.AppendTo(nil), func(logapi.Ref) {})
	require.Error(t, err, "one who takes is active, and nobody has a delivery")
	good := succession(t).m.AppendTo(nil)
	for n := range good {
		_, err := DecodeMachine(good[:n], func(logapi.Ref) {})
		require.Error(t, err, "cut after %d of %d bytes", n, len(good))
	}
}

// When the changes of the active consumer are used up nobody is active any more: an epoch must not come again.
func TestActivationsAreUsedUp(t *testing.T) {
	s := succession(t)
	*private[uint32](&s.q.consumers, "single", "count") = math.MaxUint32 - 1
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: s.consumer(2)}.AppendTo(nil, s.now))
	require.EqualValues(t, uint64(2<<32|math.MaxUint32), s.effects(EffectActive)[0].Seq)
	require.Len(t, s.effects(EffectDeliver), 1)
	s.attach(5, 1)
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: s.consumer(3)}.AppendTo(nil, s.now))
	require.Empty(t, s.effects(EffectActive))
	require.Empty(t, s.effects(EffectDeliver))
	s.m.Check()
	m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(t, err)
	m.Check()
}

func TestHigherPriorityTakesOver(t *testing.T) {
	const quorum = `{"type":"quorum"}`
	for _, c := range []struct {
		name          string
		note          string
		rules         Rules
		first, second model.ConsumerID
		takesOver     bool
	}{
		{"quorum", quorum, RulesTaggedState, model.AMQPConsumerBit, model.AMQPConsumerBit, true},
		{"classic", `{"type":"classic"}`, RulesTaggedState, model.AMQPConsumerBit, model.AMQPConsumerBit, false},
		{"declared in Go", "", RulesTaggedState, model.AMQPConsumerBit, model.AMQPConsumerBit, false},
		{"earlier rules", quorum, RulesTenants, model.AMQPConsumerBit, model.AMQPConsumerBit, false},
		{"active in Go", quorum, RulesTaggedState, 0, model.AMQPConsumerBit, false},
		{"challenger in Go", quorum, RulesTaggedState, model.AMQPConsumerBit, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSingle(t, model.Settings{SingleActiveConsumer: true, QuorumPriorities: true, Note: c.note})
			s.apply(c.rules.AppendTo(nil, 0))
			first, second := s.consumer(1)|c.first, s.consumer(2)|c.second
			receivers := func(cmd []byte) (all []model.ConsumerID) {
				s.throughSnapshot()
				s.apply(cmd)
				for _, e := range s.effects(EffectDeliver) {
					all = append(all, e.Consumer)
				}
				return all
			}
			publish := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, s.now), []model.QueueID{s.q.Def.ID})
			publish = model.AppendMessage(publish, &model.Message{}, model.MessageID{}, nil)
			s.apply(Attach{Queue: s.q.Def.ID, Consumer: first, Prefetch: 9}.AppendTo(nil, s.now))
			require.Equal(t, []model.ConsumerID{first}, receivers(publish))
			s.apply(Attach{Queue: s.q.Def.ID, Consumer: second, Prefetch: 9, Priority: 5}.AppendTo(nil, s.now))
			if !c.takesOver {
				require.Equal(t, []model.ConsumerID{first}, receivers(publish))
				return
			}
			require.Empty(t, receivers(publish), "the first consumer has an unacked message")
			ack := model.Settle{Queue: s.q.Def.ID, Consumer: first, Tag: 1, Kind: model.SettleAck}
			require.Equal(t, []model.ConsumerID{second}, receivers(ack.AppendTo(nil, s.now)))
			require.Equal(t, []model.ConsumerID{first}, receivers(Detach{Queue: s.q.Def.ID, Consumer: second}.AppendTo(nil, s.now)))
		})
	}
}
