package api_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

// Goal: with AutoExtend, a handler may run exactly as long as Timeout allows, whatever the ack deadline, and a fast handler costs nothing.
// Method: handlers run for hours of virtual time, and the test checks the counters of the queue and the log.

// inBubble works on "q", with a deadline of three minutes, in a bubble. The handler ends the Work by calling end.
func inBubble(t *testing.T, opts bourse.WorkOptions, bodies []string, h func(t *testing.T, b *bourse.Broker, ctx context.Context,
	d *bourse.Delivery, end func()) error) (after bourse.QueueStats) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 3 * time.Minute}))
		send(t, b, "q", bodies...)
		stop, end := context.WithCancel(ctx)
		opts.AutoExtend = true
		require.NoError(t, b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error { return h(t, b, ctx, d, end) }, opts))
		after = stats(t, b, "q")
		require.NoError(t, b.Close())
	})
	return after
}

func TestAutoExtendKeepsTheDelivery(t *testing.T) {
	q := inBubble(t, bourse.WorkOptions{}, []string{"a"}, func(t *testing.T, _ *bourse.Broker, ctx context.Context, d *bourse.Delivery,
		end func()) error {
		start := time.Now()
		for range 5 * 60 * 4 { // looked at every quarter of a minute
			left := time.Until(d.Deadline())
			assert.Greater(t, left, 90*time.Second-1, "after %v", time.Since(start))
			assert.LessOrEqual(t, left, 3*time.Minute)
			assert.NoError(t, ctx.Err())
			<-time.After(15 * time.Second)
			synctest.Wait()
		}
		end()
		return nil
	})
	require.Equal(t, []uint64{1, 1, 0}, []uint64{q.Acked, q.Delivered, q.TimedOut})
}

func TestAutoExtendEndsWithTimeout(t *testing.T) {
	var handled []int
	q := inBubble(t, bourse.WorkOptions{Timeout: time.Hour}, []string{"a"}, func(t *testing.T, _ *bourse.Broker, ctx context.Context,
		d *bourse.Delivery, end func()) error {
		start := time.Now()
		handled = append(handled, d.Failures)
		if d.Failures == 2 {
			end()
			return nil
		}
		<-ctx.Done()
		assert.Equal(t, time.Hour, time.Since(start))
		assert.ErrorIs(t, context.Cause(ctx), context.DeadlineExceeded)
		if d.Failures == 1 {
			<-time.After(time.Hour) // it does not listen
			assert.ErrorIs(t, d.Ack(), bourse.ErrStaleDelivery)
		}
		return ctx.Err() // the first result counts
	})
	require.Equal(t, []int{0, 1, 2}, handled)
	require.Equal(t, []uint64{1, 2, 1}, []uint64{q.Acked, q.Failed, q.TimedOut})
}

// The delivery of a handler that ignores the end of its context fails within one ack deadline.
func TestAutoExtendEndsForAStuckHandler(t *testing.T) {
	inBubble(t, bourse.WorkOptions{Timeout: time.Hour}, []string{"a"}, func(t *testing.T, b *bourse.Broker, ctx context.Context,
		d *bourse.Delivery, end func()) error {
		if d.Deliveries > 1 {
			end()
			return nil
		}
		<-ctx.Done()
		synctest.Wait() // the end may fall on the instant of an extension
		lost := time.Until(d.Deadline())
		assert.LessOrEqual(t, lost, 3*time.Minute)
		<-time.After(lost - 1)
		synctest.Wait()
		assert.Zero(t, stats(t, b, "q").TimedOut)
		<-time.After(1)
		synctest.Wait()
		if !assert.EqualValues(t, 1, stats(t, b, "q").TimedOut) {
			end() // it does not come again
		}
		return ctx.Err()
	})
}

// Unless Timeout says otherwise, a handler may run for a day.
func TestAutoExtendDefault(t *testing.T) {
	inBubble(t, bourse.WorkOptions{}, []string{"a"}, func(t *testing.T, _ *bourse.Broker, ctx context.Context, _ *bourse.Delivery,
		end func()) error {
		start := time.Now()
		<-ctx.Done()
		assert.Equal(t, 24*time.Hour, time.Since(start))
		end()
		return nil
	})
}

// AutoExtend does not shorten a deadline that the handler has extended, and resumes from there.
func TestAutoExtendAfterExtend(t *testing.T) {
	q := inBubble(t, bourse.WorkOptions{}, []string{"a"}, func(t *testing.T, _ *bourse.Broker, _ context.Context, d *bourse.Delivery,
		end func()) error {
		assert.NoError(t, d.Extend(time.Hour))
		until := d.Deadline()
		<-time.After(57*time.Minute + 59*time.Second)
		assert.Equal(t, until, d.Deadline())
		<-time.After(2 * time.Second)
		synctest.Wait()
		assert.Equal(t, until.Add(time.Minute), d.Deadline())
		<-time.After(time.Hour)
		end()
		return nil
	})
	require.Equal(t, []uint64{1, 0}, []uint64{q.Acked, q.TimedOut})
}

// Prefetched messages are extended too, however long they wait for a handler.
func TestAutoExtendOfWhatWaits(t *testing.T) {
	var started []string
	q := inBubble(t, bourse.WorkOptions{Prefetch: 3}, []string{"a", "b", "c"}, func(t *testing.T, b *bourse.Broker, _ context.Context,
		d *bourse.Delivery, end func()) error {
		started = append(started, string(d.Body))
		assert.Greater(t, time.Until(d.Deadline()), 90*time.Second-1)
		<-time.After(time.Hour)
		assert.Equal(t, 4-len(started), stats(t, b, "q").Unacked)
		if len(started) == 3 {
			end()
		}
		return nil
	})
	require.Equal(t, []string{"a", "b", "c"}, started)
	require.Equal(t, []uint64{3, 3, 0}, []uint64{q.Acked, q.Delivered, q.TimedOut})
}

// All handlers of a Work share one timer. A handler that returns within a third of the deadline causes no extension in the log.
func TestAutoExtendIsCheap(t *testing.T) {
	const n = 8
	run := func(t *testing.T, auto bool) (timers int, records uint64) {
		clock := newClock()
		b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: time.Minute})
		for range n {
			send(t, b, "q", "a")
		}
		before := inspect.Stats(t, b).Storage.Records
		started, ended, worked := make(chan struct{}, n), make(chan struct{}), make(chan error, 1)
		stop, end := context.WithCancel(ctx)
		go func() {
			worked <- b.Work(stop, "q", func(context.Context, *bourse.Delivery) error {
				started <- struct{}{}
				<-ended
				return nil
			}, bourse.WorkOptions{Concurrency: n, Prefetch: n, AutoExtend: auto})
		}()
		for range n {
			<-started
		}
		for limit := clock.Now().Add(20*time.Second - 1); brokertest.Step(clock, limit); {
			brokertest.Rest(clock)
		}
		timers = brokertest.Pending(clock)
		records = inspect.Stats(t, b).Storage.Records - before // the acks may share some
		close(ended)
		for stats(t, b, "q").Acked < n {
			barrierless(t, b)
		}
		end()
		require.NoError(t, <-worked)
		require.Equal(t, 1, brokertest.Pending(clock), "but for the queue's")
		return timers, records
	}
	timers, records := run(t, false)
	more, same := run(t, true)
	require.Equal(t, timers, more, "one timer extends all, in place of the one for the time to return")
	require.Equal(t, records, same)
}

// barrierless lets other goroutines run, without adding a command to the log.
func barrierless(t *testing.T, b *bourse.Broker) {
	t.Helper()
	require.NoError(t, b.CheckContext(ctx))
	runtime.Gosched()
}

// crammedLog refuses every proposal that does not free space.
type crammedLog struct {
	logapi.Log
	full *atomic.Bool
}

func (l crammedLog) Propose(p logapi.Proposal) error {
	if frees, ok := p.(interface{ Frees() bool }); l.full.Load() && (!ok || !frees.Frees()) {
		return bourse.ErrDiskFull
	}
	return l.Log.Propose(p)
}

type crammedEngine struct {
	bourse.Engine
	full atomic.Bool
}

func (e *crammedEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return crammedLog{log, &e.full}, err
}

// An extension that finds the disk full is retried before the ack deadline.
func TestAutoExtendOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: new(storage.MemFS), SegmentBytes: 1 << 20})
		require.NoError(t, err)
		e := &crammedEngine{Engine: local}
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: e})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 3 * time.Minute}))
		send(t, b, "q", "a")
		stop, end := context.WithCancel(ctx)
		require.NoError(t, b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
			<-time.After(30 * time.Second)
			e.full.Store(true)
			<-time.After(115 * time.Second)
			assert.Equal(t, 35*time.Second, time.Until(d.Deadline()))
			e.full.Store(false)
			<-time.After(25 * time.Second)
			synctest.Wait()
			assert.Greater(t, time.Until(d.Deadline()), 2*time.Minute)
			assert.NoError(t, ctx.Err())
			end()
			return nil
		}, bourse.WorkOptions{AutoExtend: true}))
		require.EqualValues(t, 1, stats(t, b, "q").Acked)
		require.NoError(t, b.Close())
	})
}

// A Work that is stopping keeps extending its running jobs until its grace period is over.
func TestAutoExtendInTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Minute}))
		send(t, b, "q", "a")
		worked := make(chan error, 1)
		go func() {
			worked <- b.Work(ctx, "q", func(context.Context, *bourse.Delivery) error {
				<-time.After(time.Hour)
				return nil
			}, bourse.WorkOptions{AutoExtend: true, Grace: 2 * time.Hour})
		}()
		<-time.After(time.Second)
		require.NoError(t, b.Shutdown(ctx))
		require.NoError(t, <-worked)
	})
}

// Extensions continue in the last second of a Work too, so a handler that ignores its context costs its message no retry.
func TestAutoExtendToTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 100 * time.Millisecond}))
		send(t, b, "q", "a")
		stop, end := context.WithCancel(ctx)
		require.ErrorContains(t, b.Work(stop, "q", func(context.Context, *bourse.Delivery) error {
			end()
			<-time.After(time.Minute)
			return nil
		}, bourse.WorkOptions{AutoExtend: true}), "handlers still run")
		q := stats(t, b, "q")
		require.Equal(t, []uint64{1, 0, 0}, []uint64{q.Released, q.Failed, q.TimedOut})
		require.NoError(t, b.Close())
		<-time.After(time.Minute)
	})
}

// If an Update changes the ack deadline, a running Work adapts the interval of its extensions.
func TestAutoExtendFollowsAnUpdate(t *testing.T) {
	for _, deadline := range []time.Duration{time.Minute, 5 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: time.Hour}))
			stop, end := context.WithCancel(ctx)
			worked := make(chan error, 1)
			go func() {
				worked <- b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
					for range 1000 {
						<-time.After(deadline / 50)
						synctest.Wait()
						assert.Greater(t, time.Until(d.Deadline()), deadline/2-1)
						assert.LessOrEqual(t, time.Until(d.Deadline()), deadline)
					}
					return ctx.Err()
				}, bourse.WorkOptions{AutoExtend: true, Timeout: bourse.MaxAckDeadline})
			}()
			synctest.Wait()
			require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q", AckDeadline: deadline}))
			send(t, b, "q", "a", "b")
			require.Eventually(t, func() bool { return stats(t, b, "q").Acked == 2 }, 20*24*time.Hour, time.Hour)
			end()
			require.NoError(t, <-worked)
			require.Equal(t, []uint64{2, 0}, []uint64{stats(t, b, "q").Delivered, stats(t, b, "q").TimedOut})
			require.NoError(t, b.Close())
		})
	}
}

// Calls that affect thousands of deliveries run in steps, and are complete when they return. Recovery replays the same steps.
func TestLargePrefetchGoesInSteps(t *testing.T) {
	const n = 5000
	clock, fs := bourse.NewTestClock(time.Now()), new(storage.MemFS)
	b, err := bourse.NewBroker(ctx, bourse.Options{Clock: clock, Engine: onFS(t, fs)})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, n)))
	var s *bourse.Subscription
	subscribe := func() (err error) { s, err = b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: n}); return err }
	inSteps := func(least, unacked int, call func() error) {
		t.Helper()
		before := commandCount(b)
		require.NoError(t, call())
		require.EqualValues(t, unacked, stats(t, b, "q").Unacked)
		require.GreaterOrEqual(t, commandCount(b)-before, least)
	}
	inSteps(5, n, subscribe)
	inSteps(5, 0, s.Close)
	require.NoError(t, errors.Join(b.Pause(ctx, "q"), subscribe()))
	inSteps(5, n, func() error { return b.Resume(ctx, "q") })
	for range n - 1 {
		next(t, s)
	}
	last := next(t, s)
	inSteps(3, 1, func() error { return errors.Join(s.AckUpTo(n-2), last.AckSync(ctx)) })
	require.EqualValues(t, 1, stats(t, open(t, bourse.Options{Clock: clock, Engine: onFS(t, crashed(fs))}), "q").Ready)
}

// More messages expire at once than one command can remove. None of the remaining ones is delivered.
func TestManyExpiredAreNotDelivered(t *testing.T) {
	clock := &silentTimers{bourse.NewTestClock(time.Now())}
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", TTL: time.Minute}))
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, 9000)))
	clock.Advance(time.Hour)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, bourse.ErrEmpty)
}

type silentTimers struct{ *bourse.TestClock }

func (*silentTimers) AfterFunc(time.Duration, func()) func() bool { return func() bool { return true } }
