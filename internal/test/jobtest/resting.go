package jobtest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// RestAndWake checks that jobs of an unknown kind come to rest, stay a problem, and reach a worker that knows their kind within seconds:
// beside the old worker, after a graceful restart, and after a kill. A job that was snoozed as often keeps its time.
func RestAndWake(t *testing.T, start func() Process) {
	const jobs = 3
	p, ctx := start(), t.Context()
	require.NoError(t, p.Declare(ctx, bourse.JobQueue("q")))
	kinds := make([]bourse.Kind[int], 3)
	for i := range kinds {
		kinds[i] = bourse.Kind[int]{Name: fmt.Sprint("new", i), Queue: "q"}
		_, err := kinds[i].SubmitBatch(ctx, p.Broker, make([]int, jobs))
		require.NoError(t, err)
	}
	const snoozes = 40
	snoozer := bourse.Kind[int]{Name: "snoozer", Queue: "q"}
	_, err := snoozer.Enqueue(ctx, p.Broker, 0)
	require.NoError(t, err)

	var refused, done, snoozed atomic.Int64
	known := []bourse.KindHandler{snoozer.Handle(func(_ context.Context, _ int, d *bourse.Delivery) error {
		if snoozed.Add(1) < snoozes {
			return d.Release(time.Second)
		}
		return d.Release(24 * time.Hour)
	})}
	work := func() {
		mux := bourse.Mux(known...)
		_, err := p.StartWork(ctx, "q", func(ctx context.Context, d *bourse.Delivery) error {
			err := mux(ctx, d)
			if err != nil {
				refused.Add(1)
			}
			return err
		}, bourse.WorkOptions{})
		require.NoError(t, err)
	}
	work()
	time.Sleep(12 * time.Minute)

	for i, deploy := range []func(){
		func() {},
		func() {
			require.NoError(t, p.Shutdown(ctx))
			p = start()
		},
		func() {
			p.Kill()
			p = start()
		},
	} {
		time.Sleep(3 * time.Minute)
		before := refused.Load()
		time.Sleep(3 * time.Minute)
		require.Equal(t, before, refused.Load(), "deliveries at rest, before deploy %d", i)
		listed := map[string]int{}
		for _, problem := range inspect.Stats(t, p.Broker).JobProblems {
			listed[problem.Reason+" "+problem.Kind] = problem.Count
		}
		for _, k := range kinds[i:] {
			require.Equal(t, jobs, listed["unknown_kind "+k.Name], "%v", listed)
		}
		require.Len(t, listed, len(kinds)-i)

		deploy()
		known = append(known, kinds[i].Handle(func(context.Context, int, *bourse.Delivery) error {
			done.Add(1)
			return nil
		}))
		work()
		time.Sleep(wakeLimit(i))
		require.EqualValues(t, (i+1)*jobs, done.Load(), "after deploy %d", i)
	}
	require.EqualValues(t, snoozes, snoozed.Load())
	require.NoError(t, p.Close())
}

// wakeLimit is longer if the old consumer is still there, or seems to be. It may get a job first, which then has a backoff.
func wakeLimit(deploy int) time.Duration {
	if deploy == 1 {
		return 2 * time.Second
	}
	return 2 * time.Minute
}
