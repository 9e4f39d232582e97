package backend

import (
	"context"

	"github.com/boursemq/bourse/internal/model"
)

// Unacked identifies a *bourse.Delivery for its backend.
type Unacked struct {
	Consumer Consumer
	Ticket   Ticket
	Deadline model.Instant
}

// UnsentRelease returns the settlement that undoes a delivery which no client has seen.
func UnsentRelease(t Ticket) Settlement {
	return Settlement{Ticket: t, Verdict: model.SettleRelease, Pause: model.NotStarted, Note: model.Unsent}
}

// Undo requeues a delivery that no client has seen, without marking its message as redelivered.
func (u Unacked) Undo() {
	_, _ = u.Consumer.Settle(context.Background(), UnsentRelease(u.Ticket)) // after an error the queue ends the delivery itself
}

// Overdue reports whether the ack deadline has passed. The queue may say so first, if it runs on another clock.
func (u Unacked) Overdue(now model.Instant) bool {
	return u.Deadline <= now || u.Consumer.Withdrawn(u.Ticket) == ByDeadline
}

// Fail counts the failure of an overdue delivery, unless the queue has already done that. Closing the consumer first would requeue the
// message without a failure.
func (u Unacked) Fail() {
	if u.Consumer.Check(u.Ticket) == nil {
		nack := Settlement{Ticket: u.Ticket, Verdict: model.SettleNack, Pause: -1, Note: model.ErrorDeadline}
		_, _ = u.Consumer.Settle(context.Background(), nack) // after an error the queue ends the delivery itself
	}
}
