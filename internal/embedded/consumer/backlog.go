package consumer

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// queueView is what a consumer's pool needs to know about the queue. A host sends it to its proxies, so that they need not ask.
type queueView struct {
	consumer    model.ConsumerID
	deliverable int // this and the next three are as in backend.Backlog
	unacked     int
	rateOpens   model.Instant
	grouped     bool
	peers       int // this and the next are the results of Consumer.Peers
	peerHasRoom bool
}

// viewLocked returns the view of a consumer of q, without the two fields about its peers. The caller holds the replica lock.
func viewLocked(state *replicastate.State, q *machine.Queue, id model.ConsumerID) queueView {
	m := state.MachineLocked()
	now := m.Now
	if q.Def.Rate.Deliveries != 0 {
		now = state.NowLocked()
	}
	v := queueView{consumer: id, deliverable: q.Deliverable(now), unacked: q.UnackedOf(id), rateOpens: q.RateLimitedUntil(now)}
	if v.rateOpens != 0 {
		v.rateOpens -= m.Ahead
	}
	if v.deliverable == 0 && v.rateOpens == 0 && !q.Paused() {
		_, v.grouped = q.Head(now)
	}
	return v
}

// peerCount is the result of one scan of a queue's consumers, which serves for all of them.
type peerCount struct {
	all, withRoom int
	lastWithRoom  model.ConsumerID
}

func countPeers(q *machine.Queue) (p peerCount) {
	for peer := range q.Consumers {
		p.all++
		if !peer.Standby && peer.Unacked < peer.Prefetch {
			p.withRoom++
			p.lastWithRoom = peer.ID
		}
	}
	return p
}

// of returns the number of consumers, and whether any but id has room for a delivery.
func (p peerCount) of(id model.ConsumerID) (n int, room bool) {
	return p.all, p.withRoom > 1 || p.withRoom == 1 && p.lastWithRoom != id
}

// NextDelivery returns the level and the arrival time of the message that a queue of m would deliver next. If there is none, the result
// sorts after all messages.
func NextDelivery(m *machine.Machine, id model.QueueID) backend.Delivery {
	if q := m.Queues[id]; q != nil {
		if e, ok := q.Head(m.Now); ok {
			return backend.Delivery{Level: e.Level, Arrived: e.Arrived - m.Ahead}
		}
	}
	return backend.Delivery{Arrived: model.Never}
}

func (c *Consumer) Backlog(overlay bool) (b backend.Backlog, ok bool) {
	from := c.side(overlay)
	from.state.Lock()
	defer from.state.Unlock()
	m := from.state.MachineLocked()
	v, q := from.inSet.proxy.view, m.Queues[c.queue.ID]
	switch {
	case from.state.IsProxy():
		def, _ := c.env.Routes.Load().QueueByID(c.queue.ID)
		b.NoWait = def.TTL == model.NoWait
		if v.rateOpens != 0 && v.rateOpens <= c.env.Now() { // the host sends no new view for that, since it applies no command
			v.deliverable = 1
			v.rateOpens = 0
		}
	case q == nil:
		return b, false
	default:
		v = viewLocked(from.state, q, from.id)
		b.NoWait = q.Def.TTL == model.NoWait
		b.Unsynced = from.log.HasUnsynced()
		if b.Unsynced && v.deliverable > 0 {
			head, _ := q.Head(m.Now)
			b.NextUnsynced = head.Ref >= from.log.Unsynced()
		}
		if c.merged.Load() != nil {
			b.Next = NextDelivery(m, c.queue.ID)
		}
	}
	b.Buffered = from.buffered()
	b.Deliverable = v.deliverable
	b.Unacked = v.unacked
	b.Grouped = v.grouped
	return b, true
}

func (c *Consumer) Ended(held []backend.Ticket) (ended []backend.Ticket) {
	if len(held) == 0 {
		return nil
	}
	from := c.side(held[0].Overlay)
	from.state.Look(func(m *machine.Machine) {
		if from.state.IsProxy() {
			ended = slices.DeleteFunc(held, func(t backend.Ticket) bool { return !from.endedAtHost(t) })
		} else if q := m.Queues[c.queue.ID]; q != nil {
			ended = slices.DeleteFunc(held, func(t backend.Ticket) bool { return q.UnackedSeq(from.id, t.Tag, t.Slot) != 0 })
		}
	})
	return ended
}

func (c *Consumer) Peers() (n int, room bool) {
	state := c.set.durable
	state.Look(func(m *machine.Machine) {
		if state.IsProxy() {
			n = c.inSet.proxy.view.peers
			room = c.inSet.proxy.view.peerHasRoom
		} else if q := m.Queues[c.queue.ID]; q != nil {
			n, room = countPeers(q).of(c.id)
		}
	})
	return n, room
}

func (c *Consumer) Seen(id string) (bool, error) {
	return c.set.replica.InboxHas(c.session(), c.queue.ID, id)
}

func (c *Consumer) CatchUp() {
	ready := false
	c.state.InQueue(c.queue.ID, func(q *machine.Queue) { ready = q.Stats().Ready > 0 })
	if ready || c.state.IsProxy() {
		_, _ = c.log.Call(c.session(), commandlog.LazilyEvenIfFull, machine.AppendTick) // after an error there is nothing to wait for
	}
}

func (c *Consumer) AwaitSteps() { c.set.replica.FinishSteps(c.session(), c.queue.ID) }
