package consumer

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
	"github.com/boursemq/bourse/internal/payload"
)

func (c *Consumer) Read(d *backend.Delivery, in *payload.Slab, m *model.Message) (backend.Details, error) {
	if c.id.OfNode() && !c.cluster.OwnsDelivery(c.id, d.Deadline) || !c.mayStart() {
		c.returnUnread(d)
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
	c.outage.noteRead(d.Tag)
	return backend.Details{Queue: c.queue.DeclaredName(), Tag: public, Deaths: deaths}, nil
}

// returnUnread requeues a delivery that the program cannot get now, so that it does not fail at its ack deadline.
func (c *Consumer) returnUnread(d *backend.Delivery) {
	c.withdraw(d.Tag, backend.ByDeadline)
	c.Requeue(d.Ticket)
}

// read reads the message of a delivery from the log, or gets it from a host.
func (c *Consumer) read(in *payload.Slab, d *backend.Delivery, m *model.Message) ([]model.Death, error) {
	if role := c.state.Role(); !role.IsProxy() {
		deaths, err := c.log.ReadMessage(in, d.Ref, d.Part, d.Size, m)
		if err == nil {
			return deaths, nil
		}
		if c.state.Role() == role {
			return c.readAtLeader(in, d, m, err)
		}
	}
	stored, err := c.messageAtProxy(d)
	if err != nil {
		return nil, err
	}
	return payload.ReadStored(in, stored, d.Part, d.Size, m)
}

// readAtLeader gets a message from the leader after this node has failed to read its own copy. A node whose reads fail gives up its
// leaderships, so the leader is the node to ask. If that does not help, the error is ownErr.
func (c *Consumer) readAtLeader(in *payload.Slab, d *backend.Delivery, m *model.Message, ownErr error) ([]model.Death, error) {
	limit := time.Duration(d.Deadline-c.env.Now()) / 2 // the delivery must be settled before its deadline counts a failure
	stored, ok := c.set.replica.FetchFromLeader(Place{d.Ref, d.Part}, d.Size, limit)
	if !ok {
		return nil, ownErr
	}
	return payload.ReadStored(in, stored, d.Part, d.Size, m)
}

// isSequential reports whether the message at ref is close to the one that was read before.
func (c *Consumer) isSequential(ref logapi.Ref) bool {
	const near = 1 << 18 // the size of the blocks of memory that the log hands out
	here := uint64(ref) / near
	before := c.lastBlock.Load()
	if before != here {
		c.lastBlock.Store(here)
	}
	return here-before <= 1
}

// Budget implements backend.BodySource.
func (c *Consumer) Budget() *outbound.Budget { return &c.env.Bodies.Sending }

// Reloader implements backend.BodySource.
func (c *Consumer) Reloader(d *backend.Delivery) outbound.Reload {
	return c.side(d.Overlay).set.replica.Reloader(d.Ref, d.Part, d.Size)
}
