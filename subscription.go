package bourse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/pool"
)

// SubscribeOptions are the options of a consumer.
type SubscribeOptions struct {
	// Prefetch limits the unacked deliveries of the subscription, including those that Next has not returned yet.
	// Default 256, at most MaxPrefetch. With a higher value a fast consumer waits less for its next message, and other
	// consumers get fewer.
	Prefetch int
	// Priority is the priority of this consumer: while a subscription with a higher one has room in its prefetch, those
	// with lower ones get nothing. From -MaxConsumerPriority to MaxConsumerPriority; default 0.
	Priority int
	// AutoAck acks each delivery when Next returns it. If the consumer then fails or crashes the message is lost. This
	// is not strictly at-most-once: the ack is in the log with the next commit, and after a crash before that the
	// message is redelivered, with one more failure.
	AutoAck bool
}

// defaultPrefetch is enough for a fast consumer, and leaves part of a backlog to the others.
const defaultPrefetch = 256

// Subscription is a consumer of one queue. Its methods may be called concurrently.
//
// Messages are sent to the subscription before Next asks for them, up to the prefetch. If Next has not taken them when
// two thirds of Queue.AckDeadline have passed, they all return to their places in the queue, without a failure. They go
// to another consumer that has room, or to this one again, which then gets fewer at a time until it has taken them all.
// So only a delivery that Next has returned can miss its deadline. Delivery.Deliveries counts messages that went back,
// and Delivery.Failures does not.
type Subscription struct {
	b      *Broker
	from   pool.Receiver
	auto   bool
	handed atomic.Uint64 // highest tag that Next has returned
}

// Subscribe attaches a consumer to queue, until the Subscription is closed. Ready messages are delivered at once, up to
// the prefetch. Errors: ErrNotFound, ErrLocked, ErrTooMany (a queue can have 1,000 consumers), an *InvalidError,
// ErrClosed, ErrStorage, ErrNotLeader or ctx.Err(). Of a queue with Shards it takes one shard, see ShardName.
func (b *Broker) Subscribe(ctx context.Context, queue string, opts SubscribeOptions) (*Subscription, error) {
	if opts.Prefetch < 0 || opts.Prefetch > MaxPrefetch {
		return nil, errorf("subscribe to %.255q: %w", queue, engine.Invalid("SubscribeOptions.Prefetch",
			"%d, must be 0 to %d", opts.Prefetch, MaxPrefetch))
	}
	if opts.Priority < -MaxConsumerPriority || opts.Priority > MaxConsumerPriority {
		return nil, errorf("subscribe to %.255q: %w", queue, engine.Invalid("SubscribeOptions.Priority",
			"%d, must be %d to %d", opts.Priority, -MaxConsumerPriority, MaxConsumerPriority))
	}
	s := &Subscription{b: b, from: pool.Receiver{Signal: make(backend.Signal, 1)}, auto: opts.AutoAck}
	attach := backend.AttachOptions{Prefetch: int32(cmp.Or(opts.Prefetch, defaultPrefetch)), Priority: int32(opts.Priority)}
	if err := s.from.Attach(ctx, b.backend, queue, attach, s.from.Signal); err != nil {
		return nil, err
	}
	return s, nil
}

// Next returns the next delivery, and blocks until there is one.
//
// Errors: ctx.Err(); ErrClosed after Close or Drain; ErrQueueGone if the queue was deleted; ErrStorage if the message
// cannot be read. An unreadable message is reported once, and the next call continues with the following ones.
// ErrStorage describes what happens to the message.
func (s *Subscription) Next(ctx context.Context) (*Delivery, error) {
	for {
		got, err := s.from.AwaitOne(ctx)
		if err != nil {
			return nil, err
		}
		in := borrowSpace()
		d, err := s.deliver(in, &got)
		in.giveBack()
		if err != nil {
			return nil, err
		}
		if d != nil {
			s.handOver(d.Tag)
			return d, nil
		}
	}
}

// NextBatch returns between 1 and limit deliveries, as many as are there, and blocks until there is one. It returns at
// most 4,096 at a time. Errors are those of Next. Deliveries may come together with an error; the messages after the
// failed one come with the next call.
func (s *Subscription) NextBatch(ctx context.Context, limit int) ([]*Delivery, error) {
	if limit < 1 {
		return nil, s.from.Describe("next", &InvalidError{Field: "limit", Reason: fmt.Sprintf("%d, must be at least 1", limit)})
	}
	for {
		got := make([]backend.Delivery, 0, min(limit, 64))
		err := s.from.Await(ctx, func() (ok bool, err error) {
			got, err = s.from.Consumer.NextBatch(got, min(limit, 4096))
			return len(got) > 0, err
		})
		if err != nil {
			return nil, err
		}
		batch := make([]*Delivery, 0, len(got))
		in := borrowSpace()
		for i := range got {
			var d *Delivery
			if d, err = s.deliver(in, &got[i]); err != nil {
				s.from.Consumer.PutBack(got[i+1:])
				break
			}
			if d != nil {
				batch = append(batch, d)
			}
		}
		in.giveBack()
		if n := len(batch); n > 0 {
			s.handOver(batch[n-1].Tag)
		}
		if len(batch) > 0 || err != nil {
			return batch, err
		}
	}
}

// deliver reads the message of got into in. It returns nil without an error if the delivery has ended meanwhile.
func (s *Subscription) deliver(in *space, got *backend.Delivery) (*Delivery, error) {
	d, err := s.b.read(in, s.from.Consumer, got)
	if err == nil && s.auto {
		err = d.lease.AutoAck()
	}
	switch {
	case err == nil:
		return d, nil
	case errors.Is(err, ErrStaleDelivery):
		return nil, nil
	case errors.Is(err, ErrUnknownDelivery):
		err = ErrClosed
	}
	return nil, s.from.Describe("next", err)
}

// handOver records that deliveries up to tag were returned to the caller.
func (s *Subscription) handOver(tag uint64) {
	for {
		before := s.handed.Load()
		if tag <= before || s.handed.CompareAndSwap(before, tag) {
			return
		}
	}
}

// All iterates over the deliveries. It ends without an error when the subscription is closed. Otherwise it ends with
// the error of Next, together with a nil delivery.
func (s *Subscription) All(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		for {
			d, err := s.Next(ctx)
			if errors.Is(err, ErrClosed) {
				return
			}
			if !yield(d, err) || err != nil {
				return
			}
		}
	}
}

// Active reports whether the queue delivers to this subscription now. Without Queue.SingleActiveConsumer that is always
// so until the subscription ends, and epoch is 0. With it, active is true from when this subscription is the active
// consumer, and epoch is the Delivery.Epoch of its deliveries.
//
// For the first subscription of a queue this is known when Subscribe returns, and for the next one when the Close of
// its predecessor returns.
func (s *Subscription) Active() (epoch uint64, active bool) {
	if s.Err() != nil {
		return 0, false
	}
	epoch = s.from.Consumer.Epoch()
	return epoch, epoch != 0 || !s.from.Info.Queue.SingleActiveConsumer
}

// ID identifies the subscription among those of its queue, as Browsed.Holder does.
func (s *Subscription) ID() string { return s.from.Info.ID.String() }

// Done returns a channel that is closed when the subscription has ended: by Close or Drain, with the broker, or because
// its queue is gone. A goroutine that works on deliveries, and is not in Next, learns from it that other consumers have
// or will get its messages.
func (s *Subscription) Done() <-chan struct{} { return s.from.Consumer.Done() }

// Err returns nil until Done is closed, and then the reason: ErrClosed, ErrQueueGone, ErrStorage, ErrNotLeader
// or ErrNoQuorum.
func (s *Subscription) Err() error { return s.from.Consumer.Err() }

// Drain ends the subscription in good order. The queue sends it nothing more, and Next returns ErrClosed. Messages that
// Next has not returned go back without a failure. Deliveries that Next has returned can still be settled: Drain waits
// until all of them are, or have missed their deadlines, and then closes the subscription. So the goroutine that
// settles them must not call Drain.
//
// If ctx ends first the error matches ctx.Err(), and unsettled deliveries stay unacked: call Drain again, or Close,
// which returns them to the queue. If the subscription ends in another way the error is that of Err.
func (s *Subscription) Drain(ctx context.Context) error {
	if err := s.from.Consumer.Drain(ctx); err != nil {
		return s.from.Describe("drain", err)
	}
	return s.Close()
}

// Close ends the subscription. Its unacked messages, whether Next has returned them or not, go back to their places
// without a failure. After Close has returned nothing more is sent to the subscription, and settling one of its
// deliveries is ErrUnknownDelivery. Closing again returns the result of the first Close.
func (s *Subscription) Close() error { return s.from.Consumer.Close() }

// Get takes one message from queue at once, without a subscription. The delivery is settled like any other; if it is
// not, the message returns when its deadline passes or the broker is closed. Get is for tests and tools: each call
// costs a round trip through the log, which a Subscription does not need.
//
// Errors: ErrNotFound if there is no such queue; ErrEmpty if no message is ready; ErrHeldBack if the queue delivers
// nothing now, because it is paused or by its Rate (QueueStats.HeldUntil says until when); an *InvalidError if the
// queue has a SingleActiveConsumer.
func (b *Broker) Get(ctx context.Context, queue string) (*Delivery, error) {
	var d *Delivery
	c, got, err := b.backend.Get(ctx, queue)
	if err == nil {
		if d, err = b.readOne(c, &got); errors.Is(err, ErrQueueGone) {
			err = ErrNotFound // it was deleted meanwhile
		}
	}
	if err != nil {
		return nil, errorf("get from %.255q: %w", queue, err)
	}
	return d, nil
}
