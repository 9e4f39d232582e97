package jobtest

// Goal: a handler never waits for room that only its own pool can make, and all other publishers still get backpressure. Method: a queue
// with Block holds one message, and a single handler publishes several successors for each parent job.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

const successorsPerJob = 3

var (
	parentJob  = bourse.Message{Body: []byte("parent")}
	oneHandler = bourse.WorkOptions{Concurrency: 1}
)

func tightQueue(name string) bourse.Queue {
	q := bourse.JobQueue(name)
	q.MaxMessages = 1
	q.Overflow = bourse.Block
	return q
}

// spawning returns a handler that publishes the successors of each parent job to a queue.
func (c *callers) spawning(b *bourse.Broker, way publishWay, queue string) bourse.Handler {
	return func(ctx context.Context, d *bourse.Delivery) (err error) {
		if len(d.Body) == 0 {
			return nil
		}
		successor := bourse.Message{RoutingKey: queue}
		if way.method == "AckAndPublish" { // it needs no handler's context
			err = d.AckAndPublish(c.ctx, slices.Repeat([]bourse.Message{successor}, successorsPerJob)...)
		} else {
			for range successorsPerJob {
				err = errors.Join(err, way.start(ctx, b, "", successor)())
			}
		}
		if err != nil && c.ctx.Err() == nil {
			c.Errorf("%s to %s: %v", way.method, queue, err)
		}
		return nil
	}
}

// workOn is callers.work for one handler, on a given broker.
func (c *callers) workOn(b *bourse.Broker, h bourse.Handler, queues ...string) {
	weights := map[string]int{}
	for _, queue := range queues {
		weights[queue] = 1
	}
	w, err := b.StartWorkQueues(c.ctx, weights, h, oneHandler)
	require.NoError(c, err)
	c.Cleanup(func() { <-w.Done() })
}

func (c *callers) awaitAcked(queue string, jobs int) {
	c.Helper()
	s := c.awaitStats(queue, func(s bourse.QueueStats) bool { return int(s.Acked) == jobs || c.Failed() })
	require.Zero(c, s.Failed, queue)
}

func handlerExceedsItsOwnQueue(c *callers) {
	for _, way := range publishWays {
		queue := c.q + "." + way.method
		c.declare(tightQueue(queue))
		c.enqueue(queue, parentJob)
		outside := c.next()
		blocked := outside.PublishAsync(c.ctx, bourse.Message{RoutingKey: queue, Body: parentJob.Body})
		c.awaitBlocked(outside, queue)
		c.work(queue, c.spawning(c.next(), way, queue), oneHandler)
		require.NoError(c, blocked.Wait(c.ctx))
		c.awaitAcked(queue, 2*(1+successorsPerJob))
	}
}

func handlerExceedsEachKindOfQueue(c *callers) {
	sharded := tightQueue(c.q)
	sharded.Shards = 2
	transient := tightQueue(c.r)
	transient.Transient = true
	transient.AutoDelete = true
	for _, q := range []bourse.Queue{sharded, transient} {
		c.declare(q)
		c.enqueue(q.Name, parentJob)
		c.work(q.Name, c.spawning(c.next(), publishWays[0], q.Name), oneHandler)
		c.awaitAcked(q.Name, 1+successorsPerJob)
	}
}

func handlerExceedsQueueOfItsPool(c *callers) {
	c.declare(tightQueue(c.q), tightQueue(c.r))
	c.enqueue(c.q, parentJob)
	c.workOn(c.next(), c.spawning(c.next(), publishWays[0], c.r), c.q, c.r)
	c.awaitAcked(c.r, successorsPerJob)
}

func othersWaitAtExceededQueue(c *callers) {
	c.declare(tightQueue(c.q))
	c.enqueue(c.q, parentJob)
	spawn, proceed := c.spawning(c.next(), publishWays[0], c.q), make(chan struct{})
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		err := spawn(ctx, d)
		select {
		case <-proceed:
		case <-ctx.Done():
		}
		return err
	}, oneHandler)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready == successorsPerJob })
	outside, m := c.next(), bourse.Message{RoutingKey: c.q}
	require.ErrorIs(c, outside.PublishAtomic(c.ctx, []bourse.Message{m}), bourse.ErrQueueFull)
	blocked := outside.PublishAsync(c.ctx, m)
	c.awaitBlocked(outside, c.q)
	close(proceed)
	require.NoError(c, blocked.Wait(c.ctx))
	c.awaitAcked(c.q, 2+successorsPerJob)
}

// The handler of q waits at r, until the handler of r waits at q. In a cluster the two are on different nodes.
func handlerWaitsAtOtherQueueButInNoCycle(c *callers) {
	c.declare(tightQueue(c.q), tightQueue(c.r))
	c.enqueue(c.q, parentJob)
	c.enqueue(c.r, parentJob)
	b := c.next()
	c.workOn(b, c.spawning(b, publishWays[0], c.r), c.q)
	c.awaitBlocked(b, c.r)
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	other := c.next()
	c.workOn(other, c.spawning(other, publishWays[0], c.q), c.r)
	c.awaitAcked(c.q, 1+successorsPerJob)
	c.awaitAcked(c.r, 1+successorsPerJob)
}

func stepsOfHandlerExceedItsOwnQueue(c *callers) {
	c.declare(tightQueue(c.q))
	kind, b := bourse.Kind[bool]{Name: "step", Queue: c.q}, c.next()
	_, err := flow.Start(c.ctx, b, flow.Flow{Steps: []flow.Step{flow.NewStep("parent", kind, true)}})
	require.NoError(c, err)
	spawn := func(ctx context.Context, d *bourse.Delivery) error {
		batch, err := flow.NewBatch(b, flow.Flow{})
		if err != nil {
			return err
		}
		for i := range successorsPerJob {
			err = errors.Join(err, batch.Add(ctx, flow.NewJob(kind, false)))
			err = errors.Join(err, flow.Add(ctx, b, d, flow.NewStep(fmt.Sprint("s", i), kind, false)))
		}
		return errors.Join(err, batch.Close(ctx))
	}
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		if _, step, _ := flow.Of(d.Message); step != "parent" {
			return nil
		}
		if err := spawn(ctx, d); err != nil && c.ctx.Err() == nil {
			c.Error(err)
		}
		return nil
	}, oneHandler)
	c.awaitAcked(c.q, 1+2*successorsPerJob)
}
