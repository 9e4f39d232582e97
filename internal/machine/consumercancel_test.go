package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: a replica that starts from a snapshot treats cancelled and exclusive consumers as one that has applied the log, and the formats
// change only where the feature is used. Method: a machine with one queue, which is replaced by its snapshot.

func (s *single) reload() {
	m, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
	require.NoError(s.t, err)
	m.Check()
	s.m = m
	s.q = m.Order[1]
}

func TestCancelledAndExclusiveConsumersInASnapshot(t *testing.T) {
	s := newSingle(t, model.Settings{SingleActiveConsumer: true, AckDeadline: time.Minute})
	exclusive := func(n int) uint64 {
		return s.apply(Attach{Queue: s.q.Def.ID, Consumer: s.consumer(n), Prefetch: 1, Exclusive: true}.AppendTo(nil, s.now)).Answer.Code
	}
	require.Equal(t, AnswerOK, exclusive(1))
	s.enqueue(0)
	s.enqueue(0)
	s.reload()
	require.Equal(t, AnswerHeld, s.attach(2, 1).Answer.Code)

	s.apply(Cancel{s.q.Def.ID, s.consumer(1)}.AppendTo(nil, s.now))
	s.reload()
	s.attach(1, 5) // a change of the prefetch that comes late
	require.Empty(t, s.effects(EffectDeliver))
	require.Equal(t, AnswerOK, exclusive(2))
	require.Len(t, s.effects(EffectDeliver), 1)
	s.reload()
	require.Equal(t, []int{1, 2}, []int{s.q.consumers.Subscribed(), s.q.Size()})

	*private[int32](s.q.consumers.All()[0], "prefetch") = 1
	_, err := DecodeMachine(s.m.AppendTo(nil), func(logapi.Ref) {})
	require.Error(t, err, "a cancelled consumer with a prefetch")
}

func TestSnapshotLayoutFollowsTheMessages(t *testing.T) {
	for _, m := range []model.Message{{}, {Properties: []byte("p")}, {MoreKeys: []string{"k"}}} {
		s := newSingle(t, model.Settings{})
		s.send(m)
		s.reload()
		require.Equal(t, m.NeedsAMQP(), s.m.layout() == amqpLayout)
	}
}
