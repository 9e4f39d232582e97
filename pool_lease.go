package bourse

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// States of a lease.
const (
	leaseOpen uint32 = iota
	leaseSettled
	leaseAuto // acked by SubscribeOptions.AutoAck
)

// lease is the consumer's side of a delivery. It makes sure that the delivery is settled once, and keeps the credit and the ctx of a
// handler in step with it. The zero value belongs to a delivery that a test has made, and cannot be settled.
type lease struct {
	consumer backend.Consumer // fixed, as all above lane
	ticket   backend.Ticket
	id       string     // of the message; the receiver may change that in the delivery
	lane     *lane      // nil unless it belongs to a Work; set before the handler runs, as limit is
	limit    *timeLimit // the ctx of the handler

	deadline atomic.Int64 // an instant
	state    atomic.Uint32
	left     atomic.Bool            // its credit no longer counts it, see leave
	result   atomic.Pointer[string] // nil: none

	unacked atomic.Bool // a verdict other than an ack was accepted; verdict and note may be read from then on
	verdict machine.Verdict
	note    string
}

// open makes l the lease of a delivery whose message has that ID.
func (l *lease) open(c backend.Consumer, d *backend.Delivery, id string) {
	l.consumer, l.ticket, l.id = c, d.Ticket, id
	l.deadline.Store(int64(d.Deadline))
}

// until returns the deadline.
func (l *lease) until() instant { return instant(l.deadline.Load()) }

// check returns why the delivery cannot be settled any more, as far as that is known here.
func (l *lease) check() error {
	switch state := l.state.Load(); {
	case l.consumer == nil || state == leaseSettled:
		return ErrUnknownDelivery
	case state == leaseAuto:
		return ErrAutoAck
	}
	return l.consumer.Check(l.ticket)
}

// begin reserves the delivery for one verdict. Unless that is accepted, the caller must call reopen.
func (l *lease) begin(ctx context.Context) error {
	if err := l.check(); err != nil {
		if errors.Is(err, ErrStaleDelivery) {
			l.consumer.Abandon(l.ticket)
		}
		return err
	}
	if !l.state.CompareAndSwap(leaseOpen, leaseSettled) {
		return ErrUnknownDelivery
	}
	l.leave(ctx)
	return nil
}

func (l *lease) reopen() {
	l.stay()
	l.state.Store(leaseOpen)
}

// settle settles the delivery without waiting for the answer.
func (l *lease) settle(v machine.Verdict, pause time.Duration, note string) error {
	return l.send(context.Background(), &backend.Settlement{Verdict: v, Pause: pause, Note: note})
}

// send completes s and passes it to the queue.
func (l *lease) send(ctx context.Context, s *backend.Settlement) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	s.Ticket, s.Note, s.Result = l.ticket, machine.ClipNote(s.Note), l.result.Load()
	accepted, err := l.consumer.Settle(ctx, *s)
	if !accepted {
		l.reopen()
	} else if s.Verdict != machine.VerdictAck && s.Verdict != machine.VerdictDone {
		l.verdict, l.note = s.Verdict, s.Note
		l.unacked.Store(true)
	}
	return err
}

// autoAck acks the delivery for SubscribeOptions.AutoAck.
func (l *lease) autoAck() error {
	err := l.settle(machine.VerdictAck, 0, "")
	if err == nil {
		l.state.Store(leaseAuto)
	}
	return err
}

// ackAndPublish acks the delivery and publishes ms in one commit.
func (l *lease) ackAndPublish(ctx context.Context, source backend.Source, diedIn []string, ms []machine.Message) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	ack := backend.AtomicAck{Ticket: l.ticket, MessageID: l.id, DiedIn: diedIn}
	if text := l.result.Load(); text != nil {
		ack.Result = *text
	}
	err := source.AckAndPublish(ctx, l.consumer, ack, ms)
	if err == nil {
		return nil
	}
	over := errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrStaleDelivery) || errors.Is(err, ErrQueueGone)
	if _, refused := errors.AsType[*backend.AtomicError](err); refused || !over {
		l.reopen()
	} else {
		l.stay()
	}
	return err
}

// removed reports whether the message was cancelled or aborted.
func (l *lease) removed() bool { return l.consumer.Withdrawn(l.ticket).Removed() }

// abandonRemoved lets go of a delivery whose message was removed, so that its message group need not wait for the deadline.
func (l *lease) abandonRemoved() {
	if l.removed() {
		l.consumer.Abandon(l.ticket)
	}
}

// extend moves the deadline to by from now, unless the delivery is known to be over.
func (l *lease) extend(by time.Duration) error {
	if err := l.check(); err != nil {
		return err
	}
	return l.extendUnchecked(by)
}

// extendUnchecked moves the end of the handler's ctx at once, because the old one might come before the answer. If the extension then
// fails, lane.Notify ends the ctx.
func (l *lease) extendUnchecked(by time.Duration) error {
	until, err := l.consumer.Extend(l.ticket, by)
	if err == nil {
		l.deadline.Store(int64(until))
		l.moveLimit()
	}
	return err
}

// moveLimit sets the end of the handler's ctx to the deadline, on the time that no correction of the clock changes.
func (l *lease) moveLimit() {
	if l.limit != nil {
		l.limit.move(time.Unix(0, int64(l.until()-l.limit.clock.Skew())))
	}
}

// credit returns the credit that counts the delivery, or nil.
func (l *lease) credit() *credit {
	if l.lane == nil {
		return nil
	}
	return l.lane.creditOf(l.ticket)
}

// leave is called before the delivery is settled, in whichever way. ctx ends the wait for room in the log.
func (l *lease) leave(ctx context.Context) {
	if c := l.credit(); c != nil {
		if !l.left.Swap(true) { // the handler settles it, and is not free yet
			c.leaves(l.ticket)
		}
		c.send(ctx)
	}
}

// stay undoes leave, if the delivery could not be settled.
func (l *lease) stay() {
	if c := l.credit(); c != nil && l.left.Swap(false) {
		c.stays(l.ticket)
	}
}
