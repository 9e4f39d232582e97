package api_test

// Goal: at no moment in the life cycle of a broker, subscription or worker does a caller hang, an outcome depend on chance, or a message
// get miscounted. Method: each test is a regression test, and its comment describes the bug. A race is either repeated in a synctest
// bubble, which reports a lost wake-up as a deadlock, or forced by blocking the fsyncs.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// Subscription.Close waited for a detach that Broker.Close had already done.
func TestSubscriptionCloseAfterBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		worked := make(chan error, 1)
		go func() { worked <- b.Work(ctx, "q", acks, bourse.WorkOptions{}) }()
		synctest.Wait()
		require.NoError(t, b.Close())
		require.NoError(t, s.Close())
		require.NoError(t, s.Close())
		<-worked
	})
}

func acks(context.Context, *bourse.Delivery) error { return nil }

// An attach that entered the log after the detach of Close left a consumer behind. Its deliveries counted as failures when the broker
// was reopened.
func TestSubscribeWhileClosing(t *testing.T) {
	fs := new(storage.MemFS)
	synctest.Test(t, func(t *testing.T) {
		var held chan struct{} // not nil: the next proposal waits for it
		subscribed := make(chan error, 1)
		gone := make(chan struct{})
		e := &hookedEngine{Engine: onFS(t, fs), closing: func() { <-gone }}
		e.propose = func() {
			if c := held; c != nil {
				held = nil
				<-c
			}
		}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		send(t, b, "q", "a", "b")
		release := make(chan struct{})
		held = release
		go func() {
			defer close(gone)
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
			for err == nil {
				_, err = s.Next(ctx)
			}
			subscribed <- err
		}()
		synctest.Wait() // its attach is held
		closed := make(chan error, 1)
		go func() { closed <- b.Close() }()
		synctest.Wait() // Close is as far as it gets
		close(release)
		require.NoError(t, <-closed)
		require.ErrorIs(t, <-subscribed, bourse.ErrClosed)
		_, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.ErrorIs(t, err, bourse.ErrClosed)
	})
	b := open(t, bourse.Options{Engine: onFS(t, fs)})
	q := stats(t, b, "q")
	require.Equal(t, 2, q.Ready)
	require.Zero(t, q.Failed)
	require.Equal(t, q.Delivered, q.Released)
}

// One command makes at most 4096 messages ready. No timer was set for the rest, since it would have had the same time as the previous
// timer. They stayed delayed until another command touched the queue.
func TestManyDueAtOnce(t *testing.T) {
	const n = 9000
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock},
		bourse.Queue{Name: "q", MaxRetries: bourse.NoLimit, AckDeadline: time.Second, Retry: bourse.Backoff{Min: time.Second}})
	ms := make([]bourse.Message, n)
	for i := range ms {
		ms[i].RoutingKey = "q"
	}
	require.NoError(t, b.PublishBatch(ctx, ms))
	s := consume(t, b, "q", bourse.MaxPrefetch)
	require.Equal(t, n, stats(t, b, "q").Unacked)
	for taken := 0; taken < n; { // what nobody takes goes back before
		batch, err := s.NextBatch(ctx, n)
		require.NoError(t, err)
		taken += len(batch)
	}
	advance(t, b, clock, time.Second)
	require.EqualValues(t, n, stats(t, b, "q").TimedOut)
	require.Equal(t, n, stats(t, b, "q").Delayed)
	advance(t, b, clock, time.Second)
	require.Equal(t, n, stats(t, b, "q").Unacked)
}

// If the outcome was known and the context had ended too, a select chose at random. A batch of which nothing was proposed reported an
// unknown outcome half of the time.
func TestKnownOutcomeWins(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for range 64 {
		err := b.PublishBatch(ended, []bourse.Message{{RoutingKey: "q"}, {RoutingKey: "q"}})
		require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
		var batch *bourse.BatchError
		require.ErrorAs(t, err, &batch)
		require.Len(t, batch.Errs, 2)
		require.ErrorIs(t, batch.Errs[1], context.Canceled)

		c := b.PublishAsync(ctx, bourse.Message{RoutingKey: "q"})
		<-c.Done()
		require.NoError(t, c.Wait(ended))
	}
	require.Equal(t, 64, stats(t, b, "q").Ready)
	s := consume(t, b, "q", 1)
	d := next(t, s)
	for range 64 {
		err := d.AckSync(ended)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, bourse.ErrUnknownOutcome)
	}
	require.NoError(t, d.AckSync(ctx)) // nothing was said before
}

// Two goroutines waited in Next, and the one that got the signal for a new message left because its context had ended. The other stayed
// blocked although the buffer had a message.
func TestLeavingWakesAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		got := make(chan error, 2)
		go func() { _, err := s.Next(&endsAfterWait{Context: ctx}); got <- err }()
		synctest.Wait() // it stands first in line
		go func() { _, err := s.Next(ctx); got <- err }()
		synctest.Wait()
		start := time.Now()
		send(t, b, "q", "a")
		left, served := <-got, <-got // either may be heard first
		if left == nil {
			left, served = served, left
		}
		require.ErrorIs(t, left, context.Canceled)
		require.NoError(t, served)
		require.Zero(t, time.Since(start), "the message came by its deadline only")
		require.NoError(t, b.Close())
	})
}

// endsAfterWait is a context that ends just as its owner is woken by something else.
type endsAfterWait struct {
	context.Context
	asked bool
}

func (c *endsAfterWait) Err() error {
	if c.asked {
		return context.Canceled
	}
	c.asked = true
	return nil
}

// Brokers shared a pool of channels. A channel that was made in a synctest bubble was later used outside it, which is fatal.
func TestBubblesShareNothing(t *testing.T) {
	for range 3 {
		synctest.Test(t, func(t *testing.T) {
			b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
			send(t, b, "q", "a", "b", "c")
			require.NoError(t, b.Close())
		})
	}
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
}

// Close detached the consumers one by one, so the messages that one requeued were delivered to the next. Each such delivery made a message
// look redelivered.
func TestCloseDeliversNothing(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"})
	for _, body := range []string{"1", "2", "3", "4"} {
		send(t, b, "q", body)
	}
	for range 3 {
		consume(t, b, "q", 2)
	}
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Engine: onFS(t, fs)})
	require.EqualValues(t, 4, stats(t, b, "q").Delivered)
	s := consume(t, b, "q", 4)
	for range 4 {
		require.Equal(t, 2, next(t, s).Deliveries)
	}
}

// A local engine that was passed in Options.Engine counted no failure for the messages that were unacked at a crash.
func TestCrashCountsWithOwnEngine(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"})
	send(t, b, "q", "delivered", "waiting")
	next(t, consume(t, b, "q", 1))

	b = open(t, bourse.Options{Engine: onFS(t, crashed(fs))})
	require.EqualValues(t, 1, stats(t, b, "q").Failed)
	s := consume(t, b, "q", 2)
	d := next(t, s)
	require.Equal(t, "delivered", string(d.Body))
	require.Equal(t, []int{2, 1}, []int{d.Deliveries, d.Failures})
	require.True(t, d.Redelivered())
	d = next(t, s)
	require.Equal(t, "waiting", string(d.Body))
	require.Equal(t, []int{1, 0}, []int{d.Deliveries, d.Failures})
}

// A timestamp that does not fit into 64 bits of nanoseconds was accepted, and delivered with another value.
func TestTimestampOutOfRange(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for _, year := range []int{1600, 1678, 1969, 2261, 2262, 3000} {
		at := time.Date(year, 12, 31, 23, 59, 59, 999, time.UTC)
		err := b.Publish(ctx, bourse.Message{RoutingKey: "q", Timestamp: at})
		if year < 1678 || year > 2261 {
			var invalid *bourse.InvalidError
			require.ErrorAs(t, err, &invalid)
			require.Equal(t, "Message.Timestamp", invalid.Field)
			continue
		}
		require.NoError(t, err)
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.True(t, at.Equal(d.Timestamp), "%v came back as %v", at, d.Timestamp)
		require.NoError(t, d.Ack())
	}
}

// The context of a handler ended AckDeadline after the handler started, not at the deadline, which runs while the
// message waits for a handler.
func TestHandlerEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 10 * time.Second}))
		send(t, b, "q", "first", "second")
		var waited []time.Duration
		stop, end := context.WithCancel(ctx)
		err = b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
			if string(d.Body) == "first" {
				<-time.After(4 * time.Second) // virtual: the other waits in the buffer of the subscription
				return nil
			}
			start := time.Now()
			<-ctx.Done()
			waited = append(waited, time.Since(start))
			require.True(t, time.Now().Equal(d.Deadline()))
			end()
			return nil
		}, bourse.WorkOptions{Concurrency: 1, Prefetch: 2})
		require.NoError(t, err)
		require.Equal(t, []time.Duration{6 * time.Second}, waited)
		require.NoError(t, b.Close())
	})
}

// A blocked publish that gave up did not wake the publishes behind it, although they would have fitted.
func TestGivingUpLetsOthersIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs), MaxPendingBytes: 100})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		fs.hold(true)
		first := b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 60)})
		giving, up := context.WithCancel(ctx)
		confirms := make(chan *bourse.Confirm, 2)
		go func() { confirms <- b.PublishAsync(giving, bourse.Message{RoutingKey: "q", Body: make([]byte, 60)}) }()
		synctest.Wait()
		go func() { confirms <- b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 40)}) }()
		synctest.Wait()
		require.Empty(t, confirms, "both wait")
		up()
		synctest.Wait()
		require.Len(t, confirms, 2, "one gave up, and the other fits")
		gaveUp, letIn := <-confirms, <-confirms
		if gaveUp.Err() == nil { // they came in either order
			gaveUp, letIn = letIn, gaveUp
		}
		require.ErrorIs(t, gaveUp.Err(), context.Canceled)
		fs.hold(false)
		require.NoError(t, letIn.Wait(ctx))
		require.NoError(t, first.Wait(ctx))
		require.NoError(t, b.Close())
	})
}

// If the broker was closed during a Work, the Work returned nil or ErrClosed at random.
func TestWorkTellsCloseFromShutdown(t *testing.T) {
	for i := range 100 {
		synctest.Test(t, func(t *testing.T) {
			b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
			worked := make(chan error, 1)
			go func() { worked <- b.Work(ctx, "q", acks, bourse.WorkOptions{Concurrency: 3}) }()
			synctest.Wait()
			if i%2 == 0 {
				require.NoError(t, b.Close())
				require.ErrorIs(t, <-worked, bourse.ErrClosed)
			} else {
				require.NoError(t, b.Shutdown(ctx))
				require.NoError(t, <-worked)
			}
			require.ErrorIs(t, b.Work(ctx, "q", acks, bourse.WorkOptions{}), bourse.ErrClosed)
		})
	}
}

var _ = []any{errors.Is, fmt.Sprint, new(sync.Mutex), synctest.Wait, time.Second, context.Background, storage.OS, require.Equal}

// An unreadable message ended its batch. The messages that NextBatch had taken after it stayed unacked and unseen until their deadline, and
// AckUpTo acked them.
func TestNextBatchAfterReadError(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Engine: unreadableEngine{onFS(t, new(storage.MemFS))}, Clock: clock}, bourse.Queue{Name: "q"})
	send(t, b, "q", "1", "2", "unreadable", "4", "5", "6")
	s := consume(t, b, "q", 6)
	barrier(t, b, nil)
	batch, err := s.NextBatch(ctx, 5)
	require.ErrorIs(t, err, bourse.ErrStorage)
	require.Equal(t, []string{"1", "2"}, bodies(batch))
	require.ErrorIs(t, s.AckUpTo(4), bourse.ErrUnknownDelivery) // not handed over
	require.NoError(t, s.AckUpTo(0))
	barrier(t, b, nil)
	require.Equal(t, 3, stats(t, b, "q").Unacked)
	batch, err = s.NextBatch(ctx, 3)
	require.NoError(t, err)
	require.Equal(t, []string{"4", "5", "6"}, bodies(batch))
	require.NoError(t, s.AckUpTo(0))
	advance(t, b, clock, time.Second) // the unreadable message comes again
	_, err = s.Next(ctx)
	require.ErrorIs(t, err, bourse.ErrStorage)
	barrier(t, b, clock)
	after := stats(t, b, "q")
	require.Equal(t, []any{0, 1, uint64(0)}, []any{after.Unacked, after.Delayed, after.Failed})
}

func bodies(ds []*bourse.Delivery) (texts []string) {
	for _, d := range ds {
		texts = append(texts, string(d.Body))
	}
	return texts
}

// unreadableEngine cannot read commands that end with the word.
type unreadableEngine struct{ bourse.Engine }

func (e unreadableEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return unreadableLog{log}, err
}

type unreadableLog struct{ logapi.Log }

func (l unreadableLog) Read(ref logapi.Ref, size int, dst []byte) ([]byte, error) {
	cmd, err := l.Log.Read(ref, size, dst)
	if err == nil && bytes.HasSuffix(cmd, []byte("unreadable")) {
		err = errors.New("bad sector")
	}
	return cmd, err
}

// The hidden consumers of Get outlived their queues, one for each queue that was ever polled. After a change of leader, Get also kept using
// a consumer that the new session did not know, and returned ErrClosed forever.
func TestGetForgets(t *testing.T) {
	e := &leadEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e})
	for range 3 {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		send(t, b, "q", "a")
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.Equal(t, 1, getConsumers(b))
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		require.Zero(t, getConsumers(b))
		require.ErrorIs(t, d.Ack(), bourse.ErrQueueGone)
		_, err = b.Get(ctx, "q")
		require.ErrorIs(t, err, bourse.ErrNotFound)
	}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	send(t, b, "q", "a")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	e.machine.Lead(false)
	require.Zero(t, getConsumers(b))
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrStorage)
	e.machine.Lead(true)
	again, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, d.ID, again.ID)
	require.ErrorIs(t, d.Ack(), bourse.ErrStorage)
	require.NoError(t, again.AckSync(ctx))
}

// leadEngine lets a test tell the state machine of the only replica whether it leads. The local engine stops leading when its log fails.
type leadEngine struct {
	bourse.Engine
	machine logapi.Machine
}

func (e *leadEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	e.machine = m
	return e.Engine.Open(ctx, logNumber, m)
}

// A tick that was refused on a full disk was never proposed again, so due timers waited until another command came.
func TestTickOnFullDisk(t *testing.T) {
	clock := newClock()
	e := &fullEngine{Engine: onFS(t, new(storage.MemFS))}
	b := open(t, bourse.Options{Engine: e, Clock: clock}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.NackAfter(time.Minute))
	barrier(t, b, clock)
	e.full.Store(true)
	brokertest.Step(clock, clock.Now().Add(time.Minute))
	brokertest.Rest(clock)
	e.full.Store(false)
	require.Equal(t, 1, stats(t, b, "q").Delayed)
	advance(t, b, clock, time.Second)
	require.Equal(t, 1, stats(t, b, "q").Ready)
}

// fullEngine refuses every proposal while it is full.
type fullEngine struct {
	bourse.Engine
	full atomic.Bool
}

func (e *fullEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return fullLog{log, e}, err
}

type fullLog struct {
	logapi.Log
	e *fullEngine
}

func (l fullLog) Propose(p logapi.Proposal) error {
	if l.e.full.Load() {
		return bourse.ErrDiskFull
	}
	return l.Log.Propose(p)
}

// Subscribe gave up while the disk hung, but its consumer was created when the disk resumed. That consumer must not keep any messages. The
// same holds for the other calls that attach a consumer, and for a message that Get did not wait for.
func TestGivingUpLeavesNoConsumer(t *testing.T) {
	gives := map[string]func(ctx context.Context, b *bourse.Broker) error{
		"Subscribe": func(ctx context.Context, b *bourse.Broker) error {
			_, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			return err
		},
		"Work": func(ctx context.Context, b *bourse.Broker) error { return b.Work(ctx, "q", acks, bourse.WorkOptions{}) },
		"Get": func(ctx context.Context, b *bourse.Broker) error {
			_, err := b.Get(ctx, "q")
			return err
		},
	}
	for _, c := range []struct {
		call       string
		queue      bourse.Queue
		warm       bool // a Get before: its consumer is there already
		deliveries int  // times that the messages were delivered, at most
	}{
		{"Subscribe", bourse.Queue{}, false, 2},
		{"Subscribe", bourse.Queue{SingleActiveConsumer: true}, false, 2},
		{"Work", bourse.Queue{}, false, 2},
		{"Get", bourse.Queue{}, false, 1},
		{"Get", bourse.Queue{}, true, 2},
	} {
		t.Run(fmt.Sprintf("%s, %t, %t", c.call, c.queue.SingleActiveConsumer, c.warm), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := newHeldFS()
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
				require.NoError(t, err)
				defer func() { // after a failure
					fs.hold(false)
					_ = b.Close()
				}()
				c.queue.Name = "q"
				require.NoError(t, b.Declare(ctx, c.queue))
				if c.warm {
					_, err := b.Get(ctx, "q")
					require.ErrorIs(t, err, bourse.ErrEmpty)
				}
				before := stats(t, b, "q").Consumers
				send(t, b, "q", "a", "b", "c")
				fs.hold(true)
				last := b.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: []byte("d")})
				brokertest.StallLog(b)
				giving, up := context.WithCancel(ctx)
				gave := make(chan error, 1)
				go func() { gave <- gives[c.call](giving, b) }()
				synctest.Wait()
				require.Empty(t, gave, "it waits for the disk")
				up()
				if err := <-gave; c.call != "Work" { // which was told to end
					require.ErrorIs(t, err, context.Canceled)
				}
				fs.hold(false)
				require.NoError(t, last.Wait(ctx))
				synctest.Wait()
				q := stats(t, b, "q")
				require.Equal(t, []int{before, 4, 0}, []int{q.Consumers, q.Ready, q.Unacked})
				s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
				require.NoError(t, err)
				for _, body := range []string{"a", "b", "c", "d"} {
					d := next(t, s)
					require.Equal(t, body, string(d.Body))
					require.Zero(t, d.Failures)
					require.LessOrEqual(t, d.Deliveries, c.deliveries)
					require.NoError(t, d.Ack())
				}
				require.NoError(t, b.Close())
			})
		})
	}
}

// Goal: an ack, nack or reject that returned nil takes effect, whatever ends at that moment. Method: the settlement is blocked after its
// delivery was checked and before the log has it, until the call that ends the subscription has got as far as it can. Then many settlements
// race with ends of all kinds, on the unmodified local engine.

// proposalGate blocks the first proposal after stop, until open is called.
type proposalGate struct {
	armed atomic.Bool
	open  chan struct{}
}

func (p *proposalGate) pass() {
	if p.armed.CompareAndSwap(true, false) {
		<-p.open
	}
}

func TestSettlementsBeforeAnEnd(t *testing.T) {
	const body = "a"
	settlements := map[string]struct {
		give func(s *bourse.Subscription, d *bourse.Delivery) error
		want string // what is in the queue after it, with failures, and in the parking queue
	}{
		"Ack":      {func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.Ack() }, ""},
		"AckSync":  {func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.AckSync(ctx) }, ""},
		"AckUpTo":  {func(s *bourse.Subscription, d *bourse.Delivery) error { return s.AckUpTo(d.Tag) }, ""},
		"Nack":     {func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.Nack() }, "q 1"},
		"Reject":   {func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.Reject("no") }, bourse.ParkingQueue + " 0"},
		"publish":  {func(_ *bourse.Subscription, d *bourse.Delivery) error { return d.AckAndPublish(ctx) }, ""},
		"auto ack": {nil, ""},
	}
	ends := map[string]func(b *bourse.Broker, s *bourse.Subscription) error{
		"Close":        func(_ *bourse.Broker, s *bourse.Subscription) error { return s.Close() },
		"Broker.Close": func(b *bourse.Broker, _ *bourse.Subscription) error { return b.Close() },
		"Shutdown":     func(b *bourse.Broker, _ *bourse.Subscription) error { return b.Shutdown(ctx) },
	}
	for how, c := range settlements {
		for end, stop := range ends {
			t.Run(how+" and "+end, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					fs, pike := new(storage.MemFS), &proposalGate{open: make(chan struct{})}
					b, err := bourse.NewBroker(ctx, bourse.Options{Engine: &hookedEngine{onFS(t, fs), pike.pass, func() {}}})
					require.NoError(t, err)
					require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
					send(t, b, "q", body)
					s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{AutoAck: c.give == nil})
					require.NoError(t, err)
					synctest.Wait()
					given := make(chan error, 1)
					if c.give == nil {
						pike.armed.Store(true)
						go func() { _, err := s.Next(ctx); given <- err }()
					} else {
						d := next(t, s)
						pike.armed.Store(true)
						go func() { given <- c.give(s, d) }()
					}
					synctest.Wait() // the settlement is blocked
					require.False(t, pike.armed.Load())
					ended := make(chan error, 1)
					go func() { ended <- stop(b, s) }()
					synctest.Wait() // that has come as far as it can
					close(pike.open)
					require.NoError(t, <-ended)
					settled := <-given == nil
					require.NoError(t, b.Close())

					b, err = bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
					require.NoError(t, err)
					synctest.Wait() // what is dead is parked
					got := ""
					for _, queue := range []string{"q", bourse.ParkingQueue} {
						if d, err := b.Get(ctx, queue); err == nil {
							got += fmt.Sprint(queue, " ", d.Failures)
						}
					}
					if settled {
						assert.Equal(t, c.want, got)
					} else {
						assert.Equal(t, "q 0", got)
					}
					require.NoError(t, b.Close())
				})
			})
		}
	}
}

// The local engine batches acks in its log, and the acks of transient messages go to another log.
func TestAcksRaceWithEnds(t *testing.T) {
	const rounds, each = 300, 8
	for name, transient := range map[string]bool{"durable": false, "transient": true} {
		t.Run(name, func(t *testing.T) {
			b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
			var acked sync.Map
			for round := range rounds {
				ms := make([]bourse.Message, each)
				for i := range ms {
					ms[i] = bourse.Message{RoutingKey: "q", ID: fmt.Sprint(round, ".", i), Transient: transient}
				}
				require.NoError(t, b.PublishBatch(ctx, ms))
				s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: each})
				require.NoError(t, err)
				var consumers sync.WaitGroup
				taken := make(chan struct{}, each)
				for range 2 {
					consumers.Go(func() {
						for d, err := range s.All(ctx) {
							if !assert.NoError(t, err) {
								return
							}
							if _, again := acked.Load(d.ID); again {
								t.Errorf("%s was acked, and came again", d.ID)
							}
							select {
							case taken <- struct{}{}:
							default: // what came back from before is more
							}
							if d.Ack() == nil {
								acked.Store(d.ID, true)
							}
						}
					})
				}
				for range 1 + round%each { // Close comes in the middle
					<-taken
				}
				require.NoError(t, s.Close())
				consumers.Wait()
			}
			for d, err := b.Get(ctx, "q"); err == nil; d, err = b.Get(ctx, "q") {
				if _, again := acked.Load(d.ID); again {
					t.Errorf("%s was acked, and is there", d.ID)
				}
			}
		})
	}
}

// A Next after Close, such as the last one of All, attaches no consumer.
func TestNextAfterClose(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	transient := bourse.Message{RoutingKey: "q", Transient: true}
	require.NoError(t, b.Publish(ctx, transient))
	s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(t, err)
	require.NoError(t, next(t, s).AckSync(ctx))
	send(t, b, "q", "durable")
	for d, err := range s.All(ctx) {
		require.NoError(t, err)
		require.NoError(t, d.AckSync(ctx))
		require.NoError(t, s.Close()) // enough
	}
	require.NoError(t, b.Publish(ctx, transient))
	q := stats(t, b, "q")
	require.Equal(t, []int{1, 0}, []int{q.Ready, q.Unacked}, "nobody consumes")
}
