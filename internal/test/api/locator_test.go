package api_test

// Goal: the calls that the HTTP API needs work by themselves: tokens, marks, and the lists of declarations, consumers and dead-letter
// queues.

import (
	"encoding/base64"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func TestLocatorTokens(t *testing.T) {
	clock := bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b := brokertest.Open(t, bourse.Options{Clock: clock},
		bourse.Queue{Name: "q", Priorities: 2, Retry: bourse.Backoff{Min: time.Second, AtTail: true}})
	require.NoError(t, b.PublishBatch(ctx, []bourse.Message{
		{RoutingKey: "q"}, {RoutingKey: "q"}, {RoutingKey: "q", GroupID: "g"}, {RoutingKey: "q", GroupID: "g"},
		{RoutingKey: "q", Delay: time.Hour}, {RoutingKey: "q", Delay: time.Hour},
	}))
	before, err := brokertest.Browse(b, "q")
	require.NoError(t, err)
	mark, err := b.Mark(ctx, "q")
	require.NoError(t, err)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Nack()) // it goes to the tail, and keeps its number
	_, err = b.Get(ctx, "q")
	require.NoError(t, err)
	clock.Advance(time.Minute)
	for range b.Browse(ctx, "q", bourse.BrowseOptions{Since: mark}) {
		t.Error("nothing has arrived since the mark")
	}

	now, err := brokertest.Browse(b, "q")
	require.NoError(t, err)
	bySeq := map[uint64]*bourse.Browsed{}
	for _, m := range now {
		bySeq[m.Seq] = m
	}
	for _, m := range append(before, now...) {
		l, err := bourse.ParseLocator("q", m.Token())
		require.NoError(t, err)
		require.Equal(t, m.Locator, l)
		seen, err := b.Peek(ctx, l)
		require.NoError(t, err)
		assert.Equal(t, bySeq[m.Seq], seen)

		// A token that was mistyped is refused, or is harmless.
		raw, err := base64.RawURLEncoding.DecodeString(m.Token()[1:])
		require.NoError(t, err)
		for i := range raw {
			was := raw[i]
			for _, raw[i] = range []byte{0, 1, 2, 3, 4, 5, 0x7f, 0x80, 0xff, was} {
				if l, err := bourse.ParseLocator("q", "m"+base64.RawURLEncoding.EncodeToString(raw)); err == nil {
					if seen, _ := b.Peek(ctx, l); seen != nil {
						assert.Equal(t, bySeq[l.Seq], seen)
					}
					for range b.Browse(ctx, "q", bourse.BrowseOptions{After: l}) {
					}
				}
			}
		}
	}
	for _, token := range []string{"", "0", "-1", "m", "m!", "x1", "18446744073709551615"} {
		_, err := bourse.ParseLocator("q", token)
		assert.ErrorIs(t, err, bourse.ErrInvalid, token)
	}
	_, err = b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{Only: now[0].Locator})
	assert.ErrorIs(t, err, bourse.ErrInvalid)
}

func TestDeclarationsAreAcceptedAgain(t *testing.T) {
	ds := []bourse.Declaration{
		bourse.Exchange{Name: "h", Kind: bourse.HeadersMatch, Alternate: "x"}, bourse.Exchange{Name: "x", Kind: bourse.ConsistentHash},
		bourse.Queue{Name: "q", Retry: bourse.Backoff{Pauses: []time.Duration{1}}, Rate: bourse.Rate{Deliveries: 2}},
		bourse.Binding{Exchange: "h", Destination: "x", Headers: map[string]any{"a": nil, "b": []byte{1}}},
		bourse.Binding{Exchange: "x", Queue: "q", Weight: -3},
		bourse.Schedule{Name: "s", Cron: "@daily", Message: bourse.Message{Body: []byte{1}, Headers: map[string]any{"a": 1}}},
	}
	b := brokertest.Open(t, bourse.Options{}, ds...)
	all := inspect.Declarations(t, b)
	require.Len(t, all, len(ds))
	require.NoError(t, brokertest.Open(t, bourse.Options{}, all...).CheckContext(ctx, ds...))
	all[2].(bourse.Queue).Retry.Pauses[0]++
	all[3].(bourse.Binding).Headers["b"].([]byte)[0]++
	all[5].(bourse.Schedule).Message.Body[0]++
	require.NoError(t, b.Declare(ctx, inspect.Declarations(t, b)...))
	require.NoError(t, b.CheckContext(ctx, ds...), "the result is the caller's")
	assert.Equal(t, []byte{1}, inspect.Declarations(t, b)[5].(bourse.Schedule).Message.Body)
	_, ok := inspect.Queue(t, b, "none")
	assert.False(t, ok)
}

func TestConsumersOfAQueue(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "one", SingleActiveConsumer: true})
	brokertest.Send(t, b, "q", "a", "b")
	_, err := b.Get(ctx, "q")
	require.NoError(t, err)
	s := brokertest.Consume(t, b, "q", 5)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: true}))
	brokertest.Next(t, s)
	brokertest.Next(t, s)
	assert.Equal(t, []bourse.ConsumerStats{{ID: s.ID(), Prefetch: 5, Unacked: 2}}, inspect.Consumers(t, b, "q"))
	first, second := brokertest.Consume(t, b, "one", 1), brokertest.Consume(t, b, "one", 2)
	assert.Equal(t, []bourse.ConsumerStats{{ID: first.ID(), Prefetch: 1}, {ID: second.ID(), Prefetch: 2, Standby: true}},
		inspect.Consumers(t, b, "one"))
	assert.Empty(t, inspect.Consumers(t, b, "none"))
}

func TestDeadLetterQueues(t *testing.T) {
	from := func(name, exchange, key string) bourse.Queue {
		return bourse.Queue{Name: name, DeadLetter: bourse.DeadLetter{Exchange: exchange, RoutingKey: key}}
	}
	b := brokertest.Open(t, bourse.Options{},
		bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"}, bourse.Queue{Name: "c"}, bourse.Queue{Name: "d"},
		bourse.Exchange{Name: "main", Kind: bourse.Topic}, bourse.Exchange{Name: "dlx", Alternate: "rest"}, bourse.Exchange{Name: "rest"},
		bourse.Binding{Exchange: "main", Queue: "a", Key: "dead.*"}, bourse.Binding{Exchange: "main", Queue: "d", Key: "live.*"},
		bourse.Binding{Exchange: "dlx", Queue: "b", Key: "k"}, bourse.Binding{Exchange: "rest", Queue: "c"},
		bourse.Binding{Exchange: "rest", Destination: "dlx"},
		from("by key", "main", "dead.x"), from("own key", "dlx", ""), from("direct", "", "a"), from("astray", "none", "k"))
	assert.Equal(t, map[string][]string{bourse.ParkingQueue: nil, "a": {"by key", "direct"}, "b": {"own key"}, "c": {"own key"}},
		inspect.DeadLetterQueues(t, b))
	require.NoError(t, b.Update(ctx, from("direct", "", "d")))
	assert.Equal(t, []string{"direct"}, inspect.DeadLetterQueues(t, b)["d"])
}
