package durable_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: a million suspended jobs with three steps of 16 bytes fit into the default memory limit, do nothing, and are there after a restart.
// Method: real handlers on a directory. The default size is scaled up to the million; -v shows the figures.
// With fewer jobs, the 130 KB that the purge itself leaves on the heap would distort the last comparison.
func TestAMillionSuspendedJobs(t *testing.T) {
	testenv.NotQuick(t)
	const million, defaultLimit = 1_000_000, 512 << 20
	if invariant.Costly {
		t.Skip("the assertions decode 100 journals for each of millions of commands")
	}
	n, ctx, dir := testenv.Size(20_000, million), t.Context(), t.TempDir()
	b := brokertest.Open(t, bourse.Options{Dir: dir}, orders)
	var suspended sync.WaitGroup
	suspended.Add(n)
	work, stop := context.WithCancel(ctx)
	w, err := b.StartWork(work, "orders", handler(func(ctx context.Context, r *durable.Run) error {
		defer suspended.Done()
		calls, value := 0, r.Key("value")[:16]
		return errors.Join(step(ctx, r, "reserve", &calls, value), step(ctx, r, "charge", &calls, value),
			step(ctx, r, "invoice", &calls, value), await(ctx, r, 72*time.Hour))
	}), bourse.WorkOptions{Concurrency: 500})
	require.NoError(t, err)
	var last string
	for range n / 1000 {
		jobs, err := order.SubmitBatch(ctx, b, make([]int, 1000))
		require.NoError(t, err)
		last = jobs[len(jobs)-1].ID
	}
	suspended.Wait()
	stop()
	require.NoError(t, w.Wait(ctx))
	counted := inspect.Stats(t, b).Memory.Waiting
	require.NoError(t, b.Close())

	begin := time.Now()
	clock := bourse.NewTestClock(begin)
	b = brokertest.Open(t, bourse.Options{Dir: dir, Clock: clock})
	t.Logf("%d jobs reopen in %v", n, time.Since(begin))
	stats := brokertest.Stats(t, b, "orders")
	require.Equal(t, []any{n, uint64(0)}, []any{stats.Suspended, stats.Failed})
	require.InEpsilon(t, counted, inspect.Stats(t, b).Memory.Waiting, 0.1, "a restart only fills the blocks of the trees better")
	require.Less(t, counted*int64(million/n), int64(defaultLimit*3/4), "publishers would not resume once they were blocked")

	// A TestClock ticks by itself when it is advanced, so 60 hours are compared with no time at all. The first hour may have one tick
	// for an ack deadline that has ended, since timers are not moved back.
	recordsIn := func(d time.Duration) uint64 {
		before := inspect.Stats(t, b).Storage.Records
		clock.Advance(d)
		return inspect.Stats(t, b).Storage.Records - before
	}
	recordsIn(time.Hour)
	require.Equal(t, recordsIn(0), recordsIn(60*time.Hour), "idle jobs write to the log")
	require.Less(t, runtime.NumGoroutine(), 100)

	require.NoError(t, durable.Signal(ctx, b, "orders", last, "approval", true))
	require.Len(t, status(t, b, last).Journal, 4)
	require.NoError(t, tryPublish(t, b, bourse.Message{RoutingKey: "orders"}))

	// The purge frees the jobs and leaves the caches of the log, which are counted apart.
	require.NoError(t, b.Compact(ctx))
	reopened := inspect.Stats(t, b).Memory.Waiting
	growth := brokertest.HeapGrowth()
	_, err = b.Purge(ctx, "orders")
	require.NoError(t, err)
	testenv.Until(t, func() bool {
		clock.Advance(0)
		return inspect.Stats(t, b).Memory.Waiting == 0
	})
	heap := -growth()
	t.Logf("counted %d bytes a job, %d MiB in all", counted/int64(n), counted>>20)
	t.Logf("after the restart, counted %d bytes a job, and the heap had %d", reopened/int64(n), heap/int64(n))
	require.InEpsilon(t, heap, reopened, 0.15)
}
