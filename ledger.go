package bourse

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// This file has the calls on unacked deliveries: settling them, and reading and extending their deadlines.

// settle settles the delivery, once.
func (d *Delivery) settle(op string, v machine.Verdict, pause time.Duration, note string) error {
	return d.describe(op, d.lease.Settle(v, pause, note))
}

// Deadline is when the message returns to its queue unless the delivery is settled or extended, as the broker's clock
// shows it.
func (d *Delivery) Deadline() time.Time {
	if d.b == nil {
		return time.Unix(0, 0)
	}
	d.b.clock.Correction()
	return d.b.clock.TimeOf(d.lease.Deadline())
}

// Ack says that the message is done, and removes it.
func (d *Delivery) Ack() error { return d.settle("ack", machine.VerdictAck, 0, "") }

// AckSync is Ack, and returns when that is durable: the message will not come back, whatever crashes. If the delivery
// had been taken back before, the error is certain to be ErrStaleDelivery.
//
// If ctx ends while the ack is on its way the error matches ErrUnknownOutcome. If it ends earlier, before the call or
// before the log has room, the error matches only ctx.Err(). Then nothing was sent to the log, and the delivery can
// still be settled.
func (d *Delivery) AckSync(ctx context.Context) error {
	return d.settleSync(ctx, "ack", machine.VerdictAck, "")
}

// settleSync settles the delivery and waits until that is durable.
func (d *Delivery) settleSync(ctx context.Context, op string, v machine.Verdict, note string) error {
	if err := ctx.Err(); err != nil {
		return d.describe(op, err)
	}
	return d.describe(op, d.lease.Send(ctx, &backend.Settlement{Verdict: v, Note: note, Sync: true}))
}

// AckAndPublish acks the message and publishes ms in one commit: both happen, or neither. It returns when that is
// durable.
//
// Errors:
//
//   - ErrStaleDelivery: the delivery was taken back before, and nothing is published.
//   - An *AtomicError, see PublishAtomic: a message was refused. Nothing is acked, and the delivery can be tried again
//     or settled in another way.
//   - ErrNotAtomic: the messages go to a log other than that of this delivery's queue, or this message is in memory
//     only and they are not.
//   - ErrUnknownOutcome: both have happened, or neither, and then the message is redelivered.
//
// The acked message may itself be among ms, unchanged or changed: to process it again later, or to return it to the
// queue where it died. See Message and Dedup.
func (d *Delivery) AckAndPublish(ctx context.Context, ms ...Message) error {
	if d.b == nil {
		return d.describe("ack and publish", ErrUnknownDelivery)
	}
	var diedIn []string
	for _, death := range d.Deaths {
		diedIn = append(diedIn, death.Queue)
	}
	return d.describe("ack and publish", d.lease.AckAndPublish(ctx, d.b.backend, diedIn, plainMessages(ms)))
}

// SetResult leaves up to MaxResultBytes for Broker.Status. It copies result, which replaces an earlier one. The result is
// stored in the same commit as the ack of this delivery: by Ack, AckSync, AckAndPublish, Inbox.Done, or a Handler that
// returns nil. Subscription.AckUpTo and all other verdicts drop it.
//
// While publishes get ErrDiskFull the ack is stored without its result, because acks are what frees the disk.
// Options.Logger is told, at most once a minute.
//
// Errors: an *InvalidError if result is too long or the queue has no Queue.Status; those of Ack if the delivery is over.
func (d *Delivery) SetResult(result []byte) error {
	err := d.lease.Check()
	switch {
	case err != nil:
	case len(result) > MaxResultBytes:
		err = engine.Invalid("result", "has %d bytes, the limit is %d", len(result), MaxResultBytes)
	case d.lease.Consumer.Settings().Status.Window == 0:
		err = errNoStatus
	}
	if err != nil {
		return d.describe("set the result of", err)
	}
	text := string(result)
	d.lease.Result.Store(&text)
	return nil
}

// Nack says that the delivery failed. The message is ready again after the pause of Queue.Retry, at its old place or at
// the end of its level (see Backoff.AtTail). If that was one failure more than Queue.MaxRetries allows it is dead.
func (d *Delivery) Nack() error { return d.settle("nack", machine.VerdictNack, -1, "") }

// NackAfter is Nack with this pause instead of that of Queue.Retry, at most MaxDelay.
func (d *Delivery) NackAfter(pause time.Duration) error {
	if err := checkPause("pause", pause); err != nil {
		return d.describe("nack", err)
	}
	return d.settle("nack", machine.VerdictNack, pause, "")
}

// Reject says that the message must not be tried again. It is dead, and goes where Queue.DeadLetter says. Its history
// keeps the reason, up to 255 bytes.
func (d *Delivery) Reject(reason string) error {
	return d.settle("reject", machine.VerdictReject, 0, reason)
}

// Release returns the message without a failure. It is ready at its old place, at once or after a time of at most
// MaxDelay.
func (d *Delivery) Release(after time.Duration) error {
	if err := checkPause("after", after); err != nil {
		return d.describe("release", err)
	}
	return d.settle("release", machine.VerdictRelease, after, "")
}

// Extend moves the deadline of the delivery to by from now, at most MaxAckDeadline. The ctx of a Handler that processes
// it ends then, too, unless WorkOptions.Timeout ends it earlier. Extend may be called any number of times until the
// delivery is settled.
func (d *Delivery) Extend(by time.Duration) error {
	if by <= 0 || by > MaxAckDeadline {
		return d.describe("extend", engine.Invalid("by", "%v, must be more than 0 and at most %v", by, MaxAckDeadline))
	}
	return d.describe("extend", d.lease.Extend(by))
}

func checkPause(field string, d time.Duration) error {
	if d < 0 || d > MaxDelay {
		return &InvalidError{Field: field, Reason: fmt.Sprintf("%v, must be 0 to %v", d, time.Duration(MaxDelay))}
	}
	return nil
}

// AckUpTo acks all unsettled deliveries of this subscription with a tag up to and including tag. 0 means all that were
// returned so far. If no delivery with that tag was returned yet the error is ErrUnknownDelivery, and nothing is
// settled. More than 2,048 deliveries are acked in steps, and the call waits for all but the last.
func (s *Subscription) AckUpTo(tag uint64) error {
	var err error
	switch handed := s.handed.Load(); {
	case s.auto:
		err = cmp.Or(s.from.Consumer.AckUpTo(0), ErrAutoAck)
	case tag > handed:
		err = cmp.Or(s.from.Consumer.AckUpTo(0), ErrUnknownDelivery)
	default:
		tag = cmp.Or(tag, handed)
		err = s.from.Consumer.AckUpTo(tag)
	}
	if err != nil {
		return s.from.Describe(fmt.Sprintf("ack up to %d", tag), err)
	}
	return nil
}
