package api_test

// Goal: every timer follows the broker's clock, and fires exactly at the promised instant. Method: each case runs twice. In a synctest
// bubble the system clock is virtual, so sleeping to one nanosecond before an instant, and then to that instant, is exact and free. That
// the bubble's time moves at all shows that no goroutine of the broker polls. The second run uses a test clock, and shows that a broker
// whose clock stands still does nothing.

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// passing advances the time of a broker, and fires all timers that are due by then.
type passing func(d time.Duration)

// bothClocks runs test with the system clock in a bubble, and with a test clock.
func bothClocks(t *testing.T, q bourse.Queue, test func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, pass passing)) {
	t.Run("system", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, q))
			test(t, b, nil, elapse)
			require.NoError(t, b.Close())
		})
	})
	t.Run("by hand", func(t *testing.T) {
		clock := newClock()
		b := open(t, bourse.Options{Clock: clock}, q)
		test(t, b, clock, func(d time.Duration) { advance(t, b, clock, d) })
		require.NoError(t, b.Close())
		// A handler that Work has left behind stops its own when it returns.
		testenv.Until(t, func() bool { return brokertest.Pending(clock) == 0 }, "timers that outlive the broker")
	})
}

func TestTimeDeadline(t *testing.T) {
	bothClocks(t, bourse.Queue{Name: "q", AckDeadline: time.Minute, MaxRetries: 1}, func(t *testing.T, b *bourse.Broker,
		_ *bourse.TestClock, pass passing) {
		send(t, b, "q", "a", "b")
		s := consume(t, b, "q", 2)
		a, c := next(t, s), next(t, s)
		require.Equal(t, time.Minute, a.Deadline().Sub(a.EnqueuedAt))
		pass(time.Minute - 1)
		require.Zero(t, stats(t, b, "q").TimedOut)
		require.NoError(t, c.Ack()) // at the last moment
		pass(1)
		require.EqualValues(t, 1, stats(t, b, "q").TimedOut)
		require.ErrorIs(t, a.Ack(), bourse.ErrStaleDelivery)
		a = next(t, s)
		require.Equal(t, []int{2, 1}, []int{a.Deliveries, a.Failures})
		pass(time.Minute) // once more than MaxRetries: dead
		d, err := b.Get(ctx, bourse.ParkingQueue)
		require.NoError(t, err)
		require.Equal(t, bourse.ReasonDeliveryLimit, d.Deaths[0].Reason)
		require.Contains(t, d.Deaths[0].Note, "deadline")
		require.Zero(t, stats(t, b, "q").Unacked)
	})
}

func TestTimeExtend(t *testing.T) {
	q := bourse.Queue{Name: "q", AckDeadline: time.Minute}
	bothClocks(t, q, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, pass passing) {
		send(t, b, "q", "a", "b")
		s := consume(t, b, "q", 2)
		a, c := next(t, s), next(t, s)
		require.NoError(t, a.Extend(time.Hour)) // later
		require.NoError(t, c.Extend(time.Second))
		pass(time.Second - 1)
		require.Zero(t, stats(t, b, "q").TimedOut)
		pass(1) // sooner
		require.EqualValues(t, 1, stats(t, b, "q").TimedOut)
		require.ErrorIs(t, c.Extend(time.Second), bourse.ErrStaleDelivery)
		c = next(t, s)
		require.Equal(t, "b", string(c.Body))
		require.NoError(t, c.Ack())
		for range 3 {
			pass(time.Hour - time.Second - 1)
			require.NoError(t, a.Extend(time.Hour))
		}
		pass(time.Hour - 1)
		require.EqualValues(t, 1, stats(t, b, "q").TimedOut)
		pass(1)
		require.EqualValues(t, 2, stats(t, b, "q").TimedOut)
	})
}

func TestTimeBackoff(t *testing.T) {
	q := bourse.Queue{Name: "q", MaxRetries: 5, Retry: bourse.Backoff{Min: time.Second, Max: 5 * time.Second}}
	bothClocks(t, q, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, pass passing) {
		send(t, b, "q", "a")
		s := consume(t, b, "q", 1)
		for i, pause := range []time.Duration{1, 2, 4, 5, 5} {
			d := next(t, s)
			require.Equal(t, i, d.Failures)
			require.NoError(t, d.Nack())
			pass(pause*time.Second - 1)
			require.Equal(t, 1, stats(t, b, "q").Delayed)
			pass(1)
			require.Equal(t, 1, stats(t, b, "q").Unacked)
		}
		require.NoError(t, next(t, s).Nack())
		nothing(t, b, clock, s)
		require.EqualValues(t, 1, stats(t, b, "q").Dead)
	})
}

func TestTimeDelays(t *testing.T) {
	q := bourse.Queue{Name: "q", Retry: bourse.Backoff{Min: time.Hour}}
	bothClocks(t, q, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, pass passing) {
		send(t, b, "q", "a", "b", "c", "d")
		s := consume(t, b, "q", 4)
		a, c, d, e := next(t, s), next(t, s), next(t, s), next(t, s)
		require.NoError(t, a.NackAfter(3*time.Second))
		require.NoError(t, c.Release(2*time.Second))
		require.NoError(t, d.NackAfter(0)) // at once, whatever Retry says
		require.NoError(t, e.Nack())       // after Retry
		got := func(body string, failures int) {
			t.Helper()
			d := next(t, s)
			require.Equal(t, []any{body, failures, 2}, []any{string(d.Body), d.Failures, d.Deliveries})
			require.NoError(t, d.Ack())
			nothing(t, b, clock, s)
		}
		got("c", 1)
		pass(2*time.Second - 1)
		nothing(t, b, clock, s)
		pass(1)
		got("b", 0)
		pass(time.Second - 1)
		nothing(t, b, clock, s)
		pass(1)
		got("a", 1)
		pass(time.Hour)
		got("d", 1)
	})
}

// A message whose delay ends takes its position by arrival.
func TestTimeDelayedAreEarly(t *testing.T) {
	bothClocks(t, bourse.Queue{Name: "q", Priorities: 2}, func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock, pass passing) {
		send(t, b, "q", "1", "2", "3")
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: 1, Body: []byte("high")}))
		for _, after := range []time.Duration{3, 2, 1} { // high, 1 and 2
			d, err := b.Get(ctx, "q")
			require.NoError(t, err)
			require.NoError(t, d.Release(after*time.Second))
		}
		pass(time.Second)
		require.Equal(t, 2, stats(t, b, "q").Ready)
		pass(2 * time.Second)
		send(t, b, "q", "4")
		require.Equal(t, []string{"high", "1", "2", "3", "4"}, drain(t, b, "q"))
	})
}

func TestTimeWorkTimeout(t *testing.T) {
	bothClocks(t, bourse.Queue{Name: "q", AckDeadline: time.Hour, MaxRetries: bourse.NoRetry},
		func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, pass passing) {
			send(t, b, "q", "a")
			started, causes, worked := make(chan struct{}), make(chan error, 1), make(chan error, 1)
			stop, end := context.WithCancel(ctx)
			go func() {
				worked <- b.Work(stop, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					close(started)
					<-ctx.Done()
					causes <- ctx.Err()
					return ctx.Err()
				}, bourse.WorkOptions{Timeout: time.Minute})
			}()
			<-started
			pass(time.Minute - 1)
			require.Empty(t, causes)
			pass(1)
			require.ErrorIs(t, <-causes, context.DeadlineExceeded)
			end()
			require.NoError(t, <-worked)
			barrier(t, b, clock)
			require.EqualValues(t, 1, stats(t, b, bourse.ParkingQueue).Enqueued, "the error counts as a failure")
		})
}

// A handler whose context ends with the grace period has a second to return. Only a handler that takes longer is reported.
func TestTimeWorkGrace(t *testing.T) {
	for name, deaf := range map[string]bool{"heeds its ctx": false, "is deaf": true} {
		t.Run(name, func(t *testing.T) {
			bothClocks(t, bourse.Queue{Name: "q"}, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, pass passing) {
				send(t, b, "q", "a", "b", "c")
				started, told, heard, worked := make(chan struct{}), make(chan struct{}), make(chan struct{}), make(chan error, 1)
				stop, end := context.WithCancel(ctx)
				go func() {
					worked <- b.Work(stop, "q", func(ctx context.Context, _ *bourse.Delivery) error {
						close(started)
						<-ctx.Done()
						close(told)
						if deaf {
							<-heard
						}
						return errors.New("too late to count")
					}, bourse.WorkOptions{Grace: time.Minute, Prefetch: 2})
				}()
				awaitTimer := func(d time.Duration) { // Work sets it on its own goroutine, and all other timers are later
					if clock != nil {
						testenv.Until(t, func() bool { return brokertest.DueWithin(clock, d) }, "Work sets its timer")
					}
				}
				<-started
				end()
				awaitTimer(time.Minute)
				for stats(t, b, "q").Ready < 2 { // what no handler has begun goes back at once
					barrier(t, b, clock)
				}
				pass(time.Minute - 1)
				require.Empty(t, worked)
				require.Equal(t, 1, stats(t, b, "q").Unacked)
				pass(1)
				<-told
				if deaf {
					awaitTimer(time.Second)
					pass(time.Second - 1)
					require.Empty(t, worked)
					pass(1)
					require.ErrorContains(t, <-worked, "handlers still run: the grace period of 1m0s is over")
					close(heard)
				} else {
					require.NoError(t, <-worked)
				}
				barrier(t, b, clock)
				q := stats(t, b, "q")
				require.Equal(t, []int{3, 0, 0}, []int{q.Ready, q.Unacked, int(q.Failed)}, "%+v", q)
				require.EqualValues(t, 2, q.Released)
			})
		})
	}
}

// One call of Advance over the grace period and the second after it has the same result as the system clock.
func TestAdvancePastGrace(t *testing.T) {
	for name, c := range map[string]struct {
		cleanup time.Duration
		stuck   bool
	}{
		"returns in time": {time.Second - 1, false},
		"returns late":    {time.Hour, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := newClock()
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
				require.NoError(t, err)
				defer elapse(c.cleanup) // the handler must end before the bubble
				defer func() { assert.NoError(t, b.Close()) }()
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
				send(t, b, "q", "a")
				worked := make(chan error, 1)
				stop, end := context.WithCancel(ctx)
				go func() {
					worked <- b.Work(stop, "q", func(ctx context.Context, _ *bourse.Delivery) error {
						<-ctx.Done()
						time.Sleep(c.cleanup)
						return ctx.Err()
					}, bourse.WorkOptions{Grace: time.Minute})
				}()
				synctest.Wait()
				end()
				clock.Advance(time.Minute + time.Second)
				synctest.Wait()
				require.Len(t, worked, 1, "Work has returned")
				if c.stuck {
					require.ErrorContains(t, <-worked, "handlers still run")
				} else {
					require.NoError(t, <-worked)
				}
			})
		})
	}
}

// The standard library copies the error of a context to those that are derived from it, and goes by its deadline.
func TestTimeHandlerContext(t *testing.T) {
	for name, c := range map[string]struct {
		opts        bourse.WorkOptions
		first, then time.Duration // until the deadline of ctx: before Extend(20 * time.Minute) and after
	}{
		"the delivery's": {bourse.WorkOptions{}, 10 * time.Minute, 20 * time.Minute},
		"Timeout":        {bourse.WorkOptions{Timeout: time.Minute}, time.Minute, time.Minute},
		"Timeout, later": {bourse.WorkOptions{Timeout: 15 * time.Minute}, 15 * time.Minute, 15 * time.Minute},
		"AutoExtend":     {bourse.WorkOptions{Timeout: time.Hour, AutoExtend: true}, time.Hour, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			bothClocks(t, bourse.Queue{Name: "q", AckDeadline: 10 * time.Minute}, func(t *testing.T, b *bourse.Broker,
				clock *bourse.TestClock, pass passing) {
				type key struct{}
				now := time.Now
				if clock != nil {
					now = clock.Now
				}
				send(t, b, "q", "a")
				handled, worked := make(chan []context.Context), make(chan error, 1)
				stop, end := context.WithCancel(context.WithValue(ctx, key{}, "value"))
				go func() {
					worked <- b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
						if d.Deliveries > 1 {
							return nil // it came back, and was taken just before the end
						}
						start := now()
						until, ok := ctx.Deadline()
						assert.True(t, ok)
						assert.Equal(t, c.first, until.Sub(start))
						assert.NoError(t, d.Extend(20*time.Minute))
						until, _ = ctx.Deadline()
						assert.Equal(t, c.then, until.Sub(start))

						cancelled, cancel := context.WithCancel(ctx)
						defer cancel()
						limited, cancel := context.WithTimeout(context.WithValue(cancelled, key{}, 1), 10000*time.Hour)
						defer cancel()
						assert.Equal(t, "value", cancelled.Value(key{}))
						handled <- []context.Context{ctx, cancelled, limited}
						<-stop.Done()
						return nil
					}, c.opts)
				}()
				contexts := <-handled
				pass(c.then - 1)
				for _, each := range contexts {
					require.NoError(t, each.Err())
				}
				pass(1)
				for _, each := range contexts {
					<-each.Done()
					require.Equal(t, context.DeadlineExceeded, each.Err())
					require.Equal(t, context.DeadlineExceeded, context.Cause(each))
				}
				end()
				require.NoError(t, <-worked)
			})
		})
	}
}

// A broker whose clock stands still neither polls nor sets timers one after the other.
func TestTimeStandsStill(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: time.Minute})
	require.Zero(t, brokertest.Pending(clock))
	send(t, b, "q", "a", "b")
	require.Zero(t, brokertest.Pending(clock), "ready messages wait for no time")
	s := consume(t, b, "q", 2)
	require.Equal(t, 1, brokertest.Pending(clock), "one timer, however many deliveries")
	require.NoError(t, next(t, s).AckSync(ctx))
	require.NoError(t, next(t, s).AckSync(ctx))
	records := inspect.Stats(t, b).Storage.Records
	for limit := clock.Now().Add(time.Hour); brokertest.Step(clock, limit); {
		brokertest.Rest(clock)
	}
	barrier(t, b, clock)
	require.Zero(t, brokertest.Pending(clock), "nothing is due any more")
	require.LessOrEqual(t, inspect.Stats(t, b).Storage.Records-records, uint64(2), "one tick, and what the test asks itself")
}

// A clock that is set back makes nothing early, and does not stop the broker.
func TestTimeSetBack(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: wallOnly(clock)}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.Release(time.Minute))
	barrier(t, b, clock)
	brokertest.Skip(clock, -time.Hour)
	send(t, b, "q", "b")
	require.Equal(t, []string{"b"}, drain(t, b, "q"))
	advance(t, b, clock, time.Hour+time.Minute-1)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrEmpty)
	advance(t, b, clock, 1)
	require.Equal(t, []string{"a"}, drain(t, b, "q"))
}

// Downtime counts towards a delay.
func TestTimeOverRestart(t *testing.T) {
	clock, dir := newClock(), simulatedDir(t)
	b := open(t, bourse.Options{Clock: clock, Dir: dir}, bourse.Queue{Name: "q"})
	send(t, b, "q", "a", "b")
	for _, after := range []time.Duration{time.Minute, time.Hour} {
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Release(after))
	}
	require.NoError(t, b.Close())
	brokertest.Step(clock, clock.Now().Add(2*time.Minute))
	b = open(t, bourse.Options{Clock: clock, Dir: dir})
	require.Equal(t, []int{1, 1}, []int{stats(t, b, "q").Ready, stats(t, b, "q").Delayed}, "one was due while nobody looked")
	advance(t, b, clock, 58*time.Minute-1)
	require.Equal(t, 1, stats(t, b, "q").Delayed)
	advance(t, b, clock, 1)
	require.Equal(t, []string{"a", "b"}, drain(t, b, "q"))
}
