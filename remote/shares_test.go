package remote_test

// Goal: a queue in memory that is beyond its share of the memory limit blocks only its own publishers, and an exclusive one ends if its
// consumer is stuck. A broker in memory keeps its limit.

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestAQueueInMemoryBlocksOnlyItsOwnPublishers(t *testing.T) {
	for name, q := range map[string]bourse.Queue{"transient queue": {Name: "q", Transient: true}, "transient messages": {Name: "q"}} {
		t.Run(name, func(t *testing.T) {
			hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
				require.NoError(t, b.Declare(ctx, q, bourse.JobQueue("jobs"), bourse.Queue{Name: "other", Transient: true}))
				m := bourse.Message{RoutingKey: "q", Body: make([]byte, 64<<10), Transient: true}
				stored, err := publishUntilRefused(b, m)
				require.ErrorIs(t, err, bourse.ErrMemoryFull)
				require.InDelta(t, leastMemory*3/7, stored*len(m.Body), leastMemory/32)
				require.True(t, inspect.Stats(t, b).Memory.Full)
				blocked := make(chan error, 1)
				go func() { blocked <- b.Publish(ctx, m) }() // ends with the purge
				brokertest.Elapse(time.Hour)

				brief, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				require.NoError(t, b.PublishBatch(brief, slices.Repeat([]bourse.Message{{RoutingKey: "jobs"}}, 2000)))
				require.NoError(t, b.Publish(brief, bourse.Message{RoutingKey: "other", Body: m.Body}))
				require.NoError(t, b.WorkOne(brief, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					require.NoError(t, b.Publish(ctx, m), "its own handler")
					return nil
				}, bourse.WorkOptions{}))
				require.Empty(t, blocked)
				require.Equal(t, stored, brokertest.Stats(t, b, "q").Ready)
				_, err = b.Purge(ctx, "q")
				require.NoError(t, err)
				require.NoError(t, <-blocked)
				require.False(t, inspect.Stats(t, b).Memory.Full)
			})
		})
	}
}

func TestOnlyTheExclusiveQueuesOfStuckConsumersEnd(t *testing.T) {
	const messages = 200
	for _, stuck := range []int{1, 5} {
		t.Run(strconv.Itoa(stuck), func(t *testing.T) {
			hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
				subscribe := func(name string) *bourse.Subscription {
					require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "all", Kind: bourse.Fanout},
						bourse.Queue{Name: name, Transient: true, Exclusive: true}, bourse.Binding{Exchange: "all", Queue: name}))
					return brokertest.Consume(t, b, name, 4)
				}
				var subs []*bourse.Subscription
				for i := range stuck {
					subs = append(subs, subscribe(strconv.Itoa(i)))
				}
				slow := subscribe("slow")
				published := make(chan error, 1)
				go func() { // ends when the slow consumer has made room
					var err error
					for i := 0; i < messages && err == nil; i++ {
						err = b.Publish(ctx, bourse.Message{Exchange: "all", Body: make([]byte, 64<<10)})
					}
					published <- err
				}()
				for i := range messages {
					brokertest.Elapse(2900 * time.Millisecond)
					if i == 0 {
						require.NoError(t, subs[0].Err(), "before 3 seconds")
					}
					require.NoError(t, brokertest.Next(t, slow).Ack())
					require.LessOrEqual(t, inspect.Stats(t, b).Memory.Used, int64(leastMemory))
				}
				require.NoError(t, <-published)
				for _, sub := range subs {
					require.ErrorIs(t, sub.Err(), bourse.ErrQueueGone)
					require.ErrorIs(t, sub.Err(), bourse.ErrMemoryFull)
					require.ErrorContains(t, sub.Err(), "settled nothing for 3s")
				}
			})
		})
	}
}

func TestADurableBacklogEndsNoExclusiveQueue(t *testing.T) {
	hereAndRemote(t, littleMemory, func(t *testing.T, b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "jobs"}, bourse.Queue{Name: "idle", Transient: true, Exclusive: true}))
		body := make([]byte, 64<<10)
		brokertest.Backlog(t, b, 95, bourse.Message{Body: body}, "jobs")
		sub := brokertest.Consume(t, b, "idle", 1)
		stored, err := publishUntilRefused(b, bourse.Message{RoutingKey: "idle", Body: body})
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		require.Greater(t, stored, 4, "the queue is long")
		brokertest.Elapse(time.Minute)
		require.NoError(t, sub.Err())
	})
}

func TestABrokerInMemoryKeepsItsLimit(t *testing.T) {
	testenv.NotQuick(t)
	synctest.Test(t, func(t *testing.T) {
		grown := brokertest.HeapGrowth()
		b := brokertest.Open(t, bourse.Options{MemoryLimit: leastMemory}, bourse.JobQueue("q"))
		m := bourse.Message{RoutingKey: "q", Body: brokertest.Noise(1, 16<<10)}
		stored, err := publishUntilRefused(b, m)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		require.Greater(t, stored*len(m.Body), leastMemory*3/4)
		require.Less(t, grown(), int64(leastMemory*9/8))

		var done atomic.Int64
		startWork(t, b, "q", func(context.Context, *bourse.Delivery) error {
			time.Sleep(time.Millisecond) // so that the backlog stays at the limit
			done.Add(1)
			return nil
		})
		for range 8 {
			brokertest.Backlog(t, b, stored, m, "q")
			synctest.Wait()
			require.Less(t, grown(), int64(leastMemory*5/4))
		}
		brokertest.Elapse(time.Minute)
		require.EqualValues(t, 9*stored, done.Load())
	})
}
