package machine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: a consumer that fails everything kills no message that others would complete, and is served again when it has recovered.

// withBrokenWorker publishes 100 messages, one in each interval. Consumers 1 to 3 ack after 2 seconds, and consumer 4 nacks at once. It
// returns the number of dead letters.
func withBrokenWorker(s *single, kind model.ConsumerID, prefetch int32, interval time.Duration) uint64 {
	for n := 1; n <= 4; n++ {
		s.attachID(s.consumer(n)|kind, prefetch)
	}
	var working []Effect
	var due []model.Instant
	var receive func([]Effect)
	receive = func(got []Effect) {
		for _, e := range got {
			if e.Consumer == s.consumer(4)|kind {
				receive(s.end(e, model.SettleNack, 0))
				continue
			}
			working = append(working, e)
			due = append(due, s.now+model.Instant(2*time.Second))
		}
	}
	for sent, start := 0, s.now; s.q.Count.Acked+s.q.Count.Dead < 100; receive(s.after(100 * time.Millisecond)) {
		for ; sent < 100 && s.now >= start+model.Instant(sent)*model.Instant(interval); sent++ {
			receive(s.enqueueMessage(model.Message{}))
		}
		for len(due) > 0 && due[0] <= s.now {
			e := working[0]
			working = working[1:]
			due = due[1:]
			receive(s.end(e, model.SettleAck, 0))
		}
		require.Less(s.t, s.now-start, model.Instant(2*time.Minute), "the queue has stopped")
	}
	s.m.Check()
	return s.q.Count.Dead
}

func TestABrokenWorkerKillsNoMessage(t *testing.T) {
	const tenASecond = 100 * time.Millisecond
	require.Zero(t, withBrokenWorker(newContaining(t, model.Settings{}), 0, 50, tenASecond))
	require.Zero(t, withBrokenWorker(newContaining(t, model.Settings{}), model.AMQPConsumerBit, 50, tenASecond))
	require.Zero(t, withBrokenWorker(newContaining(t, model.Settings{}), 0, 2, 0), "a backlog, for which the sound workers have no room")
	require.Positive(t, withBrokenWorker(newSingle(t, model.Settings{}), 0, 50, tenASecond), "old logs replay by the old rules")
}

func TestABrokenWorkerLeavesALongBacklogAlone(t *testing.T) {
	s := newContaining(t, model.Settings{MaxRetries: model.NoRetry})
	s.attach(1, 1)
	working := s.enqueueMessage(model.Message{})[0]
	for range 500 {
		s.enqueue(0)
	}
	fail := func(got []Effect) {
		for len(got) > 0 {
			got = append(got[1:], s.end(got[0], model.SettleNack, 0)...)
		}
	}
	fail(s.attachID(s.consumer(2), 1))
	require.EqualValues(t, ledger.BrokenJobs, s.q.Count.Dead)
	for range 60 {
		fail(s.after(ledger.MaxRest))
		working = s.end(working, model.SettleAck, 0)[0]
		s.reload()
	}
	require.EqualValues(t, ledger.BrokenJobs+60, s.q.Count.Dead, "one message in each rest shows whether it has recovered")
	for range time.Duration(ledger.ComparisonLasts)/ledger.MaxRest + 2 {
		fail(s.after(ledger.MaxRest))
	}
	require.Zero(t, s.q.Stats().Ready, "nobody succeeds any more, so the messages may be at fault")
}

func TestAPoisonMessageMakesNoConsumerRest(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.attach(1, 1)
	for range 3 {
		s.enqueue(0)
	}
	got := s.attachID(s.consumer(2), 1)[0]
	for range ledger.BrokenStreak {
		require.EqualValues(t, 2, got.Seq)
		got = s.end(got, model.SettleNack, 0)[0]
	}
	require.EqualValues(t, 3, got.Seq)
}

func TestARetryAvoidsTheConsumerThatFailedIt(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.attach(1, 10)
	s.enqueue(0)
	s.attach(2, 10)
	failed := s.enqueueMessage(model.Message{})[0]
	require.Equal(t, s.consumer(2), failed.Consumer)
	s.end(failed, model.SettleNack, time.Minute)
	require.Equal(t, s.consumer(1), s.enqueueMessage(model.Message{})[0].Consumer, "a new message, just after the failure")
	require.Equal(t, s.consumer(1), s.after(time.Minute)[0].Consumer, "the retry, however late")
	require.Equal(t, s.consumer(2), s.enqueueMessage(model.Message{})[0].Consumer, "a new message shows whether it has recovered")
}

func TestABrokenConsumerLosesItsPriority(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.attach(1, 1)
	s.apply(Attach{Queue: s.q.Def.ID, Consumer: s.consumer(2), Prefetch: 1, Priority: 5}.AppendTo(nil, s.now))
	got := s.enqueueMessage(model.Message{})[0]
	for range ledger.BrokenStreak {
		require.Equal(t, s.consumer(2), got.Consumer)
		got = s.end(got, model.SettleNack, 0)[0]
	}
	require.Equal(t, s.consumer(1), got.Consumer)
}

func TestASingleConsumerNeverRests(t *testing.T) {
	s := newContaining(t, model.Settings{})
	s.attach(1, 1)
	got := s.enqueueMessage(model.Message{})
	for range model.DefaultRetries + 1 {
		got = s.end(got[0], model.SettleNack, 0)
	}
	require.True(t, s.q.HasDying())
}

func TestAMQPConsumersTakeTurns(t *testing.T) {
	s := newSingle(t, model.Settings{})
	a, b := s.consumer(1)|model.AMQPConsumerBit, s.consumer(2)|model.AMQPConsumerBit
	s.attachID(a, 10)
	s.enqueue(0)
	s.attachID(b, 10)
	s.apply(RulesTaggedState.AppendTo(nil, 0)) // as in the upgrade of a cluster, they were attached before
	for _, want := range []model.ConsumerID{b, a, b, a} {
		got := s.enqueueMessage(model.Message{})[0]
		require.Equal(t, want, got.Consumer)
		if want == b {
			s.end(got, model.SettleAck, 0)
		}
		s.reload()
	}
}
