package jobtest

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

type shipment struct {
	To    string
	Grams int
}

// sendTo returns a handler that sends its arguments to a channel.
func sendTo[T any](to chan<- T) func(context.Context, T, *bourse.Delivery) error {
	return func(_ context.Context, v T, _ *bourse.Delivery) error { to <- v; return nil }
}

// enqueueKind returns the id of the job.
func enqueueKind[T any](c *callers, k bourse.Kind[T], v T) string {
	c.Helper()
	id, err := k.Enqueue(c.ctx, c.next(), v)
	require.NoError(c, err)
	return id
}

// reachesItsKindHandler checks that a job reaches the Work that knows its kind, although the queue prefers two Works that do not.
func reachesItsKindHandler(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxRetries: bourse.NoRetry})
	known := bourse.Kind[int]{Name: "new", Queue: c.q}
	got := make(chan int, 3)
	c.work(c.q, bourse.Mux(), bourse.WorkOptions{Priority: 2, Concurrency: 4})
	c.work(c.q, bourse.Mux(), bourse.WorkOptions{Priority: 1, Concurrency: 4})
	enqueueKind(c, known, 0)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Released > 0 })
	c.work(c.q, bourse.Mux(known.Handle(sendTo(got))), bourse.WorkOptions{})
	require.Zero(c, receive(c, got))
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 1 })
	require.Zero(c, s.Failed+s.Dead)
}

// refusedWithoutItsQueue checks that every way to publish refuses a job for a queue that does not exist.
func refusedWithoutItsQueue(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Inbox: bourse.InboxMemory{Window: time.Hour}})
	typo := bourse.Kind[int]{Name: "n", Queue: c.r}
	m, err := typo.Message(1)
	require.NoError(c, err)
	refused := func(way string, err error) {
		c.Helper()
		require.ErrorIs(c, err, bourse.ErrNotFound, way)
		require.ErrorContains(c, err, fmt.Sprintf("queue %q: not found", c.r), way)
	}
	_, err = typo.Enqueue(c.ctx, c.next(), 1)
	refused("Enqueue", err)
	refused("Publish", c.next().Publish(c.ctx, m))
	refused("PublishAsync", c.next().PublishAsync(c.ctx, m).Wait(c.ctx))
	refused("PublishAtomic", c.next().PublishAtomic(c.ctx, []bourse.Message{{RoutingKey: c.q}, m}))

	var batch *bourse.BatchError
	require.ErrorAs(c, c.next().PublishBatch(c.ctx, []bourse.Message{m, {RoutingKey: c.q}}), &batch)
	refused("PublishBatch", batch.Errs[0])
	require.NoError(c, batch.Errs[1])

	b := c.next()
	inbox, err := b.InboxContext(c.ctx, c.q)
	require.NoError(c, err)
	d, err := b.Get(c.ctx, c.q)
	require.NoError(c, err)
	refused("AckAndPublish", inbox.Handle(func(ctx context.Context, d *bourse.Delivery) error { return d.AckAndPublish(ctx, m) })(c.ctx, d))
	require.NoError(c, inbox.Done(c.ctx, d), "the refusal has settled nothing")
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Done == 1 })
	require.EqualValues(c, 1, s.Enqueued, "the transaction has stored nothing")

	m.Mandatory = true
	err = c.next().Publish(c.ctx, m)
	refused("Mandatory", err)
	require.ErrorIs(c, err, bourse.ErrUnroutable)
}

// eachKindReachesItsHandler checks that each kind of a queue goes to its handler, with its type and its id.
func eachKindReachesItsHandler(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	ship, count := bourse.Kind[shipment]{Name: "ship", Queue: c.q}, bourse.Kind[[]int]{Name: "count", Queue: c.q}
	got := make(chan string, 3)
	c.work(c.q, bourse.Mux(
		ship.Handle(func(_ context.Context, v shipment, d *bourse.Delivery) error { got <- fmt.Sprint(d.ID, v); return nil }),
		count.Handle(func(_ context.Context, v []int, d *bourse.Delivery) error { got <- fmt.Sprint(d.ID, v); return nil }),
		bourse.KindHandler{Handler: func(_ context.Context, d *bourse.Delivery) error { got <- string(d.Body); return nil }},
	), bourse.WorkOptions{})
	require.Equal(c, enqueueKind(c, ship, shipment{"Oslo", 7})+"{Oslo 7}", receive(c, got))
	require.Equal(c, enqueueKind(c, count, []int{1, 2})+"[1 2]", receive(c, got))
	c.enqueue(c.q, bourse.Message{Body: []byte("of no kind")})
	require.Equal(c, "of no kind", receive(c, got))
}

func unknownKindsLetKnownPass(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxRetries: bourse.NoRetry})
	old, newer := bourse.Kind[int]{Name: "old", Queue: c.q}, bourse.Kind[int]{Name: "new", Queue: c.q}
	c.fill(c.q, 10) // without a kind
	enqueueKind(c, newer, 1)
	enqueueKind(c, old, 2)
	got := make(chan int, 1)
	var putBack atomic.Int64
	swallow := func(next bourse.Handler) bourse.Handler {
		return func(ctx context.Context, d *bourse.Delivery) error {
			if next(ctx, d) != nil {
				putBack.Add(1)
			}
			return nil
		}
	}
	c.work(c.q, bourse.Mux(old.Handle(sendTo(got))), bourse.WorkOptions{Middleware: bourse.Chain(swallow)})
	require.Equal(c, 2, receive(c, got))
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked > 0 && putBack.Load() >= 22 })
	require.EqualValues(c, 1, s.Acked)
	require.Equal(c, 11, s.Ready+s.Delayed+s.Unacked)
	require.Zero(c, s.Failed+s.Dead)
}

func typedHandlerLeavesResult(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: bourse.StatusMemory{Window: bourse.MaxAckDeadline}})
	weigh := bourse.Kind[string]{Name: "weigh", Queue: c.q}
	c.work(c.q, bourse.Mux(weigh.Handle(bourse.WithResult(func(_ context.Context, to string, _ *bourse.Delivery) (shipment, error) {
		return shipment{to, 7}, nil
	}))), bourse.WorkOptions{})
	small, large := enqueueKind(c, weigh, "Oslo"), enqueueKind(c, weigh, string(make([]byte, bourse.ResultBytesLimit/4)))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 1 && s.Dead == 1 })
	s, err := c.next().Status(c.ctx, c.q, small)
	require.NoError(c, err)
	require.JSONEq(c, `{"To": "Oslo", "Grams": 7}`, string(s.Result))
	s, err = c.next().Status(c.ctx, c.q, large)
	require.NoError(c, err)
	require.Contains(c, s.Note, "the limit ResultBytesLimit is 1048576")
}
