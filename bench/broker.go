package bench

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
)

// This file has the broker's side of the scenarios.

// confirms is a ring of the latest confirms of one goroutine. It limits the unconfirmed publishes to InFlight.
type confirms struct {
	all  []*bourse.Confirm
	next int
}

func newConfirms(n int) *confirms { return &confirms{all: make([]*bourse.Confirm, n)} }

// add stores c and waits for the oldest confirm, whose place the next one takes.
func (r *confirms) add(ctx context.Context, c *bourse.Confirm) error {
	r.all[r.next] = c
	r.next++
	if r.next == len(r.all) {
		r.next = 0
	}
	if oldest := r.all[r.next]; oldest != nil {
		return oldest.Wait(ctx)
	}
	return nil
}

func (r *confirms) wait(ctx context.Context) error {
	for _, c := range r.all {
		if c != nil {
			if err := c.Wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *Bench) publishAsync(l limit) (int, []time.Duration, error) {
	ring := newConfirms(b.cfg.InFlight)
	n := 0
	for ; !l.soon(n); n++ {
		if err := ring.add(b.ctx, b.broker.PublishAsync(b.ctx, b.message)); err != nil {
			return n, nil, err
		}
	}
	return n, nil, ring.wait(b.ctx)
}

func (b *Bench) publishBatch(l limit) (int, []time.Duration, error) {
	batch := slices.Repeat([]bourse.Message{b.message}, b.cfg.InFlight)
	n := 0
	for ; !l.reached(n); n += len(batch) {
		if err := b.broker.PublishBatch(b.ctx, batch); err != nil {
			return n, nil, err
		}
	}
	return n, nil, nil
}

func (b *Bench) publishSync(l limit) (int, []time.Duration, error) {
	l = l.share(b.cfg.InFlight)
	var over atomic.Bool // the floor does not read the clock for each message either
	if l.messages == 0 {
		defer time.AfterFunc(time.Until(l.until), func() { over.Store(true) }).Stop()
	}
	return inParallel(b.cfg.InFlight, func(int) (int, error) {
		n := 0
		for ; n < l.messages || l.messages == 0 && !over.Load(); n++ {
			if err := b.broker.Publish(b.ctx, b.message); err != nil {
				return n, err
			}
		}
		return n, nil
	})
}

// consumer receives messages from a subscription until ctx ends, and counts its acks in w.
type consumer func(ctx context.Context, s *bourse.Subscription, w *window) error

func consumeNext(ctx context.Context, s *bourse.Subscription, w *window) error {
	for {
		d, err := s.Next(ctx)
		if err != nil {
			return err
		}
		if err := d.Ack(); err != nil {
			return err
		}
		w.ack(1)
	}
}

// consumedAtOnce is the maximum number of messages that one NextBatch call requests.
const consumedAtOnce = 256

func consumeBatch(ctx context.Context, s *bourse.Subscription, w *window) error {
	for {
		ds, err := s.NextBatch(ctx, consumedAtOnce)
		if err != nil {
			return err
		}
		if err := s.AckUpTo(ds[len(ds)-1].Tag); err != nil {
			return err
		}
		w.ack(len(ds))
	}
}

func brokerCycle(queues int, consume consumer) func(*Bench, limit) (int, []time.Duration, error) {
	return func(b *Bench, l limit) (int, []time.Duration, error) {
		return inParallel(queues, func(i int) (int, error) { return b.cycle(wideName(i), consume, l.share(queues)) })
	}
}

// cycle publishes to a queue and consumes from it on another goroutine. It returns when all messages are acked.
func (b *Bench) cycle(queue string, consume consumer, l limit) (int, error) {
	message := b.message
	message.RoutingKey = queue
	return b.whileConsuming(queue, consume, func(w *window) (n int, err error) {
		ring := newConfirms(b.cfg.InFlight)
		for ; !l.soon(n); n++ {
			if err := ring.add(b.ctx, b.broker.PublishAsync(b.ctx, message)); err != nil {
				return n, err
			}
			w.publish(1)
		}
		return n, ring.wait(b.ctx)
	})
}

// whileConsuming calls publish, which counts its messages in w, while another goroutine consumes them. It returns when all are acked.
func (b *Bench) whileConsuming(queue string, consume consumer, publish func(w *window) (int, error)) (int, error) {
	s, err := b.broker.Subscribe(b.ctx, queue, bourse.SubscribeOptions{Prefetch: b.cfg.Prefetch})
	if err != nil {
		return 0, err
	}
	w := newWindow(b.cfg.Ahead)
	ctx, stop := context.WithCancel(b.ctx)
	failed := make(chan error, 1)
	go func() { // ends by stop, below
		err := consume(ctx, s, w)
		if ctx.Err() == nil {
			b.cancel() // otherwise the publisher would wait forever
		}
		failed <- err
	}()

	n, err := publish(w)
	if err == nil {
		w.wait(0)
	}
	stop()
	if lost := <-failed; !errors.Is(lost, context.Canceled) {
		err = errors.Join(err, lost)
	}
	return n, errors.Join(err, s.Close())
}

func (b *Bench) brokerAlone(l limit) (int, []time.Duration, error) {
	return oneByOne(l, func() error { return b.broker.Publish(b.ctx, b.message) })
}

func (b *Bench) brokerPaced(l limit) (int, []time.Duration, error) {
	var took []time.Duration
	consume := func(ctx context.Context, s *bourse.Subscription, w *window) error {
		for {
			d, err := s.Next(ctx)
			if err != nil {
				return err
			}
			took = append(took, b.age(d.Body))
			if err := d.Ack(); err != nil {
				return err
			}
			w.ack(1)
		}
	}
	n, err := b.whileConsuming(wideName(0), consume, func(w *window) (n int, err error) {
		ring := newConfirms(b.cfg.InFlight)
		n = b.paced(l, func(body []byte) error {
			message := b.message
			message.Body = body
			err = ring.add(b.ctx, b.broker.PublishAsync(b.ctx, message))
			if err == nil {
				w.publish(1)
			}
			return err
		})
		if err != nil {
			return n, err
		}
		return n, ring.wait(b.ctx)
	})
	return n, took, err
}
