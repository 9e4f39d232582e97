package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Dying messages fill "q", and wait for room in "dead". That room comes only when the messages of "dead" return to "q".
func TestDeadLettersReturnToAQueueFullOfDyingMessages(t *testing.T) {
	q := bourse.Queue{Name: "q", MaxMessages: 1, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}
	dead := bourse.Queue{Name: "dead", MaxMessages: 1, TTL: time.Minute, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}
	upstream := bourse.Queue{Name: "upstream", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}
	whenFull := func(name string, test func(*testing.T, *bourse.Broker)) {
		t.Run(name, func(t *testing.T) {
			brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q, dead, upstream}, func(t *testing.T, b *bourse.Broker) {
				for _, body := range []string{"a", "b"} {
					send(t, b, "q", body)
					rejectNext(t, b, "q")
					brokertest.Elapse(time.Second)
				}
				require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), bourse.ErrQueueFull)
				test(t, b)
			})
		})
	}
	whenFull("by a TTL", func(t *testing.T, b *bourse.Broker) {
		for _, body := range []string{"a", "b"} {
			brokertest.Elapse(3 * time.Minute)
			require.Equal(t, []string{body}, drain(t, b, "q"))
		}
	})
	whenFull("by a replay", func(t *testing.T, b *bourse.Broker) {
		_, err := b.Replay(ctx, "dead", bourse.ReplayOptions{})
		require.NoError(t, err)
		require.Equal(t, []string{"a"}, drain(t, b, "q"))
	})
	whenFull("those of other queues wait", func(t *testing.T, b *bourse.Broker) {
		send(t, b, "upstream", "c")
		brokertest.Elapse(10 * time.Second)
		require.Equal(t, 1, stats(t, b, "upstream").Dying)
	})
}

// Each queue is full of dying messages that wait for the other one, and none of them has been there before.
func TestSemanticsALoopOfFullQueuesDoesNotDeadlock(t *testing.T) {
	for name, change := range map[string]func(*bourse.Queue){
		"rejecting":   func(*bourse.Queue) {},
		"blocking":    func(q *bourse.Queue) { q.Overflow = bourse.Block },
		"in two logs": func(q *bourse.Queue) { q.Transient = q.Name == "wait" },
	} {
		t.Run(name, func(t *testing.T) {
			q := bourse.Queue{Name: "q", MaxMessages: 1, DeadLetter: bourse.DeadLetter{RoutingKey: "wait"}}
			wait := bourse.Queue{Name: "wait", MaxMessages: 1, TTL: time.Second, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}
			upstream := bourse.Queue{Name: "upstream", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}}
			change(&q)
			change(&wait)
			ds := []bourse.Declaration{q, wait, upstream}
			brokertest.Bubble(t, bourse.Options{Dir: t.TempDir()}, ds, func(t *testing.T, b *bourse.Broker) {
				send(t, b, "wait", "a")
				send(t, b, "q", "b")
				rejectNext(t, b, "q")
				send(t, b, "upstream", "c")
				brokertest.Elapse(30 * time.Second)
				for _, queue := range []string{"q", "wait", "upstream"} {
					require.Equal(t, 1, stats(t, b, queue).Dying, queue)
				}

				var got []string
				for range 90 {
					brokertest.Elapse(time.Second)
					got = append(got, drain(t, b, "q")...)
				}
				require.ElementsMatch(t, []string{"a", "b", "c"}, got)
			})
		})
	}
}

// Nobody drains "dead", so what ends a deadlock must not let "q" grow at the rate at which its messages die.
func TestSemanticsAStuckQueueGrowsByOneDeadLetterAMinute(t *testing.T) {
	ds := []bourse.Declaration{
		bourse.Queue{Name: "upstream", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{RoutingKey: "q"}},
		bourse.Queue{Name: "q", MaxMessages: 2, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}},
		bourse.Queue{Name: "dead", MaxMessages: 1},
	}
	brokertest.Bubble(t, bourse.Options{}, ds, func(t *testing.T, b *bourse.Broker) {
		send(t, b, "dead", "first")
		for range 20 {
			send(t, b, "upstream", "m")
		}
		brokertest.Elapse(time.Second)
		rejectNext(t, b, "q")
		rejectNext(t, b, "q")
		for entered := 2; entered < 5; entered++ {
			brokertest.Elapse(59 * time.Second)
			require.EqualValues(t, entered, stats(t, b, "q").Enqueued)
			brokertest.Elapse(time.Minute)
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			brokertest.Elapse(10 * time.Second)
			require.EqualValues(t, entered+1, stats(t, b, "q").Enqueued)
			require.ErrorIs(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), bourse.ErrQueueFull)
			require.NoError(t, d.Reject(""))
		}
	})
}

func rejectNext(t *testing.T, b *bourse.Broker, queue string) {
	t.Helper()
	d, err := b.Get(ctx, queue)
	require.NoError(t, err)
	require.NoError(t, d.Reject(""))
}
