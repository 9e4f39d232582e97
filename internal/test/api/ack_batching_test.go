package api_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: concurrent acks share one log record, none is lost or counted twice, and each takes effect before the next call of the same
// goroutine. Method: a file system whose writes can be blocked, so that acks pile up, and whose fsyncs can fail.

// heldUp is a broker whose log blocks in its next write while hold is locked.
type heldUp struct {
	*bourse.Broker
	hold    sync.RWMutex
	writes  atomic.Int64 // that began
	failing atomic.Bool  // of syncs
}

func openHeld(t *testing.T, fs storage.FS) *heldUp {
	h := &heldUp{}
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: &storage.FaultFS{FS: fs, Rule: func(op, _ string, _ int) error {
		switch {
		case op == "write":
			h.writes.Add(1)
			h.hold.RLock()
			h.hold.RUnlock() //nolint:staticcheck // to wait is all it is for
		case op == "sync" && h.failing.Load():
			return errors.New("no more")
		}
		return nil
	}}})
	require.NoError(t, err)
	h.Broker, err = bourse.NewBroker(context.Background(), bourse.Options{Engine: e})
	require.NoError(t, err)
	return h
}

func TestAcksGoTogether(t *testing.T) {
	ctx := context.Background()
	const n = 1001
	fs := &storage.MemFS{}
	b := openHeld(t, fs)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	batch := make([]bourse.Message, n+100)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: "q"}
	}
	require.NoError(t, b.PublishBatch(ctx, batch))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: bourse.MaxPrefetch})
	require.NoError(t, err)
	var ds []*bourse.Delivery
	for len(ds) < len(batch) {
		more, err := s.NextBatch(ctx, len(batch))
		require.NoError(t, err)
		ds = append(ds, more...)
	}
	acked := func(n int) {
		t.Helper()
		testenv.Until(t, func() bool { return mustStats(t, b.Broker, "q").Acked == uint64(n) })
	}

	b.hold.Lock()
	writes, records := b.writes.Load(), inspect.Stats(t, b.Broker).Storage.Records
	require.NoError(t, ds[0].Ack())
	testenv.Until(t, func() bool { return b.writes.Load() > writes })
	for i := range ds[1:n] {
		require.NoError(t, ds[1:n][i^1].Ack()) // not in the order of their tags
	}
	require.ErrorIs(t, ds[1].Ack(), bourse.ErrUnknownDelivery)
	require.LessOrEqual(t, inspect.Stats(t, b.Broker).Storage.Records-records, uint64(8))
	require.Zero(t, mustStats(t, b.Broker, "q").Acked)
	b.hold.Unlock()
	acked(n)

	// Acks that come one at a time afterwards must get small records again.
	for i := n; i < n+100; i++ {
		require.NoError(t, ds[i].AckSync(ctx)) // brings what came before with it
		i++
		if i < n+100 {
			require.NoError(t, ds[i].Ack())
		}
	}
	acked(n + 100)
	mu := privateAs[sync.Locker](consumerOf(s), "acks", "mu")
	mu.Lock()
	require.LessOrEqual(t, private(consumerOf(s), "acks", "room").Int(), int64(16), "records for acks stay larger than the least")
	mu.Unlock()
	image := fs.Crash(storage.CrashModes[0], func(int) int { return 0 })
	require.NoError(t, b.Close())
	for _, fs := range []*storage.MemFS{fs, image} {
		b = openHeld(t, fs)
		left := mustStats(t, b.Broker, "q")
		require.LessOrEqual(t, left.Ready+left.Unacked+left.Delayed, 1, "the last ack may not have been synced")
		require.NoError(t, b.Close())
	}
}

// With Dedup.UntilDone, the goroutine that has acked a message can reuse its ID at once. Other goroutines keep the log busy.
func TestAcksComeBeforeWhatFollows(t *testing.T) {
	ctx := context.Background()
	b := openHeld(t, &storage.MemFS{})
	var all sync.WaitGroup
	for _, name := range []string{"a", "b", "c", "d"} {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name, Dedup: bourse.Dedup{UntilDone: true}}))
		s, err := b.Subscribe(ctx, name, bourse.SubscribeOptions{})
		require.NoError(t, err)
		batch := make([]bourse.Message, 30)
		for i := range batch {
			batch[i] = bourse.Message{RoutingKey: name, ID: string(rune('A' + i))}
		}
		all.Go(func() {
			for range 100 {
				if err := b.PublishBatch(ctx, batch); err != nil {
					t.Error(err)
					return
				}
				for range batch {
					d, err := s.Next(ctx)
					err = errors.Join(err, d.Ack())
					if err != nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	all.Wait()
	for _, q := range inspect.Stats(t, b.Broker).Queues {
		require.Zero(t, q.Duplicates)
	}
	require.NoError(t, b.Close())
}

func TestAcksOfMany(t *testing.T) { synctest.Test(t, testAcksOfMany) }

func testAcksOfMany(t *testing.T) {
	ctx := context.Background()
	const n, workers = 5000, 8
	b := openHeld(t, &storage.MemFS{})
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 300})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	var acked atomic.Int64
	for w := range workers {
		all.Go(func() {
			for {
				d, err := s.Next(ctx)
				if err != nil {
					return
				}
				switch {
				case d.Failures == 0 && d.Tag%10 == 0:
					err = d.Nack()
				case w == 0:
					err = d.AckSync(context.Background())
					acked.Add(1)
				default:
					err = d.Ack()
					acked.Add(1)
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range n / 100 {
		require.NoError(t, b.PublishBatch(ctx, make100("q")))
	}
	testenv.Until(t, func() bool { return mustStats(t, b.Broker, "q").Acked == n })
	stop()
	all.Wait()
	require.EqualValues(t, n, acked.Load())
	st := mustStats(t, b.Broker, "q")
	require.Zero(t, st.Ready+st.Unacked+st.Delayed)
	require.NoError(t, b.Close())
}

func make100(queue string) []bourse.Message {
	batch := make([]bourse.Message, 100)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: queue}
	}
	return batch
}

// Once the log has failed, Ack returns an error, even if a record in flight still has room for the ack.
func TestAcksOfAFailedLog(t *testing.T) {
	ctx := context.Background()
	b := openHeld(t, &storage.MemFS{})
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.PublishBatch(ctx, make100("q")))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
	require.NoError(t, err)
	var ds []*bourse.Delivery
	for len(ds) < 100 {
		more, err := s.NextBatch(ctx, 100)
		require.NoError(t, err)
		ds = append(ds, more...)
	}
	b.failing.Store(true)
	for _, d := range ds[:50] {
		if err := d.Ack(); err != nil {
			require.ErrorIs(t, err, bourse.ErrStorage)
		}
	}
	require.Error(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
	for _, d := range ds[50:] {
		require.ErrorIs(t, d.Ack(), bourse.ErrStorage)
	}
	require.ErrorIs(t, b.Close(), bourse.ErrStorage)
}
