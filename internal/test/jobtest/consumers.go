package jobtest

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// subscribe starts a subscription, which is closed at the end of the case.
func (c *callers) subscribe(queue string, opts bourse.SubscribeOptions) *bourse.Subscription {
	c.Helper()
	s, err := c.next().Subscribe(c.ctx, queue, opts)
	require.NoError(c, err)
	c.Cleanup(func() { require.NoError(c, s.Close()) })
	return s
}

// delivered expects the messages with these IDs, and returns them.
func (c *callers) delivered(s *bourse.Subscription, ids ...string) (all []*bourse.Delivery) {
	c.Helper()
	for _, id := range ids {
		d, err := s.Next(c.ctx)
		require.NoError(c, err)
		require.Equal(c, id, d.ID)
		all = append(all, d)
	}
	return all
}

func (c *callers) enqueueAll(queue string, ids ...string) {
	c.Helper()
	for _, id := range ids {
		c.enqueue(queue, bourse.Message{ID: id})
	}
}

// counts requires that every broker reports these numbers now.
func (c *callers) counts(queue string, ready, unacked, consumers int) {
	c.Helper()
	for _, b := range c.all {
		s, err := b.CurrentStats(c.ctx, queue)
		require.NoError(c, err)
		require.Equal(c, []int{ready, unacked, consumers}, []int{s.Ready, s.Unacked, s.Consumers}, "ready, unacked, consumers")
	}
}

// gone requires that no broker finds the queue now.
func (c *callers) gone(queue string) {
	c.Helper()
	for _, b := range c.all {
		_, err := b.CurrentStats(c.ctx, queue)
		require.ErrorIs(c, err, bourse.ErrNotFound)
	}
}

// temporary returns a queue that is transient in a cluster too.
func temporary(name string) bourse.Queue {
	return bourse.Queue{Name: name, Transient: true, AutoDelete: true}
}

func cancelledConsumerKeepsDeliveries(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	c.enqueueAll(c.q, "a", "b", "c", "d")
	s := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: 3})
	held := c.delivered(s, "a", "b")
	require.NoError(c, s.Cancel(c.ctx))
	require.NoError(c, s.Cancel(c.ctx))
	c.counts(c.q, 2, 2, 0)
	_, err := s.Next(c.ctx)
	require.ErrorIs(c, err, bourse.ErrClosed)
	require.ErrorIs(c, s.SetPrefetch(c.ctx, 5), bourse.ErrClosed)
	require.NoError(c, held[0].AckSync(c.ctx))
	c.counts(c.q, 2, 1, 0)
	require.NoError(c, s.Close())
	for _, d := range c.delivered(c.subscribe(c.q, bourse.SubscribeOptions{}), "b", "c", "d") {
		require.Zero(c, d.Failures)
	}
}

func cancelActivatesNextConsumer(c *callers) {
	c.declare(bourse.Queue{Name: c.q, SingleActiveConsumer: true})
	first := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: 1})
	second := c.subscribe(c.q, bourse.SubscribeOptions{})
	c.enqueueAll(c.q, "a", "b")
	held := c.delivered(first, "a")[0]
	require.NoError(c, first.Cancel(c.ctx))
	_, active := first.Active()
	require.False(c, active)
	require.Greater(c, c.delivered(second, "b")[0].Epoch(), held.Epoch())
	require.NoError(c, held.AckSync(c.ctx))
	c.counts(c.q, 0, 1, 1)
}

func lastCancelDeletesQueue(c *callers) {
	for _, q := range []bourse.Queue{temporary(c.q), {Name: c.r, DeleteOnCancel: true}} {
		c.declare(q)
		first, second := c.subscribe(q.Name, bourse.SubscribeOptions{}), c.subscribe(q.Name, bourse.SubscribeOptions{})
		require.NoError(c, first.Cancel(c.ctx))
		c.enqueueAll(q.Name, "a")
		c.delivered(second, "a")
		c.counts(q.Name, 0, 1, 1)
		require.NoError(c, second.Cancel(c.ctx))
		c.gone(q.Name)
	}
}

func closeIsNoCancel(c *callers) {
	c.declare(bourse.Queue{Name: c.q, DeleteOnCancel: true})
	c.enqueueAll(c.q, "a")
	s := c.subscribe(c.q, bourse.SubscribeOptions{})
	c.delivered(s, "a")
	require.NoError(c, s.Close())
	c.counts(c.q, 1, 0, 0)
}

func exclusiveConsumer(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	refused := func(opts bourse.SubscribeOptions) {
		for _, b := range c.all {
			_, err := b.Subscribe(c.ctx, c.q, opts)
			require.ErrorIs(c, err, bourse.ErrInUse)
		}
	}
	exclusive := bourse.SubscribeOptions{Exclusive: true, Prefetch: 1}
	plain := c.subscribe(c.q, bourse.SubscribeOptions{})
	refused(exclusive)
	require.NoError(c, plain.Close())

	only := c.subscribe(c.q, exclusive)
	require.NoError(c, only.SetPrefetch(c.ctx, 2))
	refused(exclusive)
	refused(bourse.SubscribeOptions{})
	_, err := c.next().StartWork(c.ctx, c.q, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	require.ErrorIs(c, err, bourse.ErrInUse)
	c.enqueueAll(c.q, "a", "b", "c")
	c.delivered(only, "a", "b")
	require.Equal(c, "c", c.get(c.q).ID)
	require.NoError(c, only.Cancel(c.ctx))
	c.subscribe(c.q, exclusive)
	c.counts(c.q, 0, 3, 1)
}

func prefetchChanges(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	c.enqueueAll(c.q, "a", "b", "c", "d", "e")
	s := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: 1})
	held := c.delivered(s, "a")
	require.NoError(c, s.SetPrefetch(c.ctx, 3))
	held = append(held, c.delivered(s, "b", "c")...)
	c.counts(c.q, 2, 3, 1)
	require.NoError(c, s.SetPrefetch(c.ctx, 1))
	for _, d := range held[:2] {
		require.NoError(c, d.AckSync(c.ctx))
	}
	c.counts(c.q, 2, 1, 1)
	require.NoError(c, held[2].AckSync(c.ctx))
	c.delivered(s, "d")
	c.counts(c.q, 1, 1, 1)
	for _, n := range []int{0, -1, bourse.MaxPrefetch + 1} {
		require.ErrorIs(c, s.SetPrefetch(c.ctx, n), bourse.ErrInvalid)
	}
}

func prefetchChangesForTransient(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	for _, id := range []string{"a", "b", "c", "d"} {
		c.enqueue(c.q, bourse.Message{ID: id, Transient: true})
	}
	s := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: 1})
	c.delivered(s, "a")
	require.NoError(c, s.SetPrefetch(c.ctx, 3))
	c.delivered(s, "b", "c")
	require.NoError(c, s.Cancel(c.ctx))
	c.counts(c.q, 1, 3, 0)
}

func getPassesActiveConsumer(c *callers) {
	c.declare(bourse.Queue{Name: c.q, SingleActiveConsumer: true, AllowGet: true})
	s := c.subscribe(c.q, bourse.SubscribeOptions{Prefetch: 1})
	c.enqueueAll(c.q, "a", "b", "c")
	held, got := c.delivered(s, "a")[0], c.get(c.q)
	require.Equal(c, []any{"b", uint64(0)}, []any{got.ID, got.Epoch()})
	require.NoError(c, held.Ack())
	require.Equal(c, held.Epoch(), c.delivered(s, "c")[0].Epoch())
	require.NoError(c, got.AckSync(c.ctx))
}

func currentStatsIncludeUnawaited(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r, Shards: 2})
	for i := range 10 {
		c.enqueue(c.r, bourse.Message{})
		c.counts(c.r, i+1, 0, 0)
		c.enqueue(c.q, bourse.Message{})
		b := c.next()
		d, err := b.Get(c.ctx, c.q)
		require.NoError(c, err)
		require.NoError(c, d.Ack())
		s, err := b.CurrentStats(c.ctx, c.q)
		require.NoError(c, err)
		require.Zero(c, s.Ready+s.Unacked)
	}
	c.gone(c.x)
}

func deleteIfOfTransientQueue(c *callers) {
	q := temporary(c.q)
	c.declare(q)
	c.enqueueAll(c.q, "a")
	require.ErrorIs(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, q), bourse.ErrNotEmpty)
	s := c.subscribe(c.q, bourse.SubscribeOptions{})
	require.ErrorIs(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfUnused: true}, q), bourse.ErrInUse)
	require.NoError(c, c.delivered(s, "a")[0].AckSync(c.ctx))

	// The first queue is sealed before the second refuses, and must take publishes again.
	c.declare(bourse.Queue{Name: c.r})
	c.enqueueAll(c.r, "b")
	require.ErrorIs(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, q, bourse.Queue{Name: c.r}), bourse.ErrNotEmpty)
	c.enqueueAll(c.q, "c")
	require.NoError(c, c.delivered(s, "c")[0].AckSync(c.ctx))

	require.NoError(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, q))
	testenv.Within("the end of the subscription", func() { <-s.Done() })
	require.ErrorIs(c, s.Err(), bourse.ErrQueueGone)
}
