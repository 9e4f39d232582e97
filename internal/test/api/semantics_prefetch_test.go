package api_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: only a delivery that Next has returned can miss its deadline. Prefetched messages are requeued after two thirds of the deadline, in
// order and without a failure, in every kind of queue. A consumer that is too slow for its prefetch causes no endless redeliveries. Method:
// a test clock that stops one nanosecond before the time and at it; and in a bubble, a backlog that takes a consumer many deadlines.

func TestSemanticsUntakenGoesBack(t *testing.T) {
	for name, c := range map[string]struct {
		queue     bourse.Queue
		transient bool
		auto      bool
	}{
		"durable":         {},
		"AutoAck":         {auto: true},
		"transient queue": {queue: bourse.Queue{Transient: true}},
		"overlay":         {transient: true},
	} {
		t.Run(name, func(t *testing.T) {
			clock := newClock()
			c.queue.Name = "q"
			c.queue.AckDeadline = 3 * time.Second
			c.queue.MaxRetries = bourse.NoRetry
			b := open(t, bourse.Options{Clock: clock}, c.queue)
			s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{AutoAck: c.auto})
			require.NoError(t, err)
			for _, body := range []string{"a", "b"} {
				require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: []byte(body), Transient: c.transient}))
			}
			require.Equal(t, "a", string(next(t, s).Body))
			advance(t, b, clock, 2*time.Second-1)
			require.Zero(t, stats(t, b, "q").Released)
			other := consume(t, b, "q", 1)
			advance(t, b, clock, 1)
			d := next(t, other)
			require.Equal(t, []any{"b", 2, 0}, []any{string(d.Body), d.Deliveries, d.Failures})
			require.NoError(t, d.Ack())
			nothing(t, b, clock, s)
			advance(t, b, clock, time.Second-1)
			require.Zero(t, stats(t, b, "q").Failed)
			advance(t, b, clock, 1)
			q := stats(t, b, "q")
			late := uint64(1) // what was taken
			if c.auto {
				late = 0
			}
			require.Equal(t, []uint64{1, late, late, late}, []uint64{q.Released, q.Failed, q.TimedOut, q.Dead})
			require.NoError(t, s.Close())
		})
	}
}

// A process that was stopped for longer than the deadline misses both times. Still, only the deliveries that Next has returned count as
// failed.
func TestSemanticsUntakenAfterAStop(t *testing.T) {
	inProcessOnly(t, "a server cannot know what its client has taken")
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: 3 * time.Second, MaxRetries: bourse.NoRetry})
	s := consume(t, b, "q", 0)
	send(t, b, "q", "a", "b", "c")
	require.Equal(t, "a", string(next(t, s).Body))
	brokertest.Jump(t, b, clock, time.Minute)
	q := stats(t, b, "q")
	require.Equal(t, []uint64{2, 1, 1}, []uint64{q.Released, q.Failed, q.Dead})
	for _, body := range []string{"b", "c"} {
		d := next(t, s)
		require.Equal(t, []any{body, 0}, []any{string(d.Body), d.Failures})
	}
}

// Each delivery keeps the ack deadline that applied when it was made.
func TestSemanticsUntakenAfterUpdate(t *testing.T) {
	clock := newClock()
	def := bourse.Queue{Name: "q", AckDeadline: 30 * time.Second}
	b := open(t, bourse.Options{Clock: clock}, def)
	consume(t, b, "q", 1)
	consume(t, b, "q", 1)
	send(t, b, "q", "long")
	barrier(t, b, clock)
	def.AckDeadline = 3 * time.Second
	require.NoError(t, b.Update(ctx, def))
	send(t, b, "q", "short")
	for _, step := range []struct {
		after    time.Duration
		released uint64
	}{{2*time.Second - 1, 0}, {1, 1}, {18*time.Second - 1, 9}, {1, 11}} { // the short one every two seconds, and then the long one
		advance(t, b, clock, step.after)
		require.Equal(t, step.released, stats(t, b, "q").Released)
	}
	require.Zero(t, stats(t, b, "q").Failed)
}

// A consumer with jobs of 5 ms has a backlog of 300 and a deadline of 200 ms. It gets each message once and in order. The number of
// requeues stays near the number of messages, because the queue reduces the prefetch.
func TestSemanticsSlowConsumerLosesNothing(t *testing.T) {
	const n = 300
	for _, prefetch := range []int{0, 10, bourse.MaxPrefetch} {
		t.Run(fmt.Sprint("prefetch=", prefetch), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true})
				require.NoError(t, err)
				require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 200 * time.Millisecond, MaxRetries: 2}))
				ms := make([]bourse.Message, n)
				for i := range ms {
					ms[i] = bourse.Message{RoutingKey: "q", Body: []byte(strconv.Itoa(i))}
				}
				require.NoError(t, b.PublishBatch(ctx, ms))
				s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: prefetch})
				require.NoError(t, err)
				for i := range n {
					d := next(t, s)
					require.Equal(t, strconv.Itoa(i), string(d.Body))
					require.Zero(t, d.Failures)
					<-time.After(5 * time.Millisecond)
					require.NoError(t, d.AckSync(ctx))
				}
				require.NoError(t, s.Close())
				q := stats(t, b, "q")
				t.Logf("%d went back", q.Released)
				require.Equal(t, []uint64{n, 0, 0}, []uint64{q.Acked, q.Failed, q.Dead})
				require.Less(t, q.Released, uint64(2*n))
				require.NoError(t, b.Close())
			})
		})
	}
}

// A consumer whose prefetched messages are requeued gets fewer at a time, down to one. It gets its full prefetch again once it has caught
// up.
func TestSemanticsPrefetchFollowsTheConsumer(t *testing.T) {
	inProcessOnly(t, "a client requeues its buffer, and keeps its prefetch")
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: 3 * time.Second, MaxRetries: bourse.NoRetry})
	for i := range 300 {
		send(t, b, "q", strconv.Itoa(i))
	}
	s := consume(t, b, "q", 0)
	for _, delivered := range []int{256, 128, 64, 32, 16, 8, 4, 2, 1, 1} {
		barrier(t, b, clock)
		require.Equal(t, delivered, stats(t, b, "q").Unacked)
		advance(t, b, clock, 2*time.Second)
	}
	require.Equal(t, "0", string(next(t, s).Body))
	nothing(t, b, clock, s)
	barrier(t, b, clock)
	require.Equal(t, 256, stats(t, b, "q").Unacked)
	require.Zero(t, stats(t, b, "q").Failed)
}

// A caller of Next that arrives during a slow requeue gets a message too, although the reduced prefetch is below the number of waiting
// callers.
func TestSemanticsWhoComesLateIsServed(t *testing.T) {
	const n = 4
	synctest.Test(t, func(t *testing.T) {
		fs := newHeldFS()
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q", AckDeadline: 3 * time.Second}))
		for i := range 2 * n {
			send(t, b, "q", strconv.Itoa(i))
		}
		s, err := b.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: n})
		require.NoError(t, err)
		fs.hold(true)
		brokertest.StallLog(b)
		<-time.After(2 * time.Second)
		synctest.Wait()
		got := make(chan *bourse.Delivery, n)
		for range n {
			go func() {
				if d, err := s.Next(ctx); err == nil {
					got <- d
				}
			}()
		}
		synctest.Wait()
		require.Empty(t, got)
		fs.hold(false)
		synctest.Wait()
		served := len(got)
		require.NoError(t, b.Close())
		require.Equal(t, n, served)
	})
}

// A timer is set only while prefetched messages wait, and ends with the subscription.
func TestSemanticsNoNeedlessPrefetchTimer(t *testing.T) {
	clock := newClock()
	b := open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q", AckDeadline: 3 * time.Second})
	s := consume(t, b, "q", 0)
	send(t, b, "q", "a")
	require.NoError(t, next(t, s).Ack())
	advance(t, b, clock, time.Minute)
	require.Zero(t, brokertest.Pending(clock))
	send(t, b, "q", "b")
	barrier(t, b, clock)
	require.NoError(t, s.Close())
	require.False(t, brokertest.Step(clock, clock.Now().Add(2*time.Second)), "a timer for a subscription that is closed")
	advance(t, b, clock, time.Minute)
	require.Zero(t, brokertest.Pending(clock))
	require.EqualValues(t, 1, stats(t, b, "q").Released)
}
