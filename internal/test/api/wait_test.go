package api_test

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/finished"
	"github.com/boursemq/bourse/storage"
)

// Goal: what Wait, Finished and SaveProgress have reported holds after a power cut, and a wait costs no goroutine and ends with the broker.
// Method: a disk in memory that loses all that was not synced, and a bubble. Package jobtest has the cases that need neither.

func afterPowerCut(t *testing.T, fs *storage.MemFS) *bourse.Broker {
	t.Helper()
	return open(t, bourse.Options{Engine: onFS(t, fs.Crash(storage.CrashLost, func(int) int { return 0 }))})
}

func TestWaitHoldsAfterAPowerCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, q := new(storage.MemFS), tracking
		q.Status.List = true
		b := open(t, bourse.Options{Engine: onFS(t, fs)}, q)
		d := enqueueAndGet(t, b, "waited for")
		go func() { // ends with the ack
			synctest.Wait()
			_ = d.Ack()
		}()
		s, err := b.Wait(ctx, "q", d.ID)
		require.NoError(t, err)
		require.Equal(t, s.State, statusOf(t, afterPowerCut(t, fs), d.ID).State)

		require.NoError(t, enqueueAndGet(t, b, "listed").Ack())
		synctest.Wait()
		page, err := finished.List(ctx, b, "q", finished.Options{})
		require.NoError(t, err)
		require.Len(t, page.Jobs, 2)
		page, err = finished.List(ctx, afterPowerCut(t, fs), "q", finished.Options{})
		require.NoError(t, err)
		require.Len(t, page.Jobs, 2)
	})
}

func TestProgressHoldsAfterAPowerCut(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, tracking)
	want := bourse.Progress{Done: 3, Total: 9, Checkpoint: []byte("row 3")}
	require.NoError(t, enqueueAndGet(t, b, "a").SaveProgress(ctx, want))
	require.Equal(t, want, statusOf(t, afterPowerCut(t, fs), "a").Progress)
}

// No handler reports this failure, and the queue alone would retry.
func TestOwnRetryLimitHoldsForACrash(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, tracking)
	_, err := b.Enqueue(ctx, "q", bourse.Message{ID: "once", MaxRetries: bourse.NoRetry})
	require.NoError(t, err)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.True(t, d.LastAttempt())
	require.NoError(t, enqueueAndGet(t, b, "again").SaveProgress(ctx, bourse.Progress{Done: 1})) // both deliveries are durable
	b = afterPowerCut(t, fs)
	require.Equal(t, bourse.JobDead, statusOf(t, b, "once").State)
	require.Equal(t, bourse.JobWaiting, statusOf(t, b, "again").State)
}

func TestWaitHasNoGoroutineAndEndsOnClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waiters = 1000
		b := open(t, bourse.Options{}, tracking)
		for i := range 10 {
			_, err := b.Enqueue(ctx, "q", bourse.Message{ID: fmt.Sprint(i)})
			require.NoError(t, err)
		}
		synctest.Wait()
		before, errs := runtime.NumGoroutine(), make(chan error, waiters)
		for i := range waiters {
			go func() { // ends with the broker
				_, err := b.Wait(ctx, "q", fmt.Sprint(i%10))
				errs <- err
			}()
		}
		synctest.Wait()
		require.Less(t, runtime.NumGoroutine()-before, waiters+waiters/10) // other tests may start some
		require.NoError(t, b.Close())
		for range waiters {
			require.ErrorIs(t, <-errs, bourse.ErrClosed)
		}
		_, err := b.Wait(ctx, "q", "0")
		require.ErrorIs(t, err, bourse.ErrClosed)
	})
}

// Queues remember these IDs across releases.
func TestUniqueIDNeverChanges(t *testing.T) {
	m, err := bourse.Kind[int]{Name: "sync", Queue: "q", Unique: true}.Message(17)
	require.NoError(t, err)
	require.Equal(t, "unique-f0d026fa800746c5b16318fb755d3963", m.ID) // SHA-256 of "4:sync17"
	m, err = bourse.Kind[int]{Name: "sync", Queue: "q", Unique: true}.With(bourse.Message{GroupID: "acme"}).Message(17)
	require.NoError(t, err)
	require.Equal(t, "unique-736b71a6b5e336e4a00382ebaa33e41b", m.ID)
}
