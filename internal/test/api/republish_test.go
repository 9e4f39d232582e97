package api_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: a message from a delivery, Browse or Find can be published again any number of times, unchanged or with a Delay, by every call that
// publishes. It keeps all its fields. Method: one message with random fields circulates in a queue of each kind, and exactly one message
// must be there after each round. TestModelAPI and TestMachineModel also republish delivered messages.

// circling is a queue in which one message circulates.
type circling struct {
	queue bourse.Queue
	also  []bourse.Declaration
	first func(m *bourse.Message) // addresses it
	dies  bool                    // in the queue "work", before the rounds begin
}

func circlings() map[string]circling {
	direct := func(m *bourse.Message) { m.RoutingKey = "q" }
	day := bourse.Dedup{Window: 24 * time.Hour}
	return map[string]circling{
		"plain":      {queue: bourse.Queue{Priorities: 3}, first: direct},
		"window":     {queue: bourse.Queue{Dedup: day}, first: direct},
		"until done": {queue: bourse.Queue{Dedup: bourse.Dedup{UntilDone: true}}, first: direct},
		"in memory":  {queue: bourse.Queue{Transient: true, Dedup: day}, first: direct},
		"transient": {first: func(m *bourse.Message) {
			m.RoutingKey = "q"
			m.Transient = true
			m.GroupID = ""
		}},
		"alternate": {first: func(m *bourse.Message) {
			m.Exchange = "e"
			m.RoutingKey = "a.b"
		}, also: []bourse.Declaration{
			bourse.Exchange{Name: "e", Kind: bourse.Topic, Alternate: "rest"}, bourse.Exchange{Name: "rest", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "rest", Queue: "q"},
		}},
		"dead letter": {first: func(m *bourse.Message) { m.RoutingKey = "work" }, dies: true, also: []bourse.Declaration{
			bourse.Exchange{Name: "dead"}, bourse.Binding{Exchange: "dead", Queue: "q", Key: "old"},
			bourse.Queue{Name: "work", DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "old"}},
		}},
		"replayed": {queue: bourse.Queue{Name: "work", Dedup: day}, first: func(m *bourse.Message) { m.RoutingKey = "work" }, dies: true},
	}
}

func TestPublishWhatWasDelivered(t *testing.T) {
	testenv.RapidChecks(t, testenv.Quick(4, 15))
	for name, c := range circlings() {
		if c.queue.Name == "" {
			c.queue.Name = "q"
		}
		t.Run(name, func(t *testing.T) {
			noLeaks(t)
			rapid.Check(t, func(t *rapid.T) { c.goRound(t) })
		})
	}
}

func (c circling) goRound(t *rapid.T) {
	clock := newClock()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Declare(ctx, append([]bourse.Declaration{c.queue}, c.also...)...))
	first := bourse.Message{
		ID:       one(t, "id", []string{"", "given", strings.Repeat("i", bourse.MaxNameBytes)}),
		Priority: one(t, "priority", []uint8{0, 1, 255}), GroupID: one(t, "group", []string{"", "g"}),
		TTL: one(t, "ttl", []time.Duration{0, bourse.MaxDelay}), Delay: one(t, "delay", []time.Duration{0, 1, time.Hour}),
		Timestamp: one(t, "timestamp", []time.Time{{}, time.Unix(0, 0), clock.Now()}), Mandatory: true,
		Headers: one(t, "headers", []map[string]any{nil, {
			"text": "\xff", "time": clock.Now(), "x-death": "mine", "bytes": []byte{0}, "float": float32(0.1), "uint": uint64(1 << 63),
		}}),
		Body: one(t, "body", [][]byte{nil, []byte("job"), make([]byte, 10_000)}),
	}
	c.first(&first)
	require.NoError(t, b.Publish(ctx, first))
	if c.dies {
		advance(t, b, clock, time.Hour)
		d, err := b.Get(ctx, "work")
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
		barrier(t, b, clock)
		if c.queue.Name == "work" {
			_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
			require.NoError(t, err)
		}
		first.TTL = 0 // its death took it
	}
	had := c.only(t, b).Message
	require.Equal(t, []any{first.Priority, first.GroupID, first.TTL, first.Timestamp.UnixNano(), string(first.Body)},
		[]any{had.Priority, had.GroupID, had.TTL, had.Timestamp.UnixNano(), string(had.Body)})
	for range 6 {
		again := c.round(t, b, clock)
		barrier(t, b, clock)
		now := c.only(t, b).Message
		if again.ID == "" {
			had.ID = now.ID
		}
		want, got := had, now
		for _, m := range []*bourse.Message{&want, &got} { // compared by what follows
			m.Exchange = ""
			m.RoutingKey = ""
			m.Transient = false
			m.DeliverAt = time.Time{}
		}
		require.Equal(t, want, got)
		if again.Delay > 0 {
			require.Equal(t, clock.Now().Add(again.Delay).UnixNano(), now.DeliverAt.UnixNano())
		}
		had = now
	}
}

// only returns the one message of the broker, wherever it is.
func (c circling) only(t *rapid.T, b *bourse.Broker) *bourse.Browsed {
	var all []*bourse.Browsed
	for _, q := range inspect.Stats(t, b).Queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			require.NoError(t, err)
			all = append(all, m)
		}
	}
	require.Len(t, all, 1)
	require.Equal(t, c.queue.Name, all[0].Queue)
	return all[0]
}

// round reads the message in one way, publishes it again by one call, and removes the original.
func (c circling) round(t *rapid.T, b *bourse.Broker, clock *bourse.TestClock) (again bourse.Message) {
	change := func(m bourse.Message, keeps bool) bourse.Message {
		if rapid.Bool().Draw(t, "later") {
			m.Delay = one(t, "delay", []time.Duration{time.Nanosecond, time.Minute, time.Hour})
		}
		if !keeps && c.queue.Dedup != (bourse.Dedup{}) {
			m.ID = "" // else it is a repetition, since the queue has the first
		}
		again = m
		return m
	}
	calls := []func(m bourse.Message) error{
		func(m bourse.Message) error { return b.Publish(ctx, change(m, false)) },
		func(m bourse.Message) error { return b.PublishAsync(ctx, change(m, false)).Wait(ctx) },
		func(m bourse.Message) error { return b.PublishBatch(ctx, []bourse.Message{change(m, false)}) },
		func(m bourse.Message) error { return b.PublishAtomic(ctx, []bourse.Message{change(m, false)}) },
		func(m bourse.Message) error { _, err := b.Enqueue(ctx, c.queue.Name, change(m, false)); return err },
	}
	consumed := func(d *bourse.Delivery) error {
		if rapid.Bool().Draw(t, "in one") {
			return d.AckAndPublish(ctx, change(d.Message, true))
		}
		require.NoError(t, one(t, "call", calls)(d.Message))
		return d.AckSync(ctx)
	}
	m := c.only(t, b)
	way := one(t, "way", []string{"browse", "find", "get", "subscribe", "work"})
	if way == "browse" || way == "find" {
		if way == "find" {
			found, err := inspect.Find(ctx, b, c.queue.Name, m.ID)
			require.NoError(t, err)
			m = found
		}
		require.NoError(t, one(t, "call", calls)(m.Message))
		require.NoError(t, b.Cancel(ctx, m.Locator))
		return again
	}
	if rapid.Bool().Draw(t, "promote") && m.State == bourse.StateDelayed { // then its DeliverAt is still to come
		require.NoError(t, b.Promote(ctx, m.Locator))
	} else {
		advance(t, b, clock, time.Hour)
	}
	switch way {
	case "get":
		d, err := b.Get(ctx, c.queue.Name)
		require.NoError(t, err)
		require.NoError(t, consumed(d))
	case "subscribe":
		s, err := b.Subscribe(ctx, c.queue.Name, bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		require.NoError(t, consumed(next(t, s)))
		require.NoError(t, s.Close())
	case "work":
		working, stop := context.WithCancel(ctx)
		require.NoError(t, b.Work(working, c.queue.Name, func(_ context.Context, d *bourse.Delivery) error {
			defer stop()
			return consumed(d)
		}, bourse.WorkOptions{}))
	}
	return again
}

// A dead letter that its consumer sends back to the queue where it died is no duplicate there, however long its ID is remembered. It is a
// duplicate in a queue that had the original too, but where it did not die.
func TestAckAndPublishDeadLetters(t *testing.T) {
	for _, dedup := range []bourse.Dedup{{Window: 24 * time.Hour}, {UntilDone: true}} {
		clock, fs := newClock(), new(storage.MemFS)
		ds := []bourse.Declaration{
			bourse.Queue{Name: "mail", Dedup: dedup, MaxMessages: 1, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
			bourse.Queue{Name: "archive", Dedup: dedup}, bourse.Queue{Name: "failed"}, bourse.Exchange{Name: "dead", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "dead", Queue: "failed"}, bourse.Exchange{Name: "all", Kind: bourse.Fanout},
			bourse.Binding{Exchange: "all", Queue: "mail"}, bourse.Binding{Exchange: "all", Queue: "archive"},
		}
		b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, ds...)
		job := bourse.Message{Exchange: "all", ID: "job"}
		require.NoError(t, b.Publish(ctx, job))
		for round := range 3 {
			require.NoError(t, mustGet(t, b, "mail").Reject("no"))
			barrier(t, b, clock)
			dead := mustGet(t, b, "failed")
			again := dead.Message
			again.Exchange = "all"
			require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "mail"}}))
			require.ErrorIs(t, dead.AckAndPublish(ctx, again), bourse.ErrQueueFull, "it needs room, as no repetition does")
			require.NoError(t, mustGet(t, b, "mail").AckSync(ctx))
			require.NoError(t, dead.AckAndPublish(ctx, again))
			if round == 1 {
				fs = crashed(fs)
				require.NoError(t, b.Close())
				b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, ds...)
			}
			require.NoError(t, b.Publish(ctx, job), "of a publisher who does not know whether it is there")
			for queue, want := range map[string]int{"mail": 1, "archive": 1, "failed": 0} {
				require.Equal(t, want, stats(t, b, queue).Ready, "%s in round %d of %+v", queue, round, dedup)
			}
			if dedup.Window != 0 {
				advance(t, b, clock, 2*time.Second)
			}
		}
	}
}

// A message that AckAndPublish republishes is no duplicate of the acked one, and its ID is remembered again. Any other message with that ID
// is a duplicate.
func TestAckAndPublishIsNoDuplicate(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}},
		bourse.Queue{Name: "other", Dedup: bourse.Dedup{Window: time.Hour}})
	job := bourse.Message{RoutingKey: "q", ID: "job", Body: []byte("first")}
	other := bourse.Message{RoutingKey: "other", ID: "job"}
	require.NoError(t, b.PublishBatch(ctx, []bourse.Message{job, other}))
	left := func(queue string, waits int, duplicates uint64) {
		t.Helper()
		barrier(t, b, clock)
		q := stats(t, b, queue)
		require.Equal(t, waits, q.Ready+q.Delayed+q.Unacked, queue)
		require.Equal(t, duplicates, q.Duplicates, queue)
	}
	for round := range uint64(3) {
		advance(t, b, clock, 50*time.Minute)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, b.Publish(ctx, job), "of a publisher who does not know whether it is there")
		require.NoError(t, d.AckAndPublish(ctx, d.Message, d.Message), "the second repeats the first")
		require.NoError(t, b.Publish(ctx, job))
		left("q", 1, 3*(round+1))
	}
	// The other queue has a message with that ID from another publisher.
	require.NoError(t, b.Publish(ctx, other))
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.AckAndPublish(ctx, other))
	left("other", 2, 1)
	left("q", 0, 9)
	require.NoError(t, b.Publish(ctx, job))
	left("q", 0, 10)

	// An id that the consumer has put into its delivery is not that of the message.
	mine := bourse.Message{RoutingKey: "q", ID: "mine"}
	require.NoError(t, b.PublishBatch(ctx, []bourse.Message{mine, {RoutingKey: "q", ID: "yours"}}))
	d, err = b.Get(ctx, "q")
	require.NoError(t, err)
	d.ID = "yours"
	require.NoError(t, d.AckAndPublish(ctx, d.Message))
	left("q", 1, 11)
}
