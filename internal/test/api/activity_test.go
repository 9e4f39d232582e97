package api_test

// Goal: Activity counts each event since the broker was opened exactly once, and its histograms measure the documented intervals. Method: a
// test clock, so that each duration is known.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func activityOf(t *testing.T, b *bourse.Broker, queue string) bourse.QueueActivity {
	t.Helper()
	all := inspect.Activity(t, b, queue).Queues
	require.Len(t, all, 1)
	return all[0]
}

func requireTimes(t *testing.T, h bourse.Histogram, count int, sum time.Duration) {
	t.Helper()
	require.EqualValues(t, count, h.Count())
	require.InDelta(t, sum.Seconds(), h.Seconds(), 1e-9)
}

func TestActivityTimeInTheQueue(t *testing.T) {
	clock := bourse.NewTestClock(time.Unix(1e9, 0))
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	send(t, b, "q", "at once")
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Delay: time.Hour}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: true}))
	clock.Advance(3 * time.Second)
	sub := consume(t, b, "q", 10)
	require.NoError(t, next(t, sub).NackAfter(time.Minute))
	require.NoError(t, next(t, sub).Ack())
	requireTimes(t, activityOf(t, b, "q").Waited, 2, 6*time.Second)

	clock.Advance(time.Minute)
	require.NoError(t, next(t, sub).AckSync(ctx))
	require.NoError(t, sub.Close())
	requireTimes(t, activityOf(t, b, "q").Waited, 2, 6*time.Second) // the retry is not in it

	clock.Advance(time.Hour)
	require.Len(t, drain(t, b, "q"), 1)
	requireTimes(t, activityOf(t, b, "q").Waited, 3, 6*time.Second+63*time.Second) // nor is the delay
}

func TestActivityTimeToConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs), MaxPending: 1})
		require.NoError(t, err)
		defer b.Close()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		m := bourse.Message{RoutingKey: "q"}
		before := inspect.Activity(t, b).Confirm
		for name, c := range map[string]struct {
			publish func() error
			times   int
		}{
			"Publish":                    {func() error { return b.Publish(ctx, m) }, 1},
			"PublishAsync":               {func() error { return b.PublishAsync(ctx, m).Wait(ctx) }, 1},
			"a batch that waits in line": {func() error { return b.PublishBatch(ctx, []bourse.Message{m, m, m}) }, 2},
			"PublishAtomic":              {func() error { return b.PublishAtomic(ctx, []bourse.Message{m, m}) }, 2},
		} {
			fs.hold(true)
			time.AfterFunc(2*time.Second, func() { fs.hold(false) })
			require.NoError(t, c.publish(), name)
			now := inspect.Activity(t, b).Confirm
			require.InDelta(t, 2*c.times, now.Since(before).Seconds(), 1e-9, name)
			before = now
		}
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "nowhere", Transient: true}))
		require.Error(t, b.Publish(ctx, bourse.Message{RoutingKey: "nowhere", Mandatory: true}))
		require.Error(t, b.Publish(ctx, bourse.Message{TTL: -5}))
		require.Error(t, b.PublishAtomic(ctx, []bourse.Message{m, {TTL: -5}}))
		a := inspect.Activity(t, b)
		require.Equal(t, []uint64{8, 4, 7}, []uint64{a.Confirmed, a.Failed, a.Confirm.Count()})
	})
}

func TestActivityTimeOfHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
		require.NoError(t, err)
		defer b.Close()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry}))
		send(t, b, "q", "ok", "error", "panic")
		const many = 1500 // all sent at one time, and more than are timed in one period
		send(t, b, "q", make([]string, many)...)
		_, err = b.StartWork(ctx, "q", func(_ context.Context, d *bourse.Delivery) error {
			<-time.After(time.Second)
			switch string(d.Body) {
			case "error":
				return errors.New("no")
			case "panic":
				panic("no")
			}
			return nil
		}, bourse.WorkOptions{Prefetch: 2 * many, AutoExtend: true})
		require.NoError(t, err)
		<-time.After(time.Hour)
		requireTimes(t, activityOf(t, b, "q").Handled, 3+many, (3+many)*time.Second)
		require.NoError(t, b.Shutdown(ctx))
	})
}

func TestActivityDeathsByReason(t *testing.T) {
	clock := bourse.NewTestClock(time.Unix(1e9, 0))
	b := open(t, bourse.Options{Clock: clock},
		bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, MaxMessages: 6, Overflow: bourse.DropHead, TTL: time.Hour})
	send(t, b, "q", make([]string, 10)...)
	for _, settle := range []func(*bourse.Delivery) error{
		func(d *bourse.Delivery) error { return d.Reject("no") }, (*bourse.Delivery).Nack, (*bourse.Delivery).Nack,
	} {
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, settle(d))
	}
	clock.Advance(2 * time.Hour)
	require.Equal(t, bourse.DeathCounts{Rejected: 1, DeliveryLimit: 2, Expired: 3, MaxLength: 4}, activityOf(t, b, "q").Deaths)
}

// Counters restart at zero. A counter that resumed at or slightly below its old value would look like a huge increase to a monitor that
// takes differences.
func TestActivityBeginsWithTheOpen(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "gone"})
	send(t, b, "gone", "a")
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "gone"}))
	send(t, b, "q", "a", "b")
	require.NoError(t, next(t, consume(t, b, "q", 1)).AckSync(ctx))
	replayed := crashed(fs)
	require.NoError(t, b.Close())
	for _, fs := range []*storage.MemFS{replayed, fs} {
		b = open(t, bourse.Options{Engine: onFS(t, fs)})
		send(t, b, "q", "c")
		a := inspect.Activity(t, b).Total
		require.Equal(t, []uint64{1, 0, 0}, []uint64{a.Enqueued, a.Acked, a.Waited.Count()})
		require.EqualValues(t, 3, stats(t, b, "q").Enqueued)
	}
}

func TestActivityKeepsWhatDeletedQueuesDid(t *testing.T) {
	for name, engine := range map[string]func() bourse.Engine{
		"one log":        func() bourse.Engine { return onFS(t, new(storage.MemFS)) },
		"a log for each": func() bourse.Engine { return brokertest.PerQueue(onFS(t, new(storage.MemFS))) },
	} {
		testenv.InBubble(t, name, func(t *testing.T) {
			b := open(t, bourse.Options{Engine: engine()})
			const rounds = 60
			for i := range rounds {
				q := bourse.Queue{Name: "q", Transient: i%3 == 1 && name == "one log"}
				require.NoError(t, b.Declare(ctx, q))
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Transient: i%3 == 2}))
				work, stop := context.WithCancel(ctx)
				once := func(context.Context, *bourse.Delivery) error { stop(); return nil }
				require.NoError(t, b.Work(work, "q", once, bourse.WorkOptions{}))
				if i == 0 || i == 4 {
					require.EqualValues(t, 1, activityOf(t, b, "q").Acked)
				}
				require.NoError(t, b.Delete(ctx, q))
			}
			require.Less(t, meteredQueues(b), rounds/2, "they are forgotten although nobody asks")
			testenv.Until(t, func() bool { return inspect.Activity(t, b).Total.Acked >= rounds })
			a := inspect.Activity(t, b, "q")
			require.Empty(t, a.Queues)
			all := a.Total
			for _, n := range []uint64{all.Enqueued, all.Delivered, all.Acked, all.Waited.Count(), all.Handled.Count()} {
				require.EqualValues(t, rounds, n)
			}
		})
	}
}

func TestActivityOfManyQueues(t *testing.T) {
	var ds []bourse.Declaration
	var ms []bourse.Message
	for i := range 200 {
		ds = append(ds, bourse.Queue{Name: fmt.Sprint(i)})
		ms = append(ms, bourse.Message{RoutingKey: fmt.Sprint(i)})
	}
	b := open(t, bourse.Options{}, ds...)
	require.NoError(t, b.PublishBatch(ctx, ms))
	a := inspect.Activity(t, b, "199", "none", "0")
	require.EqualValues(t, 200, a.Total.Enqueued)
	require.Len(t, a.Queues, 2)
	require.Equal(t, []any{"199", uint64(1), "0"}, []any{a.Queues[0].Name, a.Queues[0].Enqueued, a.Queues[1].Name})
	require.Equal(t, a, inspect.Activity(t, b, "199", "none", "0"), "reading changes nothing")
}
