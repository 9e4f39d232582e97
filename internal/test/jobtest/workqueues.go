package jobtest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// workQueues starts a Work on several queues, which stops at the end of the case.
func (c *callers) workQueues(weights map[string]int, h bourse.Handler, opts bourse.WorkOptions) *bourse.Worker {
	c.Helper()
	w, err := c.next().StartWorkQueues(c.ctx, weights, h, opts)
	require.NoError(c, err)
	c.Cleanup(func() { testenv.Within("the end of a Work", func() { <-w.Done() }) })
	return w
}

// fill puts n empty messages into a queue.
func (c *callers) fill(queue string, n int) {
	c.Helper()
	ms := make([]bourse.Message, n)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: queue, Mandatory: true}
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, ms))
}

// weightsGiveShares checks that weights give shares, and an empty queue leaves its share to the others.
func weightsGiveShares(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r}, bourse.Queue{Name: c.x})
	c.fill(c.q, 40)
	c.fill(c.r, 40)
	from := make(chan string)
	c.workQueues(map[string]int{c.q: 4, c.r: 1, c.x: 100}, func(_ context.Context, d *bourse.Delivery) error {
		select {
		case from <- d.Queue[len(d.Queue)-1:]:
		case <-c.ctx.Done():
		}
		return nil
	}, bourse.WorkOptions{Prefetch: 40})
	// The first handler waits until the Work has all jobs. Otherwise a queue with a slow log would lose turns.
	for range c.all {
		c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Unacked == 40 })
	}
	for range c.all {
		c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Unacked == 40 })
	}
	order := ""
	for range 80 {
		order += receive(c, from)
	}
	require.Equal(c, 32, strings.Count(order[1:41], "q"), order)
}

func jobsStayQueuedWhileBusy(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r, Shards: 4, Status: forAnHour})
	began, goOn := make(chan string, 30), make(chan struct{})
	c.workQueues(map[string]int{c.q: 1, c.r: 100}, func(_ context.Context, d *bourse.Delivery) error {
		began <- d.ID
		select {
		case <-goOn:
		case <-c.ctx.Done():
		}
		return nil
	}, bourse.WorkOptions{})
	require.Equal(c, c.enqueue(c.q, bourse.Message{}), receive(c, began))
	c.fill(c.r, 20)
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 20 })
	require.NoError(c, c.next().Pause(c.ctx, c.r))
	close(goOn)
	require.Equal(c, c.enqueue(c.q, bourse.Message{}), receive(c, began))
	require.NoError(c, c.next().Resume(c.ctx, c.r))
	require.Zero(c, c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Acked == 20 }).Failed)
}

func burstUsesNoRate(c *callers) {
	weights, queues := map[string]int{}, []string{c.q, c.r, c.x}
	var burst []bourse.Message
	for _, q := range queues {
		c.declare(bourse.Queue{Name: q, Rate: bourse.Rate{Deliveries: 4, Per: 24 * time.Hour}})
		weights[q] = 1
		burst = append(burst, slices.Repeat([]bourse.Message{{RoutingKey: q}}, 3)...)
	}
	c.workQueues(weights, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	for _, q := range queues { // after this the credit with which it has subscribed is gone
		c.enqueue(q, bourse.Message{})
		c.awaitStats(q, func(s bourse.QueueStats) bool { return s.Acked == 1 })
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, burst))
	for _, q := range queues {
		c.awaitStats(q, func(s bourse.QueueStats) bool { return s.Acked == 4 })
	}
}

// freeWorkTakesNextJob checks that a job does not wait behind a long one while another Work is free.
func freeWorkTakesNextJob(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r})
	began, goOn := make(chan string, 3), make(chan struct{})
	c.workQueues(map[string]int{c.q: 1, c.r: 1}, func(_ context.Context, d *bourse.Delivery) error {
		began <- d.ID
		select {
		case <-goOn:
		case <-c.ctx.Done():
		}
		return nil
	}, bourse.WorkOptions{AutoExtend: true, Priority: 1, Prefetch: 1})
	require.Equal(c, c.enqueue(c.q, bourse.Message{}), receive(c, began))
	id := c.enqueue(c.r, bourse.Message{})
	other, err := c.next().Subscribe(c.ctx, c.r, bourse.SubscribeOptions{})
	require.NoError(c, err)
	d, err := other.Next(c.ctx)
	require.NoError(c, err)
	require.Equal(c, id, d.ID)
	require.Zero(c, d.Failures)
	require.NoError(c, other.Close())
	close(goOn)
	require.Equal(c, id, receive(c, began), "the first Work serves the queue again")
}

// deletedQueueEndsWork checks that a queue that is deleted ends the Work, and the others lose nothing.
func deletedQueueEndsWork(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r})
	began := make(chan string, 1)
	w := c.workQueues(map[string]int{c.q: 1, c.r: 1}, func(ctx context.Context, d *bourse.Delivery) error {
		began <- d.ID
		<-ctx.Done()
		return ctx.Err()
	}, bourse.WorkOptions{})
	require.Equal(c, c.enqueue(c.q, bourse.Message{}), receive(c, began))
	require.NoError(c, c.next().Delete(c.ctx, bourse.Queue{Name: c.r}))
	err := w.Wait(c.ctx)
	require.ErrorIs(c, err, bourse.ErrQueueGone)
	require.ErrorContains(c, err, c.r)
	require.Zero(c, c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready == 1 && s.Consumers == 0 }).Failed)
}

func workOneTakesOne(c *callers) {
	c.declare(bourse.Queue{Name: c.q, SingleActiveConsumer: true})
	var got []string
	h := func(_ context.Context, d *bourse.Delivery) error { got = append(got, d.ID); return nil }
	want := []string{c.enqueue(c.q, bourse.Message{}), c.enqueue(c.q, bourse.Message{})}
	require.NoError(c, c.next().WorkOne(c.ctx, c.q, h, bourse.WorkOptions{Concurrency: 4}))
	require.Equal(c, want[:1], got)
	require.NoError(c, c.next().WorkOne(c.ctx, c.q, h, bourse.WorkOptions{}))
	require.ErrorIs(c, c.next().WorkOne(c.ctx, c.q, h, bourse.WorkOptions{}), bourse.ErrEmpty)
	require.Equal(c, want, got)
	require.EqualValues(c, 2, c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 2 }).Delivered)
}
