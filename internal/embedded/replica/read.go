package replica

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/storage"
)

func (c *Consumer) Read(d *backend.Delivery, in *payload.Slab, m *model.Message) (backend.Details, error) {
	if c.id.OfNode() && !c.env.Mode.Holds(c.id, d.Deadline) {
		return backend.Details{}, backend.ErrStaleDelivery
	}
	from, public := c, d.Tag
	if j := c.merged.Load(); j != nil {
		from, public = c.origin(j, d)
	}
	in.Sequential = from.adjacent(d.Ref)
	deaths, err := from.read(in, d, m)
	if err != nil {
		return backend.Details{}, from.readFailed(d, err)
	}
	// A consumer that republishes the message under another key would not expect the copies.
	m.MoreKeys = nil
	if !m.DeliverAt.IsZero() && c.env.Clock.Correction() != 0 { // one that came from a Delay is on the broker's clock
		if now := c.env.Clock.Shown(); m.DeliverAt.After(now) {
			m.DeliverAt = now.Round(0)
		}
	}
	return backend.Details{Queue: c.queue.DeclaredName(), Tag: public, Deaths: deaths}, nil
}

// read reads the message of a delivery from the log, or gets it from a host.
func (c *Consumer) read(in *payload.Slab, d *backend.Delivery, m *model.Message) ([]model.Death, error) {
	if moves := c.Replica.moves.Load(); !isGuest(moves) {
		if deaths, err := c.Replica.read(in, d.Ref, d.Part, d.Size, m); err == nil || c.Replica.moves.Load() == moves {
			return deaths, err
		}
	}
	stored, err := c.storedMessage(d)
	if err != nil {
		return nil, err
	}
	return payload.ReadStored(in, stored, d.Part, d.Size, m)
}

// readFailed returns the error of Read. The message of a delivery that has ended may have been freed, which is not corruption.
func (c *Consumer) readFailed(d *backend.Delivery, cause error) error {
	c.mu.Lock()
	over, ended := c.overLocked(d.Tag), c.ended
	c.mu.Unlock()
	switch {
	case ended != nil:
		return ended
	case over:
		c.endHold(d.Tag)
		return backend.ErrStaleDelivery
	}
	var seq uint64 // stays 0 if the delivery is over
	c.Replica.inQueue(c.queue.ID, func(q *machine.Queue) { seq = q.UnackedSeq(c.id, d.Tag, d.Slot) })
	c.unreadable(d, cause)
	return errtext.Errorf("message %d: %w: %w", seq, backend.ErrUnreadable, cause)
}

// adjacent reports whether the message at ref is close to the one that was read before.
func (c *Consumer) adjacent(ref engine.Ref) bool {
	const near = 1 << 18 // the size of the blocks of memory that the log hands out
	here := uint64(ref) / near
	before := c.region.Load()
	if before != here {
		c.region.Store(here)
	}
	return here-before <= 1
}

// unreadable settles a delivery whose message cannot be read. Otherwise it would count against the prefetch until its deadline, and a few
// of them would stall the queue.
//
// A corrupt message is rejected. The forwarder cannot read it either, so it stays in its queue, waiting to be dead-lettered. Any other
// error may be temporary, and a queue that discards dead letters would drop a message that no consumer has seen. In these cases the message
// is requeued without a failure, to be redelivered at its deadline. A log that is closed or has failed accepts nothing, and the delivery
// ends with the session.
//
// A replicated engine reads the copy of this node, and cannot tell whether another copy is intact. There the message stays unacked until
// its deadline.
func (c *Consumer) unreadable(d *backend.Delivery, cause error) {
	if c.Replica.Local == nil && !c.Replica.InMemory {
		return
	}
	def, ok := c.env.Routes.Load().QueueByID(c.queue.ID)
	if !ok {
		return
	}
	left := time.Duration(d.Deadline - c.env.Now())
	v, pause := model.SettleRelease, min(max(left, 0), def.AckDeadline) // the clock may have been set back
	if errors.Is(cause, storage.ErrNoDescriptor) {
		pause = min(pause, time.Second) // the shortage ends soon, and until then it hits one message after another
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

// read is payload.Reader.Read for this log.
func (r *Replica) read(in *payload.Slab, ref engine.Ref, part uint8, size uint32, m *model.Message) ([]model.Death, error) {
	deaths, err := r.Reader.Read(in, ref, part, size, m)
	m.Transient = r.InMemory && err == nil
	return deaths, err
}
