package machine

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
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
		"nobody active":              func(q *Queue) { q.singleActive.active = nil },
		"one who takes is active":    func(q *Queue) { q.singleActive.active = q.consumers.all[2] },
		"active without activations": func(q *Queue) { q.singleActive.count = 0 },
		"another has the delivery":   func(q *Queue) { q.singleActive.active = q.consumers.all[1] },
	} {
		t.Run(name, func(t *testing.T) {
			s := succession(t)
			corrupt(s.q)
			_, err := DecodeMachine(s.m.AppendTo(nil), func(engine.Ref) {})
			require.Error(t, err)
		})
	}
	idle := newSingle(t, model.Settings{SingleActiveConsumer: true})
	idle.attach(1, 1)
	idle.attach(2, 0)
	idle.q.singleActive.active = idle.q.consumers.all[1]
	_, err := DecodeMachine(idle.m.AppendTo(nil), func(engine.Ref) {})
	require.Error(t, err, "one who takes is active, and nobody has a delivery")
	good := succession(t).m.AppendTo(nil)
	for n := range good {
		_, err := DecodeMachine(good[:n], func(engine.Ref) {})
		require.Error(t, err, "cut after %d of %d bytes", n, len(good))
	}
}

// When the changes of the active consumer are used up nobody is active any more: an epoch must not come again.
func TestActivationsAreUsedUp(t *testing.T) {
	s := succession(t)
	s.q.singleActive.count = math.MaxUint32 - 1
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: s.consumer(2)}.AppendTo(nil, s.now))
	require.EqualValues(t, uint64(2<<32|math.MaxUint32), s.effects(EffectActive)[0].Seq)
	require.Len(t, s.effects(EffectDeliver), 1)
	s.attach(5, 1)
	s.apply(Detach{Queue: s.q.Def.ID, Consumer: s.consumer(3)}.AppendTo(nil, s.now))
	require.Empty(t, s.effects(EffectActive))
	require.Empty(t, s.effects(EffectDeliver))
	s.m.Check()
	m, err := DecodeMachine(s.m.AppendTo(nil), func(engine.Ref) {})
	require.NoError(t, err)
	m.Check()
}
