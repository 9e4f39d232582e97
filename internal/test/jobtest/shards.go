package jobtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// spread publishes n messages with the ids 0 to n-1 to a queue, in one batch.
func (c *callers) spread(queue string, n int, m bourse.Message) (ids []string) {
	c.Helper()
	var ms []bourse.Message
	for i := range n {
		m.RoutingKey = queue
		m.ID = fmt.Sprint(i)
		m.Mandatory = true
		ms = append(ms, m)
		ids = append(ids, m.ID)
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, ms))
	return ids
}

func (c *callers) browsed(queue string, opts bourse.BrowseOptions) (all []*bourse.Browsed) {
	c.Helper()
	for m, err := range c.next().Browse(c.ctx, queue, opts) {
		require.NoError(c, err)
		all = append(all, m)
	}
	return all
}

func (c *callers) idsIn(queue string, opts bourse.BrowseOptions) (ids []string) {
	c.Helper()
	for _, m := range c.browsed(queue, opts) {
		ids = append(ids, m.ID)
	}
	return ids
}

func (c *callers) refusedField(err error, field string) {
	c.Helper()
	differs, ok := errors.AsType[*bourse.PreconditionError](err)
	require.True(c, ok, err)
	require.Len(c, differs.Fields, 1)
	require.Equal(c, field, differs.Fields[0].Field)
}

// keepsOrder checks the order within groups, with several Works of several handlers each. The first attempt at every third message fails.
func keepsOrder(c *callers) {
	const keys, each = 12, 9
	c.declare(bourse.Queue{Name: c.q, Shards: 3, Retry: bourse.Backoff{Min: time.Millisecond, Max: time.Millisecond}})
	var mu sync.Mutex
	got, want := map[string][]byte{}, map[string][]byte{}
	for range 2 {
		c.work(c.q, func(_ context.Context, d *bourse.Delivery) error {
			if d.Body[0]%3 == 0 && d.Failures == 0 {
				return errors.New("not yet")
			}
			mu.Lock()
			defer mu.Unlock()
			got[d.Queue+d.GroupID] = append(got[d.Queue+d.GroupID], d.Body[0])
			return nil
		}, bourse.WorkOptions{Concurrency: 4})
	}
	for n := range byte(each) {
		var ms []bourse.Message
		for key := range keys {
			ms = append(ms, bourse.Message{RoutingKey: c.q, GroupID: fmt.Sprint(key), Body: []byte{n}})
			want[fmt.Sprint(c.q, key)] = append(want[fmt.Sprint(c.q, key)], n)
		}
		c.enqueue(c.q, ms[n])
		require.NoError(c, c.next().PublishBatch(c.ctx, slices.Delete(ms, int(n), int(n)+1)))
	}
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == keys*each })
	require.EqualValues(c, keys*each/3, s.Failed)
	require.Len(c, inspect.Consumers(c, c.next(), c.q), 6)
	mu.Lock()
	defer mu.Unlock()
	require.Equal(c, want, got)
}

func browsesShards(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Shards: 3})
	ids := c.spread(c.q, 30, bourse.Message{})
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready == 30 && s.Enqueued == 30 })
	var inShards []string
	for i, shard := range s.Shards {
		held := c.idsIn(bourse.ShardName(c.q, i), bourse.BrowseOptions{})
		require.Equal(c, bourse.ShardName(c.q, i), shard.Name)
		require.True(c, shard.Ready > 0 && shard.Ready == len(held))
		inShards = append(inShards, held...)
	}
	require.ElementsMatch(c, ids, inShards)
	var pages []string
	for opts := (bourse.BrowseOptions{Limit: 7}); len(pages) < 30; {
		for _, m := range c.browsed(c.q, opts) {
			require.Equal(c, c.q, m.Queue)
			pages = append(pages, m.ID)
			opts.After = m.Locator
		}
	}
	require.Equal(c, inShards, pages)

	mark, err := c.next().Mark(c.ctx, c.q)
	require.NoError(c, err)
	last, err := inspect.Find(c.ctx, c.next(), c.q, inShards[29])
	require.NoError(c, err)
	require.True(c, mark.Covers(last.Locator))
	l, err := bourse.ParseLocator(c.q, last.Token())
	require.NoError(c, err)
	require.ErrorContains(c, c.next().Cancel(c.ctx, bourse.Locator{Queue: c.q, Seq: l.Seq}), bourse.ShardName(c.q, 2))
	require.NoError(c, c.next().Cancel(c.ctx, l))
	require.Equal(c, inShards[:29], c.idsIn(c.q, bourse.BrowseOptions{}))
	later := c.spread(c.q, 12, bourse.Message{})
	require.ElementsMatch(c, later, c.idsIn(c.q, bourse.BrowseOptions{Since: mark}))
}

func managesShards(c *callers) {
	q := bourse.Queue{Name: c.q, Shards: 3}
	c.declare(q)
	c.spread(c.q, 30, bourse.Message{})
	require.NoError(c, c.next().Pause(c.ctx, c.q))
	_, err := c.next().Get(c.ctx, c.q)
	require.ErrorIs(c, err, bourse.ErrHeldBack)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Paused })
	require.NoError(c, c.next().Resume(c.ctx, c.q))
	for i := range 3 {
		require.NoError(c, c.get(bourse.ShardName(c.q, i)).AckSync(c.ctx))
	}
	n, err := c.next().Purge(c.ctx, c.q)
	require.NoError(c, err)
	require.Equal(c, 27, n)
	_, err = c.next().Get(c.ctx, c.q)
	require.ErrorIs(c, err, bourse.ErrEmpty)

	fill := func(most int) {
		err := c.next().PublishBatch(c.ctx, slices.Repeat([]bourse.Message{{RoutingKey: c.q}}, 150))
		require.ErrorIs(c, err, bourse.ErrQueueFull)
		require.Len(c, c.idsIn(c.q, bourse.BrowseOptions{}), most)
	}
	q.MaxMessages = 2
	require.NoError(c, c.next().Update(c.ctx, q))
	fill(6)
	q.MaxMessages = 3
	require.Equal(c, []string{`update queue "q": MaxMessages from 2 to 3`}, c.reconcile(c.pruning(), q))
	fill(9)
}

func keepsItsShards(c *callers) {
	q := bourse.Queue{Name: c.q, Shards: 2, MaxRetries: 3}
	all := []bourse.Declaration{q, bourse.Queue{Name: c.r}, bourse.Exchange{Name: c.x}, bourse.Binding{Exchange: c.x, Queue: c.q}}
	require.Len(c, c.startTogether(all, func(b *bourse.Broker) error { return b.Declare(c.ctx, all...) }), 4)
	c.matches(all)
	back, _ := inspect.Queue(c, c.next(), c.q)
	require.Equal(c, 2, back.Shards)
	c.declare(back)
	for _, other := range []bourse.Queue{{Name: c.q, Shards: 3, MaxRetries: 3}, {Name: c.q, MaxRetries: 3}, {Name: c.r, Shards: 2}} {
		c.refusedField(c.next().Declare(c.ctx, other), "Shards")
		c.refusedField(c.next().CheckContext(c.ctx, other), "Shards")
		c.refusedField(c.next().Update(c.ctx, other), "Shards")
		_, err := c.next().Reconcile(c.ctx, c.pruning(), other)
		c.refusedField(err, "Shards")
	}
	c.spread(c.q, 10, bourse.Message{})
	require.NoError(c, c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
	for _, name := range []string{c.q, bourse.ShardName(c.q, 1)} {
		_, err := c.next().Enqueue(c.ctx, name, bourse.Message{})
		require.ErrorIs(c, err, bourse.ErrNotFound)
	}
	c.matches(all[1:3])
	c.declare(bourse.Queue{Name: c.q, Shards: 3})
	require.Equal(c, []string{c.enqueue(c.q, bourse.Message{})}, c.idsIn(c.q, bourse.BrowseOptions{}))
}

// reachesShards sends messages of one group through every way to publish.
func reachesShards(c *callers) {
	m := bourse.Message{GroupID: "key"}
	fire := bourse.Schedule{Name: c.q, Every: time.Second, Message: bourse.Message{RoutingKey: c.q, GroupID: m.GroupID}}
	c.declare(bourse.Queue{Name: c.q, Shards: 4}, bourse.Queue{Name: c.r, Shards: 2, DeadLetter: bourse.DeadLetter{RoutingKey: c.q}},
		bourse.Exchange{Name: c.x, Kind: bourse.Fanout}, bourse.Binding{Exchange: c.x, Queue: c.q},
		bourse.Binding{Exchange: c.x, Queue: c.r})
	m.Exchange = c.x
	m.ID = "bound"
	require.NoError(c, c.next().Publish(c.ctx, m))
	d := c.get(c.r)
	require.Equal(c, c.r, d.Queue)
	require.NoError(c, d.Reject("no"))
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
	require.Equal(c, []string{c.r}, inspect.DeadLetterQueues(c, c.next())[c.q])
	held := c.browsed(c.q, bourse.BrowseOptions{})
	require.Len(c, held, 2)
	require.Equal(c, c.r, held[1].Deaths[0].Queue)

	done, err := c.next().Replay(c.ctx, c.q, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 1, Skipped: 1}, done)
	m.Exchange = ""
	m.RoutingKey = c.r
	require.NoError(c, c.get(c.r).AckAndPublish(c.ctx, m))
	require.NoError(c, c.next().PublishAtomic(c.ctx, []bourse.Message{m, m}))
	c.declare(fire)
	for queue, least := range map[string]uint64{c.q: 3, c.r: 5} {
		s := c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Enqueued >= least })
		require.True(c, slices.ContainsFunc(s.Shards, func(one bourse.QueueStats) bool { return one.Enqueued == s.Enqueued }), s)
	}
	require.NoError(c, c.next().Delete(c.ctx, fire))
}

func knowsIDsInShards(c *callers) {
	c.declare(bourse.Queue{
		Name: c.q, Shards: 3, Dedup: bourse.Dedup{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour},
		DeadLetter: bourse.DeadLetter{RoutingKey: c.r},
	}, bourse.Queue{Name: c.r, Shards: 2})
	ids := c.spread(c.q, 8, bourse.Message{})
	c.spread(c.q, 8, bourse.Message{})
	for i := range 8 {
		for range 2 {
			c.enqueue(c.q, bourse.Message{ID: fmt.Sprint("g", i), GroupID: fmt.Sprint(i)})
		}
		ids = append(ids, fmt.Sprint("g", i))
	}
	require.ElementsMatch(c, ids, c.idsIn(c.q, bourse.BrowseOptions{}))
	status := func(id string) bourse.Status {
		s, err := c.next().Status(c.ctx, c.q, id)
		require.NoError(c, err)
		return s
	}
	d := c.get(c.q)
	for _, id := range ids {
		if id != d.ID {
			require.Equal(c, bourse.JobWaiting, status(id).State)
			require.NoError(c, c.next().Abort(c.ctx, c.q, id))
			require.Equal(c, bourse.JobCancelled, status(id).State)
		}
	}
	require.NoError(c, d.Reject("no"))
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
	require.Equal(c, []string{c.r}, status(d.ID).Where)
	require.NoError(c, c.next().Abort(c.ctx, c.r, d.ID)) // that queue has to be read
	_, err := c.next().Status(c.ctx, c.q, "unknown")
	require.ErrorIs(c, err, bourse.ErrNotFound)
}
