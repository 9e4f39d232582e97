package jobtest

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/messagetest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func (c *callers) publish(m bourse.Message) {
	c.Helper()
	require.NoError(c, c.next().Publish(c.ctx, m))
}

// await is like get, but waits for a message that is on its way.
func (c *callers) await(queue string) (d *bourse.Delivery) {
	c.Helper()
	for d == nil { // the statistics of another node may still count a message that has been taken
		c.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Ready > 0 })
		var err error
		d, err = c.next().Get(c.ctx, queue)
		if !errors.Is(err, bourse.ErrEmpty) {
			require.NoError(c, err)
		}
	}
	return d
}

// awaitExchangeGone waits until no broker has the exchange.
func (c *callers) awaitExchangeGone(name string) {
	for _, b := range c.all {
		testenv.Until(c, func() bool { _, ok := inspect.Exchange(c, b, name); return !ok }, "the end of "+name)
	}
}

func everyFieldSurvives(c *callers) { messagetest.Travel(c.ctx, c.T, c.q, c.next) }

func propertiesSurviveReplay(c *callers) {
	c.withDeadLetters(bourse.Queue{})
	properties := bytes.Repeat([]byte{0, 0xff, 'p'}, bourse.MaxPropertyBytes/3)
	_, err := c.next().Enqueue(c.ctx, c.q, bourse.Message{Properties: append(properties, 0)})
	require.ErrorIs(c, err, bourse.ErrInvalid)
	id := c.enqueue(c.q, bourse.Message{Properties: properties})
	d := c.get(c.q)
	require.Equal(c, properties, d.Properties)
	require.NoError(c, d.Reject("no"))
	c.ready(c.r, 1)
	require.NoError(c, c.next().Edit(c.ctx, c.find(c.r, id).Locator, func(m *bourse.Message) error {
		m.Body = []byte("mended")
		return nil
	}))
	_, err = c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
	require.NoError(c, err)
	d = c.await(c.q)
	require.Equal(c, []any{properties, "mended"}, []any{d.Properties, string(d.Body)})
}

func propertiesInEveryPublish(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	m := bourse.Message{RoutingKey: c.q, Properties: []byte("p")}
	confirm, err := c.next().TryPublish(c.ctx, m)
	require.NoError(c, err)
	require.NoError(c, confirm.Wait(c.ctx))
	require.NoError(c, c.next().AwaitRoom(c.ctx))
	require.NoError(c, c.next().PublishBatch(c.ctx, []bourse.Message{m}))
	require.NoError(c, c.next().PublishAtomic(c.ctx, []bourse.Message{m}))
	_, err = c.next().Submit(c.ctx, c.q, m)
	require.NoError(c, err)
	c.declare(bourse.Schedule{Name: c.x, Every: time.Second, Message: m})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready >= 5 })
	require.NoError(c, c.next().Delete(c.ctx, bourse.Schedule{Name: c.x}))
	for range 5 {
		require.Equal(c, "p", string(c.get(c.q).Properties))
	}
}

func oneCopyForAllKeys(c *callers) {
	c.declare(bourse.Exchange{Name: c.x}, bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r, Shards: 2},
		bourse.Binding{Exchange: c.x, Queue: c.q, Key: "a"}, bourse.Binding{Exchange: c.x, Queue: c.q, Key: "b"},
		bourse.Binding{Exchange: c.x, Queue: c.r, Key: "c"})
	c.publish(bourse.Message{Exchange: c.x, RoutingKey: "a", MoreKeys: []string{"b", "c", "c"}})
	c.publish(bourse.Message{Exchange: c.x, RoutingKey: "none", MoreKeys: []string{"c"}, Mandatory: true})
	c.publish(bourse.Message{RoutingKey: c.q, MoreKeys: []string{c.r, c.q, "none"}})
	c.counts(c.q, 2, 0, 0)
	c.counts(c.r, 3, 0, 0)
	d := c.get(c.q)
	require.Equal(c, []any{"a", 0}, []any{d.RoutingKey, len(d.MoreKeys)})

	m := bourse.Message{Exchange: c.x, MoreKeys: []string{"none"}, Mandatory: true}
	require.ErrorIs(c, c.next().Publish(c.ctx, m), bourse.ErrUnroutable)
	for _, m.MoreKeys = range [][]string{slices.Repeat([]string{"a"}, bourse.MaxMoreKeys+1), {strings.Repeat("a", 256)}} {
		require.ErrorIs(c, c.next().Publish(c.ctx, m), bourse.ErrInvalid)
	}
}

func exchangesMatchAllKeys(c *callers) {
	inner, alternate := c.x+".inner", c.x+".alternate"
	c.declare(bourse.Exchange{Name: c.x, Alternate: alternate}, bourse.Exchange{Name: inner, Kind: bourse.Topic},
		bourse.Exchange{Name: alternate, Kind: bourse.Fanout}, bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r},
		bourse.Binding{Exchange: c.x, Destination: inner, Key: "a"}, bourse.Binding{Exchange: inner, Queue: c.q, Key: "b.*"},
		bourse.Binding{Exchange: alternate, Queue: c.r})
	c.publish(bourse.Message{Exchange: c.x, RoutingKey: "none", MoreKeys: []string{"a", "b.c"}})
	c.counts(c.q, 1, 0, 0)
	c.counts(c.r, 0, 0, 0)
	c.publish(bourse.Message{Exchange: c.x, RoutingKey: "none", MoreKeys: []string{"a"}})
	c.counts(c.r, 1, 0, 0)
}

// deadLetterKeepsAllKeys checks that a dead letter is routed by all keys unless it gets another.
func deadLetterKeepsAllKeys(c *callers) {
	byMore, byEmpty := c.q+".more", c.q+".empty"
	c.declare(bourse.Exchange{Name: c.x, Internal: true}, bourse.Queue{Name: byMore}, bourse.Queue{Name: byEmpty},
		bourse.Binding{Exchange: c.x, Queue: byMore, Key: c.r}, bourse.Binding{Exchange: c.x, Queue: byEmpty},
		bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{Exchange: c.x}},
		bourse.Queue{Name: c.r, DeadLetter: bourse.DeadLetter{Exchange: c.x, EmptyKey: true}})
	c.publish(bourse.Message{RoutingKey: c.q, MoreKeys: []string{c.r}})
	require.NoError(c, c.get(c.q).Reject(""))
	require.Equal(c, c.q, c.await(byMore).RoutingKey)
	require.NoError(c, c.get(c.r).Reject(""))
	require.Empty(c, c.await(byEmpty).RoutingKey)
	c.counts(byMore, 0, 1, 0)
}

func deadLetterGoesToNamedQueue(c *callers) {
	c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Fanout}, bourse.Queue{Name: c.r},
		bourse.Queue{Name: c.q, TTL: time.Millisecond, DeadLetter: bourse.DeadLetter{DefaultExchange: true}},
		bourse.Binding{Exchange: c.x, Queue: c.q})
	c.publish(bourse.Message{Exchange: c.x, RoutingKey: c.r})
	d := c.await(c.r)
	require.Equal(c, []string{"", c.q}, []string{d.Exchange, d.Deaths[0].Queue})
}

// internalExchangeRefusesPublish checks that an internal exchange takes messages from exchanges only.
func internalExchangeRefusesPublish(c *callers) {
	inner := c.x + ".inner"
	c.declare(bourse.Exchange{Name: c.x}, bourse.Exchange{Name: inner, Internal: true}, bourse.Queue{Name: c.q},
		bourse.Binding{Exchange: c.x, Destination: inner}, bourse.Binding{Exchange: inner, Queue: c.q})
	for _, b := range c.all {
		require.ErrorIs(c, b.Publish(c.ctx, bourse.Message{Exchange: inner}), bourse.ErrInvalid)
		require.ErrorIs(c, b.PublishAtomic(c.ctx, []bourse.Message{{Exchange: inner}}), bourse.ErrInvalid)
	}
	c.publish(bourse.Message{Exchange: c.x})
	c.counts(c.q, 1, 0, 0)
	require.ErrorIs(c, c.next().Declare(c.ctx, bourse.Exchange{Name: inner}), bourse.ErrPrecondition)
}

func exchangeEndsWithLastBinding(c *callers) {
	outer, unbound := bourse.Exchange{Name: c.x, AutoDelete: true}, bourse.Exchange{Name: c.x + ".unbound", AutoDelete: true}
	inner := bourse.Exchange{Name: c.x + ".inner", AutoDelete: true}
	second := bourse.Binding{Exchange: inner.Name, Queue: c.q, Key: "second"}
	c.declare(outer, inner, unbound, bourse.Queue{Name: c.q}, bourse.Binding{Exchange: c.x, Destination: inner.Name},
		bourse.Binding{Exchange: inner.Name, Queue: c.q}, second)
	require.NoError(c, c.next().Delete(c.ctx, second, bourse.Binding{Exchange: unbound.Name, Queue: c.q}))
	require.NoError(c, c.next().CheckContext(c.ctx, outer, inner, unbound))
	require.NoError(c, c.next().Update(c.ctx, bourse.Queue{Name: c.q, Expires: time.Second}))
	c.awaitExchangeGone(outer.Name)
	c.awaitExchangeGone(inner.Name)
	require.NoError(c, c.next().CheckContext(c.ctx, unbound))
}

func notesAreKeptNotCompared(c *callers) {
	with := func(note string, limit int64) []bourse.Declaration {
		return []bourse.Declaration{
			bourse.Exchange{Name: c.x, Note: note}, bourse.Queue{Name: c.q, Note: note, MaxMessages: limit},
			bourse.Binding{Exchange: c.x, Queue: c.q, Note: note},
		}
	}
	require.ErrorIs(c, c.next().Declare(c.ctx, with(strings.Repeat("n", bourse.MaxNoteBytes+1), 0)...), bourse.ErrInvalid)
	c.declare(with("first", 0)...)
	c.declare(with("second", 0)...)
	require.NoError(c, c.next().Update(c.ctx, with("", 1)[1]))
	b := c.next()
	changes, err := b.Reconcile(c.ctx, bourse.ReconcileOptions{Prune: true, PrunePrefix: c.q}, with("", 2)...)
	require.NoError(c, err)
	require.Len(c, changes, 1)
	q, _ := inspect.Queue(c, b, c.q)
	x, _ := inspect.Exchange(c, b, c.x)
	require.Equal(c, []any{"first", "first", int64(2)}, []any{q.Note, x.Note, q.MaxMessages})
	require.Contains(c, inspect.Declarations(c, b), with("first", 0)[2])
	require.NoError(c, b.Delete(c.ctx, with("other", 0)[2]))
	require.NotContains(c, inspect.Declarations(c, b), with("first", 0)[2])
}
