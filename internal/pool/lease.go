package pool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// States of a lease.
const (
	leaseOpen uint32 = iota
	leaseSettled
	leaseAuto // acked by SubscribeOptions.AutoAck
)

// Lease is the consumer's side of a delivery. It makes sure that the delivery is settled once, and keeps the credit and the ctx of a
// handler in step with it. The zero value belongs to a delivery that a test has made, and cannot be settled.
type Lease struct {
	Consumer backend.Consumer // fixed, as all above lane
	Ticket   backend.Ticket
	id       string          // of the message; the receiver may change that in the delivery
	lane     *lane           // nil unless it belongs to a Work; set before the handler runs, as limit is
	ctx      *handlerContext // the ctx of the handler

	deadline atomic.Int64 // an instant
	state    atomic.Uint32
	left     atomic.Bool            // its credit no longer counts it, see leave
	Result   atomic.Pointer[string] // nil: none

	unacked atomic.Bool // a verdict other than an ack was accepted; verdict and note may be read from then on
	verdict machine.Verdict
	note    string
}

// Open makes l the lease of a delivery whose message has that ID.
func (l *Lease) Open(c backend.Consumer, d *backend.Delivery, id string) {
	l.Consumer, l.Ticket, l.id = c, d.Ticket, id
	l.deadline.Store(int64(d.Deadline))
}

// Deadline returns the deadline.
func (l *Lease) Deadline() machine.Instant { return machine.Instant(l.deadline.Load()) }

// Check returns why the delivery cannot be settled any more, as far as that is known here.
func (l *Lease) Check() error {
	switch state := l.state.Load(); {
	case l.Consumer == nil || state == leaseSettled:
		return backend.ErrUnknownDelivery
	case state == leaseAuto:
		return backend.ErrAutoAck
	}
	return l.Consumer.Check(l.Ticket)
}

// begin reserves the delivery for one verdict. Unless that is accepted, the caller must call reopen.
func (l *Lease) begin(ctx context.Context) error {
	if err := l.Check(); err != nil {
		if errors.Is(err, backend.ErrStaleDelivery) {
			l.Consumer.Abandon(l.Ticket)
		}
		return err
	}
	if !l.state.CompareAndSwap(leaseOpen, leaseSettled) {
		return backend.ErrUnknownDelivery
	}
	l.leaveCredit(ctx)
	return nil
}

func (l *Lease) reopen() {
	l.rejoinCredit()
	l.state.Store(leaseOpen)
}

// Settle settles the delivery without waiting for the answer.
func (l *Lease) Settle(v machine.Verdict, pause time.Duration, note string) error {
	return l.Send(context.Background(), &backend.Settlement{Verdict: v, Pause: pause, Note: note})
}

// Send completes s and passes it to the queue.
func (l *Lease) Send(ctx context.Context, s *backend.Settlement) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	s.Ticket, s.Note, s.Result = l.Ticket, machine.ClipNote(s.Note), l.Result.Load()
	accepted, err := l.Consumer.Settle(ctx, *s)
	if !accepted {
		l.reopen()
	} else if s.Verdict != machine.VerdictAck && s.Verdict != machine.VerdictDone {
		l.verdict, l.note = s.Verdict, s.Note
		l.unacked.Store(true)
	}
	return err
}

// AutoAck acks the delivery for SubscribeOptions.AutoAck.
func (l *Lease) AutoAck() error {
	err := l.Settle(machine.VerdictAck, 0, "")
	if err == nil {
		l.state.Store(leaseAuto)
	}
	return err
}

// AckAndPublish acks the delivery and publishes ms in one commit.
func (l *Lease) AckAndPublish(ctx context.Context, source backend.Source, diedIn []string, ms []machine.Message) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	ack := backend.AtomicAck{Ticket: l.Ticket, MessageID: l.id, DiedIn: diedIn}
	if text := l.Result.Load(); text != nil {
		ack.Result = *text
	}
	err := source.AckAndPublish(ctx, l.Consumer, ack, ms)
	if err == nil {
		return nil
	}
	over := errors.Is(err, engine.ErrUnknownOutcome) || errors.Is(err, backend.ErrStaleDelivery) || errors.Is(err, engine.ErrQueueGone)
	if _, refused := errors.AsType[*backend.AtomicError](err); refused || !over {
		l.reopen()
	} else {
		l.rejoinCredit()
	}
	return err
}

// removed reports whether the message was cancelled or aborted.
func (l *Lease) removed() bool { return l.Consumer.Withdrawn(l.Ticket).Removed() }

// abandonRemoved lets go of a delivery whose message was removed, so that its message group need not wait for the deadline.
func (l *Lease) abandonRemoved() {
	if l.removed() {
		l.Consumer.Abandon(l.Ticket)
	}
}

// Extend moves the deadline to by from now, unless the delivery is known to be over.
func (l *Lease) Extend(by time.Duration) error {
	if err := l.Check(); err != nil {
		return err
	}
	return l.extendUnchecked(by)
}

// extendUnchecked moves the end of the handler's ctx at once, because the old one might come before the answer. If the extension then
// fails, lane.Notify ends the ctx.
func (l *Lease) extendUnchecked(by time.Duration) error {
	until, err := l.Consumer.Extend(l.Ticket, by)
	if err == nil {
		l.deadline.Store(int64(until))
		l.syncContext()
	}
	return err
}

// syncContext sets the end of the handler's ctx to the deadline, on the time that no correction of the clock changes.
func (l *Lease) syncContext() {
	if l.ctx != nil {
		l.ctx.setDeadline(time.Unix(0, int64(l.Deadline()-l.ctx.clock.Skew())))
	}
}

// credit returns the credit that counts the delivery, or nil.
func (l *Lease) credit() *credit {
	if l.lane == nil {
		return nil
	}
	return l.lane.creditOf(l.Ticket)
}

// leaveCredit is called before the delivery is settled, in whichever way. ctx ends the wait for room in the log.
func (l *Lease) leaveCredit(ctx context.Context) {
	if c := l.credit(); c != nil {
		if !l.left.Swap(true) { // the handler settles it, and is not free yet
			c.forget(l.Ticket)
		}
		c.send(ctx)
	}
}

// rejoinCredit undoes leave, if the delivery could not be settled.
func (l *Lease) rejoinCredit() {
	if c := l.credit(); c != nil && l.left.Swap(false) {
		c.restore(l.Ticket)
	}
}
