package consumer

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// errAbortedDelivery is why the delivery of an aborted message cannot be settled.
var errAbortedDelivery = errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrAborted)

// withdraw records that the queue has ended a delivery: its deadline passed, or its message was cancelled or aborted.
func (c *Consumer) withdraw(tag uint64, why backend.Withdrawal) {
	if !c.unbuffer(tag, why) {
		c.deliveryEnded(tag)
		c.listener.Notify(backend.Withdrew, c.ticket(tag, 0))
	}
}

// unbuffer removes a withdrawn delivery from the buffer. If the delivery has already left the buffer, it records why it was withdrawn, and
// returns false.
func (c *Consumer) unbuffer(tag uint64, why backend.Withdrawal) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i, found := c.findLocked(tag); found {
		c.buffer = slices.Delete(c.buffer, i, i+1)
		return true
	}
	c.mustCheck.Store(true)
	if c.withdrawn == nil {
		c.withdrawn = make(map[uint64]backend.Withdrawal)
	}
	c.withdrawn[tag] = why
	return false
}

// removedBy replaces the reason why a delivery was just withdrawn, and reports whether it had left the buffer by then.
func (c *Consumer) removedBy(why backend.Withdrawal, tag uint64) (taken bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, taken = c.withdrawn[tag]
	if taken {
		c.withdrawn[tag] = why
	}
	return taken
}

func (c *Consumer) Withdrawn(t backend.Ticket) backend.Withdrawal {
	from := c.side(t.Overlay)
	if !from.mustCheck.Load() {
		return backend.NotWithdrawn
	}
	from.mu.Lock()
	defer from.mu.Unlock()
	return from.withdrawn[t.Tag]
}

func (c *Consumer) Abandon(t backend.Ticket) {
	from := c.side(t.Overlay)
	from.noteAbandoned(t.Tag)
	from.endHold(t.Tag)
}

// noteAbandoned allows c to forget a delivery later, if that delivery was withdrawn.
func (c *Consumer) noteAbandoned(tag uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.abandoned.Add(c.withdrawn, tag)
}

func (c *Consumer) AckRemoved(t backend.Ticket, result *string) {
	ack := model.Settle{Tag: t.Tag, Kind: model.SettleAck}
	if result != nil {
		ack.Result = *result
	}
	if c.Withdrawn(t).Removed() {
		c.side(t.Overlay).settleHold(ack)
	} else {
		c.Abandon(t)
	}
}

// endHold tells the queue that the consumer is done with a withdrawn delivery, if that delivery still blocks its message group or its flow.
// After an error the hold ends when the consumer ends, or at the ack deadline.
func (c *Consumer) endHold(tag uint64) {
	c.settleHold(model.Settle{Tag: tag, Kind: model.SettleRelease})
}

func (c *Consumer) settleHold(s model.Settle) {
	s.Queue = c.queue.ID
	s.Consumer = c.id
	c.state.Lock()
	holds := c.state.IsProxy() || c.state.MachineLocked().Holds(s.Queue, s.Consumer, s.Tag)
	c.state.Unlock()
	if holds {
		_ = c.log.PostAs(commandlog.LazilyEvenIfFull, s.AppendTo)
	}
}

// endHoldLater is endHold for callers that hold the replica lock. It uses a timer and not a goroutine, because a TestClock waits for its
// timers.
func (c *Consumer) endHoldLater(tag uint64) { c.env.Clock.AfterFunc(0, func() { c.endHold(tag) }) }
