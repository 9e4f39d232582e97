package api_test

// Goal: a consumer learns when its subscription ends even without calling Next, and can stop gracefully without losing work or causing
// failures. Method: in synctest bubbles, subscriptions and Works end in every way, and the test checks the fate of each message.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func ended(s *bourse.Subscription) bool {
	select {
	case <-s.Done():
		return true
	default:
		return false
	}
}

func TestDoneTellsTheEnd(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(b *bourse.Broker, s *bourse.Subscription, e *leadEngine) error
		want error
	}{
		"closed": {func(_ *bourse.Broker, s *bourse.Subscription, _ *leadEngine) error { return s.Close() }, bourse.ErrClosed},
		"deleted": {func(b *bourse.Broker, _ *bourse.Subscription, _ *leadEngine) error {
			return b.Delete(ctx, bourse.Queue{Name: "q"})
		}, bourse.ErrQueueGone},
		"broker closed": {func(b *bourse.Broker, _ *bourse.Subscription, _ *leadEngine) error { return b.Close() }, bourse.ErrClosed},
		"log failed": {func(_ *bourse.Broker, _ *bourse.Subscription, e *leadEngine) error {
			e.machine.Lead(false)
			return nil
		}, bourse.ErrStorage},
	} {
		t.Run(name, func(t *testing.T) {
			e := &leadEngine{Engine: onFS(t, new(storage.MemFS))}
			b := open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "q"})
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			require.NoError(t, err)
			require.False(t, ended(s))
			require.NoError(t, s.Err())
			require.NoError(t, c.end(b, s, e))
			<-s.Done()
			require.ErrorIs(t, s.Err(), c.want)
			require.NoError(t, s.Close())
			require.ErrorIs(t, s.Err(), c.want, "what came first counts")
		})
	}
}

func TestDrain(t *testing.T) {
	for name, transient := range map[string]bool{"durable": false, "transient": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Minute}))
				for i := range 6 {
					m := bourse.Message{RoutingKey: "q", Body: fmt.Append(nil, i), Transient: transient && i%2 == 0}
					require.NoError(t, b.Publish(ctx, m))
					<-time.After(time.Millisecond) // what came first is shown first
				}
				s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
				require.NoError(t, err)
				mine := []*bourse.Delivery{next(t, s), next(t, s), next(t, s)}
				drained := make(chan error, 1)
				go func() { drained <- s.Drain(ctx) }()
				synctest.Wait()
				_, err = s.Next(ctx)
				require.ErrorIs(t, err, bourse.ErrClosed)
				require.Equal(t, []string{"3", "4", "5"}, drain(t, b, "q"), "what was not taken is for others")

				require.False(t, ended(s))
				require.NoError(t, mine[0].Ack())
				require.NoError(t, mine[1].Nack())
				synctest.Wait()
				require.False(t, ended(s))
				start := time.Now()
				require.NoError(t, <-drained)
				require.Equal(t, time.Minute, time.Since(start), "the third misses its deadline")
				require.True(t, ended(s))
				require.ErrorIs(t, s.Err(), bourse.ErrClosed)
				require.NoError(t, s.Drain(ctx), "again")
				for _, body := range []string{"1", "2"} {
					d, err := b.Get(ctx, "q")
					require.NoError(t, err)
					require.Equal(t, body, string(d.Body))
					require.Equal(t, 1, d.Failures)
				}
				require.NoError(t, b.Close())
			})
		})
	}
}

// Drain wakes a blocked Next, and also requeues the messages behind an unreadable one in a batch.
func TestDrainEndsWhoWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
		require.NoError(t, err)
		waiting := make(chan error, 3)
		for range 3 {
			go func() {
				for _, err := range s.All(ctx) {
					waiting <- err
				}
				waiting <- nil
			}()
		}
		synctest.Wait()
		require.NoError(t, s.Drain(ctx))
		for range 3 {
			require.NoError(t, <-waiting)
		}
		require.NoError(t, b.Close())
	})
}

func TestDrainIsCutShort(t *testing.T) {
	over, cancel := context.WithCancel(ctx)
	cancel()
	for name, c := range map[string]struct {
		ctx  context.Context
		end  func(b *bourse.Broker, s *bourse.Subscription) error
		want error
	}{
		"by its context":  {over, func(*bourse.Broker, *bourse.Subscription) error { return nil }, context.Canceled},
		"by Close":        {ctx, func(_ *bourse.Broker, s *bourse.Subscription) error { return s.Close() }, bourse.ErrClosed},
		"by Broker.Close": {ctx, func(b *bourse.Broker, _ *bourse.Subscription) error { return b.Close() }, bourse.ErrClosed},
		"by Delete": {ctx, func(b *bourse.Broker, _ *bourse.Subscription) error {
			return b.Delete(ctx, bourse.Queue{Name: "q"})
		}, bourse.ErrQueueGone},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
				send(t, b, "q", "a", "b")
				s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
				require.NoError(t, err)
				d := next(t, s)
				drained := make(chan error, 1)
				go func() { drained <- s.Drain(c.ctx) }()
				synctest.Wait()
				require.NoError(t, c.end(b, s))
				require.ErrorIs(t, <-drained, c.want)
				if c.ctx == over {
					require.Equal(t, []string{"b"}, drain(t, b, "q"))
					require.NoError(t, d.Ack(), "it is still unacked")
					require.NoError(t, s.Drain(ctx))
				} else {
					require.ErrorIs(t, s.Drain(ctx), c.want)
				}
				require.NoError(t, b.Close())
			})
		})
	}
}

func TestStartWork(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "full"})
	_, err := b.StartWork(ctx, "none", acks, bourse.WorkOptions{})
	require.ErrorIs(t, err, bourse.ErrNotFound)
	_, err = b.StartWork(ctx, "q", nil, bourse.WorkOptions{})
	require.ErrorIs(t, err, bourse.ErrInvalid)

	_, err = b.Subscribe(ctx, "full", bourse.SubscribeOptions{Exclusive: true})
	require.NoError(t, err)
	_, err = b.StartWork(ctx, "full", acks, bourse.WorkOptions{})
	require.ErrorIs(t, err, bourse.ErrInUse)

	stop, end := context.WithCancel(ctx)
	w, err := b.StartWork(stop, "q", acks, bourse.WorkOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, stats(t, b, "q").Consumers, "it has subscribed")
	send(t, b, "q", "a")
	for stats(t, b, "q").Acked == 0 {
		barrier(t, b, nil)
	}
	require.NoError(t, w.Err())
	require.ErrorIs(t, w.Wait(&lookContext{Context: ctx, Looked: true}), context.Canceled)
	end()
	require.NoError(t, w.Wait(ctx))

	w, err = b.StartWork(stop, "q", acks, bourse.WorkOptions{})
	require.NoError(t, err)
	<-w.Done()
	require.NoError(t, w.Err(), "its ctx had ended")

	w, err = b.StartWork(ctx, "q", acks, bourse.WorkOptions{})
	require.NoError(t, err)
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	<-w.Done()
	require.ErrorIs(t, w.Err(), bourse.ErrQueueGone)
}

// A handler that stops because its Work is stopping has not failed, whichever error reports that. Another consumer gets the message at
// once, although a second handler is still within its grace period.
func TestHandlersThatStopWithTheirWork(t *testing.T) {
	reason := errors.New("deploy")
	canceled := func(stop context.Context) error { return stop.Err() }
	for name, c := range map[string]struct {
		result   func(stop context.Context) error
		shutdown bool
		failed   bool
	}{
		"its error":           {result: canceled},
		"its error, wrapped":  {result: func(stop context.Context) error { return fmt.Errorf("query: %w", stop.Err()) }},
		"its cause":           {result: context.Cause},
		"Shutdown":            {result: canceled, shutdown: true},
		"another error":       {result: func(context.Context) error { return errors.New("refused") }, failed: true},
		"a timeout":           {result: func(context.Context) error { return context.DeadlineExceeded }, failed: true},
		"RetryAfter":          {result: func(stop context.Context) error { return bourse.RetryAfter(stop.Err(), 0) }, failed: true},
		"another in Shutdown": {result: func(context.Context) error { return reason }, shutdown: true, failed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log logbook
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Logger: log.logger()})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Second, Max: time.Second}}))
				send(t, b, "q", "stops", "goes on")
				stop, cancel := context.WithCancelCause(ctx)
				working := stop
				if c.shutdown {
					working = ctx
				}
				w, err := b.StartWork(working, "q", func(_ context.Context, d *bourse.Delivery) error {
					if string(d.Body) == "stops" {
						<-stop.Done()
						return c.result(stop)
					}
					<-time.After(5 * time.Second)
					return nil
				}, bourse.WorkOptions{Concurrency: 2})
				require.NoError(t, err)
				synctest.Wait()
				other, err := b.Subscribe(backend.ForAMQP(ctx), "q", bourse.SubscribeOptions{}) // Shutdown stops any other
				require.NoError(t, err)
				start, closed := time.Now(), make(chan error, 1)
				if c.shutdown {
					go func() { closed <- b.Shutdown(ctx) }()
					synctest.Wait()
				}
				cancel(reason)
				d := next(t, other)
				assert.Equal(t, "stops", string(d.Body))
				if c.failed {
					assert.Equal(t, 1, d.Failures)
				} else {
					assert.Zero(t, time.Since(start), "no pause")
					assert.Zero(t, d.Failures)
				}
				require.NoError(t, d.Ack())
				if c.shutdown {
					require.NoError(t, <-closed)
				}
				require.NoError(t, w.Wait(ctx))
				require.Equal(t, 5*time.Second, time.Since(start))
				require.NoError(t, b.Close())
				require.Equal(t, c.failed, len(log.lines("a handler failed")) > 0)
			})
		})
	}
}

// Goal: the order in the log decides a race between two calls. Method: an engine blocks one proposal while another overtakes it, so that
// the race occurs every time.

// overtaking opens a broker in which hold lets skip proposals pass, and blocks the next until release.
func overtaking(t *testing.T, clock bourse.Clock, ds ...bourse.Declaration) (b *bourse.Broker, hold func(skip int) (release func())) {
	t.Helper()
	var mu sync.Mutex
	var gate chan struct{}
	skipped := 0
	e := &hookedEngine{Engine: onFS(t, new(storage.MemFS)), closing: func() {}}
	e.propose = func() {
		mu.Lock()
		wait := gate
		if wait != nil && skipped > 0 {
			skipped--
			wait = nil
		} else {
			gate = nil
		}
		mu.Unlock()
		if wait != nil {
			<-wait
		}
	}
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Clock: clock})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, ds...))
	return b, func(skip int) func() {
		mu.Lock()
		defer mu.Unlock()
		c := make(chan struct{})
		gate = c
		skipped = skip
		return func() { close(c) }
	}
}

// If a queue is deleted between routing and the log, the message is routed again.
func TestDeletedUnderPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, hold := overtaking(t, nil, bourse.Exchange{Name: "e", Kind: bourse.Fanout, Alternate: "spare"},
			bourse.Exchange{Name: "spare", Kind: bourse.Fanout}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"},
			bourse.Queue{Name: "last"}, bourse.Binding{Exchange: "e", Queue: "q"}, bourse.Binding{Exchange: "spare", Queue: "last"})
		publish := func(m bourse.Message, remove string) error {
			release := hold(0)
			published := make(chan error, 1)
			go func() { published <- b.Publish(ctx, m) }()
			synctest.Wait()
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: remove}))
			release()
			return <-published
		}
		require.ErrorIs(t, publish(bourse.Message{RoutingKey: "other", Mandatory: true}, "other"), bourse.ErrUnroutable)
		require.NoError(t, publish(bourse.Message{Exchange: "e", Body: []byte("a")}, "q"))
		require.Equal(t, []string{"a"}, drain(t, b, "last"), "over the alternate exchange")
		require.NoError(t, publish(bourse.Message{Exchange: "e"}, "last"))
		require.EqualValues(t, 1, inspect.Stats(t, b).Unroutable)
		require.Zero(t, inspect.Stats(t, b).Pending)
		require.NoError(t, b.Close())
	})
}

// The same holds for the target of a dead letter.
func TestDeletedUnderMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, hold := overtaking(t, nil, bourse.Exchange{Name: "dlx", Kind: bourse.Fanout}, bourse.Queue{Name: "grave"},
			bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{Exchange: "dlx"}}, bourse.Binding{Exchange: "dlx", Queue: "grave"})
		send(t, b, "q", "a")
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		release := hold(1) // the move, not the reject
		require.NoError(t, d.Reject("no"))
		synctest.Wait()
		require.Equal(t, 1, stats(t, b, "q").Dying)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "grave"}))
		release()
		synctest.Wait()
		require.Zero(t, stats(t, b, "q").Dying)
		d, err = b.Get(ctx, bourse.ParkingQueue)
		require.NoError(t, err)
		require.Equal(t, []string{"q/unroutable/1", "q/rejected/1"}, deaths(d))
		require.NoError(t, b.Close())
	})
}

// If the ack deadline overtakes an ack, AckSync reports that, and the late ack does not affect the redelivery.
func TestDeadlineOvertakesAck(t *testing.T) {
	for _, sync := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			b, hold := overtaking(t, nil, bourse.Queue{Name: "q", AckDeadline: time.Minute})
			send(t, b, "q", "a")
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{})
			require.NoError(t, err)
			d := next(t, s)
			release := hold(0)
			acked := make(chan error, 1)
			go func() {
				if sync {
					acked <- d.AckSync(ctx)
				} else {
					acked <- d.Ack()
				}
			}()
			<-time.After(time.Minute)
			synctest.Wait()
			require.EqualValues(t, 1, stats(t, b, "q").TimedOut)
			release()
			if sync {
				require.ErrorIs(t, <-acked, bourse.ErrStaleDelivery)
			} else {
				require.NoError(t, <-acked)
			}
			synctest.Wait()
			require.Equal(t, 1, stats(t, b, "q").Unacked)
			require.NoError(t, next(t, s).AckSync(ctx))
			require.EqualValues(t, 1, stats(t, b, "q").Acked)
			require.NoError(t, b.Close())
		})
	}
}

// What is due counts as ready for the next command, although the tick has not come yet.
func TestDueBeforeTick(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Release(time.Minute))
	barrier(t, b, clock)
	brokertest.Skip(clock, time.Minute)
	require.Equal(t, []string{"a"}, drain(t, b, "q"))
}

// Goal: a paused queue delivers nothing by any path until it is resumed, and the pause is durable. Method: each call that would cause a
// delivery is made on a paused queue. internal/machine/testdata/scripts/pause.txt has the rules command by command.

func TestPauseStopsDeliveries(t *testing.T) {
	clock := newClock()
	for name, c := range map[string]struct {
		act   func(t *testing.T, b *bourse.Broker)
		ready int
	}{
		"publish":   {func(t *testing.T, b *bourse.Broker) { send(t, b, "q", "new") }, 1},
		"subscribe": {func(t *testing.T, b *bourse.Broker) { send(t, b, "q", "new"); consume(t, b, "q", 5) }, 1},
		"delay": {func(t *testing.T, b *bourse.Broker) {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Second}))
			advance(t, b, clock, time.Second)
		}, 1},
		"dead letter": {func(t *testing.T, b *bourse.Broker) {
			send(t, b, "source", "dead")
			d, err := b.Get(ctx, "source")
			require.NoError(t, err)
			require.NoError(t, d.Reject("no"))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			b := open(t, bourse.Options{Clock: clock}, bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Queue{Name: "q"},
				bourse.Queue{Name: "source", DeadLetter: bourse.DeadLetter{Exchange: "dead"}}, bourse.Binding{Exchange: "dead", Queue: "q"})
			s := consume(t, b, "q", 5)
			require.NoError(t, b.Pause(ctx, "q"))
			c.act(t, b)
			nothing(t, b, clock, s)
			_, err := b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrHeldBack)
			st := stats(t, b, "q")
			require.True(t, st.Paused)
			require.Equal(t, c.ready, st.Ready)
			require.NoError(t, b.Resume(ctx, "q"))
			require.NotNil(t, next(t, s))
			require.False(t, stats(t, b, "q").Paused)
		})
	}
}

// Pause and Resume both survive a restart and a crash.
func TestPauseIsDurable(t *testing.T) {
	noLeaks(t)
	fs := new(storage.MemFS)
	var b *bourse.Broker
	start := func() {
		var err error
		b, err = bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
	}
	start()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	send(t, b, "q", "m")
	for _, crash := range []bool{false, true} {
		for _, paused := range []bool{true, false} {
			if paused {
				require.NoError(t, b.Pause(ctx, "q"))
			} else {
				require.NoError(t, b.Resume(ctx, "q"))
			}
			left := fs
			if crash {
				left = fs.Crash(storage.CrashLost, func(int) int { return 0 })
			}
			require.NoError(t, b.Close())
			fs = left
			start()
			require.Equal(t, paused, stats(t, b, "q").Paused)
			d, err := b.Get(ctx, "q")
			if paused {
				require.ErrorIs(t, err, bourse.ErrHeldBack)
				require.EqualError(t, err, `bourse: get from "q": queue holds its messages back`)
			} else {
				require.NoError(t, err)
				require.NoError(t, d.Release(0))
			}
		}
	}
	require.NoError(t, b.Close())
}

// Messages expire in a paused queue, both with NoWait and with a TTL.
func TestPauseLetsExpire(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	s := consume(t, b, "q", 5)
	require.NoError(t, b.Pause(ctx, "q"))
	for _, ttl := range []time.Duration{bourse.NoWait, time.Second} {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", TTL: ttl}))
	}
	require.EqualValues(t, 1, stats(t, b, "q").Expired)
	advance(t, b, clock, time.Second)
	require.EqualValues(t, 2, stats(t, b, "q").Expired)
	require.NoError(t, b.Resume(ctx, "q"))
	nothing(t, b, clock, s)
}

// Read errors are handled on the delivery path, which must keep the lock order, or broker and consumer could deadlock. With the tag
// invariants the order is checked even if no deadlock occurs. Every other read of the log fails here, for every kind of reader, and no
// message is lost.
func TestReadErrorsUnderTraffic(t *testing.T) {
	defer invariant.WatchLocks()()
	synctest.Test(t, func(t *testing.T) {
		const count = 200
		var broken atomic.Bool
		var reads, failed atomic.Int64
		fs := &storage.FaultFS{FS: &storage.MemFS{}, Rule: func(op, name string, _ int) error {
			if broken.Load() && op == "read" && strings.HasSuffix(name, ".log") && reads.Add(1)%2 == 0 {
				failed.Add(1)
				return syscall.EIO
			}
			return nil
		}}
		e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: fs, SegmentBytes: 16 << 10, CacheBytes: 1})
		require.NoError(t, err)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e, Compression: bourse.CompressOff})
		require.NoError(t, err)
		defer func() { _ = b.Close() }() // after a failure
		require.NoError(t, b.Declare(ctx, bourse.Exchange{Name: "dead", Kind: bourse.Fanout}, bourse.Queue{Name: "dead"},
			bourse.Binding{Exchange: "dead", Queue: "dead"},
			bourse.Queue{Name: "q", AckDeadline: time.Minute, DeadLetter: bourse.DeadLetter{Exchange: "dead"}}))

		number := 0
		publish := func(n int) {
			for range n {
				number++
				m := bourse.Message{RoutingKey: "q", ID: fmt.Sprint([]string{"a", "r"}[number%2], number), Body: make([]byte, 2000)}
				m.Transient = number%10 == 0
				require.NoError(t, b.Publish(ctx, m))
			}
		}
		publish(count / 2) // most of these are in no memory any more

		broken.Store(true)
		working, stop := context.WithCancel(ctx)
		defer stop()
		var seen sync.Map
		var handled atomic.Int64
		handle := func(d *bourse.Delivery) {
			if _, before := seen.LoadOrStore(d.ID, true); !before {
				handled.Add(1)
			}
		}
		var all sync.WaitGroup
		all.Go(func() {
			_ = b.Work(working, "q", func(_ context.Context, d *bourse.Delivery) error { // it ends with working
				if d.ID[0] == 'r' {
					return d.Reject("to dead")
				}
				handle(d)
				return nil
			}, bourse.WorkOptions{Concurrency: 4})
		})
		for _, queue := range []string{"q", "dead"} {
			all.Go(func() {
				s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 10})
				for err == nil {
					var d *bourse.Delivery
					d, err = s.Next(working)
					if err == nil {
						handle(d)
						err = d.Ack()
					}
					if errors.Is(err, syscall.EIO) {
						err = nil // of one message, which comes again
					}
				}
				if !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
				_ = s.Close()
			})
		}
		publish(count / 2)
		for handled.Load()+int64(stats(t, b, "q").Dying) < count { // an unreadable dead letter stays until the next start
			<-time.After(time.Minute) // virtual
		}
		stop()
		all.Wait()
		require.NoError(t, b.Close())
		require.Greater(t, failed.Load(), int64(10))
	})
}

// Goal: an idle broker writes nothing. Method: queues of many kinds have backlogs and idle consumers. The test clock moves through a day,
// and the test counts what reaches the file system and the log.

func TestIdleBrokerWritesNothing(t *testing.T) { synctest.Test(t, testIdleBrokerWritesNothing) }

func testIdleBrokerWritesNothing(t *testing.T) {
	noLeaks(t)
	var changes atomic.Int64
	ffs := &storage.FaultFS{FS: &storage.MemFS{}, Rule: func(op, _ string, _ int) error {
		if !slices.Contains([]string{"open", "readdir", "free", "lock", "read", "size"}, op) {
			changes.Add(1)
		}
		return nil
	}}
	clock := newClock()
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, ffs), Clock: clock})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	day := 24 * time.Hour
	require.NoError(t, b.Declare(ctx,
		bourse.Queue{Name: "waits"}, bourse.Queue{Name: "consumed"}, bourse.Queue{Name: "worked"}, bourse.Queue{Name: "paused"},
		bourse.Queue{Name: "delayed", TTL: 30 * day}, bourse.Queue{Name: "leased", Expires: 30 * day},
		bourse.Queue{Name: "single", SingleActiveConsumer: true}, bourse.Queue{Name: "held", AckDeadline: 2 * day},
		bourse.Queue{Name: "dedup", Dedup: bourse.Dedup{Window: 7 * day}}, bourse.Queue{Name: "soon"},
		bourse.Schedule{Name: "yearly", Cron: "0 0 1 6 *", Message: bourse.Message{RoutingKey: "waits"}},
	))
	for _, q := range []string{"waits", "paused", "leased", "held", "held", "dedup"} {
		send(t, b, q, "a message")
	}
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "delayed", Delay: 7 * day, TTL: 20 * day}))
	require.NoError(t, b.Pause(ctx, "paused"))
	for _, q := range []string{"consumed", "single", "single", "paused", "delayed"} {
		consume(t, b, q, 10)
	}
	next(t, consume(t, b, "held", 1)) // and keeps it
	working, stop := context.WithCancel(ctx)
	worked := make(chan error, 1)
	go func() { worked <- b.Work(working, "worked", acks, bourse.WorkOptions{Concurrency: 2}) }()
	testenv.Until(t, func() bool { return stats(t, b, "worked").Consumers == 1 })
	barrier(t, b, clock)

	// Measure the log's cost of one check, which is an empty Declare that is ordered after all earlier proposals.
	look := func() (records int64) {
		records = int64(inspect.Stats(t, b).Storage.Records)
		require.NoError(t, b.Declare(ctx))
		return int64(inspect.Stats(t, b).Storage.Records) - records
	}
	look() // and all before it
	records := look()
	pass := func(d time.Duration) {
		for limit := clock.Now().Add(d); brokertest.Step(clock, limit); {
			brokertest.Rest(clock)
		}
		settled(func() int { return int(changes.Load()) })
	}
	// The last file operations of a check may come late, and their number may vary by one. So they are counted between checks, and the
	// quietest hour of the day counts. Periodic work of the broker would show in every hour.
	wasRecords, least := int64(inspect.Stats(t, b).Storage.Records), int64(math.MaxInt64)
	for range 24 {
		was := changes.Load()
		pass(time.Hour)
		least = min(least, changes.Load()-was)
	}
	look()
	require.Equal(t, records, int64(inspect.Stats(t, b).Storage.Records)-wasRecords, "records in a day of rest, and of a look")
	require.Zero(t, least, "calls that write, in an hour of rest")

	// A timer that becomes due is written once.
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "soon", Delay: 30 * time.Minute}))
	wasRecords = int64(inspect.Stats(t, b).Storage.Records)
	pass(time.Hour)
	look()
	require.Equal(t, 1, stats(t, b, "soon").Ready)
	require.LessOrEqual(t, int64(inspect.Stats(t, b).Storage.Records)-wasRecords-records, int64(2))
	stop()
	require.NoError(t, <-worked)
}
