package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// refuseUntilRest has one consumer refuse n jobs, and returns the commands that the queue asks for.
func (s *single) refuseUntilRest(n int) (asked []Rest) {
	for range n {
		s.enqueue(0)
	}
	delivered := s.attachID(s.consumer(1), int32(n))
	for round := 1; round <= restRound; round++ {
		require.Empty(s.t, asked)
		for _, e := range delivered {
			s.apply(model.Settle{
				Queue: e.Queue, Consumer: e.Consumer, Tag: e.Tag, Slot: e.Slot, Kind: model.SettleRelease, Pause: time.Second,
				Note: model.UnknownKind,
			}.AppendTo(nil, s.now))
			asked = append(asked, s.rests()...)
		}
		if round < restRound {
			delivered = s.after(time.Second)
		}
	}
	return asked
}

func (s *single) rests() (asked []Rest) {
	for _, e := range s.effects(EffectRest) {
		asked = append(asked, e.Rest())
	}
	return asked
}

func (s *single) propose(all []Rest) {
	for _, c := range all {
		s.apply(c.AppendTo(nil, s.now))
	}
}

func TestARestOutlastsASnapshot(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.propose(s.refuseUntilRest(2))
	s.reload()
	require.Empty(t, s.after(time.Duration(restLength)/2))
	s.attachID(s.consumer(2), 1)
	s.propose(s.rests())
	require.Len(t, s.effects(EffectDeliver), 1)
	require.Len(t, s.after(wakeSpacing), 1)
	s.m.Check()
}

func TestAConsumerThatComesBeforeTheRestWakesTheJob(t *testing.T) {
	s := newContaining(t, model.Settings{})
	asked := s.refuseUntilRest(2)
	s.attachID(s.consumer(2), 1)
	s.propose(asked[:1])
	s.propose(s.rests())
	require.Len(t, s.effects(EffectDeliver), 1)
	s.propose(asked[:1])
	require.Nil(t, s.q.resting.index, "a late command does nothing")
}

func TestAWakeTakesBoundedSteps(t *testing.T) {
	s := newContaining(t, model.Settings{})
	for range stepLimit + 1 {
		s.enqueue(0)
	}
	for s.q.ready.Len() > 0 {
		var e Entry
		s.q.popReady(&e)
		e.Deliveries = restRound
		s.q.delay(e, s.q.restMark(&e, s.now+restLength))
	}
	s.attachID(s.consumer(1), 1)
	s.propose(s.rests())
	require.Equal(t, 1, btree.Len(s.q.resting.index))
	s.propose(s.rests())
	require.Empty(t, s.rests())
	require.Equal(t, s.now+stepLimit*model.Instant(wakeSpacing), s.q.delayOf(stepLimit+1))
}

func TestNoRestBeforeAllReplicasKnowIt(t *testing.T) {
	require.Empty(t, newSingle(t, model.Settings{}).refuseUntilRest(1))
	require.False(t, RulesOutages.letsJobsRest(true))
	require.True(t, RulesResilience.letsJobsRest(true))
}
