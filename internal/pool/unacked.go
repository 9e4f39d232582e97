package pool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// The values of Lease.state.
const (
	leaseOpen uint32 = iota
	leaseSettled
	leaseAuto // acked by SubscribeOptions.AutoAck
)

// Lease is the consumer's side of an unacked delivery. It ensures that the delivery is settled once, and keeps the pool's credit and the
// handler's context in step with it. The zero value belongs to a delivery that a test has built, and cannot be settled.
type Lease struct {
	Consumer backend.Consumer // fixed, like Ticket and id
	Ticket   backend.Ticket
	id       string // of the message; a copy, because the handler may modify the delivery
	lane     *lane  // nil outside a Work; set before the handler runs, like ctx
	ctx      *handlerContext

	deadline atomic.Int64 // a model.Instant
	state    atomic.Uint32
	left     atomic.Bool            // the credit no longer counts it, see leaveCredit
	Result   atomic.Pointer[string] // from Delivery.SetResult; may be nil

	unacked atomic.Bool // a nack, reject or release was accepted; verdict and note may be read from then on
	verdict model.SettleKind
	note    string
}

// Open initializes l for a delivery whose message has the given id.
func (l *Lease) Open(c backend.Consumer, d *backend.Delivery, id string) {
	l.Consumer = c
	l.Ticket = d.Ticket
	l.id = id
	l.deadline.Store(int64(d.Deadline))
}

// Deadline returns the current ack deadline.
func (l *Lease) Deadline() model.Instant { return model.Instant(l.deadline.Load()) }

// Check returns why the delivery can no longer be settled, as far as that is known without asking the queue.
func (l *Lease) Check() error {
	switch state := l.state.Load(); {
	case l.Consumer == nil || state == leaseSettled:
		return backend.ErrUnknownDelivery
	case state == leaseAuto:
		return backend.ErrAutoAck
	}
	return l.Consumer.Check(l.Ticket)
}

// begin reserves the delivery for one settlement. If that is not accepted, the caller must call reopen.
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

// Settle acks, nacks, rejects or releases the delivery without waiting for the commit.
func (l *Lease) Settle(v model.SettleKind, pause time.Duration, note string) error {
	if v != model.SettleAck || l.Result.Load() != nil {
		return l.Send(context.Background(), &backend.Settlement{Verdict: v, Pause: pause, Note: note})
	}
	err := l.begin(context.Background())
	if err == nil {
		err = l.Consumer.Ack(l.Ticket)
		if err != nil {
			l.reopen()
		}
	}
	return err
}

// Send fills in the ticket and the result of s, and proposes it.
func (l *Lease) Send(ctx context.Context, s *backend.Settlement) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	s.Ticket = l.Ticket
	s.Note = model.ClipNote(s.Note)
	s.Result = l.Result.Load()
	accepted, err := l.Consumer.Settle(ctx, *s)
	if !accepted {
		l.reopen()
	} else if s.Verdict != model.SettleAck && s.Verdict != model.SettleDone {
		l.verdict = s.Verdict
		l.note = s.Note
		l.unacked.Store(true)
	}
	return err
}

// AutoAck acks the delivery for SubscribeOptions.AutoAck.
func (l *Lease) AutoAck() error {
	err := l.Settle(model.SettleAck, 0, "")
	if err == nil {
		l.state.Store(leaseAuto)
	}
	return err
}

// AckAndPublish acks the delivery and publishes ms in one commit.
func (l *Lease) AckAndPublish(ctx context.Context, source backend.Source, diedIn []string, ms []model.Message) error {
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

// removed reports whether the message was canceled or aborted.
func (l *Lease) removed() bool { return l.Consumer.Withdrawn(l.Ticket).Removed() }

// abandonRemoved gives up a delivery whose message was removed, so that its message group need not wait for the ack deadline.
func (l *Lease) abandonRemoved() {
	if l.removed() {
		l.Consumer.Abandon(l.Ticket)
	}
}

// Extend moves the ack deadline to by from now, unless the delivery is known to have ended.
func (l *Lease) Extend(by time.Duration) error {
	if err := l.Check(); err != nil {
		return err
	}
	return l.extendUnchecked(by)
}

// extendUnchecked moves the handler's deadline at once, because the old one might pass before the extension commits. If the extension then
// fails, lane.Notify ends the context.
func (l *Lease) extendUnchecked(by time.Duration) error {
	until, err := l.Consumer.Extend(l.Ticket, by)
	if err == nil {
		l.deadline.Store(int64(until))
		l.syncContext()
	}
	return err
}

// syncContext sets the deadline of the handler's context to the ack deadline, converted from the cluster's time to this process's.
func (l *Lease) syncContext() {
	if l.ctx != nil {
		l.ctx.setDeadline(time.Unix(0, int64(l.Deadline()-l.ctx.clock.Skew())))
	}
}

// credit returns the credit that counts the delivery, or nil if there is no pool.
func (l *Lease) credit() *credit {
	if l.lane == nil {
		return nil
	}
	return l.lane.creditOf(l.Ticket)
}

// leaveCredit must precede every settlement, see credit. ctx bounds the wait for room in the log.
func (l *Lease) leaveCredit(ctx context.Context) {
	if c := l.credit(); c != nil {
		if !l.left.Swap(true) { // the handler settles the delivery itself, and is not free yet
			c.forget(l.Ticket)
		}
		c.send(ctx)
	}
}

// rejoinCredit undoes leaveCredit if the delivery could not be settled.
func (l *Lease) rejoinCredit() {
	if c := l.credit(); c != nil && l.left.Swap(false) {
		c.restore(l.Ticket)
	}
}
