package api_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/patience"
	"github.com/boursemq/bourse/storage"
)

// Goal: a rate limit allows exactly the documented number of deliveries over all consumers, and only delays them. Method: an in-memory
// broker with a test clock. internal/machine tests the arithmetic, and has the rules command by command in testdata/scripts/rate*.txt.

// perSecond is a broker with one queue q of that rate.
func perSecond(t *testing.T, clock *bourse.TestClock, r bourse.Rate, change ...func(*bourse.Queue)) *bourse.Broker {
	q := bourse.Queue{Name: "q", Rate: r}
	for _, c := range change {
		c(&q)
	}
	return open(t, bourse.Options{Clock: clock}, q)
}

// handedOut is how many deliveries the queue has made.
func handedOut(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) int {
	barrier(t, b, clock)
	return int(stats(t, b, "q").Delivered)
}

// Every kind of delivery counts against the rate, and is limited by it.
func TestSemanticsRateCounts(t *testing.T) {
	fill := func(t *testing.T, b *bourse.Broker, n int) {
		for i := range n {
			send(t, b, "q", fmt.Sprint(i))
		}
	}
	one := bourse.Rate{Deliveries: 1, Burst: 2}
	for name, run := range map[string]func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock){
		"one subscription": func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) { consume(t, b, "q", 50); fill(t, b, 9) },
		"several subscriptions": func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
			fill(t, b, 9)
			consume(t, b, "q", 2)
			consume(t, b, "q", 2)
			consume(t, b, "q", 2)
		},
		"get": func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
			fill(t, b, 9)
			consume(t, b, "q", 1)
			_, err := b.Get(ctx, "q")
			require.NoError(t, err)
			_, err = b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrHeldBack)
		},
		"redelivery": func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
			s := consume(t, b, "q", 1)
			fill(t, b, 1)
			require.NoError(t, next(t, s).Nack())
			require.NoError(t, next(t, s).Release(0))
			nothing(t, b, clock, s)
			require.Equal(t, 1, stats(t, b, "q").Ready)
		},
		"auto ack": func(t *testing.T, b *bourse.Broker, _ *bourse.TestClock) {
			fill(t, b, 9)
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1, AutoAck: true})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Close()) })
			next(t, s)
			next(t, s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			clock := newClock()
			b := perSecond(t, clock, one)
			run(t, b, clock)
			require.Equal(t, 2, handedOut(t, b, clock))
			until := clock.Now().Add(time.Second)
			require.True(t, stats(t, b, "q").HeldUntil.Equal(until))
			advance(t, b, clock, time.Second-1)
			require.Equal(t, 2, handedOut(t, b, clock))
			if name == "get" {
				_, err := b.Get(ctx, "q")
				require.ErrorIs(t, err, bourse.ErrHeldBack)
			}
			advance(t, b, clock, 1)
			if name == "get" {
				require.Zero(t, stats(t, b, "q").HeldUntil)
				_, err := b.Get(ctx, "q")
				require.NoError(t, err)
			}
			require.Equal(t, 3, handedOut(t, b, clock))
			require.True(t, stats(t, b, "q").HeldUntil.Equal(until.Add(time.Second)))
		})
	}
}

// A rate changes neither the order nor the consumer of deliveries. Backoffs, deadlines and TTLs keep running.
func TestSemanticsRateOnlyHoldsBack(t *testing.T) {
	single := bourse.Rate{Deliveries: 1, Burst: 1}
	bodies := func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, n int) (got []string) {
		s := consume(t, b, "q", 1)
		for range n {
			d := next(t, s)
			got = append(got, string(d.Body))
			require.NoError(t, d.Ack())
			barrier(t, b, clock)
			advance(t, b, clock, time.Second)
		}
		return got
	}
	t.Run("priority and fairness", func(t *testing.T) {
		clock := newClock()
		b := perSecond(t, clock, single, func(q *bourse.Queue) {
			q.Priorities = 3
			q.Fairness.LowerOneIn = 3
		})
		for _, p := range []uint8{0, 0, 1, 2, 2, 2} {
			publishAt(t, b, "q", fmt.Sprint(p), p)
		}
		require.Equal(t, []string{"2", "2", "1", "2", "0", "0"}, bodies(t, b, clock, 6))
	})
	t.Run("groups", func(t *testing.T) {
		clock := newClock()
		b := perSecond(t, clock, single)
		for _, m := range []string{"a1", "a2", "b1", "a3"} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(m), GroupID: m[:1]}))
		}
		require.Equal(t, []string{"a1", "b1", "a2", "a3"}, bodies(t, b, clock, 4))
	})
	t.Run("consumer priority", func(t *testing.T) {
		clock := newClock()
		b := perSecond(t, clock, single)
		low := consume(t, b, "q", 5)
		send(t, b, "q", "first", "second")
		next(t, low)
		high, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 5, Priority: 1})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, high.Close()) })
		advance(t, b, clock, time.Second)
		nothing(t, b, clock, low)
		require.Equal(t, "second", string(next(t, high).Body))
	})
	t.Run("pause", func(t *testing.T) {
		clock := newClock()
		b := perSecond(t, clock, single)
		s := consume(t, b, "q", 5)
		send(t, b, "q", "first", "second")
		next(t, s)
		require.NoError(t, b.Pause(ctx, "q"))
		advance(t, b, clock, 10*time.Minute)
		nothing(t, b, clock, s)
		send(t, b, "q", "third")
		require.NoError(t, b.Resume(ctx, "q"))
		require.Equal(t, "second", string(next(t, s).Body))
		nothing(t, b, clock, s) // ten minutes are no more than Burst
		advance(t, b, clock, time.Second)
		require.Equal(t, "third", string(next(t, s).Body))
	})
	t.Run("expiry", func(t *testing.T) {
		clock := newClock()
		b := perSecond(t, clock, single)
		s := consume(t, b, "q", 5)
		for _, ttl := range []time.Duration{bourse.NoWait, bourse.NoWait, time.Second - 1, time.Second} {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", TTL: ttl}))
		}
		next(t, s)
		require.EqualValues(t, 1, stats(t, b, "q").Expired, "one that may not wait")
		advance(t, b, clock, time.Second)
		require.EqualValues(t, 3, stats(t, b, "q").Expired, "due and allowed at one instant is too late")
		nothing(t, b, clock, s)
	})
	t.Run("deadline", func(t *testing.T) {
		clock := newClock()
		hourly := bourse.Rate{Deliveries: 1, Per: time.Hour, Burst: 1}
		b := perSecond(t, clock, hourly, func(q *bourse.Queue) { q.AckDeadline = time.Minute })
		s := consume(t, b, "q", 5)
		send(t, b, "q", "m")
		d := next(t, s)
		advance(t, b, clock, time.Minute)
		require.EqualValues(t, 1, stats(t, b, "q").TimedOut)
		require.ErrorIs(t, d.Ack(), bourse.ErrStaleDelivery)
		nothing(t, b, clock, s)
		advance(t, b, clock, 59*time.Minute)
		require.Equal(t, 2, next(t, s).Deliveries)
	})
}

// A queue without messages or without consumers sets no timer for its rate.
func TestSemanticsRateWakesNobody(t *testing.T) {
	clock := newClock()
	b := perSecond(t, clock, bourse.Rate{Deliveries: 1, Burst: 1})
	send(t, b, "q", "a", "b")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))
	advance(t, b, clock, 31*time.Minute) // the deadline of the delivery that has ended
	require.Zero(t, brokertest.Pending(clock), "one is ready, but nobody is there")
	s := consume(t, b, "q", 1)
	d = next(t, s)
	require.NoError(t, d.AckSync(ctx))
	advance(t, b, clock, 31*time.Minute)
	require.Zero(t, brokertest.Pending(clock), "a consumer is there, and nothing is ready")
	require.Zero(t, stats(t, b, "q").HeldUntil)
}

// Per defaults to one second, and Burst to Deliveries.
func TestSemanticsRateDefaults(t *testing.T) {
	clock := newClock()
	b := perSecond(t, clock, bourse.Rate{Deliveries: 3})
	send(t, b, "q", "1", "2", "3", "4", "5", "6", "7", "8")
	consume(t, b, "q", 50)
	require.Equal(t, 3, handedOut(t, b, clock))
	advance(t, b, clock, time.Second)
	require.Equal(t, 6, handedOut(t, b, clock))
}

// The tokens survive a restart and a crash. Setting the wall clock back in between adds none.
func TestSemanticsRateOverARestart(t *testing.T) {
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
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Rate: bourse.Rate{Deliveries: 1, Per: 10 * time.Second, Burst: 2}}))
			send(t, b, "q", "1", "2", "3", "4")
			begin := clock.Now()
			takeOne(t, b, "q")
			takeOne(t, b, "q")
			barrier(t, b, clock)
			for i, at := range []time.Duration{0, -time.Hour, 10*time.Second - 1, 10 * time.Second} {
				left := fs
				if crash {
					left = crashed(fs)
				}
				require.NoError(t, b.Close())
				fs = left
				clock = newClock()
				brokertest.Step(clock, begin.Add(at))
				b = start()
				d, err := b.Get(ctx, "q")
				if i < 3 {
					require.ErrorIs(t, err, bourse.ErrHeldBack, "at %v", at)
					require.True(t, stats(t, b, "q").HeldUntil.Equal(begin.Add(10*time.Second)))
					continue
				}
				require.NoError(t, err)
				require.Equal(t, "3", string(d.Body))
			}
			require.NoError(t, b.Close())
		})
	}
}

// A changed rate keeps the whole tokens that were left. A rate that is newly set starts with a full bucket.
func TestSemanticsRateUpdate(t *testing.T) {
	clock := newClock()
	q := bourse.Queue{Name: "q"}
	b := open(t, bourse.Options{Clock: clock}, q)
	send(t, b, "q", make([]string, 60)...)
	// left returns the number of deliveries that are allowed at once.
	left := func() (n int) {
		for ; ; n++ {
			d, err := b.Get(ctx, "q")
			if err != nil {
				require.ErrorIs(t, err, bourse.ErrHeldBack)
				return n
			}
			require.NoError(t, d.Ack())
		}
	}
	change := func(r bourse.Rate) {
		q.Rate = r
		require.NoError(t, b.Update(ctx, q))
	}
	change(bourse.Rate{Deliveries: 5, Per: time.Second})
	require.Equal(t, 5, left(), "new, so full")
	advance(t, b, clock, 500*time.Millisecond) // two and a half
	change(bourse.Rate{Deliveries: 1, Per: time.Minute, Burst: 9})
	require.Equal(t, 2, left())
	advance(t, b, clock, time.Minute-1)
	require.Zero(t, left(), "the half is gone")
	change(bourse.Rate{Deliveries: 1, Per: time.Second, Burst: 9})
	require.Zero(t, left())
	advance(t, b, clock, 7*time.Second)
	q.MaxMessages = 100
	require.NoError(t, b.Update(ctx, q), "another field")
	change(bourse.Rate{Deliveries: 1, Per: time.Second, Burst: 3})
	require.Equal(t, 3, left(), "seven do not fit")
	change(bourse.Rate{})
	require.Zero(t, stats(t, b, "q").HeldUntil)
	for range 10 {
		takeOne(t, b, "q")
	}
	change(bourse.Rate{Deliveries: 2, Per: time.Hour})
	require.Equal(t, 2, left())

	// A waiting consumer is served when the new rate allows it.
	s := consume(t, b, "q", 1)
	nothing(t, b, clock, s)
	change(bourse.Rate{Deliveries: 1})
	advance(t, b, clock, time.Second)
	next(t, s)
}

// Goal: check which message of a priority queue is next, including the guarantees of Fairness: the share of the lower levels, and the
// longest wait. Method: an in-memory broker with a test clock, and a queue that is kept full.
// internal/machine/testdata/scripts/fairness-*.txt and bump*.txt have the same rules command by command.

// publishAt publishes one message of a priority.
func publishAt(t testing.TB, b *bourse.Broker, queue, body string, priority uint8) {
	t.Helper()
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, Body: []byte(body), Priority: priority}))
}

// takeOne gets and acks the next message.
func takeOne(t testing.TB, b *bourse.Broker, queue string) *bourse.Delivery {
	t.Helper()
	d, err := b.Get(ctx, queue)
	require.NoError(t, err)
	require.NoError(t, d.Ack())
	return d
}

// Of any LowerOneIn deliveries exactly one goes to a lower level while one waits, across a restart too.
func TestSemanticsLowerShare(t *testing.T) {
	for _, n := range []int{2, 3, 10} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			noLeaks(t)
			fs := new(storage.MemFS)
			b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", Priorities: 3, Fairness: bourse.Fairness{LowerOneIn: n}}))
			for i := range 60 {
				publishAt(t, b, "q", fmt.Sprint("low", i), 0)
				publishAt(t, b, "q", fmt.Sprint("high", i), 2)
			}
			low, high := 0, 0
			for i := 1; i <= 60; i++ {
				if i%7 == 0 {
					require.NoError(t, b.Close())
					b, err = bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
					require.NoError(t, err)
				}
				want := fmt.Sprint("high", high)
				if i%n == 0 {
					want = fmt.Sprint("low", low)
					low++
				} else {
					high++
				}
				require.Equal(t, want, string(takeOne(t, b, "q").Body), "delivery %d", i)
			}
			require.NoError(t, b.Close())
		})
	}
}

// With aging, a message waits at most (highest-level)*Aging, plus the time for older messages. Here one message per period arrives at the
// highest level and one is delivered, so without aging the lower levels would starve.
func TestSemanticsAgingLongestWait(t *testing.T) {
	const period = 100 * time.Millisecond
	for _, levels := range []int{2, 5, 70} {
		for _, lowerOneIn := range []int{0, 4} {
			t.Run(fmt.Sprint(levels, lowerOneIn), func(t *testing.T) {
				aging := 2 * time.Second / time.Duration(levels)
				clock := newClock()
				b := open(t, bourse.Options{Clock: clock}, bourse.Queue{
					Name: "q", Priorities: levels, Fairness: bourse.Fairness{Aging: aging, LowerOneIn: lowerOneIn},
				})
				backlog := 0
				for level := range levels { // the lowest first, so that nothing but age helps it
					publishAt(t, b, "q", "old", uint8(level))
					backlog++
				}
				start, waiting := clock.Now(), backlog
				for i := 0; waiting > 0; i++ {
					require.Less(t, i, 1000, "%d still wait", waiting)
					publishAt(t, b, "q", "new", uint8(levels-1))
					d := takeOne(t, b, "q")
					if string(d.Body) == "old" {
						waiting--
						raise := time.Duration(levels-1-int(d.Priority)) * aging
						most := raise + time.Duration(backlog)*period
						if lowerOneIn > 0 { // one of four of those before it is another
							most = raise + time.Duration(backlog)*period*4/3
						}
						require.LessOrEqual(t, clock.Now().Sub(start), most, "level %d", d.Priority)
					}
					brokertest.Step(clock, clock.Now().Add(period))
				}
			})
		}
	}
}

// Strict priority is the default: a lower level waits as long as there is anything above it.
func TestSemanticsStrictPriority(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Priorities: 2})
	publishAt(t, b, "q", "low", 0)
	for range 50 {
		brokertest.Step(clock, clock.Now().Add(time.Hour))
		publishAt(t, b, "q", "high", 1)
		require.Equal(t, "high", string(takeOne(t, b, "q").Body))
	}
	require.Equal(t, "low", string(takeOne(t, b, "q").Body))
}

// A failure raises the level of the message in this queue, not its priority.
func TestSemanticsBump(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Priorities: 3, BumpOnRedelivery: true})
	s := consume(t, b, "q", 1)
	publishAt(t, b, "q", "failing", 0)
	d := next(t, s)
	for range 3 { // the third finds it at the highest level already
		publishAt(t, b, "q", "other", 1)
		require.NoError(t, d.Nack())
		d = next(t, s)
		require.Equal(t, "failing", string(d.Body), "raised above, or older than the others")
		require.Zero(t, d.Priority)
	}
	publishAt(t, b, "q", "top", 2)
	require.NoError(t, d.Release(0))
	require.Equal(t, "failing", string(next(t, s).Body))
}

func TestSemanticsLevelStats(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Priorities: 3}, bourse.Queue{Name: "flat"})
	require.Equal(t, []bourse.LevelStats{{}, {}, {}}, stats(t, b, "q").Levels)
	require.Nil(t, stats(t, b, "flat").Levels)
	for i, level := range []uint8{0, 2, 0, 9} {
		publishAt(t, b, "q", fmt.Sprint(i), level)
		brokertest.Step(clock, clock.Now().Add(time.Second))
	}
	require.Equal(t, []bourse.LevelStats{{2, 4 * time.Second}, {}, {2, 3 * time.Second}}, stats(t, b, "q").Levels)
	s := consume(t, b, "q", 1)
	d := next(t, s)
	require.Equal(t, []bourse.LevelStats{{2, 4 * time.Second}, {}, {1, time.Second}}, stats(t, b, "q").Levels)
	require.NoError(t, d.Release(time.Minute))
	require.NoError(t, next(t, s).Ack())
	require.NoError(t, next(t, s).Ack())
	barrier(t, b, clock)
	require.Equal(t, []bourse.LevelStats{{}, {}, {}}, stats(t, b, "q").Levels, "the last is unacked, one is delayed")
	advance(t, b, clock, time.Minute)
	require.Equal(t, []bourse.LevelStats{{}, {}, {1, time.Minute + 3*time.Second}}, stats(t, b, "q").Levels, "since it arrived")
	require.Equal(t, time.Minute+3*time.Second, stats(t, b, "q").Oldest)
	_, err := b.Purge(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, []bourse.LevelStats{{}, {}, {}}, stats(t, b, "q").Levels)
}

// Oldest is the age of the next message, whichever level is served.
func TestSemanticsOldestIsOfTheNext(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", Priorities: 2, Fairness: bourse.Fairness{Aging: time.Minute}})
	publishAt(t, b, "q", "low", 0)
	brokertest.Step(clock, clock.Now().Add(30*time.Second))
	publishAt(t, b, "q", "high", 1)
	require.Zero(t, stats(t, b, "q").Oldest)
	advance(t, b, clock, 30*time.Second)
	require.Equal(t, time.Minute, stats(t, b, "q").Oldest)
}

// Goal: whatever happens to its messages, each message group has one unacked message at a time, keeps its order, and blocks no other group.
// Method: a row for each way in which a delivery ends, with what the group may do next; and a publisher that floods one group.

// sendGroup publishes bodies to q; the group is what precedes the digit, "-" is none.
func sendGroup(t require.TestingT, b *bourse.Broker, bodies ...string) {
	for _, body := range bodies {
		group := strings.TrimRight(body, "0123456789")
		if group == "-" {
			group = ""
		}
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", GroupID: group, Body: []byte(body)}))
	}
}

// bodies returns the bodies of the next deliveries of s.
func nexts(t require.TestingT, s *bourse.Subscription, n int) (ds []*bourse.Delivery, bodies []string) {
	for range n {
		d := next(t, s)
		ds = append(ds, d)
		bodies = append(bodies, string(d.Body))
	}
	return ds, bodies
}

func TestSemanticsGroups(t *testing.T) {
	for _, row := range []struct {
		name string
		q    bourse.Queue
		do   func(b *bourse.Broker, d *bourse.Delivery) error // with a1, while a2 and a3 wait
		then string                                           // what comes, at once
		rest time.Duration                                    // then so much later
		at   string                                           // comes this
	}{
		{name: "ack", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Ack() }, then: "a2"},
		{name: "ack for certain", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.AckSync(ctx) }, then: "a2"},
		{name: "nack", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Nack() }, then: "a1"},
		{name: "nack with a pause", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.NackAfter(time.Second) },
			rest: time.Second, at: "a1"},
		{name: "nack with a policy", q: bourse.Queue{Retry: bourse.Backoff{Min: time.Minute}},
			do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Nack() }, rest: time.Minute, at: "a1"},
		{name: "the last failure", q: bourse.Queue{MaxRetries: bourse.NoRetry},
			do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Nack() }, then: "a2"},
		{name: "reject", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Reject("no") }, then: "a2"},
		{name: "reject, discarded", q: bourse.Queue{DeadLetter: bourse.DeadLetter{Discard: true}},
			do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Reject("no") }, then: "a2"},
		{name: "release", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Release(0) }, then: "a1"},
		{name: "release for later", do: func(_ *bourse.Broker, d *bourse.Delivery) error { return d.Release(time.Hour) },
			rest: time.Hour, at: "a1"},
		{name: "a missed deadline", q: bourse.Queue{AckDeadline: time.Minute},
			do: func(*bourse.Broker, *bourse.Delivery) error { return nil }, rest: time.Minute, at: "a1"},
		{name: "a missed deadline with a policy", q: bourse.Queue{AckDeadline: time.Minute, Retry: bourse.Backoff{Min: time.Hour}},
			do: func(*bourse.Broker, *bourse.Delivery) error { return nil }, rest: time.Minute + time.Hour, at: "a1"},
		{name: "purge", do: func(b *bourse.Broker, d *bourse.Delivery) error {
			_, err := b.Purge(ctx, "q")
			return errors.Join(err, d.Release(0))
		}, then: "a1"},
		{name: "purge while it rests", do: func(b *bourse.Broker, d *bourse.Delivery) error {
			err := d.Release(time.Hour)
			_, purge := b.Purge(ctx, "q")
			sendGroup(t, b, "a9")
			return errors.Join(err, purge)
		}, then: "a9"},
		{name: "waiting ones expire, not the one unacked", q: bourse.Queue{TTL: time.Minute, AckDeadline: time.Hour},
			do: func(*bourse.Broker, *bourse.Delivery) error { return nil }, rest: time.Hour},
	} {
		t.Run(row.name, func(t *testing.T) {
			clock := newClock()
			row.q.Name = "q"
			b := open(t, bourse.Options{Clock: clock}, row.q)
			sendGroup(t, b, "a1", "a2", "a3")
			s := consume(t, b, "q", 10)
			d := next(t, s)
			require.Equal(t, "a1 a", string(d.Body)+" "+d.GroupID)
			nothing(t, b, clock, s)
			_, err := b.Get(ctx, "q")
			require.ErrorIs(t, err, bourse.ErrEmpty, "the others are held")
			require.NoError(t, row.do(b, d))
			if row.then != "" {
				require.Equal(t, row.then, string(next(t, s).Body))
			}
			nothing(t, b, clock, s)
			if row.rest == 0 {
				return
			}
			advance(t, b, clock, row.rest-1)
			nothing(t, b, clock, s)
			sendGroup(t, b, "b1", "-1")
			other, bodies := nexts(t, s, 2)
			require.Equal(t, []string{"b1", "-1"}, bodies, "others pass")
			for _, d := range other {
				require.NoError(t, d.AckSync(ctx))
			}
			advance(t, b, clock, 1)
			if row.at != "" {
				require.Equal(t, row.at, string(next(t, s).Body))
			}
			nothing(t, b, clock, s)
		})
	}
}

// A group with a large backlog does not starve the others: consecutive deliveries are of different groups.
func TestSemanticsGroupsTakeTurns(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for range 500 {
		sendGroup(t, b, "flood0")
	}
	sendGroup(t, b, "a1", "a2", "b1", "-1", "-2", "a3")
	s := consume(t, b, "q", 1)
	var got []string
	for range 9 {
		d := next(t, s)
		got = append(got, string(d.Body))
		require.NoError(t, d.Ack())
	}
	require.Equal(t, []string{"-1", "flood0", "a1", "b1", "-2", "flood0", "a2", "flood0", "a3"}, got)
}

// Within a group the order of arrival comes before priorities; the group stands at the level of its first message.
func TestSemanticsGroupsAndPriorities(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Priorities: 10})
	for _, m := range []struct {
		body, group string
		priority    uint8
	}{{"a1", "a", 1}, {"a2", "a", 9}, {"b1", "b", 5}, {"b2", "b", 0}, {"x", "", 3}} {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", GroupID: m.group, Priority: m.priority, Body: []byte(m.body)}))
	}
	require.Equal(t, []string{"b1", "x", "a1", "a2", "b2"}, drain(t, b, "q"))
}

// With GroupConcurrency above 1, messages still start in order, and a message in backoff counts against the limit.
func TestSemanticsGroupConcurrency(t *testing.T) {
	for _, row := range []struct {
		concurrency int
		first       []string
	}{
		{2, []string{"a1", "a2"}},
		{3, []string{"a1", "a2", "a3"}},
		{bourse.NoLimit, []string{"a1", "a2", "a3", "a4", "a5"}},
	} {
		clock := newClock()
		b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", GroupConcurrency: row.concurrency})
		sendGroup(t, b, "a1", "a2", "a3", "a4", "a5")
		s := consume(t, b, "q", 10)
		ds, bodies := nexts(t, s, len(row.first))
		require.Equal(t, row.first, bodies)
		nothing(t, b, clock, s)
		require.NoError(t, ds[0].NackAfter(time.Minute))
		nothing(t, b, clock, s)
		if row.concurrency != bourse.NoLimit {
			require.NoError(t, ds[1].Ack())
			require.Equal(t, []string{"a3", "a4"}[row.concurrency-2], string(next(t, s).Body))
			nothing(t, b, clock, s)
		}
	}
}

// A message that its publisher delayed does not block its group, and takes its position once it is ready.
func TestSemanticsGroupsDelayed(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", GroupID: "a", Delay: time.Minute, Body: []byte("a0")}))
	sendGroup(t, b, "a1", "a2", "a3")
	s := consume(t, b, "q", 10)
	d := next(t, s)
	require.Equal(t, "a1", string(d.Body))
	advance(t, b, clock, time.Minute)
	nothing(t, b, clock, s)
	require.NoError(t, d.Ack())
	require.Equal(t, "a0", string(next(t, s).Body))
}

// A dead letter keeps its group, which orders it in the dead-letter queue.
func TestSemanticsGroupsOfTheDead(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	sendGroup(t, b, "a1", "a2", "b1")
	s := consume(t, b, "q", 10)
	for range 3 {
		require.NoError(t, next(t, s).Reject("no"))
	}
	parked := consume(t, b, bourse.ParkingQueue, 10)
	ds, bodies := nexts(t, parked, 2)
	require.ElementsMatch(t, []string{"a1", "b1"}, bodies)
	for _, d := range ds {
		require.Equal(t, string(d.Body[0]), d.GroupID)
	}
	patience.Until(t, func() bool { return stats(t, b, bourse.ParkingQueue).Ready == 1 })
	nothing(t, b, clock, parked)
	for _, d := range ds {
		require.NoError(t, d.Ack())
	}
	require.Equal(t, "a2", string(next(t, parked).Body))
}

// A restart keeps the order within groups, their rotation, and what blocks them.
func TestSemanticsGroupsRestart(t *testing.T) {
	clock, dir := newClock(), t.TempDir()
	b := open(t, bourse.Options{Clock: clock, Dir: dir}, bourse.Queue{Name: "q"})
	sendGroup(t, b, "a1", "a2", "b1", "b2")
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, "a1", string(d.Body))
	require.NoError(t, d.Release(time.Minute))
	d, err = b.Get(ctx, "q")
	require.NoError(t, err)
	require.Equal(t, "b1", string(d.Body))
	require.NoError(t, b.Close())

	b = open(t, bourse.Options{Clock: clock, Dir: dir})
	s := consume(t, b, "q", 10)
	d = next(t, s)
	require.Equal(t, "b1 2", string(d.Body)+" "+string(rune('0'+d.Deliveries)))
	nothing(t, b, clock, s)
	advance(t, b, clock, time.Minute)
	require.Equal(t, "a1", string(next(t, s).Body))
	nothing(t, b, clock, s)
}
