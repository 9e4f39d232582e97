package jobtest

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func queueComesAndGoes(c *callers) {
	c.declare(bourse.Queue{Name: c.r})
	started := make(chan context.Context, 1)
	working, stop := context.WithCancel(c.ctx)
	defer stop()
	worker := c.next()
	w, err := worker.StartWorkQueues(working, map[string]int{c.q: 1, c.r: 1}, func(ctx context.Context, _ *bourse.Delivery) error {
		started <- ctx
		select {
		case <-ctx.Done():
		case <-working.Done():
		}
		return nil
	}, bourse.WorkOptions{Concurrency: 2, WaitForQueue: true})
	require.NoError(c, err)
	require.Contains(c, worker.Health().WaitingFor, c.q)
	c.enqueue(c.r, bourse.Message{})
	other := receive(c, started)
	for _, q := range []bourse.Queue{{Name: c.q}, {Name: c.q, Shards: 2}} {
		c.declare(q)
		c.enqueue(c.q, bourse.Message{})
		job := receive(c, started)
		require.NoError(c, c.next().Delete(c.ctx, q))
		receive(c, job.Done())
		require.ErrorIs(c, context.Cause(job), bourse.ErrQueueGone)
	}
	require.NoError(c, other.Err())
	stop()
	require.NoError(c, w.Wait(c.ctx))
}
