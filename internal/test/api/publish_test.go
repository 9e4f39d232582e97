package api_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/patience"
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
	patience.RapidChecks(t, 15)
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
	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock})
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
	for _, q := range b.Stats().Queues {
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
			found, err := b.Find(ctx, c.queue.Name, m.ID)
			require.NoError(t, err)
			m = found
		}
		require.NoError(t, one(t, "call", calls)(m.Message))
		require.NoError(t, b.Cancel(ctx, m.Locator))
		return again
	}
	if rapid.Bool().Draw(t, "promote") { // then its DeliverAt is still to come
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

// Goal: a caller that gives up on a batch gets a truthful outcome for each message. Method: the fsyncs are blocked, so that only some
// outcomes are known. Then contexts end while the log is reporting the outcomes.

func TestBatchGivenUpTellsEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "disk"}, bourse.Queue{Name: "memory", Transient: true},
			bourse.Queue{Name: "full", Transient: true, MaxMessages: 1}))
		send(t, b, "full", "a")
		fs.hold(true)
		bounded, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		ms := []bourse.Message{
			{RoutingKey: "memory", Body: []byte("0")}, {RoutingKey: "disk", Body: []byte("1")}, {RoutingKey: "full"},
			{Exchange: "typo"}, {RoutingKey: "disk", Body: []byte("4")},
		}
		err = b.PublishBatch(bounded, ms)
		for _, is := range []error{bourse.ErrUnknownOutcome, context.DeadlineExceeded, bourse.ErrQueueFull, bourse.ErrNoExchange} {
			require.ErrorIs(t, err, is)
		}
		require.ErrorContains(t, err, "2 of 5 messages not stored, and 2 with an unknown outcome")
		var batch *bourse.BatchError
		require.ErrorAs(t, err, &batch)
		notify := slices.Clone(batch.Errs)
		for i, want := range []error{nil, bourse.ErrUnknownOutcome, bourse.ErrQueueFull, bourse.ErrNoExchange, bourse.ErrUnknownOutcome} {
			require.ErrorIs(t, notify[i], want, "message %d", i)
			require.Equal(t, errors.Is(want, bourse.ErrUnknownOutcome), errors.Is(notify[i], context.DeadlineExceeded), "message %d", i)
		}

		// Later outcomes do not modify the error that the caller has got.
		fs.hold(false)
		synctest.Wait()
		require.Equal(t, notify, batch.Errs)
		require.Equal(t, []string{"1", "4"}, drain(t, b, "disk"))
		require.Equal(t, []string{"0"}, drain(t, b, "memory"))
		require.NoError(t, b.Close())
	})
}

// notifyingEngine calls notify after each outcome of a proposal, on the log's goroutine, while there is one.
type notifyingEngine struct {
	bourse.Engine
	notify atomic.Pointer[func()]
}

func (e *notifyingEngine) Open(ctx context.Context, shard uint64, m engine.Machine) (engine.Log, error) {
	log, err := e.Engine.Open(ctx, shard, m)
	return notifyingLog{log, e}, err
}

type notifyingLog struct {
	engine.Log
	e *notifyingEngine
}

func (l notifyingLog) Propose(p engine.Proposal) error {
	if notify := l.e.notify.Load(); notify != nil {
		p = notifyingProposal{p, *notify}
	}
	return l.Log.Propose(p)
}

type notifyingProposal struct {
	engine.Proposal
	notify func()
}

func (p notifyingProposal) Done(a engine.Answer, err error) {
	p.Proposal.Done(a, err)
	p.notify()
}

// Outcomes arrive while the caller gives up. A message that is reported as stored is there, and only one with an unknown outcome may or may
// not be.
func TestBatchGivenUpAmongOutcomes(t *testing.T) {
	const size = 100
	e := &notifyingEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"})
	ms := make([]bourse.Message, size)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, i)}
	}
	unknown := 0
	for round := 1; round < size; round++ {
		bounded, cancel := context.WithCancel(ctx)
		returned := make(chan struct{})
		outcomes := 0 // owned by the log's goroutine
		notify := func() {
			outcomes++
			if outcomes == round {
				cancel()
			}
			switch {
			case outcomes < round:
			case round%2 == 0:
				<-returned // the rest comes later
			default:
				runtime.Gosched() // the rest comes meanwhile
			}
		}
		e.notify.Store(&notify)
		err := b.PublishBatch(bounded, ms)
		e.notify.Store(nil)
		errs := make([]error, size)
		var batch *bourse.BatchError
		if errors.As(err, &batch) {
			errs = batch.Errs
		} else {
			require.NoError(t, err)
		}
		had := slices.Clone(errs)
		close(returned)
		cancel()
		barrier(t, b, nil)
		require.Equal(t, had, errs, "it changes")

		there := drain(t, b, "q")
		confirmed := 0
		for i, err := range errs {
			stored := slices.Contains(there, fmt.Sprint(i))
			switch {
			case err == nil:
				require.True(t, stored, "message %d is not there", i)
				confirmed++
			case errors.Is(err, bourse.ErrUnknownOutcome):
				require.ErrorIs(t, err, context.Canceled)
				unknown++
			default: // it was not proposed when ctx ended
				require.ErrorIs(t, err, context.Canceled)
				require.False(t, stored, "message %d is there: %v", i, err)
			}
		}
		require.GreaterOrEqual(t, confirmed, round)
		if round%2 == 0 {
			require.Equal(t, round, confirmed)
		}
	}
	require.Positive(t, unknown)
}

// Goal: after Enqueue, either the message is in the queue under the returned ID, or the error names the queue. Method: existing and missing
// queues, messages from other queues, and a disk that hangs.

func TestEnqueue(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "memory", Transient: true},
		bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "other"}, bourse.Binding{Exchange: "e", Queue: "other"})
	for _, m := range []bourse.Message{
		{}, {ID: "mine"}, {Transient: true}, {Exchange: "e", RoutingKey: "elsewhere"}, {Exchange: "none"}, {Mandatory: true},
	} {
		for _, queue := range []string{"mail", "memory"} {
			id, err := b.Enqueue(ctx, queue, m)
			require.NoError(t, err)
			require.NotEmpty(t, id)
			d, err := b.Get(ctx, queue)
			require.NoError(t, err)
			require.Equal(t, id, d.ID)
			require.Equal(t, []string{"", queue}, []string{d.Exchange, d.RoutingKey})
			if m.ID != "" {
				require.Equal(t, m.ID, id)
			}
			require.NoError(t, d.Ack())
		}
	}
	require.Zero(t, stats(t, b, "other").Enqueued)
	published := b.Stats().Published
	for _, name := range []string{"mial", "", "e", strings.Repeat("m", 300), "mail\n", "ma\xffil"} {
		id, err := b.Enqueue(ctx, name, bourse.Message{Exchange: "e", Body: []byte("lost?")})
		require.ErrorIs(t, err, bourse.ErrNotFound, "%q", name)
		require.Empty(t, id)
		require.ErrorContains(t, err, fmt.Sprintf("queue %.255q", name))
	}
	require.Equal(t, published, b.Stats().Published)
	require.Zero(t, b.Stats().Unroutable, "the caller was notify")

	_, err := b.Enqueue(ctx, "mail", bourse.Message{Delay: -1})
	var wrong *bourse.InvalidError
	require.ErrorAs(t, err, &wrong)
	require.Equal(t, "Message.Delay", wrong.Field)
}

// A caller that gives up while the disk hangs gets the ID, by which it finds the message if that is stored after all.
func TestEnqueueUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, disk)})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "mail"}))
		disk.hold(true)
		patience, cancel := context.WithCancel(ctx)
		var id string
		given := make(chan error)
		go func() { // ends with patience
			var err error
			id, err = b.Enqueue(patience, "mail", bourse.Message{Body: []byte("hello")})
			given <- err
		}()
		synctest.Wait()
		cancel()
		require.ErrorIs(t, <-given, bourse.ErrUnknownOutcome)
		disk.hold(false)
		barrier(t, b, nil)
		m, err := b.Find(ctx, "mail", id)
		require.NoError(t, err)
		require.Equal(t, "hello", string(m.Body))
	})
}

// Goal: below Options.MinFreeDisk, publishes and declarations are refused with the figures, and all calls that free space continue. Above
// it everything works again without a restart. Method: an in-memory file system with a capacity, and one test on the real file system with
// a limit that no disk meets. internal/test/suites does the same on small real disks.

// openLow opens a broker with small files that leaves minFree bytes of its disk free.
func openLow(t *testing.T, fs storage.FS, minFree int64) *bourse.Broker {
	t.Helper()
	b, err := tryLow(t, fs, minFree)
	require.NoError(t, err)
	return b
}

func tryLow(t *testing.T, fs storage.FS, minFree int64) (*bourse.Broker, error) {
	t.Helper()
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{
		FS: fs, SegmentBytes: 64 << 10, CheckpointBytes: 128 << 10, MinFreeDisk: minFree,
	})
	require.NoError(t, err)
	return bourse.NewBroker(ctx, bourse.Options{Engine: e})
}

// requireLow expects a refusal below the watermark.
func requireLow(t *testing.T, err error, minFree int64) {
	t.Helper()
	require.ErrorIs(t, err, bourse.ErrDiskFull)
	require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
	var low *storage.LowDiskError
	require.ErrorAs(t, err, &low)
	require.Equal(t, minFree, low.MinFree)
	require.Less(t, low.Free-low.Checkpoint, minFree)
}

func TestMinFreeDisk(t *testing.T) {
	noLeaks(t)
	const capacity, minFree = 4 << 20, 2 << 20
	fs := &storage.MemFS{}
	fs.SetCapacity(capacity)
	b := openLow(t, fs, minFree)
	require.NoError(t, b.Declare(ctx,
		bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dead"}},
		bourse.Queue{Name: "single", SingleActiveConsumer: true}, bourse.Queue{Name: "dead"},
		bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Binding{Exchange: "dead", Queue: "dead"}))
	send(t, b, "single", "one")
	total := 0
	for round := range 5 {
		confirmed := fillUp(t, b, total)
		total += len(confirmed)
		if round == 0 { // later, what the last drain has freed may come into use at any moment
			st := b.Stats().Storage
			require.True(t, st.DiskLow)
			require.False(t, st.DiskFull)
			require.Less(t, st.DiskFree, int64(capacity)/2+256<<10, "with a checkpoint")
			requireLow(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), minFree)
			requireLow(t, b.PublishAsync(ctx, bourse.Message{RoutingKey: "q"}).Wait(ctx), minFree)
			requireLow(t, b.Declare(ctx, bourse.Queue{Name: "other"}), minFree)
		}
		if round == 1 { // opened below it
			require.NoError(t, b.Close())
			fs.SetCapacity(fs.Used() + minFree/4)
			b = openLow(t, fs, minFree)
			requireLow(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), minFree)
			fs.SetCapacity(capacity)
		}
		one, err := b.Subscribe(ctx, "single", bourse.SubscribeOptions{})
		require.NoError(t, err)
		require.NoError(t, next(t, one).Release(0))
		require.NoError(t, one.Close())

		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
		require.NoError(t, err)
		for i, id := range confirmed {
			if round == 3 && i == len(confirmed)/2 {
				break // the rest by Purge
			}
			d := next(t, s)
			require.Equal(t, id, d.ID)
			switch i % 10 {
			case 3:
				require.NoError(t, d.Nack())
				d = next(t, s)
			case 5:
				require.NoError(t, d.AckSync(ctx))
				continue
			case 7:
				require.NoError(t, d.Reject("dies when there is space again"))
				continue
			}
			require.NoError(t, d.Ack())
		}
		require.NoError(t, s.Close())
		_, err = b.Purge(ctx, "q")
		require.NoError(t, err)
		patience.Until(t, func() bool {
			err := b.Publish(ctx, bourse.Message{RoutingKey: "single", ID: "probe"})
			if err != nil {
				requireLow(t, err, minFree)
			}
			return err == nil
		}, fmt.Sprintf("round %d", round))
		patience.Until(t, func() bool { return stats(t, b, "q").Dying == 0 })
		_, err = b.Purge(ctx, "dead")
		require.NoError(t, err)
	}
	require.NoError(t, b.Close())
	require.Greater(t, total, 1000)
}

// The default is 64 MiB, and a negative value means no limit.
func TestMinFreeDiskDefault(t *testing.T) {
	noLeaks(t)
	fs := &storage.MemFS{}
	fs.SetCapacity(64 << 20)
	for range 2 { // without data there is nothing to open for
		_, err := tryLow(t, fs, 0)
		requireLow(t, err, 64<<20)
	}
	fs.SetCapacity(65 << 20)
	b := openLow(t, fs, 0)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.Close())
	fs.SetCapacity(64 << 20)
	b = openLow(t, fs, 0)
	requireLow(t, b.Declare(ctx, bourse.Queue{Name: "r"}), 64<<20)
	fs.SetCapacity(65 << 20)
	patience.Until(t, func() bool { return b.Declare(ctx, bourse.Queue{Name: "r"}) == nil })
	require.NoError(t, b.Close())

	fs.SetCapacity(1 << 20)
	b = openLow(t, fs, -1)
	send(t, b, "q", "a")
	require.NoError(t, b.Close())

	b = openLow(t, &storage.MemFS{}, 1<<40) // it has no capacity to tell
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.EqualValues(t, -1, b.Stats().Storage.DiskFree)
	require.NoError(t, b.Close())

	b, err := bourse.NewBroker(ctx, bourse.Options{MinFreeDisk: math.MaxInt64}) // in memory
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.Close())
}

// Options.MinFreeDisk works on the real file system.
func TestMinFreeDiskOfTheSystem(t *testing.T) {
	noLeaks(t)
	dir := filepath.Join(t.TempDir(), "data")
	if _, err := storage.OS.Free(t.TempDir()); err != nil {
		t.Skip(err)
	}
	with := func(minFree int64) *bourse.Broker {
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, MinFreeDisk: minFree})
		require.NoError(t, err)
		return b
	}
	_, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, MinFreeDisk: math.MaxInt64})
	requireLow(t, err, math.MaxInt64)
	b := with(-1)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	send(t, b, "q", "a", "b")
	require.NoError(t, b.Close())
	b = with(math.MaxInt64)
	require.Positive(t, b.Stats().Storage.DiskFree)
	requireLow(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}), math.MaxInt64)
	require.Equal(t, []string{"a", "b"}, drain(t, b, "q"))
	require.NoError(t, b.Close())

	view, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{ReadOnly: true, MinFreeDisk: math.MaxInt64})
	require.NoError(t, err)
	b, err = bourse.NewBroker(ctx, bourse.Options{Engine: view})
	require.NoError(t, err)
	send(t, b, "q", "in the shadow")
	require.NoError(t, b.Close())
}
