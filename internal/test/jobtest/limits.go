package jobtest

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func (c *callers) noDelivery(queue string, why error) {
	c.Helper()
	_, err := c.next().Get(c.ctx, queue)
	require.ErrorIs(c, err, why)
}

func concurrencyOfGet(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Concurrency: 2})
	for i := range 5 {
		c.enqueue(c.q, bourse.Message{Transient: i%2 == 0})
	}
	first := c.get(c.q)
	c.get(c.q)
	c.noDelivery(c.q, bourse.ErrHeldBack)
	require.NoError(c, first.AckSync(c.ctx))
	c.get(c.q)
	c.noDelivery(c.q, bourse.ErrHeldBack)
	require.NoError(c, c.next().Update(c.ctx, bourse.Queue{Name: c.q, Concurrency: 3}))
	c.get(c.q)
	c.noDelivery(c.q, bourse.ErrHeldBack)
}

func concurrencyOverWorkers(c *callers) {
	const limit, jobs = 3, 30
	c.declare(bourse.Queue{Name: c.q, Concurrency: limit}, bourse.Queue{Name: c.r})
	var running, over atomic.Int32
	proceed := make(chan struct{})
	handle := func(ctx context.Context, _ *bourse.Delivery) error {
		if running.Add(1) > limit {
			over.Add(1)
		}
		defer running.Add(-1)
		select {
		case <-proceed:
		case <-ctx.Done():
		}
		return ctx.Err()
	}
	c.work(c.q, handle, bourse.WorkOptions{Concurrency: 4})
	w, err := c.next().StartWorkQueues(c.ctx, map[string]int{c.q: 1, c.r: 1}, handle, bourse.WorkOptions{Concurrency: 4})
	require.NoError(c, err)
	c.Cleanup(func() { <-w.Done() })
	for range jobs {
		c.enqueue(c.q, bourse.Message{})
	}
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Unacked == limit && s.Ready == jobs-limit })
	close(proceed)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == jobs })
	require.Zero(c, over.Load())
}

func ratePerGroup(c *callers) {
	q := bourse.Queue{Name: c.q, GroupConcurrency: bourse.NoLimit, GroupRate: bourse.Rate{Deliveries: 2, Per: 24 * time.Hour}}
	c.declare(q)
	for range 2 { // the group is empty in between, but its rate limit persists
		c.enqueue(c.q, bourse.Message{GroupID: "a"})
		require.NoError(c, c.get(c.q).AckSync(c.ctx))
	}
	for _, group := range []string{"a", "b", "", "", ""} {
		c.enqueue(c.q, bourse.Message{GroupID: group})
	}
	for range 4 {
		require.NotEqual(c, "a", c.get(c.q).GroupID)
	}
	c.noDelivery(c.q, bourse.ErrEmpty)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return !s.HeldUntil.IsZero() })

	q.GroupRate = bourse.Rate{Deliveries: 1, Per: 10 * time.Millisecond}
	require.NoError(c, c.next().Update(c.ctx, q))
	for range 3 {
		c.enqueue(c.q, bourse.Message{GroupID: "a"})
	}
	c.work(c.q, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 6 })
}

func backoffFreesGroup(c *callers) {
	for queue, frees := range map[string]bool{c.q: false, c.r: true} {
		c.declare(bourse.Queue{Name: queue, GroupConcurrency: 2, Retry: bourse.Backoff{Min: time.Hour}, BackoffFreesGroup: frees})
		for _, id := range []string{"failing", "failing too", "healthy", "fourth", "fifth"} {
			c.enqueue(queue, bourse.Message{ID: id, GroupID: "tenant"})
		}
		require.NoError(c, c.get(queue).Nack())
		require.NoError(c, c.get(queue).Release(time.Hour))
		c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Delayed == 2 })
	}
	c.noDelivery(c.q, bourse.ErrEmpty)
	healthy := c.get(c.r)
	require.Equal(c, []string{"healthy", "fourth"}, []string{healthy.ID, c.get(c.r).ID})
	require.NoError(c, c.next().Promote(c.ctx, c.find(c.r, "failing").Locator))
	c.noDelivery(c.r, bourse.ErrEmpty)
	require.NoError(c, healthy.AckSync(c.ctx))
	require.Equal(c, "failing", c.get(c.r).ID)
}

func invalidLimits(c *callers) {
	for field, q := range map[string]bourse.Queue{
		"Queue.Concurrency":        {Concurrency: -1},
		"Queue.GroupRate.Burst":    {GroupRate: bourse.Rate{Burst: 1}},
		"Queue.Dedup.UntilStarted": {Dedup: bourse.Dedup{UntilStarted: true, UntilDone: true}},
	} {
		q.Name = c.q
		c.invalid(c.next().Declare(c.ctx, q), field)
	}
}
