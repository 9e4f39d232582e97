package api_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/storage"
)

// Goal: with Backoff.AtTail, a message goes to the tail after its backoff, and keeps its identity. Method: one row for each way of being
// requeued, and then a test for each feature that refers to a message by its number. internal/machine/testdata/scripts/retry-at-tail.txt
// has the same command by command.

const rest = 5 * time.Second

func tailQueue(change ...func(*bourse.Queue)) bourse.Queue {
	q := bourse.Queue{Name: "q", Priorities: 2, AckDeadline: time.Minute, Retry: bourse.Backoff{Min: rest, AtTail: true}}
	for _, c := range change {
		c(&q)
	}
	return q
}

func TestSemanticsTail(t *testing.T) {
	tail, old := []string{"b", "c", "a"}, []string{"a", "b", "c"}
	nack := func(_ *bourse.Broker, _ *bourse.TestClock, d *bourse.Delivery) error { return d.Nack() }
	for _, row := range []struct {
		name   string
		change func(*bourse.Queue)
		group  string
		do     func(b *bourse.Broker, clock *bourse.TestClock, d *bourse.Delivery) error
		want   []string
	}{
		{name: "nack", do: nack, want: tail},
		{name: "nack with a pause of its own", do: func(_ *bourse.Broker, _ *bourse.TestClock, d *bourse.Delivery) error {
			return d.NackAfter(1)
		}, want: tail},
		{name: "nack without a pause", do: func(_ *bourse.Broker, _ *bourse.TestClock, d *bourse.Delivery) error {
			return d.NackAfter(0)
		}, want: old},
		{name: "nack where the policy has no pause", change: func(q *bourse.Queue) {
			q.Retry.Min = 0
			q.Retry.Max = 0
		}, do: nack, want: old},
		{name: "release after a while", do: func(_ *bourse.Broker, _ *bourse.TestClock, d *bourse.Delivery) error {
			return d.Release(time.Second)
		}, want: tail},
		{name: "release", do: func(_ *bourse.Broker, _ *bourse.TestClock, d *bourse.Delivery) error { return d.Release(0) }, want: old},
		{name: "deadline", do: func(b *bourse.Broker, clock *bourse.TestClock, _ *bourse.Delivery) error {
			advance(t, b, clock, time.Minute)
			return nil
		}, want: tail},
		{name: "a group", group: "g", do: nack, want: old},
		{name: "without the option", change: func(q *bourse.Queue) { q.Retry.AtTail = false }, do: nack, want: old},
		{name: "a promoted one", do: func(b *bourse.Broker, clock *bourse.TestClock, d *bourse.Delivery) error {
			if err := d.Nack(); err != nil {
				return err
			}
			barrier(t, b, clock)
			return b.Promote(ctx, bourse.Locator{Queue: "q", Seq: 1})
		}, want: old},
		{name: "raised with each failure", change: func(q *bourse.Queue) { q.BumpOnRedelivery = true }, do: nack, want: old},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock := newClock()
			q := tailQueue()
			if row.change != nil {
				row.change(&q)
			}
			b := open(t, bourse.Options{Clock: clock}, q)
			publish := func(body string) {
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(body), GroupID: row.group}))
			}
			publish("a")
			publish("b")
			s := consume(t, b, "q", 1)
			d := next(t, s)
			require.NoError(t, b.Pause(ctx, "q"))
			require.NoError(t, row.do(b, clock, d))
			publish("c")
			advance(t, b, clock, time.Minute)
			require.NoError(t, s.Close())
			require.NoError(t, b.Resume(ctx, "q"))
			require.Equal(t, row.want, drain(t, b, "q"))
		})
	}
}

// A delay that the publisher chose is no retry: the message has its place from its arrival.
func TestSemanticsTailOfADelay(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, tailQueue())
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte("a"), Delay: time.Second}))
	send(t, b, "q", "b")
	advance(t, b, clock, time.Second)
	require.Equal(t, []string{"a", "b"}, drain(t, b, "q"))
}

// Messages that become due in one command are requeued in the order of their times, and new messages go behind them.
func TestSemanticsTailInOrder(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, tailQueue())
	s := consume(t, b, "q", 4)
	send(t, b, "q", "a", "b", "c", "d")
	for _, pause := range []time.Duration{3, 1, 2, 1} {
		require.NoError(t, next(t, s).NackAfter(pause*time.Second))
	}
	barrier(t, b, clock)
	require.NoError(t, s.Close())
	require.NoError(t, b.Pause(ctx, "q"))
	advance(t, b, clock, 3*time.Second)
	send(t, b, "q", "e")
	require.NoError(t, b.Resume(ctx, "q"))
	require.Equal(t, []string{"b", "d", "c", "a", "e"}, drain(t, b, "q"))
}

// tailed returns a broker in which message 1 has gone behind 2 and 3 twice, and its locators from before, in between and after.
func tailed(t *testing.T, clock *bourse.TestClock, change ...func(*bourse.Queue)) (b *bourse.Broker, seen []bourse.Locator) {
	b = open(t, bourse.Options{Clock: clock}, tailQueue(change...))
	look := func() {
		for _, m := range browsed(t, b, "q", bourse.BrowseOptions{}) {
			if m.Seq == 1 {
				require.Equal(t, "x", m.ID)
				seen = append(seen, m.Locator)
			}
		}
	}
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "x", Body: []byte("a"), TTL: time.Hour}))
	send(t, b, "q", "b", "c")
	for range 2 {
		look()
		for _, body := range drainOnce(t, b, clock) {
			require.Contains(t, []string{"a", "b", "c"}, body)
		}
	}
	look()
	require.Len(t, seen, 3)
	return b, append(seen, bourse.Locator{Queue: "q", Seq: 1})
}

// drainOnce fails message a and releases the others, and waits until a is back.
func drainOnce(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) (bodies []string) {
	s := consume(t, b, "q", 3)
	for range 3 {
		d := next(t, s)
		bodies = append(bodies, string(d.Body))
		if string(d.Body) == "a" {
			require.NoError(t, d.Nack())
		}
	}
	barrier(t, b, clock)
	require.NoError(t, s.Close())
	advance(t, b, clock, rest)
	return bodies
}

// A message keeps its sequence number, so a locator from any time finds it.
func TestSemanticsTailKeepsItsNumber(t *testing.T) {
	for i := range 4 {
		clock := newClock()
		b, seen := tailed(t, clock)
		l := seen[i]
		require.NoError(t, b.SetPriority(ctx, l, 1))
		require.NoError(t, b.Edit(ctx, l, func(m *bourse.Message) error {
			require.Equal(t, "x", m.ID)
			m.Body = []byte("edited")
			return nil
		}))
		m, err := b.Find(ctx, "q", "x")
		require.NoError(t, err)
		require.Equal(t, "edited", string(m.Body))
		require.EqualValues(t, 1, m.Seq)
		require.Equal(t, 1, m.Level)
		require.Equal(t, 2, m.Failures)
		var all []uint64
		for _, m := range browsed(t, b, "q", bourse.BrowseOptions{After: bourse.Locator{}}) {
			all = append(all, m.Seq)
		}
		require.Equal(t, []uint64{1, 2, 3}, all)
		require.NoError(t, b.Cancel(ctx, l))
		require.ErrorIs(t, b.Cancel(ctx, l), bourse.ErrNotFound)
		require.ErrorIs(t, b.Promote(ctx, seen[2]), bourse.ErrNotFound)
		for seq := uint64(4); seq < 9; seq++ { // what it stands at is no number of it or of others
			require.ErrorIs(t, b.Cancel(ctx, bourse.Locator{Queue: "q", Seq: seq}), bourse.ErrNotFound)
		}
		require.Equal(t, []string{"b", "c"}, drain(t, b, "q"))
	}
}

// Browse lists messages in delivery order, also across pages, and can resume after a message that was moved to the tail.
func TestSemanticsTailInBrowse(t *testing.T) {
	b, _ := tailed(t, newClock())
	var seqs []uint64
	var after bourse.Locator
	for {
		page := browsed(t, b, "q", bourse.BrowseOptions{Limit: 1, After: after})
		if len(page) == 0 {
			break
		}
		after = page[0].Locator
		seqs = append(seqs, after.Seq)
	}
	require.Equal(t, []uint64{2, 3, 1}, seqs)
}

// Dedup still remembers the ID of a message at the tail, and finds the message.
func TestSemanticsTailWithIDs(t *testing.T) {
	for name, dedup := range map[string]bourse.Dedup{
		"window":     {Window: time.Hour, OnDuplicate: bourse.ReplaceWaiting},
		"until done": {UntilDone: true, OnDuplicate: bourse.ReplaceWaiting},
	} {
		t.Run(name, func(t *testing.T) {
			clock := newClock()
			b, _ := tailed(t, clock, func(q *bourse.Queue) { q.Dedup = dedup })
			again := func(body string) {
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "x", Body: []byte(body)}))
			}
			again("ready")
			require.Equal(t, 3, stats(t, b, "q").Ready)
			s := consume(t, b, "q", 3)
			for range 2 {
				require.NoError(t, next(t, s).Ack())
			}
			d := next(t, s)
			require.Equal(t, "ready", string(d.Body))
			require.NoError(t, d.Nack())
			again("resting")
			require.Equal(t, 1, stats(t, b, "q").Delayed)
			advance(t, b, clock, time.Minute)
			d = next(t, s)
			require.Equal(t, "resting", string(d.Body))
			again("unacked")
			require.NoError(t, d.Ack())
			nothing(t, b, clock, s)
			again("done")
			barrier(t, b, clock)
			require.Equal(t, dedup.UntilDone, stats(t, b, "q").Unacked == 1)
			require.EqualValues(t, 3+bitOf(!dedup.UntilDone), stats(t, b, "q").Duplicates)
		})
	}
}

// After an Update to ReplaceWaiting, a duplicate finds a message that was moved to the tail before.
func TestSemanticsTailBeforeAnUpdate(t *testing.T) {
	ignoring := func(q *bourse.Queue) { q.Dedup = bourse.Dedup{Window: time.Hour} }
	b, _ := tailed(t, newClock(), ignoring)
	require.NoError(t, b.Update(ctx, tailQueue(func(q *bourse.Queue) {
		q.Dedup = bourse.Dedup{Window: time.Hour, OnDuplicate: bourse.ReplaceWaiting}
	})))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "x", Body: []byte("new")}))
	require.Equal(t, []string{"b", "c", "new"}, drain(t, b, "q"))
}

func bitOf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Arrival and TTL stay, and AckUpTo goes by tags.
func TestSemanticsTailKeepsItsTimes(t *testing.T) {
	clock := newClock()
	start := clock.Now()
	b, _ := tailed(t, clock)
	m, err := b.Find(ctx, "q", "x")
	require.NoError(t, err)
	require.True(t, m.EnqueuedAt.Equal(start))
	require.True(t, m.ExpiresAt.Equal(start.Add(time.Hour)))
	require.Equal(t, 2*rest, stats(t, b, "q").Levels[0].Oldest)
	s := consume(t, b, "q", 3)
	d := next(t, s)
	require.Equal(t, "b", string(d.Body))
	next(t, s)
	require.NoError(t, s.AckUpTo(0))
	require.NoError(t, s.Close())
	advance(t, b, clock, time.Hour)
	require.EqualValues(t, 1, stats(t, b, "q").Expired)
	require.EqualValues(t, 2, stats(t, b, "q").Acked)
}

// The position survives a restart and a crash. An Update applies from the next backoff on.
func TestSemanticsTailOverARestart(t *testing.T) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprint("crash ", crash), func(t *testing.T) {
			noLeaks(t)
			clock, fs := newClock(), new(storage.MemFS)
			start := func() *bourse.Broker {
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs), Clock: clock})
				require.NoError(t, err)
				return b
			}
			b := start()
			require.NoError(t, b.Declare(ctx, tailQueue()))
			send(t, b, "q", "a", "b", "c")
			take := func(want string) *bourse.Delivery {
				d, err := b.Get(ctx, "q")
				require.NoError(t, err)
				require.Equal(t, want, string(d.Body))
				return d
			}
			require.NoError(t, take("a").Nack())
			advance(t, b, clock, rest)
			require.NoError(t, take("b").Nack())
			barrier(t, b, clock)
			left := fs
			if crash {
				left = crashed(fs)
			}
			require.NoError(t, b.Close())
			fs = left
			b = start()
			advance(t, b, clock, rest)
			require.NoError(t, b.Update(ctx, tailQueue(func(q *bourse.Queue) { q.Retry.AtTail = false })))
			require.NoError(t, take("c").Nack())
			advance(t, b, clock, rest)
			require.Equal(t, []string{"c", "a", "b"}, drain(t, b, "q"))
			require.NoError(t, b.Close())
		})
	}
}

// Goal: a failed message becomes ready exactly when its backoff ends. Method: a test clock moves to one nanosecond before each instant, and
// then to that instant.

func TestSemanticsRetry(t *testing.T) {
	const s = time.Second
	nack := func(d *bourse.Delivery) error { return d.Nack() }
	for _, row := range []struct {
		name string
		q    bourse.Queue
		fail func(d *bourse.Delivery) error
		want []time.Duration // pauses after the failures, one after the other
	}{
		{"no policy", bourse.Queue{}, nack, []time.Duration{0, 0, 0}},
		{"constant", bourse.Queue{Retry: bourse.Backoff{Min: s}}, nack, []time.Duration{s, s, s}},
		{"doubles by default", bourse.Queue{Retry: bourse.Backoff{Min: s, Max: 5 * s}}, nack,
			[]time.Duration{s, 2 * s, 4 * s, 5 * s, 5 * s}},
		{"grows by its factor", bourse.Queue{Retry: bourse.Backoff{Min: 2 * s, Max: 10 * s, Factor: 1.5}}, nack,
			[]time.Duration{2 * s, 3 * s, 4500 * time.Millisecond, 6750 * time.Millisecond, 10 * s, 10 * s}},
		{"factor one", bourse.Queue{Retry: bourse.Backoff{Min: s, Max: 10 * s, Factor: 1}}, nack, []time.Duration{s, s, s}},
		{"a list, its last repeats", bourse.Queue{Retry: bourse.Backoff{Pauses: []time.Duration{5 * s, 0, 3 * s}}}, nack,
			[]time.Duration{5 * s, 0, 3 * s, 3 * s, 3 * s}},
		{"per call", bourse.Queue{Retry: bourse.Backoff{Min: s, Jitter: 1}}, func(d *bourse.Delivery) error { return d.NackAfter(7 * s) },
			[]time.Duration{7 * s, 7 * s}},
		{"per call, now and then", bourse.Queue{Retry: bourse.Backoff{Min: s, Max: 9 * s}}, func(d *bourse.Delivery) error {
			if d.Failures == 1 {
				return d.NackAfter(0)
			}
			return d.Nack()
		}, []time.Duration{s, 0, 4 * s}},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock := newClock()
			row.q.Name = "q"
			row.q.MaxRetries = bourse.NoLimit
			b := open(t, bourse.Options{Clock: clock}, row.q)
			send(t, b, "q", "a")
			c := consume(t, b, "q", 1)
			for i, pause := range row.want {
				d := next(t, c)
				require.Equal(t, i, d.Failures)
				require.NoError(t, row.fail(d))
				if pause > 0 {
					advance(t, b, clock, pause-1)
					nothing(t, b, clock, c)
					require.Equal(t, 1, stats(t, b, "q").Delayed)
					advance(t, b, clock, 1)
				}
			}
			next(t, c)
		})
	}
}

// A missed deadline causes a backoff as a nack does. A requeue without a failure causes none.
func TestSemanticsRetryByCause(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: time.Minute,
		Retry: bourse.Backoff{Pauses: []time.Duration{time.Hour}}})
	send(t, b, "q", "a")
	c := consume(t, b, "q", 1)
	require.NoError(t, next(t, c).Release(0))
	next(t, c)
	advance(t, b, clock, time.Minute)
	require.Equal(t, 1, stats(t, b, "q").Delayed)
	advance(t, b, clock, time.Hour-1)
	nothing(t, b, clock, c)
	advance(t, b, clock, 1)
	require.Equal(t, 1, next(t, c).Failures)
}

// Jitter spreads the retries of messages that failed together, each within its range, and equally in every broker with the same history.
func TestSemanticsRetryJitter(t *testing.T) {
	const n = 200
	run := func() (at [n]time.Duration) {
		clock := newClock()
		b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q",
			Retry: bourse.Backoff{Min: 10 * time.Second, Max: time.Minute, Jitter: 0.3}})
		for range n {
			send(t, b, "q", "a")
		}
		c := consume(t, b, "q", n)
		start := clock.Now()
		for range n {
			require.NoError(t, next(t, c).Nack())
		}
		barrier(t, b, clock)
		for i := range n {
			require.True(t, brokertest.Step(clock, start.Add(time.Minute)))
			barrier(t, b, clock)
			at[i] = clock.Now().Sub(start)
			require.NoError(t, next(t, c).Ack())
		}
		require.Zero(t, stats(t, b, "q").Delayed)
		return at
	}
	first := run()
	require.Equal(t, first, run())
	var sum time.Duration
	for i, d := range first {
		require.GreaterOrEqual(t, d, 7*time.Second)
		require.LessOrEqual(t, d, 13*time.Second)
		require.True(t, i == 0 || d > first[i-1], "two at once")
		sum += d
	}
	require.InDelta(t, 10, (sum / n).Seconds(), 0.5)
	require.Less(t, first[0], 8*time.Second)
	require.Greater(t, first[n-1], 12*time.Second)
}

// A message in backoff counts against no prefetch and no deadline, and its backoff continues across a restart.
func TestSemanticsRetryBacksOff(t *testing.T) {
	clock, dir := newClock(), t.TempDir()
	q := bourse.Queue{Name: "q", AckDeadline: time.Second, Retry: bourse.Backoff{Pauses: []time.Duration{time.Hour}}}
	b := open(t, bourse.Options{Clock: clock, Dir: dir}, q)
	send(t, b, "q", "a", "b")
	c := consume(t, b, "q", 1)
	require.NoError(t, next(t, c).Nack())
	require.NoError(t, next(t, c).AckSync(ctx))
	advance(t, b, clock, time.Minute)
	require.Zero(t, stats(t, b, "q").TimedOut)
	require.NoError(t, b.Close())
	brokertest.Step(clock, clock.Now().Add(30*time.Minute))
	b = open(t, bourse.Options{Clock: clock, Dir: dir}, q)
	advance(t, b, clock, 29*time.Minute-1)
	require.Equal(t, 1, stats(t, b, "q").Delayed)
	advance(t, b, clock, 1)
	require.Equal(t, []string{"a"}, drain(t, b, "q"))
}

// A handler's error uses the queue's backoff, and RetryAfter its own.
func TestSemanticsRetryOfAHandler(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q",
		Retry: bourse.Backoff{Pauses: []time.Duration{time.Minute, time.Hour}}})
	send(t, b, "q", "a")
	handled, worked := make(chan int), make(chan error, 1)
	stop, end := context.WithCancel(ctx)
	go func() {
		worked <- b.Work(stop, "q", func(_ context.Context, d *bourse.Delivery) error {
			handled <- d.Failures
			if d.Failures == 1 {
				return bourse.RetryAfter(errors.New("busy"), time.Second)
			}
			return errors.New("broken")
		}, bourse.WorkOptions{})
	}()
	for i, pause := range []time.Duration{time.Minute, time.Second, time.Hour} {
		require.Equal(t, i, <-handled)
		for stats(t, b, "q").Delayed == 0 {
			barrier(t, b, clock)
		}
		advance(t, b, clock, pause-1)
		require.Equal(t, 1, stats(t, b, "q").Delayed)
		advance(t, b, clock, 1)
	}
	require.Equal(t, 3, <-handled)
	end()
	require.NoError(t, <-worked)
}

// Goal: a poison job, which fails every time, occupies at most one handler, however it fails and however often it is retried. With 20
// handlers, the other jobs keep 95 % of their throughput and lose no retry. With a single handler, MaxRetries or a backoff frees it.
// Method: the broker and Work run in a bubble, where a handler takes exactly its time, so the result does not depend on the machine.
// BenchmarkPoison (make poison) covers the other case, in which the CPU is the bottleneck.

var errPoison = errors.New("poison")

// isPoison reports whether d is the job that fails.
func isPoison(d *bourse.Delivery) bool { return string(d.Body) == "poison" }

// poison fails in its way; the other jobs take job.
type poison func(ctx context.Context, job time.Duration) error

// poisons are the ways to fail every time.
var poisons = []struct {
	name  string
	queue bourse.Queue
	fail  poison
}{
	{"at once", bourse.Queue{}, func(context.Context, time.Duration) error {
		<-time.After(poisonJob / 50) // else no time ever passes in the bubble
		return errPoison
	}},
	{"as late as a job ends", bourse.Queue{}, func(_ context.Context, job time.Duration) error {
		<-time.After(job)
		return errPoison
	}},
	{"ten times as late", bourse.Queue{}, func(_ context.Context, job time.Duration) error {
		<-time.After(10 * job)
		return errPoison
	}},
	{"panic", bourse.Queue{}, func(_ context.Context, job time.Duration) error {
		<-time.After(job)
		panic(errPoison)
	}},
	{"RetryAfter at once", bourse.Queue{}, func(_ context.Context, job time.Duration) error {
		<-time.After(job)
		return bourse.RetryAfter(errPoison, 0)
	}},
	{"with a pause", bourse.Queue{Retry: bourse.Backoff{Min: 10 * time.Millisecond}}, func(_ context.Context, job time.Duration) error {
		<-time.After(job)
		return errPoison
	}},
	{"deadline", bourse.Queue{AckDeadline: 100 * time.Millisecond}, func(ctx context.Context, _ time.Duration) error {
		<-ctx.Done()
		return ctx.Err()
	}},
}

// poisoned returns how many other jobs finish in a given time beside a job that fails by fail, and how many of them had a failure.
func poisoned(t *testing.T, p place, queue bourse.Queue, length time.Duration, fail poison) (ended, failed int64) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(ctx, bourse.Options{})
		require.NoError(t, err)
		queue.Name = "q"
		require.NoError(t, b.Declare(ctx, queue))
		send(t, b, "q", "poison")
		ms := make([]bourse.Message, int(length/poisonJob)*p.places()+p.works*max(p.prefetch, 2*p.concurrency))
		for i := range ms {
			ms[i] = bourse.Message{RoutingKey: "q", Body: []byte("job")}
		}
		require.NoError(t, b.PublishBatch(ctx, ms))
		stop, end := context.WithTimeout(ctx, length+poisonJob/2)
		defer end()
		var ends, fails atomic.Int64
		worked := make(chan error, p.works)
		for range p.works {
			go func() { // ends with stop
				worked <- b.Work(stop, "q", func(ctx context.Context, d *bourse.Delivery) error {
					if isPoison(d) {
						return fail(ctx, poisonJob)
					}
					if d.Failures > 0 {
						fails.Add(1)
					}
					<-time.After(poisonJob)
					if stop.Err() == nil {
						ends.Add(1)
					}
					return nil
				}, bourse.WorkOptions{Concurrency: p.concurrency, Prefetch: p.prefetch})
			}()
		}
		for range p.works {
			require.NoError(t, <-worked)
		}
		require.NoError(t, b.Close())
		ended, failed = ends.Load(), fails.Load()
	})
	return ended, failed
}

// poisonJob is the run time of the other jobs.
const poisonJob = time.Millisecond

// place is where handlers run.
type place struct{ works, concurrency, prefetch int }

func (p place) places() int { return p.works * p.concurrency }

func TestPoisonTakesOneHandler(t *testing.T) {
	length := time.Duration(patience.Size(40, 100)) * poisonJob
	if testing.Short() || invariant.Costly { // which looks at all that waits after each command
		length = 40 * poisonJob
	}
	for _, p := range poisons {
		for _, c := range []place{
			{1, 20, 20}, {1, 20, 0}, {1, 20, 200}, {20, 1, 1}, {20, 1, 0}, {20, 1, 10}, {4, 5, 0},
			{1, 2, 2}, {1, 2, 0}, {2, 1, 1}, {2, 1, 0},
		} {
			t.Run(fmt.Sprintf("%s/%d of %d,prefetch=%d", p.name, c.works, c.concurrency, c.prefetch), func(t *testing.T) {
				queue := p.queue
				queue.MaxRetries = bourse.NoLimit
				each := int64(length / poisonJob)
				ended, failed := poisoned(t, c, queue, length, p.fail)
				t.Logf("%.3f of the other jobs", float64(ended)/float64(each)/float64(c.places()))
				require.Zero(t, failed, "the other jobs have failed")
				require.GreaterOrEqual(t, ended, each*int64(c.places()-1), "the poison takes more than one place")
			})
		}
	}
}

// With one handler and no prefetch, the poison job keeps the handler until it is dead or in backoff, since a requeued message precedes
// later ones. With prefetch, it waits behind the prefetched jobs.
func TestPoisonInTheOnlyHandler(t *testing.T) {
	const length = 400 * poisonJob
	slow := func(_ context.Context, job time.Duration) error {
		<-time.After(job)
		return errPoison
	}
	for name, c := range map[string]struct {
		prefetch int
		queue    bourse.Queue
		want     int64 // other jobs that end meanwhile
	}{
		"no limit, no pause": {1, bourse.Queue{MaxRetries: bourse.NoLimit}, 0},
		"no limit, a pause":  {1, bourse.Queue{MaxRetries: bourse.NoLimit, Retry: bourse.Backoff{Min: 9 * poisonJob}}, 360},
		"20 retries":         {1, bourse.Queue{}, 400 - 21},
		"a prefetch of 2":    {2, bourse.Queue{MaxRetries: bourse.NoLimit}, 200},
		"a prefetch of 10":   {10, bourse.Queue{MaxRetries: bourse.NoLimit}, 360},
	} {
		t.Run(name, func(t *testing.T) {
			ended, failed := poisoned(t, place{1, 1, c.prefetch}, c.queue, length, slow)
			require.Zero(t, failed, "the other jobs have failed")
			require.InDelta(t, c.want, ended, 2)
		})
	}
}

// Goal: a DeadLetter with only a RoutingKey sends dead letters to the queue of that name, and an empty DeadLetter keeps its old meaning.
// Method: a queue that an earlier release declared is updated from each form to the next. Each time, one message is dead-lettered by its
// consumer and one by its TTL, after a restart and after a crash.
func TestDeadLetterToAQueue(t *testing.T) {
	const gone = ""
	def := bourse.Queue{Name: "times", TTL: 24 * time.Hour} // as golden_test.go has it
	dir := t.TempDir()
	copyDir(t, filepath.Join(goldenDir, "closed"), dir)
	clock := newClock()
	b := open(t, bourse.Options{Dir: dir, Clock: clock})
	where := func(id string) (queue string) {
		for _, q := range b.Stats().Queues {
			if m, err := b.Find(ctx, q.Name, id); err == nil {
				require.Empty(t, queue, "it is in two queues")
				require.NotEmpty(t, m.Deaths, "%s in %s: %v", id, q.Name, m.State)
				queue = q.Name
			}
		}
		return queue
	}
	for i, step := range []struct {
		to                bourse.DeadLetter
		rejected, expired string
	}{
		{bourse.DeadLetter{}, bourse.ParkingQueue, gone},
		{bourse.DeadLetter{RoutingKey: "rest"}, "rest", "rest"},
		{bourse.DeadLetter{RoutingKey: "missing"}, bourse.ParkingQueue, bourse.ParkingQueue},
		{bourse.DeadLetter{RoutingKey: "times"}, "times", bourse.ParkingQueue}, // only who rejects can end a circle
		{bourse.DeadLetter{Exchange: "rest"}, "rest", "rest"},
		{bourse.DeadLetter{RoutingKey: bourse.ParkingQueue}, bourse.ParkingQueue, bourse.ParkingQueue},
		{bourse.DeadLetter{Discard: true}, gone, gone},
		{bourse.DeadLetter{}, bourse.ParkingQueue, gone},
	} {
		if i > 0 {
			def.DeadLetter = step.to
			var other *bourse.PreconditionError
			require.ErrorAs(t, b.Declare(ctx, def), &other)
			require.Contains(t, other.Fields[0].Field, "DeadLetter.")
			require.NoError(t, b.Update(ctx, def))
		}
		for _, crash := range []bool{false, true} {
			if crash { // the copy is what a killed process leaves
				killed := t.TempDir()
				copyDir(t, dir, killed)
				dir = killed
			}
			require.NoError(t, b.Close())
			b = open(t, bourse.Options{Dir: dir, Clock: clock}, def)
			_, err := b.Purge(ctx, "times")
			require.NoError(t, err)
			id := fmt.Sprint(i, crash)
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "times", ID: id + " rejected"}))
			require.NoError(t, mustGet(t, b, "times").Reject("no"))
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "times", ID: id + " expired", TTL: time.Second}))
			advance(t, b, clock, 2*time.Second)
			require.Equal(t, []string{step.rejected, step.expired}, []string{where(id + " rejected"), where(id + " expired")}, "%+v", step)
		}
	}
}
