package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// After downtime, many timers are due at once. From RulesTimers on, they take effect as if they had fired in the order of their times:
//
//  1. The message timers of a queue fire up to the time at which the queue expires, and no further (Queue.horizon).
//  2. A queue does not expire before those timers have fired and its dead letters have left (Queue.lifetimeEnd, Machine.deleteExpired).
//  3. A late message restarts the lifetime of each queue on its way that had not expired when the message was due. Its TTL in such a queue
//     counts from its real arrival, so the queue would otherwise expire with the message in it. Machine.keepAwaited does this if one
//     machine has all queues, and package replicaset otherwise.
//  4. The broker forwards late dead letters in the order in which they were due (Effect.Arrived), and skips queues that had expired by
//     then.

// LateThreshold is how long after its time a timer counts as late. That happens after downtime, or in a process that was suspended.
const LateThreshold = model.Instant(time.Second)

// horizon returns the time up to which the timers of messages fire: now, or when q expired if that is earlier.
func (q *Queue) horizon() model.Instant {
	if end := q.timerCutoff(); end != 0 && end < q.now {
		return end
	}
	return q.now
}

// timerCutoff returns the time after which no timer of a message fires unless q is used again, or 0 if there is no such time.
func (q *Queue) timerCutoff() model.Instant {
	if !q.lifetime.begun || !q.rules.ordersLateTimers() {
		return 0
	}
	return q.UnusedUntil()
}

// messagesDue returns when the next ack deadline, delay or TTL ends. It returns 0 if there is none before q expires.
func (q *Queue) messagesDue() model.Instant {
	at := model.Instant(0)
	if s := q.ledger.NextDeadline(); s != model.NoSlot {
		at = q.ledger.At(s).Deadline()
	}
	if btree.Len(q.delayed) > 0 {
		d, _ := btree.Min(q.delayed)
		at = model.Earlier(at, d.at)
	}
	if x, ok := q.nextExpiry(); ok {
		at = model.Earlier(at, x.at)
	}
	if end := q.timerCutoff(); end != 0 && at > end {
		return 0
	}
	return at
}

// HasPendingDeadLetters reports whether dead letters have yet to leave q, or may still result from timers that are due by now.
func (q *Queue) HasPendingDeadLetters(now model.Instant) bool {
	due := q.messagesDue()
	return btree.Len(q.dying) > 0 || due != 0 && due <= now || q.eviction.levels > 0 || q.consumers.Requeueing() > 0 || q.hasExcess()
}

// dueOf returns when a dead letter should have died. If its TTL ended during downtime, it really died much later.
func (q *Queue) dueOf(d dying) model.Instant {
	if d.reason != model.DeadExpired {
		return d.at
	}
	return model.Earlier(d.at, q.expiry(d.Entry))
}

// Overdue returns, for each queue and each kind, the earliest message that was due before a given time.
func (m *Machine) Overdue(before model.Instant) (all []model.Overdue) {
	add := func(o model.Overdue) {
		if o.Due != 0 && o.Due < before {
			all = append(all, o)
		}
	}
	for _, q := range m.Order {
		if q.Def.DeadLetter.HasTarget() {
			add(model.Overdue{Queue: q.Def.ID, Due: q.messagesDue(), Kind: model.OverdueTimer})
			add(model.Overdue{Queue: q.Def.ID, Due: q.dyingDue(), Kind: model.OverdueDying})
		}
	}
	for _, a := range m.schedules.all {
		due := a.Due - a.Wall(m.Offset)
		if a.Due == 0 || a.Due == model.Never || due >= before || a.DueInPause() {
			continue
		}
		targets, _ := m.Topology.RouteMessage(&a.Message) // an unroutable run reaches no queue
		for _, id := range targets {
			add(model.Overdue{Queue: id, Due: due, Kind: model.OverdueInbound})
		}
	}
	return all
}

// dyingDue returns the earliest due time among the first stepLimit dying messages, or 0 if there are none.
func (q *Queue) dyingDue() (due model.Instant) {
	n := 0
	btree.Ascend(q.dying, func(d dying) bool {
		due = model.Earlier(due, q.dueOf(d))
		n++
		return n < stepLimit
	})
	return due
}

// keepAwaited restarts the lifetime of each queue that a late message may reach, if that message was due before a given time and before the
// queue expired.
func (m *Machine) keepAwaited(before model.Instant) {
	if !m.rules.ordersLateTimers() || m.Role != RoleAll {
		return
	}
	for _, o := range m.Topology.Awaiting(m.Overdue(before)) {
		if q := m.Queues[o.Queue]; q != nil && o.Due <= q.UnusedUntil() {
			m.queue(o.Queue).markUsed()
			m.arm(q)
		}
	}
}

// runsLate reports whether a message timer or the expiry of a queue is late. Queue.timer cannot tell, because it may be early on some
// replicas.
func (m *Machine) runsLate() bool {
	for t := range m.dueTimers {
		if m.Now-t.at <= LateThreshold {
			break
		}
		q := m.Queues[t.queue]
		if due := model.Earlier(q.messagesDue(), q.lifetimeEnd()); due != 0 && m.Now-due > LateThreshold {
			return true
		}
	}
	return false
}
