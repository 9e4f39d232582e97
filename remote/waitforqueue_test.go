package remote_test

// Goal: with WorkOptions.WaitForQueue, queues come and go under a Work without disturbing its other queues, and the wait is visible and
// costs no write. Method: each case runs on the server's own broker and on a client, with each kind of prefetch.

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

func withEachWaitingWork(t *testing.T, f func(s *testServer, b *bourse.Broker, opts bourse.WorkOptions)) {
	for name, opts := range map[string]bourse.WorkOptions{"default": {}, "automatic": {AutoPrefetch: true}, "explicit": {Prefetch: 4}} {
		for _, dialled := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s prefetch, dialled=%v", name, dialled), func(t *testing.T) {
				inBubble(t, func(s *testServer) {
					s.opts.Lease = time.Minute
					s.start()
					b := s.b
					if dialled {
						b = s.client("c")
					}
					opts.WaitForQueue = true
					f(s, b, opts)
				})
			})
		}
	}
}

func TestWorkWaitsForItsQueues(t *testing.T) {
	withEachWaitingWork(t, func(s *testServer, b *bourse.Broker, opts bourse.WorkOptions) {
		opts.Concurrency = 3
		started := make(chan running, 100)
		working, stop := context.WithCancel(ctx)
		defer stop()
		w, err := b.StartWorkQueues(working, map[string]int{"a": 1, "b": 1}, func(ctx context.Context, d *bourse.Delivery) error {
			if string(d.Body) == "long" {
				started <- running{ctx, d}
				select {
				case <-ctx.Done():
				case <-working.Done():
				}
			}
			return ctx.Err()
		}, opts)
		require.NoError(s, err)
		require.Equal(s, bourse.Health{Live: true, Ready: true, SafeToStop: true, WaitingFor: `queues "a", "b"`}, b.Health())
		synctest.Wait()
		written := inspect.Stats(t, s.b).Storage
		brokertest.Elapse(time.Minute)
		require.Equal(s, written, inspect.Stats(t, s.b).Storage)
		if b != s.b {
			require.Equal(s, []string{"a", "b"}, inspect.Stats(t, s.b).Clients[0].AwaitedQueues)
		}

		began := time.Now()
		require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: "a", SingleActiveConsumer: true}))
		brokertest.Send(s, s.b, "a", "long")
		other := <-started
		consumers := inspect.Consumers(t, s.b, "a")
		for _, shards := range []int{0, 2, 4, 0} {
			synctest.Wait()
			require.Equal(s, []string{"b"}, inspect.Stats(t, b).AwaitedQueues)
			require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: "b", Shards: shards}))
			brokertest.Backlog(s.T, s.b, 20, bourse.Message{}, "b")
			brokertest.Send(s, s.b, "b", "long")
			job := <-started
			synctest.Wait()
			require.Empty(s, b.Health().WaitingFor)
			require.Len(s, inspect.Consumers(t, s.b, "b"), max(shards, 1))
			require.EqualValues(s, 20, s.stats("b").Acked)

			require.NoError(s, s.b.Delete(ctx, bourse.Queue{Name: "b"}))
			<-job.ctx.Done()
			require.ErrorIs(s, context.Cause(job.ctx), bourse.ErrQueueGone)
			brokertest.Send(s, s.b, "a", "short")
		}
		synctest.Wait()
		require.Less(s, time.Since(began), 100*time.Millisecond, "nothing has polled or backed off")
		require.NoError(s, other.ctx.Err())
		require.Equal(s, consumers[0].ID, inspect.Consumers(t, s.b, "a")[0].ID)
		require.EqualValues(s, 4, s.stats("a").Acked)
		stop()
		require.NoError(s, w.Wait(ctx))
		require.Empty(s, b.Health().WaitingFor)
	})
}

// The queue is deleted in the middle of a backlog, and is back before the Work has noticed.
func TestAQueueThatComesBackGetsItsWeight(t *testing.T) {
	withEachWaitingWork(t, func(s *testServer, b *bourse.Broker, opts bourse.WorkOptions) {
		var heavy, light atomic.Int64
		opts.Concurrency = 2
		brokertest.StartQueues(s.T, b, map[string]int{"heavy": 3, "light": 1}, func(ctx context.Context, d *bourse.Delivery) error {
			map[string]*atomic.Int64{"heavy": &heavy, "light": &light}[d.Queue].Add(1)
			return brokertest.Takes(ctx, time.Second)
		}, opts)
		require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: "light"}))
		brokertest.Backlog(s.T, s.b, 60, bourse.Message{}, "light")
		for _, shards := range []int{0, 2, 3} {
			require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: "heavy", Shards: shards}))
			brokertest.Backlog(s.T, s.b, 60, bourse.Message{}, "heavy")
			brokertest.Elapse(1500 * time.Millisecond)
			heavy.Store(0)
			light.Store(0)
			brokertest.Elapse(20 * time.Second)
			require.InDelta(s, 30, heavy.Load(), 2)
			require.EqualValues(s, 40, heavy.Load()+light.Load(), "no handler is lost")
			require.NoError(s, s.b.Delete(ctx, bourse.Queue{Name: "heavy"}))
		}
	})
}

func TestWaitingEndsWithAnErrorOrTheBroker(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Authorize = func(a remote.Access) bool { return a.Queue != "forbidden" }
		s.start()
		c := s.client("c")
		idle := func(context.Context, *bourse.Delivery) error { return nil }
		waits := bourse.WorkOptions{WaitForQueue: true}
		require.ErrorIs(s, c.Work(ctx, "mial", idle, bourse.WorkOptions{}), bourse.ErrNotFound)
		require.ErrorIs(s, c.WorkOne(ctx, "mial", idle, waits), bourse.ErrNotFound)
		require.ErrorIs(s, c.Work(ctx, strings.Repeat("n", 5000), idle, waits), bourse.ErrInvalid)
		require.ErrorIs(s, c.Work(ctx, "forbidden", idle, waits), remote.ErrDenied)

		w := must(c.StartWork(ctx, "q", idle, waits))
		synctest.Wait()
		s.crash()
		s.start(bourse.Queue{Name: "q"})
		brokertest.Send(s, c, "q", "job")
		brokertest.Elapse(time.Second)
		require.EqualValues(s, 1, s.stats("q").Acked, "the wait outlasts its server")
		require.NoError(s, s.b.Delete(ctx, bourse.Queue{Name: "q"}))
		synctest.Wait()
		require.NoError(s, c.Shutdown(ctx))
		require.NoError(s, w.Wait(ctx))

		w = must(s.b.StartWork(ctx, "q", idle, waits))
		require.NoError(s, s.b.Close())
		require.ErrorIs(s, w.Wait(ctx), bourse.ErrClosed)
	})
}

func TestATestClockWaitsForAWorkToJoinItsQueue(t *testing.T) {
	clock := brokertest.NewClock()
	b := brokertest.Open(t, bourse.Options{Clock: clock})
	idle := func(context.Context, *bourse.Delivery) error { return nil }
	brokertest.StartQueues(t, b, map[string]int{"q": 1}, idle, bourse.WorkOptions{WaitForQueue: true})
	for range 50 {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		clock.Advance(0)
		require.Len(t, inspect.Consumers(t, b, "q"), 1)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	}
}
