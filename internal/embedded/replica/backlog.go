package replica

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// viewLocked returns the view of a consumer of q.
func (r *Replica) viewLocked(q *machine.Queue, id model.ConsumerID) consumerView {
	v := r.backlogLocked(q, id)
	v.peers, v.room = peersOf(q, id)
	return v
}

// backlogLocked is viewLocked without the peers.
func (r *Replica) backlogLocked(q *machine.Queue, id model.ConsumerID) consumerView {
	now := r.m.Now
	if q.Def.Rate.Deliveries != 0 {
		now = r.nowLocked()
	}
	v := consumerView{consumer: id, deliverable: q.Deliverable(now), unacked: q.UnackedOf(id), opens: q.RateLimitedUntil(now)}
	if v.opens != 0 {
		v.opens -= r.m.Ahead
	}
	if v.deliverable == 0 && v.opens == 0 && !q.Paused() {
		_, v.grouped = q.Head(now)
	}
	return v
}

func peersOf(q *machine.Queue, id model.ConsumerID) (n int, room bool) {
	for peer := range q.Consumers {
		n++
		room = room || peer.ID != id && !peer.Standby && peer.Unacked < peer.Prefetch
	}
	return n, room
}

func (c *Consumer) Backlog(overlay bool) (b backend.Backlog, ok bool) {
	from := c.of(overlay)
	r := from.Replica
	r.mu.Lock()
	defer r.mu.Unlock()
	v := from.visitor.view
	switch q := r.m.Queues[c.queue.ID]; {
	case r.IsGuest():
		def, _ := c.env.Routes.Load().QueueByID(c.queue.ID)
		b.NoWait = def.TTL == model.NoWait
		if v.opens != 0 && v.opens <= c.env.Now() { // no command tells the host when a Rate opens
			v.deliverable = 1
			v.opens = 0
		}
	case q == nil:
		return b, false
	default:
		v = r.backlogLocked(q, from.id)
		b.NoWait = q.Def.TTL == model.NoWait
		rate := q.Def.Rate
		b.Charged = rate.Deliveries != 0 && r.m.Rules() < machine.RulesJobs
		if b.Charged {
			b.Refill = time.Duration(min(float64(rate.Per)*float64(rate.Burst)/float64(rate.Deliveries), float64(model.MaxDelay)))
		}
		if c.merged.Load() != nil {
			b.Next = r.foremostLocked(c.queue.ID)
		}
	}
	b.Buffered = from.buffered()
	b.Deliverable = v.deliverable
	b.Unacked = v.unacked
	b.Opens = v.opens
	b.Grouped = v.grouped
	return b, true
}

func (c *Consumer) Ended(held []backend.Ticket) (ended []backend.Ticket) {
	if len(held) == 0 {
		return nil
	}
	from := c.of(held[0].Overlay)
	from.Replica.Look(func(m *machine.Machine) {
		if from.Replica.IsGuest() {
			ended = slices.DeleteFunc(held, func(t backend.Ticket) bool { return !from.endedAtHostLocked(t) })
		} else if q := m.Queues[c.queue.ID]; q != nil {
			ended = slices.DeleteFunc(held, func(t backend.Ticket) bool { return q.UnackedSeq(from.id, t.Tag, t.Slot) != 0 })
		}
	})
	return ended
}

func (c *Consumer) Peers() (n int, room bool) {
	r := cmp.Or(c.Replica.Base, c.Replica)
	r.Look(func(m *machine.Machine) {
		if r.IsGuest() {
			n = c.visitor.view.peers
			room = c.visitor.view.room
		} else if q := m.Queues[c.queue.ID]; q != nil {
			n, room = peersOf(q, c.id)
		}
	})
	return n, room
}

// messageID names a message of a queue.
type messageID struct {
	Queue model.QueueID
	ID    string
}

var askSeen = newQuestion("seen", func(r *Replica, _ context.Context, m messageID) (seen bool, _ error) {
	if !r.inQueue(m.Queue, func(q *machine.Queue) { seen = q.IsDone(m.ID, r.nowLocked()) }) {
		return false, engine.ErrQueueGone
	}
	return seen, nil
})

func (c *Consumer) Seen(id string) (bool, error) {
	return askSeen.ask(c.env.Mode.Lifetime(c.id), c.Replica, messageID{c.queue.ID, id})
}

func (c *Consumer) CatchUp() {
	ready := false
	c.Replica.inQueue(c.queue.ID, func(q *machine.Queue) { ready = q.Stats().Ready > 0 })
	if ready || c.Replica.IsGuest() {
		_, _ = c.Replica.Call(c.env.Mode.Lifetime(c.id), Passing, machine.AppendTick) // after an error there is nothing to wait for
	}
}

func (c *Consumer) AwaitSteps() { c.Replica.Finish(c.env.Mode.Lifetime(c.id), c.queue.ID) }
