package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// Publish routes m, and returns when every queue that it was routed to has stored it durably. As in AMQP, a message
// that no queue gets is dropped unless it is Mandatory. If you know the name of the queue use Enqueue instead. A job of
// a Kind that is addressed to a queue is never dropped: if the queue does not exist, the error is ErrNotFound.
//
// Publish blocks while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached, and while a queue is full whose
// Overflow is Block.
//
// An error that matches ErrUnknownOutcome means that m may or may not be stored, so publish it again with the same
// Message.ID. That is so if ctx ended or the log failed while m was on its way, or if only some of the queues took it
// where each queue has its own log.
//
// A *RejectedError names the queues that refused m. The other queues, if there are any, have stored it.
//
// After any other error m is not stored: ErrUnroutable, ErrNotFound, ErrNoExchange, ErrTooMany (see MaxExchangeHops), an
// *InvalidError, ErrDiskFull, ErrMemoryFull with ctx.Err(), ErrClosed, ErrStorage, ErrNotLeader, ErrQueueGone or
// ctx.Err().
func (b *Broker) Publish(ctx context.Context, m Message) error {
	_, err := b.backend.Publish(ctx, machine.Message(m))
	return err
}

// PublishAsync is Publish without the wait for durability. The Confirm is never nil, and has the error if m is refused.
// The Confirms of one goroutine's publishes to the same queues are done in order.
//
// PublishAsync blocks only while Options.MaxPending, MaxPendingBytes or MemoryLimit is reached, until ctx ends. In a
// cluster it also blocks to ask the other nodes before it says that no queue gets m.
//
// Publishes that wait for room in a full queue, whose Overflow is Block, are counted separately: at Options.MaxPending
// of them, further publishes to full queues block, and no others. Those that wait stay until they are stored, even if
// ctx ends.
func (b *Broker) PublishAsync(ctx context.Context, m Message) *Confirm {
	return (*Confirm)(b.backend.PublishAsync(ctx, machine.Message(m)))
}

// PublishBatch publishes all messages of ms in order, and waits once for all of them. If any of them is not stored, or
// may not be, the error is a *BatchError with the outcome of each message as Publish would return it.
//
// If ctx ends first, messages that are confirmed by then have a nil error and refused ones their refusal. All others
// have an error that matches ErrUnknownOutcome and ctx.Err(): publish these again, with the same Message.ID.
func (b *Broker) PublishBatch(ctx context.Context, ms []Message) error {
	if len(ms) == 0 {
		return nil
	}
	if errs := b.backend.PublishBatch(ctx, plainMessages(ms)); errs != nil {
		return errorf("publish a batch: %w", &BatchError{Errs: errs})
	}
	return nil
}

// Enqueue puts m into the queue of that name, and returns its Message.ID: that of m, or the one that the broker
// generated. It returns when the queue has stored m durably.
//
// Errors are those of Publish, with one exception. If there is no such queue Publish drops the message, as AMQP does,
// while Enqueue returns ErrNotFound with the name. If the error matches ErrUnknownOutcome the id is returned too, so
// that the call can be repeated with it (see Dedup), or Find can tell whether m is in the queue.
//
// The queue gets m whatever its Exchange and RoutingKey say, so a message that was delivered from elsewhere can be
// passed on as it is. In a delivery these fields are the default exchange and the name of the queue.
//
// For the same effect with PublishAsync, PublishBatch, PublishAtomic and Delivery.AckAndPublish, set RoutingKey to the
// name of the queue and Mandatory to true. A wrong name is then ErrUnroutable. The result of Kind.Message needs neither.
func (b *Broker) Enqueue(ctx context.Context, queue string, m Message) (id string, err error) {
	m.Exchange, m.RoutingKey, m.Mandatory = "", queue, true
	made, err := b.backend.Publish(ctx, machine.Message(m))
	var wrong *InvalidError
	switch {
	case errors.Is(err, ErrUnroutable), errors.As(err, &wrong) && wrong.Field == "Message.RoutingKey": // no queue can have such a name
		return "", errorf("enqueue: %w", backend.NoQueue(queue))
	case err != nil && !errors.Is(err, ErrUnknownOutcome):
		return "", err
	case m.ID != "":
		return m.ID, err
	}
	return made.String(), err
}

// Confirm is the outcome of a PublishAsync, which may still be to come. Its methods may be called concurrently.
type Confirm backend.Confirm

// Done returns a channel that is closed once the outcome is known.
func (c *Confirm) Done() <-chan struct{} { return (*backend.Confirm)(c).Done() }

// Err returns the outcome once Done is closed, and nil before. The outcome is nil if the message is stored durably in
// every queue it was routed to, or if it was dropped as unroutable (see Message.Mandatory).
func (c *Confirm) Err() error {
	_, err := (*backend.Confirm)(c).Outcome()
	return err
}

// Wait blocks until the outcome is known, and returns it as Err does. If ctx ends first the error matches
// ErrUnknownOutcome and ctx.Err().
func (c *Confirm) Wait(ctx context.Context) error {
	if known, err := (*backend.Confirm)(c).Outcome(); known {
		return err
	}
	if _, known := chans.Await(ctx, c.Done()); !known {
		return errorf("wait for a confirm: %w: %w", ErrUnknownOutcome, ctx.Err())
	}
	return c.Err()
}

// Limits of a PublishAtomic and of an AckAndPublish. The messages of one call are one record of the log, and reading
// any of them reads the whole record.
const (
	MaxAtomicMessages = 255
	MaxAtomicBytes    = 4 << 20 // of all messages together, as they are stored; a single message may be larger
)

// PublishAtomic publishes all messages of ms or none, in one commit. They become durable and visible to consumers
// together, and after a crash either all are there or none. Within each queue they are in the order of ms.
// PublishBatch, in contrast, has a separate outcome for each message.
//
// If one message is refused the error is an *AtomicError, which names it and matches the reason: an *InvalidError,
// ErrUnroutable, ErrNotFound, ErrNoExchange or ErrQueueFull. PublishAtomic does not wait for room in a full queue, even if
// Queue.Overflow is Block, and takes free room ahead of the publishes that wait. A message that no queue gets is refused,
// or dropped and counted, as by Publish.
//
// Other errors are about all messages together: an *InvalidError if they exceed MaxAtomicMessages or MaxAtomicBytes;
// ErrNotAtomic if their queues do not share one log, because some are transient or, in a cluster, they are not of one
// Queue.AtomicSet; and those of Publish.
//
// ErrUnknownOutcome means that either all or none are stored: try again with the same Message.IDs.
func (b *Broker) PublishAtomic(ctx context.Context, ms []Message) error {
	if err := b.backend.PublishAtomic(ctx, plainMessages(ms)); err != nil {
		return errorf("publish %d messages atomically: %w", len(ms), err)
	}
	return nil
}
