package api_test

// Goal: a Kind builds the documented message. A job whose kind a Mux does not know does not fail, spin, flood the log or starve other
// kinds. Method: synctest bubbles, in which an hour passes. Package jobtest has the cases for three nodes.

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func ofKind(kind any) bourse.Message {
	return bourse.Message{Headers: map[string]any{bourse.KindHeader: kind}}
}

func TestKindMessage(t *testing.T) {
	k := bourse.Kind[int]{Name: "n", Queue: "q", Defaults: bourse.Message{Priority: 2, Delay: 5, Headers: map[string]any{"a": 1, "b": 1}}}
	at := time.Unix(1e9, 0)
	m, err := k.With(bourse.Message{ID: "x", DeliverAt: at, Headers: map[string]any{"b": 2}}).Message(7)
	require.NoError(t, err)
	require.Equal(t, bourse.Message{
		RoutingKey: "q", ID: "x", Priority: 2, DeliverAt: at, Headers: map[string]any{"a": 1, "b": 2, "bourse.kind": "n"},
		Body: []byte("7"),
	}, m)
	m, err = k.With(bourse.Message{Exchange: "x"}).Message(7)
	require.NoError(t, err)
	require.Equal(t, []string{"x", "n"}, []string{m.Exchange, m.RoutingKey})
	require.Equal(t, map[string]any{"a": 1, "b": 1}, k.Defaults.Headers, "the declaration stays as it is")

	v, err := k.Decode(m)
	require.NoError(t, err)
	require.Equal(t, 7, v)
	_, err = k.Decode(ofKind([]byte("other")))
	require.EqualError(t, err, `bourse: kind "n": Message.Headers: the kind is "other"`)
}

func TestKindRefusals(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for want, k := range map[string]bourse.Kind[any]{
		"Kind.Name":           {Queue: "q"},
		"the limit is 255":    {Name: long(256), Queue: "q"},
		"publish its Message": {Name: "n", Defaults: bourse.Message{Exchange: "x"}},
		`queue "typo": `:      {Name: "n", Queue: "typo"},
		"Message.Delay":       {Name: "n", Queue: "q", Defaults: bourse.Message{Delay: -1}},
	} {
		_, err := k.Enqueue(ctx, b, 1)
		require.ErrorContains(t, err, want)
	}
	k := bourse.Kind[any]{Name: "n", Queue: "q"}
	_, err := k.Enqueue(ctx, b, func() {})
	require.ErrorContains(t, err, `bourse: kind "n": encode the body: json: unsupported type`)
	require.Zero(t, stats(t, b, "q").Enqueued)

	h := func(context.Context, any, *bourse.Delivery) error { return nil }
	require.PanicsWithError(t, `bourse: mux: KindHandler.Kind: "n" has two handlers`,
		func() { bourse.Mux(k.Handle(h), k.Handle(h)) })
	require.Panics(t, func() { bourse.Mux(bourse.KindHandler{Kind: "n"}) })
	require.Panics(t, func() { bourse.Kind[any]{}.Handle(h) })
	require.Panics(t, func() { k.Handle(nil) })

	backlog(t, b, 1, ofKind("n"), "q") // its body is no JSON
	require.NoError(t, b.WorkOne(ctx, "q", bourse.Mux(k.Handle(h)), bourse.WorkOptions{}))
	require.EqualValues(t, 1, stats(t, b, "q").Dead)
	require.ErrorIs(t, bourse.Mux()(ctx, &bourse.Delivery{}), bourse.ErrUnknownKind, "a delivery that a test has made")
}

func TestKindWithAnotherDestination(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "urgent"})
	k := bourse.Kind[int]{Name: "n", Queue: "q"}
	urgent := k.With(bourse.Message{RoutingKey: "urgent"})
	_, err := urgent.Enqueue(ctx, b, 1)
	require.NoError(t, err)
	m, err := urgent.With(bourse.Message{Priority: 1}).Message(2)
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, m))
	require.Equal(t, []string{"1", "2"}, drain(t, b, "urgent"))
	_, err = k.With(bourse.Message{RoutingKey: "typo"}).Enqueue(ctx, b, 3)
	require.ErrorIs(t, err, bourse.ErrNotFound)

	x, key := bourse.Message{Exchange: "x"}, bourse.Message{RoutingKey: "key"}
	both := bourse.Kind[int]{Name: "n", Queue: "q", Defaults: x}
	for _, routed := range []bourse.Kind[int]{k.With(x).With(key), k.With(key).With(x), both.With(key)} {
		m, err = routed.Message(4)
		require.NoError(t, err)
		require.Equal(t, []string{"x", "key"}, []string{m.Exchange, m.RoutingKey})
		_, err = routed.Enqueue(ctx, b, 4)
		require.ErrorContains(t, err, "to send a job to an exchange, publish its Message")
	}
	_, err = both.Enqueue(ctx, b, 5)
	require.NoError(t, err, "a kind may declare a queue for Enqueue and an exchange for Message")

	_, err = bourse.Kind[int]{Name: "n", Queue: "q", Defaults: key}.Enqueue(ctx, b, 6)
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.ErrorContains(t, err, `Kind.Defaults.RoutingKey: is "key", but Queue is "q"`)
	require.Equal(t, []string{"5"}, drain(t, b, "q"))
}

// A publish that waits at a full queue is routed a second time when the queue is deleted.
func TestJobForAQueueThatIsDeletedMeanwhile(t *testing.T) {
	full := bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.Block}
	bubble(t, bourse.Options{}, []bourse.Declaration{full}, func(t *testing.T, b *bourse.Broker) {
		m, err := bourse.Kind[int]{Name: "n", Queue: "q"}.Message(1)
		require.NoError(t, err)
		require.NoError(t, b.Publish(ctx, m))
		blocked := b.PublishAsync(ctx, m)
		elapse(0)
		require.NoError(t, b.Delete(ctx, full))
		require.ErrorIs(t, blocked.Wait(ctx), bourse.ErrNotFound)
		require.Zero(t, inspect.Stats(t, b).Unroutable)
	})
}

// A schedule has no caller to return an error to, and its queue may be declared after it. Its statistics have the error instead.
func TestScheduleOfAJobWithoutItsQueue(t *testing.T) {
	m, err := bourse.Kind[int]{Name: "n", Queue: "later"}.Message(1)
	require.NoError(t, err)
	stored := bourse.Message{RoutingKey: "later", Headers: map[string]any{"bourse.kind": "n"}, Body: []byte("1")} // as old data has it
	b := open(t, bourse.Options{}, bourse.Schedule{Name: "s", Every: time.Hour, Message: stored})
	require.NoError(t, b.Declare(ctx, bourse.Schedule{Name: "s", Every: time.Hour, Message: m}))
	require.Equal(t, `queue "later": not found`, schedule(t, b, "s").NoRoute)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "later", Shards: 2}))
	require.Empty(t, schedule(t, b, "s").NoRoute)
}

func TestJobThatAnExchangeRoutesNowhere(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "events"})
	m, err := bourse.Kind[int]{Name: "n", Defaults: bourse.Message{Exchange: "events"}}.Message(1)
	require.NoError(t, err)
	require.NoError(t, b.Publish(ctx, m), "an event may have no subscribers")
	require.EqualValues(t, 1, inspect.Stats(t, b).Unroutable)
}

func TestWithResultWithoutStatus(t *testing.T) {
	l := new(logged)
	b := open(t, bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))}, bourse.Queue{Name: "q"})
	k := bourse.Kind[int]{Name: "n", Queue: "q"}
	results := []any{"fits", long(bourse.ResultBytesLimit + 1), func() {}}
	h := bourse.Mux(k.Handle(bourse.WithResult(func(_ context.Context, i int, _ *bourse.Delivery) (any, error) { return results[i], nil })))
	for i := range results {
		_, err := k.Enqueue(ctx, b, i)
		require.NoError(t, err)
		require.NoError(t, b.WorkOne(ctx, "q", h, bourse.WorkOptions{}))
	}
	told := l.flushed(t, b)
	require.EqualValues(t, len(results), stats(t, b, "q").Acked)
	const discarded = `level=WARN msg="results of jobs are discarded, since their queue has no Status" queue=q cure=Queue.Status`
	require.Equal(t, []string{discarded}, told)
}

func TestUnknownKindIsLoggedOnce(t *testing.T) {
	l := new(logged)
	opts := bourse.Options{Logger: slog.New(slog.NewTextHandler(l, nil))}
	bubble(t, opts, queuesLike(bourse.Queue{MaxRetries: bourse.NoRetry}, "q"), func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 2, ofKind("new"), "q")
		backlog(t, b, 2, bourse.Message{}, "q")
		startQueues(t, b, map[string]int{"q": 1}, bourse.Mux(), bourse.WorkOptions{})
		elapse(time.Hour)
		told := strings.Join(l.flushed(t, b), "\n")
		require.Equal(t, 2, strings.Count(told, "no handler for this kind"), told)
		require.Contains(t, told, `level=WARN msg="no handler for this kind; its messages are requeued" queue=q kind=new`)
		require.Contains(t, told, `kind=""`)
		s := stats(t, b, "q")
		require.Zero(t, s.Failed)
		require.EqualValues(t, 4*32, s.Released, "each rests after its 32nd delivery")

		for i := range 1200 {
			backlog(t, b, 1, ofKind(i), "q")
			elapse(0) // so that the logger drops nothing
		}
		elapse(time.Second)
		lines := l.flushed(t, b)
		require.Len(t, lines, 999)
		require.Contains(t, lines[998], "further unknown kinds are not logged")
	})
}

func TestUnknownKindsLeaveTimeForOthers(t *testing.T) {
	testenv.NotQuick(t)
	for each, c := range map[time.Duration]struct {
		unknown, aMinute int
		passed           time.Duration
	}{
		0:                      {4000, 6000, time.Minute},
		100 * time.Millisecond: {400, 200, 10 * time.Minute}, // all of them together take longer than the longest pause
	} {
		if invariant.Costly && c.unknown > 1000 {
			continue // each command would check the whole queue
		}
		bubble(t, bourse.Options{}, queuesLike(bourse.Queue{Transient: true}, "q"), func(t *testing.T, b *bourse.Broker) {
			slow := func(next bourse.Handler) bourse.Handler {
				return func(ctx context.Context, d *bourse.Delivery) error { _ = takes(ctx, each); return next(ctx, d) }
			}
			backlog(t, b, c.unknown, ofKind("new"), "q")
			backlog(t, b, 1, ofKind("old"), "q")
			mux := bourse.Mux(bourse.KindHandler{Kind: "old", Handler: acks})
			startQueues(t, b, map[string]int{"q": 1}, mux, bourse.WorkOptions{Middleware: bourse.Chain(slow)})
			elapse(c.passed)
			before := stats(t, b, "q")
			require.EqualValues(t, 1, before.Acked, "the job behind them")
			elapse(time.Minute)
			require.InEpsilon(t, c.aMinute, stats(t, b, "q").Released-before.Released, 0.05)
		})
	}
}

func TestUnknownKindFindsWhoKnowsIt(t *testing.T) {
	for _, transient := range []bool{false, true} {
		t.Run(fmt.Sprint("transient ", transient), func(t *testing.T) {
			bubble(t, bourse.Options{}, queuesLike(bourse.Queue{}, "q"), func(t *testing.T, b *bourse.Broker) {
				var newer, older atomic.Int64
				counts := func(kind string, n *atomic.Int64) bourse.KindHandler {
					return bourse.KindHandler{Kind: kind, Handler: func(context.Context, *bourse.Delivery) error { n.Add(1); return nil }}
				}
				q := map[string]int{"q": 1}
				startQueues(t, b, q, bourse.Mux(counts("old", &older)), bourse.WorkOptions{Concurrency: 4, Priority: 2})
				startQueues(t, b, q, bourse.Mux(counts("old", &older)), bourse.WorkOptions{Concurrency: 4, Priority: 1})
				startQueues(t, b, q, bourse.Mux(counts("new", &newer)), bourse.WorkOptions{})
				for _, kind := range []string{"new", "old", "neither"} {
					m := ofKind(kind)
					m.Transient = transient
					backlog(t, b, 50, m, "q")
				}
				elapse(10 * time.Minute)
				require.Equal(t, []int64{50, 50}, []int64{newer.Load(), older.Load()})
				require.Zero(t, stats(t, b, "q").Failed)
			})
		})
	}
}

func TestUnknownKindsLeaveARateToOthers(t *testing.T) {
	q := bourse.Queue{Name: "q", Rate: bourse.Rate{Deliveries: 1}}
	bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		backlog(t, b, 200, ofKind("new"), "q")
		backlog(t, b, 100, ofKind("old"), "q")
		old := bourse.KindHandler{Kind: "old", Handler: func(context.Context, *bourse.Delivery) error { return nil }}
		for range 4 {
			startQueues(t, b, map[string]int{"q": 1}, bourse.Mux(old), bourse.WorkOptions{})
		}
		elapse(2 * time.Hour)
		require.Equal(t, uint64(100), stats(t, b, "q").Acked)
	})
}
