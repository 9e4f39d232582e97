package bench

import (
	"errors"
	"flag"
	"strconv"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

var heldUpMessages = flag.Int("heldup.messages", 250_000, "messages that wait in BenchmarkHeldUp; at least 100,000")

// BenchmarkHeldUp measures how long a call on a long queue takes, and how long it stalls other queues: the second figure is the slowest
// publish to another queue meanwhile. The broker is in memory, so that both exclude the disk.
//
// A call changes or empties its queue, so each iteration fills a new one. The timer keeps running meanwhile, or a call of a few
// milliseconds would get hundreds of iterations, each with seconds of filling. ns/op is replaced by the time of the call alone.
func BenchmarkHeldUp(b *testing.B) {
	if *heldUpMessages < 100_000 {
		b.Fatal("-heldup.messages must be at least 100,000, so that enough messages are ready for the largest prefetch")
	}
	ctx := b.Context()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	long := bourse.Queue{Name: "long", Priorities: 8, AckDeadline: time.Minute, Dedup: bourse.Dedup{Window: time.Hour}}
	type call func(*bourse.Broker, *bourse.TestClock) error
	update := func(change func(*bourse.Queue)) call {
		return func(broker *bourse.Broker, _ *bourse.TestClock) error {
			q := long
			change(&q)
			if err := broker.Update(ctx, q); err != nil {
				return err
			}
			return broker.Publish(ctx, bourse.Message{RoutingKey: "long", Priority: 7})
		}
	}
	holding := func(then func(*bourse.Broker, *bourse.TestClock, *bourse.Subscription) error) call {
		return func(broker *bourse.Broker, clock *bourse.TestClock) error {
			s, err := broker.Subscribe(ctx, "long", bourse.SubscribeOptions{Prefetch: bourse.MaxPrefetch})
			if err != nil {
				return err
			}
			return errors.Join(then(broker, clock, s), s.Close())
		}
	}
	for _, c := range []struct {
		name string
		call call
	}{
		{"levels", update(func(q *bourse.Queue) { q.Priorities = 2 })},
		{"ttl", update(func(q *bourse.Queue) { q.TTL = time.Hour })},
		{"groups", update(func(q *bourse.Queue) { q.GroupConcurrency = 2 })},
		{"window", update(func(q *bourse.Queue) { q.Dedup.Window = time.Minute })},
		{"limit", update(func(q *bourse.Queue) {
			q.MaxMessages = 10
			q.Overflow = bourse.DropHead
		})},
		{"clock", func(_ *bourse.Broker, clock *bourse.TestClock) error { clock.Set(start.Add(2 * time.Hour)); return nil }},
		{"purge", func(broker *bourse.Broker, _ *bourse.TestClock) error {
			_, err := broker.Purge(ctx, "long")
			return err
		}},
		{"bindings", func(broker *bourse.Broker, _ *bourse.TestClock) error {
			ds := []bourse.Declaration{bourse.Exchange{Name: "x", Kind: bourse.Topic}}
			for i := range bourse.MaxBindings {
				ds = append(ds, bourse.Binding{Exchange: "x", Queue: "long", Key: "a." + strconv.Itoa(i)})
			}
			return errors.Join(broker.Declare(ctx, ds...), broker.Delete(ctx, ds[0]))
		}},
		{"prefetch", holding(func(*bourse.Broker, *bourse.TestClock, *bourse.Subscription) error { return nil })},
		{"ack", holding(func(_ *bourse.Broker, _ *bourse.TestClock, s *bourse.Subscription) error {
			for range bourse.MaxPrefetch {
				if _, err := s.Next(ctx); err != nil {
					return err
				}
			}
			return s.AckUpTo(0)
		})},
		{"recall", holding(func(_ *bourse.Broker, clock *bourse.TestClock, _ *bourse.Subscription) error {
			clock.Advance(long.AckDeadline)
			return nil
		})},
		{"unacked", holding(func(broker *bourse.Broker, _ *bourse.TestClock, _ *bourse.Subscription) error {
			_, err := broker.Purge(ctx, "long")
			return err
		})},
		{"delete", func(broker *bourse.Broker, _ *bourse.TestClock) error { return broker.Delete(ctx, long) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			var took, slowest time.Duration
			for b.Loop() {
				clock := bourse.NewTestClock(start)
				broker, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true, Clock: clock, MemoryLimit: 16 << 30})
				check(b, err)
				check(b, broker.Declare(ctx, long, bourse.Queue{Name: "other", MaxMessages: 1, Overflow: bourse.DropHead}))
				fillMixed(b, broker, start.Add(time.Hour))
				called := time.Now()
				done := make(chan error, 1)
				go func() { // ends with the call and the ticks behind it, which the loop below waits for
					err := c.call(broker, clock)
					clock.Advance(0)
					done <- err
				}()
				for pace := time.Tick(time.Millisecond); len(done) == 0; <-pace {
					begin := time.Now()
					check(b, broker.Publish(ctx, bourse.Message{RoutingKey: "other"}))
					slowest = max(slowest, time.Since(begin))
				}
				took += time.Since(called)
				check(b, <-done)
				check(b, broker.Close())
			}
			b.ReportMetric(float64(took)/float64(b.N), "ns/op")
			b.ReportMetric(slowest.Seconds()*1000, "ms-slowest-publish")
		})
	}
}

// fillMixed fills the queue "long" at 8 levels. A quarter each has an id, a group of its own, a TTL, and a time of delivery.
func fillMixed(b *testing.B, broker *bourse.Broker, at time.Time) {
	var batch []bourse.Message
	for i := range *heldUpMessages {
		m := [...]bourse.Message{{ID: strconv.Itoa(i)}, {GroupID: strconv.Itoa(i)}, {TTL: 24 * time.Hour}, {DeliverAt: at}}[i%4]
		m.RoutingKey = "long"
		m.Priority = uint8(i / 4 % 8)
		batch = append(batch, m)
		if len(batch) == 1000 || i == *heldUpMessages-1 {
			check(b, broker.PublishBatch(b.Context(), batch))
			batch = batch[:0]
		}
	}
}

func check(b *testing.B, err error) {
	if err != nil {
		b.Helper()
		b.Fatal(err)
	}
}
