package consumer

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func (c *Consumer) Extend(t backend.Ticket, by time.Duration) (model.Instant, error) {
	return (&extendProposal{consumer: c.side(t.Overlay), ticket: t, by: by, taken: true}).propose()
}

// extendProposal is the proposal of an Extend.
type extendProposal struct {
	consumer *Consumer
	ticket   backend.Ticket
	by       time.Duration
	taken    bool          // the delivery has left the buffer, so the listener hears of a failure
	until    model.Instant // set by AppendTo
}

func (e *extendProposal) propose() (until model.Instant, err error) {
	e.consumer.acksDue.Store(0) // the new deadline may be earlier, so acks must not be held back
	if err := e.consumer.log.Engine().Propose(e); err != nil {
		return 0, err
	}
	return e.until, nil
}

func (e *extendProposal) AppendTo(dst []byte) []byte {
	c, now := e.consumer, e.consumer.env.Now()
	e.until = now + model.Instant(e.by)
	return model.Settle{
		Queue: c.queue.ID, Consumer: c.id, Tag: e.ticket.Tag, Slot: e.ticket.Slot, Kind: model.SettleExtend, Pause: e.by,
	}.AppendTo(dst, now)
}

func (e *extendProposal) Durable() bool { return false }

// Early implements localengine.Early.
func (e *extendProposal) Early() bool { return true }

// Done tells the listener if the extension has failed. It does not for a message that was cancelled, because its handler may run to its
// end.
func (e *extendProposal) Done(a logapi.Answer, err error) {
	if e.taken && (err != nil || a.Code != machine.AnswerOK && !e.consumer.Withdrawn(e.ticket).Removed()) {
		e.consumer.listener.Notify(backend.NotExtended, e.ticket)
	}
}

func (c *Consumer) ExtendWaiting(by time.Duration, limit model.Instant) {
	if m := c.merged.Load(); m != nil {
		m.overlay.ExtendWaiting(by, limit)
	}
	c.mu.Lock()
	var due []backend.Delivery
	for _, d := range c.buffer[c.first:] {
		if d.Deadline <= limit {
			due = append(due, d)
		}
	}
	c.mu.Unlock()
	for i := range due {
		until, err := (&extendProposal{consumer: c, ticket: due[i].Ticket, by: by}).propose()
		if err != nil {
			return
		}
		c.mu.Lock()
		if at, found := c.findLocked(due[i].Tag); found {
			d := &c.buffer[at]
			d.Deadline = until
			if d.Recall != model.Never {
				d.Recall = recallAt(until, model.Instant(by))
			}
		}
		c.mu.Unlock()
	}
}
