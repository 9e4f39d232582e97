package api_test

// Goal: a transient queue behaves like any queue, but none of its messages is written to the log, and nothing of it survives its broker.
// Method: the same steps on both kinds of queue, counts of the log's records, restarts and crashes.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func TestTransientWritesNothing(t *testing.T) {
	b := open(t, bourse.Options{Dir: simulatedDir(t)}, bourse.Queue{Name: "q", Transient: true, Priorities: 3})
	barrier(t, b, nil)
	before := inspect.Stats(t, b).Storage.Records
	s := consume(t, b, "q", 10)
	for i := range 100 {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Priority: uint8(i % 3), Body: fmt.Append(nil, i)}))
		d := next(t, s)
		require.Equal(t, fmt.Sprint(i), string(d.Body))
		switch i % 4 {
		case 0:
			require.NoError(t, d.Nack())
			d = next(t, s)
			require.Equal(t, []int{2, 1}, []int{d.Deliveries, d.Failures})
			require.NoError(t, d.AckSync(ctx))
		case 1:
			require.NoError(t, s.AckUpTo(d.Tag))
		default:
			require.NoError(t, d.Ack())
		}
	}
	require.NoError(t, s.Close())
	require.Equal(t, before, inspect.Stats(t, b).Storage.Records)
	q := stats(t, b, "q")
	require.Equal(t, []uint64{100, 125, 100}, []uint64{q.Enqueued, q.Delivered, q.Acked})
}

// A reply queue for one request must cause no fsync when it is declared, bound or deleted.
func TestTransientQueueNeedsNoSync(t *testing.T) {
	b := open(t, bourse.Options{Dir: simulatedDir(t)}, bourse.Queue{Name: "durable"}, bourse.Exchange{Name: "topic", Kind: bourse.Topic})
	barrier(t, b, nil)
	before := inspect.Stats(t, b).Storage.Syncs
	for i := range 20 {
		name := fmt.Sprint("reply", i)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name, Transient: true, Exclusive: true, AutoDelete: i%2 == 0},
			bourse.Binding{Exchange: "topic", Queue: name, Key: name}))
		require.NoError(t, b.Declare(ctx, bourse.Binding{Exchange: "topic", Queue: name, Key: "all"}))
		s := consume(t, b, name, 1)
		require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "topic", RoutingKey: name}))
		require.NoError(t, next(t, s).Ack())
		require.NoError(t, s.Close())
		if i%2 == 1 {
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: name}))
		}
		_, there := inspect.QueueStats(t, b, name)
		require.False(t, there)
	}
	require.Less(t, inspect.Stats(t, b).Storage.Syncs, before+20, "the log may sync for itself, but not for each queue")
	before = inspect.Stats(t, b).Storage.Syncs
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "t", Transient: true}, bourse.Queue{Name: "another"}))
	require.Greater(t, inspect.Stats(t, b).Storage.Syncs, before, "a durable queue was declared without a sync")
	before = inspect.Stats(t, b).Storage.Syncs
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "t"}, bourse.Queue{Name: "another"}))
	require.Greater(t, inspect.Stats(t, b).Storage.Syncs, before, "a durable queue was deleted without a sync")
	before = inspect.Stats(t, b).Storage.Syncs
	require.NoError(t, b.Declare(ctx, bourse.Binding{Exchange: "topic", Queue: "durable", Key: "k"}))
	require.Greater(t, inspect.Stats(t, b).Storage.Syncs, before, "a durable queue was bound without a sync")
}

// A reply queue costs about the same beside thousands of others. The test measures the work in allocated bytes.
func TestTransientQueueBesideMany(t *testing.T) {
	testenv.NotQuick(t)
	synctest.Test(t, testTransientQueueBesideMany)
}

func testTransientQueueBesideMany(t *testing.T) {
	if invariant.Costly {
		t.Skip("the assertions go over all queues")
	}
	beside := func(others int) (cost func() uint64) {
		ds := make([]bourse.Declaration, others)
		for i := range ds {
			ds[i] = bourse.Queue{Name: fmt.Sprint(i), Transient: true}
		}
		b := open(t, bourse.Options{}, ds...)
		return func() uint64 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "reply", Transient: true}))
			require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "reply"}))
			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}
	}
	few, usual := beside(50), make([]uint64, 21)
	for i := range usual {
		usual[i] = few()
	}
	slices.Sort(usual)
	many := beside(5000) // which go on opening in the background, and allocate meanwhile
	testenv.Until(t, func() bool { return many() < 2*usual[len(usual)/2] }, "a round costs less than twice as much")
}

// One Delete removes several transient queues, and leaves another.
func TestTransientQueuesEndTogether(t *testing.T) {
	ds := []bourse.Declaration{
		bourse.Queue{Name: "a", Transient: true}, bourse.Queue{Name: "b", Transient: true}, bourse.Queue{Name: "c", Transient: true},
	}
	b := open(t, bourse.Options{}, ds...)
	first, stays, last := consume(t, b, "a", 1), consume(t, b, "b", 1), consume(t, b, "c", 1)
	require.NoError(t, b.Delete(ctx, ds[0], ds[2]))
	require.ErrorIs(t, first.Err(), bourse.ErrQueueGone)
	require.ErrorIs(t, last.Err(), bourse.ErrQueueGone)
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "b"}))
	require.NoError(t, next(t, stays).Ack())
}

// The same steps give the same on both kinds of queues.
func TestTransientAsDurable(t *testing.T) {
	def := bourse.Queue{
		Name: "q", Priorities: 4, MaxRetries: 1, Retry: bourse.Backoff{Min: time.Second}, AckDeadline: time.Minute, TTL: time.Hour,
	}
	script := func(t *testing.T, transient bool) (seen []string) {
		clock := newClock()
		def.Transient = transient
		b := open(t, bourse.Options{Clock: clock}, def)
		note := func(format string, args ...any) { seen = append(seen, fmt.Sprintf(format, args...)) }
		take := func(s *bourse.Subscription) *bourse.Delivery {
			d := next(t, s)
			note("%s tag %d deliveries %d failures %d after %v", d.Body, d.Tag, d.Deliveries, d.Failures, clock.Now().Sub(d.EnqueuedAt))
			return d
		}
		for i, m := range []bourse.Message{
			{Priority: 1}, {Priority: 3}, {}, {Priority: 9}, {Delay: 10 * time.Second}, {TTL: 5 * time.Second},
		} {
			sendWith(t, b, "q", fmt.Sprint("m", i), m)
		}
		s := consume(t, b, "q", 2)
		a, c := take(s), take(s)
		require.NoError(t, a.Nack())
		require.NoError(t, c.Ack())
		a, c = take(s), take(s)
		require.NoError(t, a.Release(0))
		require.NoError(t, c.Reject("no"))
		advance(t, b, clock, time.Second)
		note("%d left", stats(t, b, "q").Ready)
		require.NoError(t, s.Close())
		advance(t, b, clock, 20*time.Second)
		note("%q", drain(t, b, "q"))
		q := stats(t, b, "q")
		note("%+v", q)
		note("%q", drain(t, b, bourse.ParkingQueue))
		n, err := b.Purge(ctx, "q")
		note("purged %d, %v", n, err)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		_, err = b.Get(ctx, "q")
		require.ErrorIs(t, err, bourse.ErrNotFound)
		return seen
	}
	var durable, transient []string
	t.Run("durable", func(t *testing.T) { durable = script(t, false) })
	t.Run("transient", func(t *testing.T) { transient = script(t, true) })
	require.Equal(t, durable, transient)
}

// After a restart and after a crash the queue, its bindings and its messages are gone; another of that name starts empty.
func TestTransientIsGone(t *testing.T) {
	for _, how := range []string{"closed", "crashed"} {
		t.Run(how, func(t *testing.T) {
			fs := &storage.MemFS{}
			ds := []bourse.Declaration{
				bourse.Exchange{Name: "e", Kind: bourse.Fanout}, bourse.Queue{Name: "d"}, bourse.Queue{Name: "q", Transient: true},
				bourse.Binding{Exchange: "e", Queue: "d"}, bourse.Binding{Exchange: "e", Queue: "q"},
			}
			b := open(t, bourse.Options{Engine: onFS(t, fs)}, ds...)
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e", Body: []byte("both")}))
			require.Equal(t, 1, stats(t, b, "q").Ready)
			if how == "closed" {
				require.NoError(t, b.Close())
			} else {
				fs = crashed(fs)
			}
			b = open(t, bourse.Options{Engine: onFS(t, fs)})
			require.ErrorIs(t, b.CheckContext(ctx, bourse.Queue{Name: "q", Transient: true}), bourse.ErrNotFound)
			require.ErrorIs(t, b.CheckContext(ctx, ds[4]), bourse.ErrNotFound)
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e", Body: []byte("one")}))
			require.NoError(t, b.Declare(ctx, ds...))
			require.Zero(t, stats(t, b, "q").Ready)
			require.Equal(t, []string{"both", "one"}, drain(t, b, "d"))
			require.NoError(t, b.Publish(ctx, bourse.Message{Exchange: "e", Body: []byte("again")}))
			require.Equal(t, []string{"again"}, drain(t, b, "q"))
		})
	}
}

// Dead letters move from durable to transient queues, the other way, and to both kinds at once.
func TestTransientDeadLetters(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "dead", Kind: bourse.Topic},
		bourse.Queue{
			Name: "t", Transient: true, MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "t"},
		},
		bourse.Queue{Name: "d", MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{Exchange: "dead", RoutingKey: "d"}},
		bourse.Queue{Name: "td", Transient: true}, bourse.Queue{Name: "dd"},
		bourse.Binding{Exchange: "dead", Queue: "td", Key: "#"}, bourse.Binding{Exchange: "dead", Queue: "dd", Key: "#"},
		bourse.Queue{Name: "alone", Transient: true, MaxRetries: bourse.NoRetry})
	for _, queue := range []string{"t", "d", "alone"} {
		send(t, b, queue, "from "+queue)
		d, err := b.Get(ctx, queue)
		require.NoError(t, err)
		require.NoError(t, d.Nack())
		barrier(t, b, nil)
		require.Zero(t, stats(t, b, queue).Dying)
	}
	require.Equal(t, []string{"from t", "from d"}, drain(t, b, "td"))
	require.Equal(t, []string{"from t", "from d"}, drain(t, b, "dd"))
	require.Equal(t, []string{"from alone"}, drain(t, b, bourse.ParkingQueue))
}

func TestTransientRefusals(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Transient: true}, bourse.Queue{Name: "d"})
	var differs *bourse.PreconditionError
	require.ErrorAs(t, b.Declare(ctx, bourse.Queue{Name: "q"}), &differs)
	require.Equal(t, []bourse.FieldDiff{{Field: "Transient", Have: "true", Want: "false"}}, differs.Fields)
	send(t, b, "q", "a")
	err := b.DeleteIf(ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: "d"}, bourse.Queue{Name: "q"})
	require.ErrorIs(t, err, bourse.ErrNotEmpty)
	require.NoError(t, b.CheckContext(ctx, bourse.Queue{Name: "d"}))
}

// A change of a transient queue reaches it as it does any other.
func TestTransientUpdate(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Transient: true, AckDeadline: time.Hour})
	send(t, b, "q", "a", "b")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q", Transient: true, TTL: time.Minute, MaxRetries: bourse.NoRetry}))
	advance(t, b, clock, time.Minute)
	require.EqualValues(t, 1, stats(t, b, "q").Expired)
	require.NoError(t, d.Nack())
	barrier(t, b, clock)
	require.Equal(t, []string{"a"}, drain(t, b, bourse.ParkingQueue))
	require.Error(t, b.Update(ctx, bourse.Queue{Name: "q"}))
}

// Each message is delivered once while publishers and consumers use several transient queues, and queues are declared and deleted.
func TestTransientConcurrent(t *testing.T) {
	const queues, each = 4, 2000
	b := open(t, bourse.Options{})
	var wg sync.WaitGroup
	for k := range queues {
		name := fmt.Sprint("q", k)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: name, Transient: true}))
		s := consume(t, b, name, 50)
		wg.Go(func() { // ends with its messages
			for i := range each {
				if err := b.PublishAsync(ctx, bourse.Message{RoutingKey: name, Body: fmt.Append(nil, i)}).Wait(ctx); err != nil {
					t.Errorf("publish: %v", err)
					return
				}
			}
		})
		wg.Go(func() { // likewise
			for i := range each {
				d, err := s.Next(ctx)
				if err != nil || string(d.Body) != fmt.Sprint(i) || d.Ack() != nil {
					t.Errorf("message %d: %v, %v", i, d, err)
					return
				}
			}
		})
	}
	wg.Go(func() { // ends after its queues
		for i := range 50 {
			q := bourse.Queue{Name: fmt.Sprint("short", i), Transient: true}
			if err := b.Declare(ctx, q); err != nil {
				t.Errorf("declare: %v", err)
			}
			if err := b.Publish(ctx, bourse.Message{RoutingKey: q.Name}); err != nil {
				t.Errorf("publish: %v", err)
			}
			if err := b.Delete(ctx, q); err != nil {
				t.Errorf("delete: %v", err)
			}
		}
	})
	wg.Wait()
	for k := range queues {
		require.EqualValues(t, each, stats(t, b, fmt.Sprint("q", k)).Acked)
	}
}

// A batch keeps its order in a transient queue, whatever else its messages go to.
func TestTransientBatchOrder(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "t", Transient: true}, bourse.Queue{Name: "d"},
		bourse.Exchange{Name: "e", Kind: bourse.Fanout},
		bourse.Binding{Exchange: "e", Queue: "t"}, bourse.Binding{Exchange: "e", Queue: "d"})
	require.NoError(t, b.PublishBatch(ctx, []bourse.Message{
		{RoutingKey: "t", Body: []byte("a")}, {RoutingKey: "t", Body: []byte("b")}, {Exchange: "e", Body: []byte("c")},
		{RoutingKey: "t", Body: []byte("d")}, {RoutingKey: "d", Body: []byte("e")}, {Exchange: "e", Body: []byte("f")},
	}))
	require.Equal(t, []string{"a", "b", "c", "d", "f"}, drain(t, b, "t"))
	require.Equal(t, []string{"c", "e", "f"}, drain(t, b, "d"))
}

// Goal: a message of a transient queue stays intact although the memory of earlier messages is reused at once. Method: concurrent
// publishers and consumers, self-checking bodies of all sizes, some requeues, and deliveries that end while their consumer reads them. The
// race detector reports memory that is reused too early.

// patterned returns a body that begins with n and continues with bytes derived from n. Its size is up to twice the largest that goes into a
// slab.
func patterned(n int) []byte {
	body := fmt.Appendf(nil, "%d ", n)
	return append(body, bytes.Repeat([]byte{byte(n)}, n*37%8000)...)
}

func TestTransientMemoryIsUsedAgain(t *testing.T) {
	const publishers, consumers, batches, batch = 2, 3, 20, 100
	b := open(t, bourse.Options{}, bourse.Queue{
		Name: "q", Transient: true, MaxRetries: bourse.NoLimit, AckDeadline: 50 * time.Millisecond,
	})
	var all sync.WaitGroup
	for p := range publishers {
		all.Go(func() {
			for i := range batches {
				ms := make([]bourse.Message, batch)
				for j := range ms {
					ms[j] = bourse.Message{RoutingKey: "q", Body: patterned((p*batches+i)*batch + j)}
				}
				assert.NoError(t, b.PublishBatch(ctx, ms))
			}
		})
	}
	stop, end := testenv.Context(ctx)
	defer end()
	var mu sync.Mutex
	seen := map[string]bool{}
	var given atomic.Int64
	for range consumers {
		s := consume(t, b, "q", 50)
		all.Go(func() { // ends when all was seen
			for {
				ds, err := s.NextBatch(stop, 20)
				if err != nil {
					assert.ErrorIs(t, err, context.Canceled)
					return
				}
				for _, d := range ds {
					var n int
					_, err := fmt.Sscan(string(d.Body[:bytes.IndexByte(d.Body, ' ')]), &n)
					assert.NoError(t, err)
					assert.True(t, bytes.Equal(patterned(n), d.Body), "message %d has another body", n)
					if given.Add(1)%7 == 0 {
						err = d.Nack()
					} else {
						err = d.Ack()
					}
					if err != nil {
						assert.True(t, errors.Is(err, bourse.ErrStaleDelivery), err)
					}
					mu.Lock()
					seen[string(d.Body[:bytes.IndexByte(d.Body, ' ')])] = true
					if len(seen) == publishers*batches*batch {
						end()
					}
					mu.Unlock()
				}
			}
		})
	}
	all.Wait()
	require.Equal(t, publishers*batches*batch, len(seen))
	require.NoError(t, b.CheckContext(ctx))
}

// A program may have thousands of reply queues, each for one message.
func TestTransientQueueTakesNoSlabWhileEmpty(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Transient: true})
	s := consume(t, b, "q", 10)
	send(t, b, "q", "first")
	require.False(t, hasSlab(b, "q"))
	send(t, b, "q", "second")
	require.True(t, hasSlab(b, "q"))
	for _, want := range []string{"first", "second"} {
		d := next(t, s)
		require.Equal(t, want, string(d.Body))
		require.NoError(t, d.AckSync(ctx))
	}
	require.Zero(t, inspect.Stats(t, b).Memory.Transient)
}
