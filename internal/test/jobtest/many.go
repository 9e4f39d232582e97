package jobtest

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// batchHandlerOutcomePerJob checks that each job of a call from several shards has its own outcome.
func batchHandlerOutcomePerJob(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Shards: 2, Status: forAnHour})
	kind := bourse.Kind[int]{Name: "number", Queue: c.q}
	calls, goOn := make(chan []bourse.Job[int], 9), make(chan struct{})
	h := kind.HandleMany(bourse.Many{Size: 4, Wait: time.Hour}, func(ctx context.Context, jobs []bourse.Job[int]) error {
		calls <- jobs
		if len(jobs) == 1 {
			return nil
		}
		select {
		case <-goOn:
			return errors.New("down")
		case <-ctx.Done():
			return bourse.Reject(ctx.Err())
		}
	})
	c.work(c.q, bourse.Mux(h), bourse.WorkOptions{Concurrency: 4})
	_, err := kind.With(bourse.Message{MaxRetries: 1}).SubmitBatch(c.ctx, c.next(), []int{1, 2, 3, 4})
	require.NoError(c, err)
	jobs := receive(c, calls)
	require.Len(c, jobs, 4)
	jobs[0].Succeed()
	jobs[1].Fail(bourse.Reject(errors.New("bad row")))
	require.NoError(c, c.next().Abort(c.ctx, c.q, jobs[2].ID))
	receive(c, jobs[2].Context().Done())
	close(goOn)
	require.Equal(c, jobs[3].ID, receive(c, calls)[0].ID)
	for i, want := range []bourse.JobState{bourse.JobDone, bourse.JobDead, bourse.JobCancelled, bourse.JobDone} {
		s, err := c.next().Wait(c.ctx, c.q, jobs[i].ID)
		require.NoError(c, err)
		require.Equal(c, want, s.State)
	}
}

func batchHandlerRunsFlowSteps(c *callers) {
	f, b := c.flows(bourse.Queue{}, nil), c.next()
	h := f.inQ.HandleMany(bourse.Many{Size: 2, Wait: time.Hour}, func(_ context.Context, jobs []bourse.Job[int]) error {
		for _, j := range jobs {
			j.Fail(j.SetResult([]byte{'0' + byte(j.Args*len(jobs))}))
			if j.Args == 1 {
				j.Fail(flow.Add(j.Context(), b, j.Delivery, flow.NewStep("more", f.inR, 10)))
			}
		}
		return nil
	})
	c.work(c.q, bourse.Mux(h), bourse.WorkOptions{Concurrency: 2, AutoPrefetch: true})
	f.start(flow.WaitForReplay, flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))
	f.serve(c.r)
	require.Subset(c, f.ends(flow.Done, flow.Counts{Total: 3, Done: 3}), []string{"a:done=2", "b:done=4", "more:done=10"})
}
