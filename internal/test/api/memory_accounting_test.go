package api_test

import (
	"context"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: the memory accounting matches the contents of the queues. Method: the test compares the broker's total with the sum over the queues
// after each step.

// The total stays correct when unacked messages are requeued at a restart, and when queues are deleted.
func TestBudgetFollowsQueues(t *testing.T) { synctest.Test(t, testBudgetFollowsQueues) }

func testBudgetFollowsQueues(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	open := func() *bourse.Broker {
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
		require.NoError(t, err)
		return b
	}
	weighs := func(b *bourse.Broker, least int64) {
		t.Helper()
		s := nodeOf(b).Replicas.All()[0] // there is one
		testenv.Until(t, func() bool {   // the new session requeues the unacked messages concurrently
			sum, same := int64(0), false
			s.State.Look(func(m *machine.Machine) {
				for _, q := range m.Queues {
					sum += q.MemoryUsage().Messages
				}
				same = sum == nodeOf(b).Gate.Usage().Waiting && sum == private(s, "memory", "reported", "Messages").Int()
			})
			return sum >= least && same
		})
	}
	b := open()
	for _, name := range []string{"a", "b"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name}))
		for range 3 {
			require.NoError(t, b.PublishBatch(ctx, make100(name)))
		}
	}
	weighs(b, 600*machine.EntryBytes)
	s, err := b.Subscribe(ctx, "a", bourse.SubscribeOptions{Prefetch: 200})
	require.NoError(t, err)
	_, err = s.Next(ctx)
	require.NoError(t, err)
	weighs(b, 400*machine.EntryBytes+200*machine.UnackedBytes)
	image := fs.Crash(storage.CrashModes[0], func(int) int { return 0 })
	require.NoError(t, b.Close())
	fs = image
	b = open()
	testenv.Until(t, func() bool { return mustStats(t, b, "a").Ready == 300 })
	weighs(b, 600*machine.EntryBytes)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "b"}))
	weighs(b, 300*machine.EntryBytes)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "a"}))
	weighs(b, 0)
	require.Zero(t, inspect.Stats(t, b).Memory.Waiting)
	require.NoError(t, b.Close())
}

// Goal: measure the cost of draining a backlog that is no longer cached, with acks. Method: b.N messages of 1 KiB are published to a broker
// on disk, and then drained in two ways without a concurrent publisher. Compare with the floor of package bench on the same disk.

func BenchmarkDrain(b *testing.B) {
	for _, how := range []struct {
		name  string
		drain func(ctx context.Context, b *testing.B, s *bourse.Subscription, n int)
	}{
		{"NextBatch", func(ctx context.Context, b *testing.B, s *bourse.Subscription, n int) {
			for n > 0 {
				batch, err := s.NextBatch(ctx, 256)
				require.NoError(b, err)
				n -= len(batch)
				require.NoError(b, s.AckUpTo(batch[len(batch)-1].Tag))
			}
		}},
		{"Next", func(ctx context.Context, b *testing.B, s *bourse.Subscription, n int) {
			for range n {
				d, err := s.Next(ctx)
				require.NoError(b, err)
				require.NoError(b, d.Ack())
			}
		}},
	} {
		b.Run(how.name, func(b *testing.B) {
			ctx := context.Background()
			broker, err := bourse.NewBroker(ctx, bourse.Options{Dir: b.TempDir(), Logger: slog.New(slog.DiscardHandler)})
			require.NoError(b, err)
			require.NoError(b, broker.Declare(ctx, bourse.Queue{Name: "deep"}))
			batch := make([]bourse.Message, 1000)
			for i := range batch {
				batch[i] = bourse.Message{RoutingKey: "deep", Body: make([]byte, 1024)}
			}
			for left := b.N; left > 0; left -= len(batch) {
				require.NoError(b, broker.PublishBatch(ctx, batch[:min(left, len(batch))]))
			}
			s, err := broker.Subscribe(ctx, "deep", bourse.SubscribeOptions{Prefetch: 1024})
			require.NoError(b, err)
			runtime.GC()
			b.SetBytes(1024)
			b.ReportAllocs()
			b.ResetTimer()
			how.drain(ctx, b, s, b.N)
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "messages/s")
			require.NoError(b, broker.Close())
		})
	}
}

// Unbatched calls of Publish that share a context get their own outcomes, and give up when the context ends.
func TestPublishersShareAContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(context.Background(), bourse.Options{InMemory: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		const publishers, room = 128, 5000
		require.NoError(t, b.Declare(context.Background(), bourse.Queue{Name: "q", MaxMessages: room, Overflow: bourse.Block}))
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var confirmed atomic.Int64
		ends := make(chan error, publishers)
		for range publishers {
			go func() { // ends with ctx
				for ; ; confirmed.Add(1) {
					// Publish does not batch transient messages.
					if err := b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: true}); err != nil {
						ends <- err
						return
					}
				}
			}()
		}
		synctest.Wait()
		require.Empty(t, ends)
		cancel()
		for range publishers {
			require.ErrorIs(t, <-ends, context.Canceled)
		}
		require.EqualValues(t, room, confirmed.Load())
	})
}
