package consumer

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/storage"
)

func (c *Consumer) Read(d *backend.Delivery, in *payload.Slab, m *model.Message) (backend.Details, error) {
	if c.id.OfNode() && !c.cluster.OwnsDelivery(c.id, d.Deadline) {
		return backend.Details{}, backend.ErrStaleDelivery
	}
	from, public := c, d.Tag
	if mg := c.merged.Load(); mg != nil {
		from, public = c.origin(mg, d)
	}
	in.Sequential = from.isSequential(d.Ref)
	deaths, err := from.read(in, d, m)
	if err != nil {
		return backend.Details{}, from.readFailed(d, err)
	}
	// MoreKeys is not delivered. A consumer that publishes the message again under another key would not expect the extra copies.
	m.MoreKeys = nil
	// A DeliverAt that was computed from a Delay is on the broker's clock, so after a correction it could lie in the future.
	if !m.DeliverAt.IsZero() && c.env.Clock.Correction() != 0 {
		if now := c.env.Clock.Shown(); m.DeliverAt.After(now) {
			m.DeliverAt = now.Round(0)
		}
	}
	return backend.Details{Queue: c.queue.DeclaredName(), Tag: public, Deaths: deaths}, nil
}

// read reads the message of a delivery from the log, or gets it from a host.
func (c *Consumer) read(in *payload.Slab, d *backend.Delivery, m *model.Message) ([]model.Death, error) {
	if role := c.state.Role(); !role.IsProxy() {
		if deaths, err := c.log.ReadMessage(in, d.Ref, d.Part, d.Size, m); err == nil || c.state.Role() == role {
			return deaths, err
		}
	}
	stored, err := c.messageAtProxy(d)
	if err != nil {
		return nil, err
	}
	return payload.ReadStored(in, stored, d.Part, d.Size, m)
}

// readFailed returns the error of a Read that has failed. If the delivery has ended, its message may have been freed, and that is not
// corruption.
func (c *Consumer) readFailed(d *backend.Delivery, cause error) error {
	c.mu.Lock()
	over, ended := c.endedLocked(d.Tag), c.ended
	c.mu.Unlock()
	switch {
	case ended != nil:
		return ended
	case over:
		c.endHold(d.Tag)
		return backend.ErrStaleDelivery
	}
	var seq uint64 // stays 0 if the delivery is over
	c.state.InQueue(c.queue.ID, func(q *machine.Queue) { seq = q.UnackedSeq(c.id, d.Tag, d.Slot) })
	c.settleUnreadable(d, cause)
	return errtext.Errorf("message %d: %w: %w", seq, backend.ErrUnreadable, cause)
}

// isSequential reports whether the message at ref is close to the one that was read before.
func (c *Consumer) isSequential(ref engine.Ref) bool {
	const near = 1 << 18 // the size of the blocks of memory that the log hands out
	here := uint64(ref) / near
	before := c.lastBlock.Load()
	if before != here {
		c.lastBlock.Store(here)
	}
	return here-before <= 1
}

// settleUnreadable settles a delivery whose message cannot be read. Otherwise it would count against the prefetch until its deadline, and a
// few of them would stall the queue.
//
// A corrupt message is rejected. The forwarder cannot read it either, so it stays in its queue, waiting to be dead-lettered. Any other
// error may be temporary, and a queue that discards dead letters would drop a message that no consumer has seen. In these cases the message
// is requeued without a failure, to be redelivered at its deadline. A log that is closed or has failed accepts nothing, and the delivery
// ends with the session.
//
// In a cluster this does nothing, and the message stays unacked until its deadline. A node reads only its own copy, and cannot tell whether
// the other copies are intact.
func (c *Consumer) settleUnreadable(d *backend.Delivery, cause error) {
	if c.log.Local() == nil && !c.log.InMemory() {
		return
	}
	def, ok := c.env.Routes.Load().QueueByID(c.queue.ID)
	if !ok {
		return
	}
	left := time.Duration(d.Deadline - c.env.Now())
	v, pause := model.SettleRelease, min(max(left, 0), def.AckDeadline) // the clock may have been set back
	if errors.Is(cause, storage.ErrNoDescriptor) {
		pause = min(pause, time.Second) // a shortage of file descriptors ends soon, and until then affects every message
	}
	var corrupt *storage.CorruptError
	if !def.DeadLetter.Discard && errors.As(cause, &corrupt) {
		v = model.SettleReject
		pause = 0
	}
	note := model.ClipNote("it cannot be read: " + cause.Error())
	c.listener.Notify(backend.Discarding, d.Ticket)
	if c.send(&backend.Settlement{Ticket: d.Ticket, Verdict: v, Pause: pause, Note: note}) != nil { // the log is closed or has failed
		c.listener.Notify(backend.NotSettled, d.Ticket)
	}
}

// Budget implements backend.BodySource.
func (c *Consumer) Budget() *outbound.Budget { return &c.env.Bodies.Sending }

// Reloader implements backend.BodySource.
func (c *Consumer) Reloader(d *backend.Delivery) outbound.Reload {
	return c.side(d.Overlay).set.replica.Reloader(d.Ref, d.Part, d.Size)
}
