package api_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: dead letters that cannot reach a target are parked, dropped or kept as documented, also across a restart. Method: brokers on a file
// system in memory, which are closed or killed.

func awaitQueue(t *testing.T, b *bourse.Broker, clock *bourse.TestClock, queue string, ok func(bourse.QueueStats) bool) {
	t.Helper()
	testenv.Until(t, func() bool {
		clock.Advance(10 * time.Millisecond)
		return ok(brokertest.Stats(t, b, queue))
	}, "the state of "+queue)
}

// afterRestarts runs before on a broker, and then after on its data: once after a crash, and once after Close.
func afterRestarts(t *testing.T, before, after func(*testing.T, *bourse.Broker, *bourse.TestClock)) {
	for _, crash := range []bool{true, false} {
		t.Run(fmt.Sprint("crash=", crash), func(t *testing.T) {
			fs, clock := new(storage.MemFS), bourse.NewTestClock(time.Now())
			b := open(t, bourse.Options{Engine: brokertest.OnFS(t, fs), Clock: clock})
			before(t, b, clock)
			left := fs
			if crash {
				left = brokertest.Crashed(fs)
			}
			require.NoError(t, b.Close())
			after(t, open(t, bourse.Options{Engine: brokertest.OnFS(t, left), Clock: clock}), clock)
		})
	}
}

func TestSiblingOfAFullQueueGetsOneCopy(t *testing.T) {
	all := []string{"1", "2", "3", "4", "5"}
	afterRestarts(t, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
		require.NoError(t, b.Declare(t.Context(), bourse.Exchange{Name: "x", Kind: bourse.Fanout},
			bourse.Queue{Name: "retry", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: "x"}},
			bourse.Queue{Name: "work"}, bourse.Binding{Exchange: "x", Queue: "work"},
			bourse.Queue{Name: "audit", MaxMessages: 2}, bourse.Binding{Exchange: "x", Queue: "audit"},
			bourse.Queue{Name: "live", MaxMessages: 1, Transient: true}, bourse.Binding{Exchange: "x", Queue: "live"}))
		brokertest.Send(t, b, "retry", all...)
		awaitQueue(t, b, clock, "work", func(s bourse.QueueStats) bool { return s.Ready == len(all) })
		require.Equal(t, all, brokertest.Drain(t, b, "work"))
	}, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
		var audited []string
		awaitQueue(t, b, clock, "retry", func(s bourse.QueueStats) bool {
			audited = append(audited, brokertest.Drain(t, b, "audit")...)
			return s.Dying == 0 && len(audited) >= len(all)
		})
		require.ElementsMatch(t, all, audited)
		require.EqualValues(t, len(all), brokertest.Stats(t, b, "work").Enqueued)
	})
}

func TestParkingQueueWithLimitAndTTL(t *testing.T) {
	bounded := bourse.Queue{Name: bourse.ParkingQueue, MaxMessages: 2, Overflow: bourse.DropHead, TTL: 24 * time.Hour}
	afterRestarts(t, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q", TTL: bourse.NoWait, DeadLetter: bourse.DeadLetter{Exchange: "x"}}))
		require.ErrorIs(t, b.Declare(t.Context(), bounded), bourse.ErrInvalid)
		require.ErrorContains(t, b.Update(t.Context(), bourse.Queue{Name: bourse.ParkingQueue, MaxRetries: 3}), "Queue.MaxRetries")
		require.NoError(t, b.Update(t.Context(), bounded))
		brokertest.Send(t, b, "q", "1", "2", "3")
		awaitQueue(t, b, clock, bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Discarded == 1 })
	}, func(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
		q, _ := inspect.Queue(t, b, bourse.ParkingQueue)
		require.Equal(t, bourse.NoLimit, q.MaxRetries)
		brokertest.Send(t, b, "q", "4")
		awaitQueue(t, b, clock, bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Evicted == 2 && s.Ready == 2 })
		clock.Advance(bounded.TTL)
		awaitQueue(t, b, clock, bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Expired == 2 && s.Ready == 0 })

		require.NoError(t, b.Update(t.Context(), bourse.Queue{Name: bourse.ParkingQueue, MaxMessages: 1}))
		brokertest.Send(t, b, "q", "5", "6")
		awaitQueue(t, b, clock, "q", func(s bourse.QueueStats) bool { return s.Dead == 6 && s.Dying == 1 })
		require.NoError(t, b.Update(t.Context(), bourse.Queue{Name: bourse.ParkingQueue}))
		awaitQueue(t, b, clock, bourse.ParkingQueue, func(s bourse.QueueStats) bool { return s.Ready == 2 })
	})
}

func TestWhatACycleParks(t *testing.T) {
	const client = `{"type":"classic"}`
	back := bourse.DeadLetter{RoutingKey: "q"}
	for name, c := range map[string]struct {
		q, r   bourse.Queue
		parked int
	}{
		"expiry in Go":   {bourse.Queue{TTL: 1}, bourse.Queue{DeadLetter: back}, 1},
		"expiry in AMQP": {bourse.Queue{TTL: 1}, bourse.Queue{DeadLetter: back, Note: client}, 0},
		"failures":       {bourse.Queue{MaxRetries: bourse.NoRetry}, bourse.Queue{DeadLetter: back, Note: client}, 1},
		"no route":       {bourse.Queue{TTL: 1}, bourse.Queue{DeadLetter: bourse.DeadLetter{Exchange: "x"}, Note: client}, 1},
		"failures, discarded": {bourse.Queue{MaxRetries: bourse.NoRetry},
			bourse.Queue{DeadLetter: bourse.DeadLetter{RoutingKey: "q", DiscardUnroutable: true}, Note: client}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c.q.Name = "q"
			c.q.DeadLetter.RoutingKey = "r"
			c.r.Name = "r"
			c.r.TTL = bourse.NoWait
			clock := bourse.NewTestClock(time.Now())
			b := open(t, bourse.Options{Clock: clock}, c.q, c.r)
			brokertest.Send(t, b, "q", "m")
			if c.q.TTL == 0 {
				d, err := b.Get(t.Context(), "q")
				require.NoError(t, err)
				require.NoError(t, d.Nack())
			}
			awaitQueue(t, b, clock, "r", func(s bourse.QueueStats) bool { return s.Dead == 1 && s.Dying == 0 })
			require.Equal(t, c.parked, brokertest.Stats(t, b, bourse.ParkingQueue).Ready)
			require.EqualValues(t, 1-c.parked, brokertest.Stats(t, b, "r").Discarded)
		})
	}
}
