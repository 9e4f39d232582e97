package jobtest

import (
	"context"
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// submitBatch adds jobs to a batch and closes it, on a goroutine that ends with ctx. The channel gets the result.
func (f *flows) submitBatch(ctx context.Context, jobs int) <-chan error {
	batch, err := flow.NewBatch(f.next(), f.flow(0))
	require.NoError(f, err)
	closed := make(chan error, 1)
	go func() {
		for i := 0; i < jobs && err == nil; i++ {
			err = batch.Add(ctx, flow.NewJob(f.inQ, i))
		}
		if err == nil {
			err = batch.Close(ctx)
		}
		closed <- err
	}()
	return closed
}

func batchStreamsThroughFullQueue(c *callers) {
	const jobs, limit = 40, 5
	f := c.flows(bourse.Queue{MaxMessages: limit, Overflow: bourse.Block}, nil)
	closed := f.submitBatch(c.ctx, jobs)
	b := c.next()
	for done := 0; done < jobs; done += limit {
		c.ready(c.q, limit)
		f.awaitCounts(flow.Counts{Total: done + limit, Active: limit, Done: done})
		for i := range limit {
			var d *bourse.Delivery
			var err error
			testenv.Until(c, func() bool { d, err = b.Get(c.ctx, c.q); return err == nil })
			require.Equal(c, fmt.Sprint(f.id, "/", done+i+1), d.ID)
			require.NoError(c, d.Ack())
		}
	}
	require.NoError(c, receive(c, closed))
	f.serve(c.r)
	f.ends(flow.Done, flow.Counts{Total: jobs, Done: jobs})
}

func batchInterruptedAtFullQueue(c *callers) {
	f := c.flows(bourse.Queue{MaxMessages: 2, Overflow: bourse.Block}, nil)
	ctx, cancel := context.WithCancel(c.ctx)
	closed := f.submitBatch(ctx, 5)
	c.ready(c.q, 2)
	cancel()
	require.ErrorIs(c, receive(c, closed), context.Canceled)

	closed = f.submitBatch(c.ctx, 5)
	require.NoError(c, c.get(c.q).Ack())
	f.awaitCounts(flow.Counts{Total: 3, Active: 2, Done: 1})
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	require.ErrorIs(c, receive(c, closed), bourse.ErrPrecondition)
}

func startWaitsOnlyOnRequest(c *callers) {
	f := c.flows(bourse.Queue{MaxMessages: 1, Overflow: bourse.Block}, nil)
	f.start(0, flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))
	c.ready(c.q, 2)
	d := c.get(c.q)
	require.ErrorIs(c, flow.Add(c.ctx, c.next(), d, flow.NewStep("more", f.inQ, 1)), bourse.ErrQueueFull)

	f.id += "-next"
	next := f.flow(0, flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))
	_, err := flow.Start(c.ctx, c.next(), next)
	require.ErrorIs(c, err, bourse.ErrQueueFull)
	next.WaitForRoom = true
	started, b := make(chan error, 1), c.next()
	go func() { // ends with the case at the latest
		_, err := flow.Start(c.ctx, b, next)
		started <- err
	}()
	_, err = flow.Get(c.ctx, c.next(), f.id)
	require.ErrorIs(c, err, bourse.ErrNotFound)
	require.NoError(c, c.get(c.q).Ack())
	require.NoError(c, receive(c, started))
	f.awaitCounts(flow.Counts{Total: 2, Active: 2})
}
