package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

func (c *Consumer) Backlog(overlay bool) (b backend.Backlog, ok bool) {
	from := c.of(overlay)
	ok = from.Replica.inQueue(c.queue.ID, func(q *machine.Queue) {
		m := from.Replica.m
		now, rate := m.Now, q.Def.Rate
		if rate.Deliveries != 0 {
			now = from.Replica.nowLocked()
		}
		b.Deliverable, b.NoWait = q.Deliverable(now), q.Def.TTL == machine.NoWait
		b.Buffered, b.Unacked = from.buffered(), q.UnackedOf(from.id)
		if b.Opens = q.HeldUntil(now); b.Opens != 0 {
			b.Opens -= m.Ahead
		}
		if b.Deliverable == 0 && b.Opens == 0 && !q.Paused() {
			_, b.Grouped = q.Foremost(now)
		}
		if b.Charged = rate.Deliveries != 0 && m.Rules() < machine.RulesJobs; b.Charged {
			b.Refill = time.Duration(min(float64(rate.Per)*float64(rate.Burst)/float64(rate.Deliveries), float64(machine.MaxDelay)))
		}
		if c.merged.Load() != nil {
			b.Next = from.Replica.foremostLocked(c.queue.ID)
		}
	})
	return b, ok
}

func (c *Consumer) Ended(held []backend.Ticket) (ended []backend.Ticket) {
	if len(held) > 0 {
		from := c.of(held[0].Overlay)
		from.Replica.inQueue(c.queue.ID, func(q *machine.Queue) {
			ended = slices.DeleteFunc(held, func(t backend.Ticket) bool { return q.Lent(from.id, t.Tag, t.Slot) != 0 })
		})
	}
	return ended
}

func (c *Consumer) Peers() (n int, room bool) {
	cmp.Or(c.Replica.Base, c.Replica).inQueue(c.queue.ID, func(q *machine.Queue) {
		for peer := range q.Consumers {
			n++
			room = room || peer.ID != c.id && !peer.Standby && peer.Unacked < peer.Prefetch
		}
	})
	return n, room
}

func (c *Consumer) Seen(id string) (seen bool, err error) {
	if !c.Replica.inQueue(c.queue.ID, func(q *machine.Queue) { seen = q.IsDone(id, c.Replica.nowLocked()) }) {
		return false, engine.ErrQueueGone
	}
	return seen, nil
}

func (c *Consumer) CatchUp() {
	ready := false
	c.Replica.inQueue(c.queue.ID, func(q *machine.Queue) { ready = q.Stats().Ready > 0 })
	if ready {
		_, _ = c.Replica.Call(c.env.Mode.Lifetime(c.id), Passing, machine.AppendTick) // after an error there is nothing to wait for
	}
}

func (c *Consumer) AwaitSteps() { c.Replica.Finish(c.env.Mode.Lifetime(c.id), c.queue.ID) }
