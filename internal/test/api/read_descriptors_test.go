package api_test

// Goal: deliveries, dead letters and durable jobs continue soon after the process has file descriptors again. Method: see
// repair_descriptors_test.go.

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

func TestReadsResumeWithDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refuse atomic.Bool
		b := segmentEach(t, refusingOpens(new(storage.MemFS), refuse.Load))
		first, err := b.Get(ctx, "jobs")
		require.NoError(t, err)
		for _, err := range b.Browse(ctx, "jobs", bourse.BrowseOptions{}) { // so that the oldest segments are closed
			require.NoError(t, err)
		}
		refuse.Store(true)
		require.NoError(t, first.Reject("no"))
		_, err = b.Get(ctx, "jobs")
		require.ErrorIs(t, err, storage.ErrNoDescriptor)
		synctest.Wait()
		refuse.Store(false)
		<-time.After(2 * time.Second)
		synctest.Wait()
		jobs, _ := inspect.QueueStats(t, b, "jobs")
		parked, _ := inspect.QueueStats(t, b, bourse.ParkingQueue)
		require.Equal(t, []int{manySegments - 1, 1}, []int{jobs.Ready, parked.Ready})
		require.NoError(t, b.Close())
	})
}

func TestAllWaitsForDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refuse atomic.Bool
		b := segmentEach(t, refusingOpens(new(storage.MemFS), refuse.Load))
		for _, err := range b.Browse(ctx, "jobs", bourse.BrowseOptions{}) { // so that the oldest segments are closed
			require.NoError(t, err)
		}
		refuse.Store(true)
		time.AfterFunc(5*time.Second, func() { refuse.Store(false) })
		s, err := b.Subscribe(ctx, "jobs", bourse.SubscribeOptions{})
		require.NoError(t, err)
		left := manySegments
		for d, err := range s.All(ctx) {
			require.NoError(t, err)
			require.Zero(t, d.Failures)
			require.NoError(t, d.Ack())
			left--
			if left == 0 {
				break
			}
		}
		require.False(t, refuse.Load(), "some reads have failed")
		require.NoError(t, b.Close())
	})
}

// Without a retry, a failure would be final. A journal has the shorter value itself, and a handle for the longer one.
func TestDurableJobWaitsForDescriptors(t *testing.T) {
	for _, size := range []int{1000, 20_000} {
		synctest.Test(t, func(t *testing.T) {
			var short atomic.Bool
			var refused atomic.Int64
			b := segmentEach(t, refusingOpens(new(storage.MemFS), func() bool { return short.Load() && refused.Add(1) > 0 }))
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "durable", MaxRetries: bourse.NoRetry}))
			send(t, b, "durable", "job")
			want := strings.Repeat("v", size)
			var got string
			handle := durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error {
				value, err := durable.Step(ctx, r, "step", func(context.Context) (string, error) { return want, nil })
				if err != nil {
					return err
				}
				got = value
				return durable.Sleep(ctx, r, "sleep", time.Minute)
			})
			run := func() *bourse.Delivery {
				d, err := b.Get(ctx, "durable")
				require.NoError(t, err)
				sendSegments(t, b) // so that the segment of the step is closed
				for _, err := range b.Browse(ctx, "jobs", bourse.BrowseOptions{}) {
					require.NoError(t, err)
				}
				return d
			}
			require.NoError(t, handle(ctx, struct{}{}, run()))
			<-time.After(2 * time.Minute)

			d := run()
			got = ""
			short.Store(true)
			time.AfterFunc(5*time.Second, func() { short.Store(false) })
			require.NoError(t, handle(ctx, struct{}{}, d))
			require.NotZero(t, refused.Load())
			require.Equal(t, want, got)
			require.NoError(t, b.Close())
		})
	}
}

// A long progress is not in memory. Replay, among others, tells an unreadable message from a failed call by this error.
func TestUnreadableValueIsAStorageError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refuse atomic.Bool
		b := segmentEach(t, refusingOpens(new(storage.MemFS), refuse.Load))
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "saving"}))
		send(t, b, "saving", "job")
		d, err := b.Get(ctx, "saving")
		require.NoError(t, err)
		require.NoError(t, d.SaveProgress(ctx, bourse.Progress{Checkpoint: []byte(strings.Repeat("v", 3000))}))
		sendSegments(t, b)
		for _, err := range b.Browse(ctx, "jobs", bourse.BrowseOptions{}) {
			require.NoError(t, err)
		}
		refuse.Store(true)
		_, err = d.Progress(ctx)
		require.ErrorIs(t, err, storage.ErrNoDescriptor)
		require.ErrorIs(t, err, bourse.ErrStorage)
		refuse.Store(false)
		_, err = d.Progress(ctx)
		require.NoError(t, err)
		require.NoError(t, b.Close())
	})
}
