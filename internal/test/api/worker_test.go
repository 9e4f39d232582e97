package api_test

// Goal: a handler's result settles its delivery as documented, whatever the handler does, and a Work stops as documented: drained, in time
// or late. Method: misbehaving handlers, in synctest bubbles where time matters.

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/storage"
)

// work runs h on what is in queue until it is empty of ready and unacked messages.
func work(t *testing.T, b *bourse.Broker, queue string, opts bourse.WorkOptions, h bourse.Handler) {
	t.Helper()
	stop, end := context.WithCancel(ctx)
	worked := make(chan error, 1)
	go func() { worked <- b.Work(stop, queue, h, opts) }()
	for q := stats(t, b, queue); q.Consumers == 0 || q.Ready+q.Unacked > 0; q = stats(t, b, queue) {
		barrier(t, b, nil)
	}
	end()
	require.NoError(t, <-worked)
	barrier(t, b, nil)
}

func TestHandlerResults(t *testing.T) {
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		h    bourse.Handler
		want bourse.QueueStats // Acked, Failed, Released, Dead, Delayed
		note string            // in the parking queue
	}{
		"nil acks": {h: acks, want: bourse.QueueStats{Acked: 1}},
		"an error nacks": {h: func(context.Context, *bourse.Delivery) error { return failure }, want: bourse.QueueStats{Failed: 3,
			Dead: 1}, note: "failure"},
		"a panic nacks": {h: func(context.Context, *bourse.Delivery) error { panic("boom") }, want: bourse.QueueStats{Failed: 3,
			Dead: 1}, note: "panic: boom"},
		"a panic with an error": {h: func(context.Context, *bourse.Delivery) error { panic(failure) }, want: bourse.QueueStats{Failed: 3,
			Dead: 1}, note: "panic: failure"},
		"Goexit nacks": {h: func(context.Context, *bourse.Delivery) error { runtime.Goexit(); return nil },
			want: bourse.QueueStats{Failed: 3, Dead: 1}, note: "the handler called runtime.Goexit"},
		"Goexit after an ack": {h: func(_ context.Context, d *bourse.Delivery) error { _ = d.Ack(); runtime.Goexit(); return nil },
			want: bourse.QueueStats{Acked: 1}},
		"Reject": {h: func(context.Context, *bourse.Delivery) error { return bourse.Reject(failure) },
			want: bourse.QueueStats{Failed: 1, Dead: 1}, note: "failure"},
		"Reject, wrapped": {h: func(context.Context, *bourse.Delivery) error { return fmt.Errorf("job: %w", bourse.Reject(failure)) },
			want: bourse.QueueStats{Failed: 1, Dead: 1}, note: "job: failure"},
		"Reject without an error": {h: func(context.Context, *bourse.Delivery) error { return bourse.Reject(nil) },
			want: bourse.QueueStats{Failed: 1, Dead: 1}, note: "rejected"},
		"Reject with a long reason": {h: func(context.Context, *bourse.Delivery) error { return bourse.Reject(errors.New(long(1000))) },
			want: bourse.QueueStats{Failed: 1, Dead: 1}, note: long(85) + " ... " + long(165)},
		"RetryAfter": {h: func(context.Context, *bourse.Delivery) error { return bourse.RetryAfter(failure, time.Hour) },
			want: bourse.QueueStats{Failed: 1, Delayed: 1}},
		"RetryAfter at once": {h: func(context.Context, *bourse.Delivery) error { return bourse.RetryAfter(nil, -time.Hour) },
			want: bourse.QueueStats{Failed: 3, Dead: 1}, note: "retry"},
		"an ack of its own": {h: func(_ context.Context, d *bourse.Delivery) error { return errors.Join(d.Ack(), failure) },
			want: bourse.QueueStats{Acked: 1}},
		"released, then an error": {h: func(_ context.Context, d *bourse.Delivery) error {
			return errors.Join(d.Release(time.Hour),
				failure)
		},
			want: bourse.QueueStats{Released: 1, Delayed: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			require.ErrorIs(t, bourse.Reject(failure), failure)
			require.ErrorIs(t, bourse.RetryAfter(failure, 0), failure)
			b := open(t, bourse.Options{}, bourse.Queue{Name: "q", MaxRetries: 2})
			send(t, b, "q", "a")
			work(t, b, "q", bourse.WorkOptions{}, c.h)
			q := stats(t, b, "q")
			require.Equal(t, c.want, bourse.QueueStats{Acked: q.Acked, Failed: q.Failed, Released: q.Released, Dead: q.Dead,
				Delayed: q.Delayed})
			if c.note != "" {
				d, err := b.Get(ctx, bourse.ParkingQueue)
				require.NoError(t, err)
				note, _, _ := strings.Cut(d.Deaths[0].Note, " (api_test.") // the place of a panic
				require.Equal(t, c.note, note)
			}
		})
	}
}

// Extend moves the deadline of the handler's context together with the ack deadline. The context still ends at WorkOptions.Timeout, or if
// the delivery had ended before Extend reached the log.
func TestExtendMovesTheHandlersContext(t *testing.T) {
	for name, c := range map[string]struct {
		timeout, after, by time.Duration // Extend(by) after a while, once
		want               time.Duration // until ctx ends
	}{
		"not at all":         {after: time.Hour, want: 10 * time.Second},
		"longer":             {after: 9 * time.Second, by: time.Minute, want: 69 * time.Second},
		"shorter":            {after: time.Second, by: time.Second, want: 2 * time.Second},
		"up to Timeout":      {timeout: 30 * time.Second, after: 9 * time.Second, by: time.Minute, want: 30 * time.Second},
		"Timeout was enough": {timeout: 5 * time.Second, after: 4 * time.Second, by: time.Minute, want: 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 10 * time.Second}))
				send(t, b, "q", "a")
				stop, end := context.WithCancel(ctx)
				require.NoError(t, b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
					start := time.Now()
					defer time.AfterFunc(c.after, func() {
						assert.NoError(t, d.Extend(c.by))
						assert.Equal(t, start.Add(c.after+c.by), d.Deadline().In(start.Location()))
					}).Stop()
					<-ctx.Done()
					assert.Equal(t, c.want, time.Since(start))
					assert.ErrorIs(t, context.Cause(ctx), context.DeadlineExceeded)
					end()
					return nil
				}, bourse.WorkOptions{Timeout: c.timeout}))
				require.NoError(t, b.Close())
			})
		})
	}
}

// A handler that first checks its context after that has ended gets the same error as one that was watching.
func TestHandlersContextAskedLate(t *testing.T) {
	for name, c := range map[string]struct {
		wait  time.Duration // before the handler looks
		stops bool          // the Work stops at once
		err   error
		cause string
	}{
		"over":    {wait: 10 * time.Second, err: context.DeadlineExceeded, cause: context.DeadlineExceeded.Error()},
		"stopped": {wait: 3500 * time.Millisecond, stops: true, err: context.Canceled, cause: "bourse: the grace period of 3s is over"},
		"not yet": {wait: 2 * time.Second, stops: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 10 * time.Second}))
				send(t, b, "q", "a")
				stop, end := context.WithCancel(ctx)
				var kept context.Context
				require.NoError(t, b.Work(stop, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					if c.stops {
						end()
					}
					<-time.After(c.wait)
					synctest.Wait()
					assert.Equal(t, c.err, ctx.Err())
					if c.err != nil {
						<-ctx.Done()
						assert.EqualError(t, context.Cause(ctx), c.cause)
					}
					end()
					kept = ctx
					return nil
				}, bourse.WorkOptions{Grace: 3 * time.Second}))
				if c.err == nil {
					c.err = context.Canceled // since the handler has returned
				}
				<-kept.Done()
				require.Equal(t, c.err, kept.Err())
				require.NoError(t, b.Close())
			})
		})
	}
}

// A context that its handler never checked, but kept, has ended afterwards.
func TestHandlersContextKept(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
	var kept context.Context
	work(t, b, "q", bourse.WorkOptions{}, func(ctx context.Context, _ *bourse.Delivery) error { kept = ctx; return nil })
	<-kept.Done()
	require.Equal(t, context.Canceled, kept.Err())
	require.Equal(t, context.Canceled, context.Cause(kept))
}

// The delivery ended in the log before Extend got there. Extend cannot report that, but the context ends.
func TestExtendTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 10 * time.Second}))
		send(t, b, "q", "a")
		require.ErrorIs(t, b.Work(ctx, "q", func(ctx context.Context, d *bourse.Delivery) error {
			start := time.Now()
			fs.hold(true)
			deleted := make(chan error)
			go func() { deleted <- b.Delete(context.WithoutCancel(ctx), bourse.Queue{Name: "q"}) }()
			synctest.Wait() // it is in the log, and its sync is held
			assert.NoError(t, d.Extend(time.Minute))
			assert.NoError(t, ctx.Err())
			fs.hold(false)
			assert.NoError(t, <-deleted)
			<-ctx.Done()
			assert.Zero(t, time.Since(start))
			return nil
		}, bourse.WorkOptions{}), bourse.ErrQueueGone)
		require.NoError(t, b.Close())
	})
}

func TestTypedHandler(t *testing.T) {
	type job struct {
		Name string
		N    int
	}
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	codec := bourse.JSON[job]()
	body, err := codec.Encode(job{"x", 7})
	require.NoError(t, err)
	send(t, b, "q", string(body), "{broken", `{"N": "no number"}`)
	var got []job
	work(t, b, "q", bourse.WorkOptions{}, bourse.Handle(codec, func(_ context.Context, j job, d *bourse.Delivery) error {
		got = append(got, j)
		require.Equal(t, body, d.Body)
		return nil
	}))
	require.Equal(t, []job{{"x", 7}}, got)
	for range 2 {
		d, err := b.Get(ctx, bourse.ParkingQueue)
		require.NoError(t, err)
		require.Equal(t, []string{"q/rejected/1"}, deaths(d))
		require.True(t, strings.HasPrefix(d.Deaths[0].Note, "decode the body: "), d.Deaths[0].Note)
	}
}

func TestWorkConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		for i := range 100 {
			send(t, b, "q", fmt.Sprint(i))
		}
		var running, most, handled atomic.Int64
		stop, end := context.WithCancel(ctx)
		start := time.Now()
		require.NoError(t, b.Work(stop, "q", func(context.Context, *bourse.Delivery) error {
			n := running.Add(1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			if n := stats(t, b, "q").Unacked; n > 7 {
				t.Errorf("%d unacked", n)
			}
			<-time.After(time.Second)
			running.Add(-1)
			if handled.Add(1) == 100 {
				end()
			}
			return nil
		}, bourse.WorkOptions{Concurrency: 5, Prefetch: 7}))
		require.EqualValues(t, 5, most.Load())
		require.Equal(t, 20*time.Second, time.Since(start))
		require.EqualValues(t, 100, stats(t, b, "q").Acked)
		require.NoError(t, b.Close())
	})
}

// Shutdown lets running handlers finish, takes no more deliveries, and requeues the prefetched ones.
func TestShutdownDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		send(t, b, "q", "1", "2", "3", "4", "5")
		var started []string
		worked := make(chan error, 1)
		go func() {
			worked <- b.Work(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
				started = append(started, string(d.Body))
				<-time.After(5 * time.Second)
				return nil
			}, bourse.WorkOptions{Prefetch: 3})
		}()
		<-time.After(6 * time.Second) // the second is running
		start := time.Now()
		require.NoError(t, b.Shutdown(ctx))
		require.Equal(t, 4*time.Second, time.Since(start))
		require.NoError(t, <-worked)
		require.Equal(t, []string{"1", "2"}, started)
		require.NoError(t, b.Shutdown(ctx))

		b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
		require.NoError(t, err)
		q := stats(t, b, "q")
		require.Equal(t, []int{3, 2, 0}, []int{q.Ready, int(q.Acked), int(q.Failed)})
		require.NoError(t, b.Close())
	})
}

func TestShutdownGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		send(t, b, "q", "1")
		worked := make(chan error, 1)
		go func() {
			worked <- b.Work(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
				<-ctx.Done()
				return nil
			}, bourse.WorkOptions{Grace: time.Hour})
		}()
		synctest.Wait()
		late, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		start := time.Now()
		err = b.Shutdown(late)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "handlers still run")
		require.Equal(t, time.Minute, time.Since(start))
		require.Error(t, <-worked)
	})
}

// Close cancels the context of a running handler, whose error is then no failure. The next broker on the directory delivers the message
// again.
func TestCloseStopsHandlers(t *testing.T) {
	for name, closing := range map[string]func(t *testing.T, b *bourse.Broker){
		"Close": func(t *testing.T, b *bourse.Broker) { require.NoError(t, b.Close()) },
		"Shutdown in a hurry": func(t *testing.T, b *bourse.Broker) {
			hurry, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			require.ErrorIs(t, b.Shutdown(hurry), context.DeadlineExceeded)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
				send(t, b, "q", "a")
				handling, worked := make(chan context.Context, 1), make(chan error, 1)
				go func() {
					worked <- b.Work(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
						handling <- ctx
						<-ctx.Done()
						return ctx.Err()
					}, bourse.WorkOptions{})
				}()
				handler := <-handling
				closing(t, b)
				closed := time.Now()
				require.ErrorIs(t, handler.Err(), context.Canceled)
				require.ErrorIs(t, context.Cause(handler), bourse.ErrClosed)
				require.ErrorIs(t, <-worked, bourse.ErrClosed)
				require.Zero(t, time.Since(closed))

				b, err = bourse.NewBroker(ctx, bourse.Options{Dir: dir})
				require.NoError(t, err)
				d, err := b.Get(ctx, "q")
				require.NoError(t, err)
				require.Equal(t, []int{2, 0}, []int{d.Deliveries, d.Failures})
				require.NoError(t, b.Close())
			})
		})
	}
}

// A subscription that ends by itself ends its deliveries, so its handlers are cancelled at once, even if none is waiting for a delivery.
func TestHandlersEndWithTheSubscription(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(b *bourse.Broker, e *leadEngine) error
		want error
	}{
		"deleted": {func(b *bourse.Broker, _ *leadEngine) error {
			return b.Delete(ctx, bourse.Queue{Name: "q"})
		}, bourse.ErrQueueGone},
		"log failed": {func(_ *bourse.Broker, e *leadEngine) error {
			e.machine.Lead(false)
			return nil
		}, bourse.ErrStorage},
	} {
		for _, concurrency := range []int{1, 3} {
			for _, deaf := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%d handlers,deaf=%v", name, concurrency, deaf), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						e := &leadEngine{Engine: onFS(t, new(storage.MemFS))}
						b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
						require.NoError(t, err)
						require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
						send(t, b, "q", "a")
						worked, heard := make(chan error, 1), make(chan struct{})
						go func() {
							worked <- b.Work(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
								<-ctx.Done()
								assert.ErrorIs(t, context.Cause(ctx), c.want)
								if deaf {
									<-heard
								}
								return ctx.Err()
							}, bourse.WorkOptions{Concurrency: concurrency})
						}()
						synctest.Wait()
						start := time.Now()
						require.NoError(t, c.end(b, e))
						err = <-worked
						require.ErrorIs(t, err, c.want)
						if deaf {
							require.ErrorContains(t, err, "handlers still run")
							require.Equal(t, time.Second, time.Since(start))
						} else {
							require.Zero(t, time.Since(start))
						}
						close(heard)
						require.NoError(t, b.Close())
					})
				})
			}
		}
	}
}

// A signal during start-up ends a Work just as a later one does.
func TestWorkWithAnEndedContext(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
	ended, cancel := context.WithCancel(ctx)
	cancel()
	never := func(context.Context, *bourse.Delivery) error { panic("it had ended") }
	require.NoError(t, b.Work(ended, "q", never, bourse.WorkOptions{}))
	require.NoError(t, b.Work(&lookContext{Context: ctx}, "q", never, bourse.WorkOptions{}), "it ends while Work subscribes")
	require.ErrorIs(t, b.Work(ended, "q", never, bourse.WorkOptions{Concurrency: -1}), bourse.ErrInvalid)
	require.ErrorIs(t, b.Work(ended, "q", nil, bourse.WorkOptions{}), bourse.ErrInvalid)
	require.NoError(t, b.Close())
	require.NoError(t, b.Work(ended, "q", never, bourse.WorkOptions{}))
}

// A handler runs on a goroutine of its Work, and its context needs no goroutine.
func TestHandlersTakeOneGoroutineEach(t *testing.T) {
	const n = 1000
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, n)))
	started, worked := make(chan struct{}, n), make(chan error, 1)
	stop, end := context.WithCancel(ctx)
	before := runtime.NumGoroutine()
	go func() {
		worked <- b.Work(stop, "q", func(context.Context, *bourse.Delivery) error {
			started <- struct{}{}
			<-stop.Done()
			return nil
		}, bourse.WorkOptions{Concurrency: n})
	}()
	for range n {
		<-started
	}
	require.InDelta(t, n, runtime.NumGoroutine()-before, n/10)
	end()
	require.NoError(t, <-worked)
}

func TestWorkEndsWithItsQueue(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	worked := make(chan error, 1)
	go func() { worked <- b.Work(ctx, "q", acks, bourse.WorkOptions{Concurrency: 4}) }()
	for stats(t, b, "q").Consumers == 0 {
		barrier(t, b, nil)
	}
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	require.ErrorIs(t, <-worked, bourse.ErrQueueGone)
}

func TestSubscriptionAll(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	send(t, b, "q", "1", "2", "3", "4")
	s := consume(t, b, "q", 10)
	var got []string
	for d, err := range s.All(ctx) {
		require.NoError(t, err)
		got = append(got, string(d.Body))
		require.NoError(t, d.Ack())
		if len(got) == 2 {
			break // and go on later
		}
	}
	for d, err := range s.All(ctx) {
		require.NoError(t, err)
		got = append(got, string(d.Body))
		if len(got) == 4 {
			require.NoError(t, s.Close()) // ends the loop without an error
		}
	}
	require.Equal(t, []string{"1", "2", "3", "4"}, got)
	require.Equal(t, 2, stats(t, b, "q").Ready)

	s = consume(t, b, "q", 1)
	for d, err := range s.All(ctx) {
		if err != nil { // exactly once, at the end
			require.Nil(t, d)
			require.ErrorIs(t, err, bourse.ErrQueueGone)
			got = nil
			continue
		}
		require.NotNil(t, got)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
	}
	require.Nil(t, got)
}

func TestNextBatch(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	var want []string
	for i := range 25 {
		want = append(want, fmt.Sprint(i))
	}
	send(t, b, "q", want...)
	s := consume(t, b, "q", 12)
	var got []string
	for _, n := range []int{10, 2, 10, 2, 1} { // what the prefetch lets come
		batch, err := s.NextBatch(ctx, 10)
		require.NoError(t, err)
		require.Len(t, batch, n)
		for _, d := range batch {
			got = append(got, string(d.Body))
		}
		if last := batch[n-1].Tag; last%12 == 0 || last == 25 {
			require.NoError(t, s.AckUpTo(last))
			barrier(t, b, nil)
		}
	}
	require.Equal(t, want, got)
	q := stats(t, b, "q")
	require.Equal(t, []int{0, 25}, []int{q.Ready + q.Unacked, int(q.Acked)})
}

// AckUpTo acks exactly the deliveries that were returned up to its tag, whatever was settled in between.
func TestAckUpToIsExact(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	send(t, b, "q", "1", "2", "3", "4", "5", "6")
	s := consume(t, b, "q", 6)
	var ds []*bourse.Delivery
	for range 5 {
		ds = append(ds, next(t, s))
	}
	require.NoError(t, ds[1].Reject("2"))
	require.NoError(t, s.AckUpTo(2)) // 2 is settled already: 1 only
	barrier(t, b, nil)
	require.Equal(t, []uint64{1, 1}, []uint64{stats(t, b, "q").Acked, stats(t, b, "q").Dead})
	require.ErrorIs(t, ds[0].Ack(), bourse.ErrUnknownDelivery)
	require.NoError(t, ds[3].Ack())
	require.NoError(t, s.AckUpTo(0)) // 3 and 5; 6 is in the buffer and was not handed over
	barrier(t, b, nil)
	q := stats(t, b, "q")
	require.Equal(t, []int{4, 1}, []int{int(q.Acked), q.Unacked})
	require.NoError(t, next(t, s).Nack())
	require.Equal(t, "6", string(next(t, s).Body))
}

// A delivery goes to the consumer with the fewest unacked messages, and round-robin among equals.
func TestDispatchIsFair(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	var subs []*bourse.Subscription
	for _, prefetch := range []int{1, 3, 5} {
		subs = append(subs, consume(t, b, "q", prefetch))
	}
	var want []string
	for i := range 12 {
		want = append(want, fmt.Sprint(i))
	}
	send(t, b, "q", want...)
	var got [][]string
	for i, n := range []int{1, 3, 5} {
		batch, err := subs[i].NextBatch(ctx, 10)
		require.NoError(t, err)
		require.Len(t, batch, n)
		var bodies []string
		for _, d := range batch {
			bodies = append(bodies, string(d.Body))
		}
		got = append(got, bodies)
	}
	require.Equal(t, [][]string{{"0"}, {"1", "3", "5"}, {"2", "4", "6", "7", "8"}}, got)
	for _, s := range subs {
		require.NoError(t, s.Close())
	}
	rest := drain(t, b, "q")
	require.True(t, slices.Equal(want, rest), "%v", rest)
}

// A Work that is stopping keeps the running jobs, and requeues the others without waiting for its handlers.
func TestWorkRequeuesAtOnce(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	stop, end := context.WithCancel(ctx)
	begun, goOn, worked := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() { // ends by end and goOn
		worked <- b.Work(stop, "q", func(context.Context, *bourse.Delivery) error {
			close(begun)
			<-goOn
			return nil
		}, bourse.WorkOptions{Prefetch: 10, Grace: time.Hour})
	}()
	send(t, b, "q", "a")
	<-begun
	for _, transient := range []bool{false, true} {
		for range 3 {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: transient}))
		}
	}
	for stats(t, b, "q").Unacked < 7 {
		barrier(t, b, nil)
	}
	end()
	other := consume(t, b, "q", 10)
	for range 6 {
		d := next(t, other)
		require.Equal(t, []int{2, 0}, []int{d.Deliveries, d.Failures})
		require.NoError(t, d.Ack())
	}
	close(goOn)
	require.NoError(t, <-worked)
	require.EqualValues(t, 7, stats(t, b, "q").Acked)
}

// Goal and method as for TestPoisonTakesOneHandler. Each of the other jobs computes for a while, so that the CPU is the bottleneck and each
// handler has its share. A round runs a fixed number of jobs through one broker, with and without a poison job, in alternating order. The
// result is the median ratio of the throughputs. -poison.least makes the benchmark fail below a ratio.

var poisonLeast = flag.Float64("poison.least", 0, "fail if a poison leaves the other jobs less than this share of their rate; 0: never")

const (
	poisonRound  = 1000   // other jobs
	longRound    = 20_000 // likewise, where a job behind the poison waits for two thirds of its deadline: that is late, but few of all
	poisonPlaces = 40
)

// compute is the work of a healthy job, which takes about 50 microseconds.
func compute() uint64 {
	x := uint64(1)
	for range 50_000 {
		x = x*6364136223846793005 + 1442695040888963407
	}
	return x
}

var computed atomic.Uint64 // so that it is not left out

func BenchmarkPoison(b *testing.B) {
	atOnce := func(context.Context, time.Duration) error { return errPoison }
	for _, c := range []struct {
		name  string
		queue bourse.Queue
		fail  poison
		round int
	}{
		{"at once", bourse.Queue{}, atOnce, poisonRound},
		{"panic", bourse.Queue{}, func(context.Context, time.Duration) error { panic(errPoison) }, poisonRound},
		{"with a pause", bourse.Queue{Retry: bourse.Backoff{Min: time.Millisecond}}, atOnce, poisonRound},
		{"deadline", bourse.Queue{AckDeadline: 20 * time.Millisecond}, func(ctx context.Context, _ time.Duration) error {
			<-ctx.Done()
			return ctx.Err()
		}, longRound},
	} {
		for _, p := range []place{{1, poisonPlaces, 0}, {poisonPlaces, 1, 0}, {poisonPlaces, 1, 1}} {
			b.Run(fmt.Sprintf("%s/%d of %d,prefetch=%d", c.name, p.works, p.concurrency, p.prefetch), func(b *testing.B) {
				c.queue.Name = "q"
				c.queue.MaxRetries = bourse.NoLimit
				c.queue.Transient = true
				broker := open(b, bourse.Options{}, c.queue)
				var rates []float64
				var times [2][]time.Duration
				for i := 0; b.Loop(); i++ {
					var took [2]time.Duration
					for _, with := range []int{i % 2, 1 - i%2} {
						took[with] = poisonedRound(b, broker, p, c.round, with == 1, c.fail)
						times[with] = append(times[with], took[with])
					}
					rates = append(rates, float64(took[0])/float64(took[1]))
				}
				slices.Sort(rates)
				for i, name := range []string{"ns/job", "ns/job-poisoned"} {
					slices.Sort(times[i])
					b.ReportMetric(float64(times[i][len(times[i])/2].Nanoseconds())/float64(c.round), name)
				}
				rate := rates[len(rates)/2]
				b.ReportMetric(rate, "of-rate")
				b.ReportMetric(0, "ns/op")
				if least := *poisonLeast; rate < least {
					b.Errorf("the poison leaves %.2f of the rate, want at least %.2f", rate, least)
				}
			})
		}
	}
}

// poisonedRound returns how long the given number of healthy jobs take.
func poisonedRound(b *testing.B, broker *bourse.Broker, p place, round int, poison bool, fail poison) (took time.Duration) {
	if poison {
		send(b, broker, "q", "poison")
	}
	ms := make([]bourse.Message, round)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: "q", Body: []byte("job")}
	}
	require.NoError(b, broker.PublishBatch(ctx, ms))
	stop, end := context.WithCancel(ctx)
	defer end()
	var left atomic.Int64
	left.Store(int64(round))
	worked := make(chan error, p.works)
	start := time.Now()
	for range p.works {
		go func() { // ends with stop
			worked <- broker.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
				if isPoison(d) {
					return fail(ctx, 0)
				}
				computed.Add(compute())
				if left.Add(-1) == 0 {
					took = time.Since(start)
					end()
				}
				return nil
			}, bourse.WorkOptions{Concurrency: p.concurrency, Prefetch: p.prefetch})
		}()
	}
	for range p.works {
		if err := <-worked; stop.Err() == nil { // else it may have come too late to subscribe
			require.NoError(b, err)
		}
	}
	_, err := broker.Purge(ctx, "q")
	require.NoError(b, err)
	return took
}
