package jobtest

import (
	"fmt"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// This file has the settings that imitate RabbitMQ. The expected results are those of RabbitMQ 4.2.5.

// bodies acks n messages of a queue, and returns their bodies.
func (c *callers) bodies(queue string, n int) []string {
	c.Helper()
	c.ready(queue, n)
	all := []string{}
	for range n {
		d := c.get(queue)
		all = append(all, string(d.Body))
		require.NoError(c, d.AckSync(c.ctx))
	}
	return all
}

// delayedFor returns a message that the exchange holds for that long.
func delayedFor(exchange string, delay time.Duration, body string) bourse.Message {
	return bourse.Message{Exchange: exchange, Headers: map[string]any{bourse.DelayHeader: delay.Milliseconds()}, Body: []byte(body)}
}

// release ends the delays of the n messages that the exchange c.x holds.
func (c *callers) release(n int) {
	c.Helper()
	queue := bourse.DelayQueueName(c.x)
	c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Delayed == n })
	for m, err := range c.next().Browse(c.ctx, queue, bourse.BrowseOptions{}) {
		require.NoError(c, err)
		require.NoError(c, c.next().Promote(c.ctx, m.Locator))
	}
}

func delayedExchangeDelaysOnlyItsQueues(c *callers) {
	entry := c.x + ".entry"
	c.declare(bourse.Exchange{Name: entry, Kind: bourse.Fanout}, bourse.Exchange{Name: c.x, Delayed: true}, bourse.Queue{Name: c.q},
		bourse.Queue{Name: c.r}, bourse.Binding{Exchange: entry, Queue: c.r}, bourse.Binding{Exchange: entry, Destination: c.x})
	m := delayedFor(entry, time.Hour, "late")
	m.TTL = time.Minute
	c.publish(m)
	require.Equal(c, int64(3600000), c.get(c.r).Headers[bourse.DelayHeader])
	_, err := c.next().Get(c.ctx, bourse.DelayQueueName(c.x))
	require.ErrorIs(c, err, bourse.ErrInvalid)
	err = c.next().Publish(c.ctx, bourse.Message{RoutingKey: bourse.DelayQueueName(c.x), Mandatory: true})
	require.ErrorIs(c, err, bourse.ErrUnroutable)

	c.declare(bourse.Binding{Exchange: c.x, Queue: c.q})
	c.release(1)
	d := c.await(c.q)
	require.Equal(c, []any{entry, int64(-3600000), time.Minute, 0}, []any{d.Exchange, d.Headers["x-delay"], d.TTL, len(d.Deaths)})
	c.awaitStats(bourse.DelayQueueName(c.x), func(s bourse.QueueStats) bool { return s.Acked == 1 && s.Dead == 0 })
	require.NotContains(c, inspect.DeadLetterQueues(c, c.next()), c.q)
}

func deadLetterWaitsAtDelayedExchange(c *callers) {
	c.declare(bourse.Exchange{Name: c.x, Kind: bourse.HeadersMatch, Delayed: true}, bourse.Queue{Name: c.r},
		bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{Exchange: c.x}}, bourse.Binding{Exchange: c.x, Queue: c.r,
			Headers: map[string]any{"x-match": "all-with-x", "x-first-death-queue": c.q, "x-last-death-reason": "rejected"}})
	c.enqueue(c.q, delayedFor("", time.Hour, "dead"))
	require.NoError(c, c.get(c.q).Reject("no"))
	c.release(1)
	require.Len(c, c.await(c.r).Deaths, 1)
}

func delayedMessageOutlivesExchange(c *callers) {
	x, bound := bourse.Exchange{Name: c.x, Delayed: true, AutoDelete: true}, bourse.Binding{Exchange: c.x, Queue: c.q}
	c.declare(x, bourse.Queue{Name: c.q}, bound)
	c.publish(delayedFor(c.x, time.Hour, "kept"))
	require.NoError(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: c.q}))
	c.awaitExchangeGone(c.x)
	c.declare(x, bourse.Queue{Name: c.q}, bound)
	c.release(1)
	require.Equal(c, []string{"kept"}, c.bodies(c.q, 1))
}

func dueMessageMeetsOverflow(c *callers) {
	refusing, dead := c.q+".refusing", c.q+".dead"
	c.declare(bourse.Exchange{Name: c.x, Delayed: true}, bourse.Queue{Name: c.q, MaxMessages: 1, Overflow: bourse.Block},
		bourse.Queue{Name: c.r, MaxMessages: 1, Overflow: bourse.DropHead}, bourse.Queue{Name: dead},
		bourse.Queue{Name: refusing, MaxMessages: 1, StrictLimits: true, DeadLetterRefused: true,
			DeadLetter: bourse.DeadLetter{RoutingKey: dead}},
		bourse.Binding{Exchange: c.x, Queue: c.q}, bourse.Binding{Exchange: c.x, Queue: c.r},
		bourse.Binding{Exchange: c.x, Queue: refusing})
	c.publish(delayedFor(c.x, time.Hour, "late"))
	c.publish(delayedFor(c.x, 0, "now"))
	c.release(1)
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Evicted == 1 })
	c.ready(dead, 1)
	require.Equal(c, []string{"now"}, c.bodies(c.q, 1))
	require.Equal(c, []string{"late"}, c.bodies(c.q, 1))
	c.awaitStats(bourse.DelayQueueName(c.x), func(s bourse.QueueStats) bool { return s.Acked == 1 })
	require.Equal(c, [][]string{{"late"}, {"late"}}, [][]string{c.bodies(c.r, 1), c.bodies(dead, 1)})
}

func strictLimitsCountBodies(c *callers) {
	c.withDeadLetters(bourse.Queue{MaxBytes: 4, Overflow: bourse.DropHead, StrictLimits: true})
	for _, body := range []string{"aa", "bb"} {
		c.enqueue(c.q, bourse.Message{Body: []byte(body)})
	}
	d := c.get(c.q)
	c.enqueue(c.q, bourse.Message{Body: []byte("cc")})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready == 2 })
	require.NoError(c, d.Release(0))
	require.Equal(c, []string{"aa"}, c.bodies(c.r, 1))
	require.Equal(c, []string{"bb", "cc"}, c.bodies(c.q, 2))
}

func refusedMessageIsDeadLettered(c *callers) {
	c.withDeadLetters(bourse.Queue{ZeroBytes: true, StrictLimits: true, DeadLetterRefused: true})
	_, err := c.next().Enqueue(c.ctx, c.q, bourse.Message{Body: []byte("refused")})
	require.ErrorIs(c, err, bourse.ErrQueueFull)
	c.enqueue(c.q, bourse.Message{})
	d := c.await(c.r)
	require.Equal(c, []string{"refused", bourse.ReasonMaxLength}, []string{string(d.Body), d.Deaths[0].Reason})
	c.ready(c.q, 1)
}

func retryOfRefusedIsNoDuplicate(c *callers) {
	dedup := bourse.Dedup{Window: time.Hour}
	c.withDeadLetters(bourse.Queue{MaxMessages: 1, StrictLimits: true, DeadLetterRefused: true, Dedup: dedup})
	c.enqueue(c.q, bourse.Message{Body: []byte("first")})
	m := bourse.Message{ID: "retried", Body: []byte("retried")}
	_, err := c.next().Enqueue(c.ctx, c.q, m)
	require.ErrorIs(c, err, bourse.ErrQueueFull)
	require.Equal(c, []string{"first"}, c.bodies(c.q, 1))
	c.enqueue(c.q, m)
	require.Equal(c, []string{"retried"}, c.bodies(c.q, 1))
}

func quorumPriorities(c *callers) {
	c.declare(bourse.Queue{Name: c.q, QuorumPriorities: true})
	for i, priority := range []uint8{0, 4, 0, 9, 5, 200, 5, 9, 1, 9, 9, 9, 9, 9, 2} {
		c.enqueue(c.q, bourse.Message{Priority: priority, Body: []byte(strconv.Itoa(i))})
	}
	require.Equal(c, "[3 4 0 5 6 1 7 9 2 10 11 8 12 13 14]", fmt.Sprint(c.bodies(c.q, 15)))
}

// ordersByTopicAndID has billing take the paid orders, and splits analytics into four queues by the order's ID.
func ordersByTopicAndID(c *callers) {
	const orders, parts = 8, 4
	analytics := c.x + ".analytics"
	part := func(i int) string { return c.r + "." + strconv.Itoa(i) }
	ds := []bourse.Declaration{
		bourse.Exchange{Name: c.x, Kind: bourse.Topic},
		bourse.Exchange{Name: analytics, Kind: bourse.ConsistentHash, HashHeader: "order-id"},
		bourse.Queue{Name: c.q}, bourse.Binding{Exchange: c.x, Queue: c.q, Key: "orders.*.paid"},
		bourse.Binding{Exchange: c.x, Destination: analytics, Key: "orders.#"},
	}
	for i := range parts {
		ds = append(ds, bourse.Queue{Name: part(i)}, bourse.Binding{Exchange: analytics, Queue: part(i), WeightFactor: 1000})
	}
	c.declare(ds...)
	var events []bourse.Message
	for _, key := range []string{"orders.eu.created", "orders.eu.paid"} {
		for id := range orders {
			events = append(events, bourse.Message{Exchange: c.x, RoutingKey: key, Headers: map[string]any{"order-id": id}})
		}
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, events))
	c.ready(c.q, orders)
	whole, used := 0, 0
	for i := range parts {
		keys := map[any][]string{}
		for m, err := range c.next().Browse(c.ctx, part(i), bourse.BrowseOptions{}) {
			require.NoError(c, err)
			keys[m.Headers["order-id"]] = append(keys[m.Headers["order-id"]], m.RoutingKey)
		}
		for _, ofOrder := range keys {
			require.Equal(c, []string{"orders.eu.created", "orders.eu.paid"}, ofOrder)
		}
		whole += len(keys)
		used += min(len(keys), 1)
	}
	require.Equal(c, orders, whole)
	require.Greater(c, used, 1)
}

func newTTLGenerationSparesBacklog(c *callers) {
	q := bourse.Queue{Name: c.q}
	c.declare(q)
	c.enqueue(c.q, bourse.Message{Body: []byte("unacked")})
	c.enqueue(c.q, bourse.Message{Body: []byte("ready")})
	unacked := c.get(c.q)
	q.TTL = time.Millisecond
	q.TTLGeneration++
	require.NoError(c, c.next().Update(c.ctx, q))
	c.enqueue(c.q, bourse.Message{Body: []byte("later")})
	require.NoError(c, unacked.Release(0))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Expired == 1 && s.Ready == 2 })
	require.Equal(c, "unacked", string(c.get(c.q).Body))

	q.TTL = 2 * time.Millisecond
	require.NoError(c, c.next().Update(c.ctx, q))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Expired == 2 && s.Ready == 0 })
}
