package jobtest

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// abortRunning aborts one of two running jobs, from another node.
func (c *callers) abortRunning(q bourse.Queue, m bourse.Message) (id string) {
	q.Name = c.q
	c.declare(q)
	began, ended, finish := make(chan string, 9), make(chan error, 9), make(chan struct{})
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		began <- d.ID
		select {
		case <-ctx.Done():
		case <-finish:
		}
		ended <- context.Cause(ctx)
		return ctx.Err()
	}, bourse.WorkOptions{Concurrency: 2})
	other, id := c.enqueue(c.q, m), c.enqueue(c.q, m)
	require.ElementsMatch(c, []string{other, id}, []string{receive(c, began), receive(c, began)})
	c.next() // skips the node that has the Work
	require.NoError(c, c.next().Abort(c.ctx, c.q, id))
	require.ErrorIs(c, receive(c, ended), bourse.ErrAborted)

	third := c.enqueue(c.q, m)
	require.Equal(c, third, receive(c, began), "the aborted job came back")
	close(finish)
	require.NoError(c, receive(c, ended))
	require.NoError(c, receive(c, ended))
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 2 })
	// The third job is requeued once if it comes before the aborted handler is free.
	require.Equal(c, []uint64{1, 0, 3}, []uint64{s.Cancelled, s.Failed, s.Delivered - s.Released})
	require.ErrorIs(c, c.next().Abort(c.ctx, c.q, id), bourse.ErrNotFound)
	return id
}

func abortRunningJob(c *callers) {
	id := c.abortRunning(bourse.Queue{Status: forAnHour}, bourse.Message{})
	c.statusIs(c.q, id, bourse.Status{State: bourse.JobCancelled, Attempt: 1})
}

func abortWithoutStatus(c *callers) { c.abortRunning(bourse.Queue{}, bourse.Message{}) }

func abortTransientJob(c *callers) { c.abortRunning(bourse.Queue{}, bourse.Message{Transient: true}) }

func abortWaitingJob(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour}, bourse.Queue{Name: c.r})
	for _, queue := range []string{c.q, c.r} {
		id, other := c.enqueue(queue, bourse.Message{}), c.enqueue(queue, bourse.Message{})
		require.NoError(c, c.next().Abort(c.ctx, queue, id))
		require.Equal(c, other, c.get(queue).ID)
	}
}

func abortWithoutWork(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	id := c.enqueue(c.q, bourse.Message{})
	d := c.get(c.q)
	require.NoError(c, c.next().Abort(c.ctx, c.q, id))
	c.statusIs(c.q, id, bourse.Status{State: bourse.JobCancelled, Attempt: 1}) // so each node has heard of it
	err := d.Ack()
	require.ErrorIs(c, err, bourse.ErrAborted)
	require.ErrorIs(c, err, bourse.ErrStaleDelivery)
}
