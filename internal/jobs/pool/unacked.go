package pool

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// The values of Unacked.state.
const (
	stateOpen uint32 = iota
	stateSettled
	stateAutoAcked // acked by SubscribeOptions.AutoAck
	stateSuspended // see Suspend
	stateStale     // open, but withdrawn by the queue; see noteWithdrawal
	stateAborted   // like stateStale, after an abort
)

// settleState holds one of those values. A withdrawal has no field of its own, because each delivery would then be larger.
type settleState struct{ atomic.Uint32 }

// Load returns stateOpen for a withdrawn delivery, since nothing has settled it.
func (s *settleState) Load() uint32 {
	if state := s.Uint32.Load(); state < stateStale {
		return state
	}
	return stateOpen
}

// staleErr returns the error of a withdrawn delivery, and otherwise nil.
func (s *settleState) staleErr() error {
	switch s.Uint32.Load() {
	case stateStale:
		return backend.ErrStaleDelivery
	case stateAborted:
		return errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrAborted)
	}
	return nil
}

// Unacked is the consumer's side of an unacked delivery. It ensures that the delivery is settled once, and keeps the pool's credit and the
// handler's context in step with it. The zero value belongs to a delivery that a test has built, and cannot be settled.
//
// Each bourse.Delivery has one, also outside a Work: its Ack, Nack and Reject call Settle or Send. Without a Work there is no credit and no
// handler's context, and the settlement goes straight on to Consumer, which proposes it to the log or sends it to the server.
type Unacked struct {
	Consumer backend.Consumer // fixed, like Ticket and id
	Ticket   backend.Ticket
	id       string        // of the message; a copy, because the handler may modify the delivery
	sub      *subscription // nil outside a Work; set before the handler runs, like ctx
	ctx      *handlerContext

	deadline atomic.Int64 // a model.Instant
	state    settleState
	left     atomic.Bool            // the credit no longer counts it, see leaveCredit
	Result   atomic.Pointer[string] // from Delivery.SetResult; may be nil

	notAcked atomic.Bool // a nack, reject or release was accepted; kind and note may be read from then on
	kind     model.SettleKind
	// PastLastAttempt is set while a durable handler repeats what it did on the last attempt of a step. It belongs to the handler.
	PastLastAttempt bool

	// These two are pointers, because each delivery would otherwise be larger.
	note  *string
	Codec *any // the bourse.Codec that has decoded the body; may be nil
}

// Open initializes u for a delivery whose message has the given id.
func (u *Unacked) Open(c backend.Consumer, d *backend.Delivery, id string) {
	u.Consumer = c
	u.Ticket = d.Ticket
	u.id = id
	u.deadline.Store(int64(d.Deadline))
}

// Deadline returns the current ack deadline.
func (u *Unacked) Deadline() model.Instant { return model.Instant(u.deadline.Load()) }

// Check returns why the delivery can no longer be settled, as far as that is known without asking the queue.
func (u *Unacked) Check() error {
	switch state := u.state.Load(); {
	case u.Consumer == nil || state == stateSettled || state == stateSuspended:
		return backend.ErrUnknownDelivery
	case state == stateAutoAcked:
		return backend.ErrAutoAck
	}
	if err := u.Consumer.Check(u.Ticket); err != nil {
		u.noteWithdrawal()
		return err
	}
	return u.state.staleErr()
}

// noteWithdrawal makes the error of a withdrawn delivery permanent. The consumer forgets such a delivery some time after it was abandoned.
func (u *Unacked) noteWithdrawal() {
	why := u.Consumer.Withdrawn(u.Ticket)
	if why != backend.NotWithdrawn {
		u.state.CompareAndSwap(stateOpen, stateStale)
	}
	if why == backend.ByAbort {
		u.state.CompareAndSwap(stateStale, stateAborted)
	}
}

// begin reserves the delivery for one settlement. If the consumer then refuses the settlement, the caller must call reopen.
func (u *Unacked) begin(ctx context.Context) error {
	if err := u.Check(); err != nil {
		if errors.Is(err, backend.ErrStaleDelivery) {
			u.Consumer.Abandon(u.Ticket)
		}
		return err
	}
	if !u.state.CompareAndSwap(stateOpen, stateSettled) {
		return u.begin(ctx) // Check now says whether it was settled or withdrawn meanwhile.
	}
	u.leaveCredit(ctx)
	return nil
}

func (u *Unacked) reopen() {
	u.rejoinCredit()
	u.state.Store(stateOpen)
	u.noteWithdrawal() // The consumer abandons a delivery that was withdrawn after begin.
}

// Settle acks, nacks, rejects or releases the delivery without waiting for the commit. pause is the delay before the next delivery. In a
// nack, -1 selects the backoff of the message or its queue.
func (u *Unacked) Settle(v model.SettleKind, pause time.Duration, note string) error {
	if v != model.SettleAck || u.Result.Load() != nil || u.notes() != nil {
		return u.Send(context.Background(), &backend.Settlement{Verdict: v, Pause: pause, Note: note})
	}
	err := u.begin(context.Background())
	if err == nil {
		err = u.Consumer.Ack(u.Ticket)
		if err != nil {
			u.reopen()
		}
	}
	return err
}

// Send fills in the ticket and the result of s, and proposes it.
func (u *Unacked) Send(ctx context.Context, s *backend.Settlement) error {
	if !s.Succeeds() {
		u.wantNoAck()
	}
	if err := u.begin(ctx); err != nil {
		return err
	}
	s.Ticket = u.Ticket
	if s.Verdict == model.SettleNack || s.Verdict == model.SettleReject { // the handler may settle the delivery itself
		s.Note = u.withExceededLimit(s.Note)
	}
	u.describeAttempt(s)
	s.Note = model.ClipError(s.Note)
	s.Result = u.Result.Load()
	accepted, err := u.Consumer.Settle(ctx, *s)
	if !accepted {
		u.reopen()
	} else if s.Verdict != model.SettleAck && s.Verdict != model.SettleDone {
		u.kind = s.Verdict
		u.note = new(s.Note)
		u.notAcked.Store(true)
	}
	return err
}

// AutoAck acks the delivery for SubscribeOptions.AutoAck.
func (u *Unacked) AutoAck() error {
	err := u.Settle(model.SettleAck, 0, "")
	if err == nil {
		u.state.Store(stateAutoAcked)
	}
	return err
}

// HandBack requeues a delivery whose TTL has ended before the program has seen it. The queue then expires the message by its own clock. If
// the consumer refuses the release, the delivery has ended, or ends with that consumer.
func (u *Unacked) HandBack() { _ = u.Settle(model.SettleRelease, model.NotStarted, "") }

// AckAndPublish acks the delivery and publishes ms in one commit.
func (u *Unacked) AckAndPublish(ctx context.Context, source backend.Source, diedIn []string, ms []model.Message) error {
	u.wantNoAck()
	if err := u.begin(ctx); err != nil {
		return err
	}
	ack := backend.AtomicAck{Ticket: u.Ticket, MessageID: u.id, DiedIn: diedIn}
	if text := u.Result.Load(); text != nil {
		ack.Result = *text
	}
	u.ctx.beginCommit()
	err := source.AckAndPublish(ctx, u.Consumer, ack, ms)
	u.ctx.endCommit(err)
	if err == nil {
		return nil
	}
	over := errors.Is(err, engine.ErrUnknownOutcome) || errors.Is(err, backend.ErrStaleDelivery) || errors.Is(err, engine.ErrQueueGone)
	if _, refused := errors.AsType[*backend.AtomicError](err); refused || !over {
		u.reopen()
	} else {
		u.rejoinCredit()
	}
	return err
}

// removed reports whether the message was canceled or aborted.
func (u *Unacked) removed() bool { return u.Consumer.Withdrawn(u.Ticket).Removed() }

// abandonRemoved gives up a delivery whose message was removed, so that its message group need not wait for the ack deadline.
func (u *Unacked) abandonRemoved() {
	if u.removed() {
		u.noteWithdrawal()
		u.Consumer.Abandon(u.Ticket)
	}
}

// Extend moves the ack deadline to by from now, unless the delivery is known to have ended.
func (u *Unacked) Extend(by time.Duration) error {
	if err := u.Check(); err != nil {
		return err
	}
	return u.extendUnchecked(by)
}

// extendUnchecked moves the handler's deadline at once, because the old one might pass before the extension commits. If the extension then
// fails, subscription.Notify ends the context.
func (u *Unacked) extendUnchecked(by time.Duration) error {
	until, err := u.Consumer.Extend(u.Ticket, by)
	if err == nil {
		u.deadline.Store(int64(until))
		u.syncContext()
	}
	return err
}

// ownDeadline returns the ack deadline, converted from the cluster's time to this process's.
func (u *Unacked) ownDeadline(clock *clock.Keeper) time.Time {
	return instantTime(u.Deadline() - clock.Skew())
}

// syncContext sets the deadline of the handler's context to the ack deadline.
func (u *Unacked) syncContext() {
	if u.ctx != nil {
		u.ctx.setDeadline(u.ownDeadline(u.ctx.clock))
	}
}

// credit returns the credit that counts the delivery, or nil if there is no pool.
func (u *Unacked) credit() *credit {
	if u.sub == nil {
		return nil
	}
	return u.sub.creditOf(u.Ticket)
}

// leaveCredit removes the delivery from its credit, and proposes the lower prefetch. It must precede every settlement, see credit. ctx
// limits the wait for room in the log.
func (u *Unacked) leaveCredit(ctx context.Context) {
	if c := u.credit(); c != nil {
		if !u.left.Swap(true) { // the handler settles the delivery itself, and is not free yet
			c.forget(u.Ticket)
		}
		c.send(ctx)
	}
}

// rejoinCredit undoes leaveCredit if the delivery could not be settled.
func (u *Unacked) rejoinCredit() {
	if c := u.credit(); c != nil && u.left.Swap(false) {
		c.restore(u.Ticket)
	}
}
