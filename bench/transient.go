package bench

import (
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

// W6 is the full cycle of transient queues. They live in memory, so the floor and the bare log of W6 have no log either. The floor
// is a Go channel for each queue, which carries one message at a time. The bare log is a slice under a lock, which carries batches.
// Both copy each body once, because the publisher may reuse its own. The consumer receives that copy and cannot return it.

func transientName(i int) string { return "t" + strconv.Itoa(i) }

// transientCycle publishes, consumes and acks in batches. Each queue has one goroutine that publishes and one that consumes.
func transientCycle(queues int) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(i int) (int, error) { return b.cycleBatches(transientName(i), l.share(queues)) })
	}
}

func (b *Bench) cycleBatches(queue string, l limit) (int, error) {
	message := b.message
	message.RoutingKey = queue
	batch := slices.Repeat([]bourse.Message{message}, b.cfg.Batch)
	return b.whileConsuming(queue, consumeBatch, func(w *window) (n int, err error) {
		for ; err == nil && !l.reached(n); n += len(batch) {
			err = b.broker.PublishBatch(b.ctx, batch)
			w.publish(len(batch))
		}
		return n, err
	})
}

// channelCycle is the floor of transientCycle.
func channelCycle(queues int) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(int) (int, error) {
			queue := make(chan []byte, b.cfg.Prefetch)
			received := make(chan int, 1)
			var acked atomic.Int64
			go func() { // ends with queue, below
				size := 0
				for body := range queue {
					size += len(body)
					acked.Add(1)
				}
				received <- size
			}()
			n := 0
			for l := l.share(queues); !l.soon(n); n++ {
				queue <- append([]byte(nil), b.body...)
			}
			close(queue)
			if size := <-received; size != n*b.cfg.Payload || acked.Load() != int64(n) {
				return n, fmt.Errorf("the channel delivered %d bytes and %d acks of %d messages", size, acked.Load(), n)
			}
			return n, nil
		})
	}
}

// sliceCycle is the bare log of transientCycle.
func sliceCycle(queues int) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(int) (int, error) {
			q, w := b.bare.queue(), newWindow(b.cfg.Ahead)
			size := 0
			stop := q.consume(func(got []bareMessage) {
				for _, m := range got {
					size += len(m.body)
				}
				w.ack(len(got))
			})
			batch := make([]bareMessage, b.cfg.Batch)
			n := 0
			for l := l.share(queues); !l.reached(n); n += len(batch) {
				for i := range batch {
					batch[i].body = append([]byte(nil), b.body...)
				}
				q.add(batch)
				w.publish(len(batch))
			}
			w.wait(0)
			stop()
			if size != n*b.cfg.Payload {
				return n, fmt.Errorf("the slice delivered %d bytes of %d messages", size, n)
			}
			return n, nil
		})
	}
}
