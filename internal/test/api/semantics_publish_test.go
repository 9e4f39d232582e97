package api_test

// Goal: an Inbox recognizes a message that was processed before, and records the ID and the ack in one commit. Method: brokers that crash
// between any two steps, a test clock, and messages that are redelivered in every possible way.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

func inboxOf(t require.TestingT, b *bourse.Broker, queue string) *bourse.Inbox {
	inbox, err := b.Inbox(queue)
	require.NoError(t, err)
	return inbox
}

func hasSeen(t require.TestingT, inbox *bourse.Inbox, d *bourse.Delivery) bool {
	is, err := inbox.Seen(ctx, d)
	require.NoError(t, err)
	return is
}

func take(t require.TestingT, b *bourse.Broker, queue string) *bourse.Delivery {
	d, err := b.Get(ctx, queue)
	require.NoError(t, err)
	return d
}

// Only Done makes a message seen: whatever else happens to it, it is new when it comes back.
func TestSemanticsInboxSeen(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{
		Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, AckDeadline: time.Minute, MaxRetries: bourse.NoLimit,
	})
	inbox := inboxOf(t, b, "q")
	give(t, b, "q", "a", "one")
	for _, back := range []func(d *bourse.Delivery) error{
		func(d *bourse.Delivery) error { return d.Nack() },
		func(d *bourse.Delivery) error { return d.Release(0) },
		func(*bourse.Delivery) error { advance(t, b, clock, time.Minute); return nil },
	} {
		d := take(t, b, "q")
		require.False(t, hasSeen(t, inbox, d))
		require.NoError(t, back(d))
	}
	require.NoError(t, take(t, b, "q").AckSync(ctx))
	give(t, b, "q", "a", "two")
	d := take(t, b, "q")
	require.False(t, hasSeen(t, inbox, d), "an ack is no Done")
	require.NoError(t, inbox.Done(ctx, d))
	require.True(t, hasSeen(t, inbox, d))
	require.ErrorIs(t, inbox.Done(ctx, d), bourse.ErrUnknownDelivery)

	give(t, b, "q", "a", "three")
	give(t, b, "q", "b", "four")
	require.True(t, hasSeen(t, inbox, take(t, b, "q")))
	require.False(t, hasSeen(t, inbox, take(t, b, "q")))
	require.EqualValues(t, 1, stats(t, b, "q").Done)
	require.Equal(t, 1, stats(t, b, "q").InboxIDs)
}

// The window counts from the first Done.
func TestSemanticsInboxWindow(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock},
		bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, AckDeadline: 2 * time.Hour})
	inbox := inboxOf(t, b, "q")
	for range 3 {
		give(t, b, "q", "a", "")
	}
	first, second, third := take(t, b, "q"), take(t, b, "q"), take(t, b, "q")
	require.NoError(t, inbox.Done(ctx, first))
	advance(t, b, clock, time.Minute)
	require.NoError(t, inbox.Done(ctx, second))
	advance(t, b, clock, 59*time.Minute-1)
	require.True(t, hasSeen(t, inbox, third))
	advance(t, b, clock, 1)
	require.False(t, hasSeen(t, inbox, third))
	require.NoError(t, inbox.Done(ctx, third))
	require.True(t, hasSeen(t, inbox, third))
}

// After a crash between the work and Done, the message is redelivered and is not seen. After a crash following Done, it is acked and its ID
// is recorded: never one without the other. The scripts and models of the state machine check that snapshots hold the inbox.
func TestSemanticsInboxCrash(t *testing.T) {
	clock, fs := newClock(), new(storage.MemFS)
	q := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}}
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, q)
	reopen := func(crash bool) {
		if crash {
			fs = crashed(fs)
		}
		require.NoError(t, b.Close())
		b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, q)
	}
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"})) // its id is made by the broker
	id := take(t, b, "q").ID
	reopen(true)
	d := take(t, b, "q")
	require.Equal(t, id, d.ID)
	require.False(t, hasSeen(t, inboxOf(t, b, "q"), d))
	require.NoError(t, inboxOf(t, b, "q").Done(ctx, d))
	for _, crash := range []bool{true, false, true} {
		reopen(crash)
		require.Zero(t, stats(t, b, "q").Ready)
		give(t, b, "q", id, "")
		d := take(t, b, "q")
		require.True(t, hasSeen(t, inboxOf(t, b, "q"), d))
		require.NoError(t, d.AckSync(ctx))
	}
}

// A stale delivery records nothing, since another consumer has the message.
func TestSemanticsInboxStale(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock},
		bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, AckDeadline: time.Minute})
	inbox := inboxOf(t, b, "q")
	give(t, b, "q", "a", "")
	slow := take(t, b, "q")
	advance(t, b, clock, time.Minute)
	require.ErrorIs(t, inbox.Done(ctx, slow), bourse.ErrStaleDelivery)
	d := take(t, b, "q")
	require.False(t, hasSeen(t, inbox, d))
	require.NoError(t, inbox.Done(ctx, d))
}

// The ID survives dead-lettering, so a dead letter that is brought back is recognized.
func TestSemanticsInboxDeadLetter(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock},
		bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Exchange{Name: "back", Kind: bourse.Fanout},
		bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Queue{Name: "dead", DeadLetter: bourse.DeadLetter{Exchange: "back"}},
		bourse.Binding{Exchange: "dead", Queue: "dead"}, bourse.Binding{Exchange: "back", Queue: "q"})
	inbox := inboxOf(t, b, "q")
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
	d := take(t, b, "q")
	id := d.ID
	give(t, b, "q", id, "the same once more")
	require.NoError(t, d.Reject("not now"))
	barrier(t, b, clock)
	require.NoError(t, inbox.Done(ctx, take(t, b, "q")))
	require.NoError(t, take(t, b, "dead").Reject("back"))
	barrier(t, b, clock)
	d = take(t, b, "q")
	require.Equal(t, id, d.ID)
	require.Len(t, d.Deaths, 2)
	require.True(t, hasSeen(t, inbox, d))
}

// A replayed message keeps its ID, even a generated one, and bypasses Dedup.
func TestSemanticsInboxReplay(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{
		Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, Dedup: bourse.Dedup{Window: time.Hour, MaxIDs: 1},
	})
	inbox := inboxOf(t, b, "q")
	give(t, b, "q", "a", "")
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"})) // no room for its id, so that can be published again
	given, made := take(t, b, "q"), take(t, b, "q")
	require.NoError(t, given.Reject(""))
	require.NoError(t, made.Reject(""))
	barrier(t, b, clock)
	give(t, b, "q", made.ID, "")
	require.NoError(t, inbox.Done(ctx, take(t, b, "q")))
	_, err := b.Replay(ctx, bourse.ParkingQueue, bourse.ReplayOptions{})
	require.NoError(t, err)
	d := take(t, b, "q")
	require.Equal(t, given.ID, d.ID)
	require.False(t, hasSeen(t, inbox, d))
	d = take(t, b, "q")
	require.Equal(t, made.ID, d.ID)
	require.True(t, hasSeen(t, inbox, d))
}

// Handle works on each message once.
func TestSemanticsInboxHandle(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}})
	for _, id := range []string{"a", "b", "a", "fails once", "a", "b"} {
		give(t, b, "q", id, id)
	}
	var worked []string
	stop, end := context.WithCancel(ctx)
	err := b.Work(stop, "q", inboxOf(t, b, "q").Handle(func(_ context.Context, d *bourse.Delivery) error {
		worked = append(worked, d.ID)
		if d.ID == "fails once" && d.Failures == 0 {
			return errors.New("broken")
		}
		if len(worked) == 4 {
			give(t, b, "q", "last", "")
		}
		if d.ID == "last" {
			end()
		}
		return nil
	}), bourse.WorkOptions{})
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b", "fails once", "fails once", "last"}, worked)
	barrier(t, b, clock)
	require.Zero(t, stats(t, b, "q").Unacked)
	require.EqualValues(t, 7, stats(t, b, "q").Acked)
	require.EqualValues(t, 4, stats(t, b, "q").Done)
}

func TestSemanticsInboxRefuses(t *testing.T) {
	q := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}}
	b := open(t, bourse.Options{}, q, bourse.Queue{Name: "other"})
	inbox := inboxOf(t, b, "q")
	refused := func(d *bourse.Delivery, is error) {
		t.Helper()
		_, err := inbox.Seen(ctx, d)
		require.ErrorIs(t, err, is)
		require.ErrorIs(t, inbox.Done(ctx, d), is)
	}
	send(t, b, "other", "x")
	refused(take(t, b, "other"), bourse.ErrInvalid)
	refused(new(bourse.Delivery), bourse.ErrUnknownDelivery)
	send(t, b, "q", "x")
	d := take(t, b, "q")
	over, end := context.WithCancel(ctx)
	end()
	_, err := inbox.Seen(over, d)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, inbox.Done(over, d), context.Canceled)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	refused(d, bourse.ErrQueueGone)
	require.NoError(t, b.Declare(ctx, q))
	refused(d, bourse.ErrQueueGone)
	send(t, b, "q", "x")
	refused(take(t, b, "q"), bourse.ErrQueueGone) // inbox is of the queue that is gone

	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{AutoAck: true})
	require.NoError(t, err)
	send(t, b, "q", "y")
	d = next(t, s)
	inbox = inboxOf(t, b, "q")
	require.False(t, hasSeen(t, inbox, d))
	require.ErrorIs(t, inbox.Done(ctx, d), bourse.ErrAutoAck)
}

// Update changes what is remembered: the window counts from when a message was done, and without a window there is no inbox.
func TestSemanticsInboxUpdate(t *testing.T) {
	clock := newClock()
	q := bourse.Queue{Name: "q"}
	b := open(t, bourse.Options{Clock: clock}, q)
	window := func(d time.Duration) {
		q.Inbox.Window = d
		require.NoError(t, b.Update(ctx, q))
	}
	window(time.Hour)
	inbox := inboxOf(t, b, "q")
	send(t, b, "q", "x")
	d := take(t, b, "q")
	require.NoError(t, inbox.Done(ctx, d))
	advance(t, b, clock, 30*time.Minute)
	window(2 * time.Hour)
	advance(t, b, clock, 89*time.Minute)
	require.True(t, hasSeen(t, inbox, d))
	window(time.Hour)
	require.False(t, hasSeen(t, inbox, d))
	window(0)
	_, err := inbox.Seen(ctx, d)
	require.ErrorIs(t, err, bourse.ErrInvalid)
}

// Goal: PublishAtomic and AckAndPublish store all or nothing, whatever goes wrong. Method: each kind of refusal occurs among good messages,
// and must leave all queues unchanged. Stored messages are read back in every way.

func atomicTopology() []bourse.Declaration {
	return []bourse.Declaration{
		bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Exchange{Name: "none"},
		bourse.Queue{Name: "a", Priorities: 3, AckDeadline: time.Minute}, bourse.Queue{Name: "b"},
		bourse.Queue{Name: "once", Dedup: bourse.Dedup{Window: time.Hour}},
		bourse.Binding{Exchange: "all", Queue: "a"}, bourse.Binding{Exchange: "all", Queue: "b"},
	}
}

func TestSemanticsAtomicPublish(t *testing.T) {
	clock := newClock()
	fs := &storage.MemFS{}
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, atomicTopology()...)
	large := bytes.Repeat([]byte("x"), 20_000) // not cut from a slab
	body := []byte("two")
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{
		{Exchange: "all", Body: []byte("one"), Headers: map[string]any{"h": 1}},
		{RoutingKey: "a", Body: body, Priority: 2, ID: "my id"},
		{RoutingKey: "nowhere", Body: []byte("dropped")},
		{RoutingKey: "b", Body: large},
		{RoutingKey: "a", Body: []byte("later"), Delay: time.Minute},
		{RoutingKey: "a", Body: []byte("soon over"), TTL: time.Second},
	}))
	copy(body, "XXX") // it is the caller's again
	require.EqualValues(t, 1, b.Stats().Unroutable)
	require.EqualValues(t, 6, b.Stats().Published)
	advance(t, b, clock, time.Second)
	require.EqualValues(t, 1, stats(t, b, "a").Expired)

	fs = crashed(fs)
	b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
	c := consume(t, b, "a", 10)
	two, one := next(t, c), next(t, c)
	require.Equal(t, "two my id", string(two.Body)+" "+two.ID)
	require.Equal(t, "one", string(one.Body))
	require.EqualValues(t, 1, one.Headers["h"])
	require.Len(t, one.ID, 32)
	require.NoError(t, two.Reject("no"))
	advance(t, b, clock, time.Minute)
	require.Equal(t, "later", string(next(t, c).Body))
	require.Equal(t, []string{"one", string(large)}, drain(t, b, "b"))
	require.Equal(t, []string{"two"}, drain(t, b, bourse.ParkingQueue))
}

// A message in a transaction can be a duplicate of a stored message, or of an earlier one in the same transaction.
func TestSemanticsAtomicDedup(t *testing.T) {
	b := open(t, bourse.Options{}, atomicTopology()...)
	m := func(id, body string) bourse.Message {
		return bourse.Message{RoutingKey: "once", ID: id, Body: []byte(body)}
	}
	require.NoError(t, b.Publish(ctx, m("1", "first")))
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{m("2", "second"), m("1", "again"), m("2", "again"), m("3", "third")}))
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{m("2", "again"), m("3", "again")}))
	require.EqualValues(t, 4, stats(t, b, "once").Duplicates)
	require.Equal(t, []string{"first", "second", "third"}, drain(t, b, "once"))
}

// refusedTransactions are transactions that must be refused, each with the index of the offending message, or -1 for the whole call.
func refusedTransactions() []struct {
	name string
	ms   []bourse.Message
	is   error
	at   int
} {
	good, many := bourse.Message{Exchange: "all"}, make([]bourse.Message, 256)
	for i := range many {
		many[i] = good
	}
	half := bourse.Message{RoutingKey: "a", Body: make([]byte, 2<<20)}
	return []struct {
		name string
		ms   []bourse.Message
		is   error
		at   int
	}{
		{"an unroutable one", []bourse.Message{good, {Exchange: "none", Mandatory: true}, good}, bourse.ErrUnroutable, 1},
		{"one to no exchange", []bourse.Message{good, good, {Exchange: "missing"}}, bourse.ErrNoExchange, 2},
		{"an invalid one", []bourse.Message{{RoutingKey: "a", TTL: -5}, good}, bourse.ErrInvalid, 0},
		{"one too large", []bourse.Message{good, {RoutingKey: "a", Body: make([]byte, 17<<20)}}, bourse.ErrInvalid, 1},
		{"too many", many, bourse.ErrInvalid, -1},
		{"too much together", []bourse.Message{half, good, half}, bourse.ErrInvalid, -1},
		{"too much only with headers", []bourse.Message{
			half, {RoutingKey: "a", Body: half.Body[:2<<20-1000], Headers: map[string]any{"h": make([]byte, 1200)}},
		}, bourse.ErrInvalid, -1},
	}
}

func TestSemanticsAtomicRefusals(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, atomicTopology()...)
	send(t, b, "a", "work")
	d := next(t, consume(t, b, "a", 1))
	before := b.Stats().Queues
	for _, row := range refusedTransactions() {
		for name, err := range map[string]error{
			"publish": b.PublishAtomic(ctx, row.ms), "ack and publish": d.AckAndPublish(ctx, row.ms...),
		} {
			require.ErrorIs(t, err, row.is, "%s, %s", row.name, name)
			var at *bourse.AtomicError
			require.Equal(t, row.at >= 0, errors.As(err, &at), "%s: %v", row.name, err)
			if row.at >= 0 {
				require.Equal(t, row.at, at.Index, row.name)
				require.ErrorContains(t, err, fmt.Sprint("message ", row.at))
			}
			require.Equal(t, before, b.Stats().Queues, row.name)
		}
	}
	require.Zero(t, b.Stats().Pending)
	require.NoError(t, d.Ack(), "the delivery is still unsettled")

	// At the limits.
	require.NoError(t, b.PublishAtomic(ctx, nil))
	require.NoError(t, b.PublishAtomic(ctx, make([]bourse.Message, 255)))
	require.EqualValues(t, 255, b.Stats().Unroutable)
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "b", Body: make([]byte, 16<<20)}}))
	d, err := b.Get(ctx, "b")
	require.NoError(t, err)
	require.Len(t, d.Body, 16<<20)
	require.NoError(t, b.Close())
	require.ErrorIs(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "b"}}), bourse.ErrClosed)
}

func TestSemanticsAckAndPublish(t *testing.T) {
	clock := newClock()
	fs := &storage.MemFS{}
	b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, atomicTopology()...)
	send(t, b, "a", "1", "2", "3", "4")
	c := consume(t, b, "a", 1)
	result := bourse.Message{RoutingKey: "b", Body: []byte("result")}

	d := next(t, c)
	require.NoError(t, d.AckAndPublish(ctx, result, bourse.Message{RoutingKey: "a", Body: []byte("5"), Priority: 2}))
	require.ErrorIs(t, d.Ack(), bourse.ErrUnknownDelivery)
	require.ErrorIs(t, d.AckAndPublish(ctx, result), bourse.ErrUnknownDelivery)
	require.Equal(t, 1, stats(t, b, "b").Ready)

	// What it published is taken into account at once: 5 is above the others.
	d = next(t, c)
	require.Equal(t, "5", string(d.Body))
	advance(t, b, clock, time.Minute) // its deadline
	require.ErrorIs(t, d.AckAndPublish(ctx, result), bourse.ErrStaleDelivery)
	require.Equal(t, 1, stats(t, b, "b").Ready)
	d = next(t, c)
	require.Equal(t, "5", string(d.Body), "it came back")
	require.NoError(t, d.AckAndPublish(ctx), "an ack alone")

	// A restart and a crash later, both have happened.
	fs = crashed(fs)
	b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
	require.Equal(t, []string{"2", "3", "4"}, drain(t, b, "a"))
	require.Equal(t, []string{"result"}, drain(t, b, "b"))

	send(t, b, "a", "6", "7")
	auto, err := b.Subscribe(ctx, "a", bourse.SubscribeOptions{AutoAck: true})
	require.NoError(t, err)
	require.ErrorIs(t, next(t, auto).AckAndPublish(ctx, result), bourse.ErrAutoAck)
	require.NoError(t, auto.Close())
	require.ErrorIs(t, new(bourse.Delivery).AckAndPublish(ctx, result), bourse.ErrUnknownDelivery)
	ended, end := context.WithCancel(ctx)
	end()
	send(t, b, "a", "8")
	d, err = b.Get(ctx, "a")
	require.NoError(t, err)
	require.ErrorIs(t, d.AckAndPublish(ended, result), ended.Err())
	require.NoError(t, d.Nack(), "nothing was said")
	require.Zero(t, stats(t, b, "b").Ready)
}

// A consumer whose delivery has ended in the log, without its knowledge, publishes nothing.
func TestSemanticsAckAndPublishTooLate(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, atomicTopology()...)
	send(t, b, "a", "1")
	d, err := b.Get(ctx, "a")
	require.NoError(t, err)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "a"}))
	require.ErrorIs(t, d.AckAndPublish(ctx, bourse.Message{RoutingKey: "b"}), bourse.ErrQueueGone)
	require.Zero(t, stats(t, b, "b").Ready)
}

// If a queue is deleted between the routing and the commit, the whole transaction is routed again.
func TestSemanticsAtomicRoutedAnew(t *testing.T) {
	nothing := func() {}
	e := &hookedEngine{Engine: onFS(t, &storage.MemFS{}), propose: nothing, closing: nothing}
	b := open(t, bourse.Options{Engine: e}, atomicTopology()...)
	hook := func() {
		e.propose = nothing
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "a"}))
	}
	e.propose = hook
	err := b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "b"}, {RoutingKey: "a", Mandatory: true}})
	require.ErrorIs(t, err, bourse.ErrUnroutable)
	require.Zero(t, stats(t, b, "b").Ready)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "a"}))
	e.propose = hook
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "b"}, {RoutingKey: "a"}}))
	require.Equal(t, 1, stats(t, b, "b").Ready)
	require.EqualValues(t, 1, b.Stats().Unroutable)
}

// What came in a transaction can be looked at and edited like anything else.
func TestSemanticsAtomicBrowse(t *testing.T) {
	b := open(t, bourse.Options{}, append(atomicTopology(), bourse.Queue{Name: "memory", Transient: true})...)
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{
		{RoutingKey: "b", ID: "1", Body: []byte("one")}, {RoutingKey: "b", ID: "2", Body: []byte("two")},
		{RoutingKey: "a", ID: "3"}, {RoutingKey: "b", ID: "4", Body: []byte("four")},
	}))
	var seen []string
	for m, err := range b.Browse(ctx, "b", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		seen = append(seen, m.ID+string(m.Body))
		if m.ID == "2" {
			require.NoError(t, b.Edit(ctx, m.Locator, func(m *bourse.Message) error {
				m.Body = append(m.Body, "!"...)
				return nil
			}))
		}
	}
	require.Equal(t, []string{"1one", "2two", "4four"}, seen)
	require.Equal(t, []string{"one", "two!", "four"}, drain(t, b, "b"))
	require.NoError(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "memory", Body: []byte("m")}, {RoutingKey: "memory"}}))
	require.ErrorIs(t, b.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "memory"}, {RoutingKey: "b"}}), bourse.ErrNotAtomic)
	require.Equal(t, []string{"m", ""}, drain(t, b, "memory"))
}

// Goal: with Dedup, a retried publish is stored exactly once within the window, or while its message is in the queue, whatever happens in
// between. Method: a test clock moves to one nanosecond before the end of a window, and then to its end. Brokers are reopened or crash. The
// statistics distinguish duplicates from stored messages.

// give publishes a message with an id to a queue.
func give(t require.TestingT, b *bourse.Broker, queue, id, body string) {
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(body)}))
}

func TestSemanticsDedupWindow(t *testing.T) {
	for _, row := range []struct {
		name string
		// between happens to the first message, on a consumer with a prefetch of 1.
		between func(t *testing.T, b *bourse.Broker, s *bourse.Subscription)
	}{
		{"it waits", func(*testing.T, *bourse.Broker, *bourse.Subscription) {}},
		{"acked", func(t *testing.T, _ *bourse.Broker, s *bourse.Subscription) {
			require.NoError(t, next(t, s).AckSync(ctx))
		}},
		{"rejected", func(t *testing.T, _ *bourse.Broker, s *bourse.Subscription) {
			require.NoError(t, next(t, s).Reject("no"))
		}},
		{"released and purged", func(t *testing.T, b *bourse.Broker, s *bourse.Subscription) {
			require.NoError(t, next(t, s).Release(time.Minute))
			n, err := b.Purge(ctx, "q")
			require.NoError(t, err)
			require.Equal(t, 1, n)
		}},
		{"duplicates do not prolong it", func(t *testing.T, b *bourse.Broker, _ *bourse.Subscription) {
			give(t, b, "q", "a", "again")
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock := newClock()
			b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}})
			give(t, b, "q", "a", "first")
			s := consume(t, b, "q", 1)
			advance(t, b, clock, time.Second)
			row.between(t, b, s)
			advance(t, b, clock, time.Hour-time.Second-1)
			give(t, b, "q", "a", "inside")
			require.EqualValues(t, 1, stats(t, b, "q").Enqueued)
			advance(t, b, clock, 1)
			give(t, b, "q", "a", "behind")
			require.EqualValues(t, 2, stats(t, b, "q").Enqueued)
			give(t, b, "q", "b", "another")
			require.EqualValues(t, 3, stats(t, b, "q").Enqueued)
		})
	}
}

func TestSemanticsDedupUntilDone(t *testing.T) {
	type place struct {
		b     *bourse.Broker
		clock *bourse.TestClock
		s     *bourse.Subscription
	}
	nack := func(t *testing.T, _ place, d *bourse.Delivery) { require.NoError(t, d.Nack()) }
	purge := func(t *testing.T, in place, _ *bourse.Delivery) {
		_, err := in.b.Purge(ctx, "q")
		require.NoError(t, err)
	}
	for _, row := range []struct {
		name  string
		then  func(t *testing.T, in place, d *bourse.Delivery) // d is the first delivery
		freed bool
	}{
		{"ack", func(t *testing.T, _ place, d *bourse.Delivery) { require.NoError(t, d.Ack()) }, true},
		{"ack up to", func(t *testing.T, in place, d *bourse.Delivery) { require.NoError(t, in.s.AckUpTo(d.Tag)) }, true},
		{"reject", func(t *testing.T, _ place, d *bourse.Delivery) { require.NoError(t, d.Reject("")) }, true},
		{"nack", nack, false},
		{"one nack too many", func(t *testing.T, in place, d *bourse.Delivery) {
			nack(t, in, d)
			nack(t, in, next(t, in.s))
		}, true},
		{"release", func(t *testing.T, _ place, d *bourse.Delivery) { require.NoError(t, d.Release(time.Hour)) }, false},
		{"its subscription ends", func(t *testing.T, in place, _ *bourse.Delivery) { require.NoError(t, in.s.Close()) }, false},
		{"a missed deadline", func(t *testing.T, in place, _ *bourse.Delivery) { advance(t, in.b, in.clock, time.Minute) }, false},
		{"its TTL is over", func(t *testing.T, in place, _ *bourse.Delivery) {
			require.NoError(t, in.s.Close())
			advance(t, in.b, in.clock, 24*time.Hour)
		}, true},
		{"purge", func(t *testing.T, in place, d *bourse.Delivery) {
			require.NoError(t, d.Release(time.Minute))
			purge(t, in, d)
		}, true},
		{"purge of the others", purge, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			in := place{clock: newClock()}
			in.b = open(t, bourse.Options{Clock: in.clock}, bourse.Queue{
				Name: "q", Dedup: bourse.Dedup{UntilDone: true}, MaxRetries: 1, AckDeadline: time.Minute, TTL: 24 * time.Hour,
			})
			give(t, in.b, "q", "a", "first")
			in.s = consume(t, in.b, "q", 1)
			row.then(t, in, next(t, in.s))
			give(t, in.b, "q", "a", "second")
			st := stats(t, in.b, "q")
			require.Equal(t, row.freed, st.Enqueued == 2)
			require.Equal(t, row.freed, st.Duplicates == 0)
		})
	}
}

// A queue that was deleted remembers nothing.
func TestSemanticsDedupDelete(t *testing.T) {
	for _, dedup := range []bourse.Dedup{{Window: time.Hour}, {UntilDone: true}} {
		b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Dedup: dedup})
		give(t, b, "q", "a", "first")
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Dedup: dedup}))
		give(t, b, "q", "a", "second")
		require.Equal(t, []string{"second"}, drain(t, b, "q"))
	}
}

// Remembered IDs survive a restart and a crash for the rest of the window. The scripts and models of the state machine check that snapshots
// hold them.
func TestSemanticsDedupSurvives(t *testing.T) {
	for _, crash := range []bool{false, true} {
		clock, fs := newClock(), new(storage.MemFS)
		ds := []bourse.Declaration{
			bourse.Queue{Name: "window", Dedup: bourse.Dedup{Window: time.Hour}},
			bourse.Queue{Name: "done", Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}},
		}
		b := open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, ds...)
		give(t, b, "window", "a", "first")
		give(t, b, "done", "a", "first")
		d, err := b.Get(ctx, "window")
		require.NoError(t, err)
		require.NoError(t, d.AckSync(ctx))
		for range 3 {
			if crash {
				fs = crashed(fs)
			}
			require.NoError(t, b.Close())
			brokertest.Step(clock, clock.Now().Add(10*time.Minute))
			b = open(t, bourse.Options{Clock: clock, Engine: onFS(t, fs)}, ds...)
			give(t, b, "window", "a", "again")
			give(t, b, "done", "a", "latest")
		}
		require.Empty(t, drain(t, b, "window"))
		require.Equal(t, []string{"latest"}, drain(t, b, "done"))
		require.EqualValues(t, 3, stats(t, b, "window").Duplicates)
		require.EqualValues(t, 3, stats(t, b, "done").Duplicates)
		advance(t, b, clock, 30*time.Minute)
		give(t, b, "window", "a", "behind")
		give(t, b, "done", "a", "new")
		require.Equal(t, []string{"behind"}, drain(t, b, "window"))
		require.Equal(t, []string{"new"}, drain(t, b, "done"))
	}
}

// A publish whose context ends while it is on its way is retried with the same id, and stored once.
func TestSemanticsDedupUnknownOutcome(t *testing.T) {
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}})
	m := bourse.Message{RoutingKey: "q", ID: "a", Body: []byte("once")}
	fs.hold(true)
	short, cancel := context.WithCancel(ctx)
	c := b.PublishAsync(short, m)
	cancel()
	require.ErrorIs(t, c.Wait(short), bourse.ErrUnknownOutcome)
	retry := b.PublishAsync(ctx, m)
	fs.hold(false)
	require.NoError(t, c.Wait(ctx))
	require.NoError(t, retry.Wait(ctx))
	require.Equal(t, []string{"once"}, drain(t, b, "q"))
	require.EqualValues(t, 1, stats(t, b, "q").Duplicates)
}

// A dead letter is no duplicate of its original, and deduplication never drops it.
func TestSemanticsDedupDeadLetter(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock},
		bourse.Exchange{Name: "dead"},
		bourse.Queue{Name: "q", Dedup: bourse.Dedup{UntilDone: true}, DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "k"}},
		bourse.Queue{Name: "dead", Dedup: bourse.Dedup{Window: time.Hour}}, bourse.Binding{Exchange: "dead", Queue: "dead", Key: "k"})
	give(t, b, "dead", "a", "direct")
	for _, body := range []string{"one", "two"} {
		give(t, b, "q", "a", body)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Reject("no"))
		barrier(t, b, clock)
	}
	give(t, b, "dead", "a", "direct again")
	require.Equal(t, []string{"direct", "one", "two"}, drain(t, b, "dead"))
}

// A duplicate replaces or bumps a waiting message, but leaves an unacked one unchanged.
func TestSemanticsDedupOnDuplicate(t *testing.T) {
	publish := func(b *bourse.Broker, id, body string, priority uint8) {
		require.NoError(t, b.Publish(ctx, bourse.Message{
			RoutingKey: "q", ID: id, Body: []byte(body), Priority: priority, Headers: map[string]any{"body": body},
		}))
	}
	for _, row := range []struct {
		action bourse.DuplicateAction
		want   []string
	}{
		{bourse.IgnoreDuplicate, []string{"b1", "a1", "c1"}},
		{bourse.ReplaceWaiting, []string{"b2", "a2", "c2"}},
		{bourse.BumpWaiting, []string{"c1", "b1", "a1"}},
	} {
		t.Run(row.action.String(), func(t *testing.T) {
			b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Priorities: 10,
				Dedup: bourse.Dedup{Window: time.Hour, OnDuplicate: row.action}})
			publish(b, "delivered", "lent1", 9)
			delivered, err := b.Get(ctx, "q")
			require.NoError(t, err)
			publish(b, "a", "a1", 3)
			publish(b, "b", "b1", 5)
			publish(b, "c", "c1", 2)
			publish(b, "delivered", "lent2", 9)
			publish(b, "b", "b2", 1)
			publish(b, "c", "c2", 7)
			publish(b, "a", "a2", 4)
			require.EqualValues(t, 4, stats(t, b, "q").Duplicates)
			for _, body := range row.want {
				d, err := b.Get(ctx, "q")
				require.NoError(t, err)
				require.Equal(t, body, string(d.Body))
				require.Equal(t, body, d.Headers["body"])
			}
			require.Equal(t, "lent1", string(delivered.Body))
			require.NoError(t, delivered.Release(0))
			require.Equal(t, []string{"lent1"}, drain(t, b, "q"))
			require.EqualValues(t, 3, b.Stats().Storage.References)
		})
	}
}
