package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// After downtime many timers are due at once. Under RulesTimers they take effect as they would have in the order of their times:
//
//  1. A queue's timers for messages fire up to the end of its lifetime, and no further (Queue.horizon).
//  2. A queue does not expire before those timers have fired and its dead letters have left (Queue.lifetimeEnd, Machine.deleteExpired).
//  3. A message that is late restarts the lifetime of each queue on its way that had not expired when the message was due. Its TTL in
//     such a queue counts from its real arrival, so the queue would otherwise expire under it. Machine.keepAwaited does that where one
//     machine has all queues, and package replicaset elsewhere.
//  4. The broker forwards late dead letters by the times at which they were due (Effect.Arrived), and not to queues that had expired.

// LateThreshold is how long after its time a timer counts as late, as it is after downtime, or in a process that was suspended.
const LateThreshold = model.Instant(time.Second)

// horizon returns the time up to which the timers of messages fire.
func (q *Queue) horizon() model.Instant {
	if end := q.timerCutoff(); end != 0 && end < q.now {
		return end
	}
	return q.now
}

// timerCutoff returns the time after which no timer of a message fires unless q is used again; 0: there is none.
func (q *Queue) timerCutoff() model.Instant {
	if !q.lifetime.begun || q.rules < RulesTimers {
		return 0
	}
	return q.UnusedUntil()
}

// messagesDue returns when the next ack deadline, delay or TTL ends; 0: never, or only after the lifetime of q.
func (q *Queue) messagesDue() model.Instant {
	at := model.Instant(0)
	if s := q.ledger.nextDeadline(); s != model.NoSlot {
		at = q.ledger.slots[s].deadline
	}
	if btree.Len(q.delayed) > 0 {
		d, _ := btree.Min(q.delayed)
		at = earlier(at, d.at)
	}
	if x, _, ok := q.nextExpiry(); ok {
		at = earlier(at, x.at)
	}
	if end := q.timerCutoff(); end != 0 && at > end {
		return 0
	}
	return at
}

// HasPendingDeadLetters reports whether dead letters have yet to leave q, or may still result from what was due by now.
func (q *Queue) HasPendingDeadLetters(now model.Instant) bool {
	due := q.messagesDue()
	return btree.Len(q.dying) > 0 || due != 0 && due <= now || q.eviction.levels > 0 || q.consumers.requeueing > 0
}

// KeptForDeadLetters reports whether a queue is only kept for its dead letters, so that earlier rules would delete them.
func (m *Machine) KeptForDeadLetters() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.expired(m.Now) && q.HasPendingDeadLetters(m.Now) })
}

// dueOf returns when a dead letter was due. An expired message may have died long after that.
func (q *Queue) dueOf(d dying) model.Instant {
	if d.reason != model.DeadExpired {
		return d.at
	}
	return earlier(d.at, q.expiry(d.Entry))
}

// missDeadline fails a delivery that has missed its deadline. If that was long ago, a death has the time of the deadline. So has the
// start of the backoff in a queue that may expire meanwhile.
func (q *Queue) missDeadline(e Entry, deadline model.Instant, out []Effect) []Effect {
	pause := q.retryBackoff(&e)
	late := q.rules >= RulesTimers && q.now-deadline > LateThreshold
	if late && q.lifetime.begun {
		pause -= time.Duration(q.now - deadline)
	}
	out = q.fail(e, pause, "no verdict before the deadline", out)
	if d, dies := q.dyingMessage(e.Seq); dies && late {
		d.at = deadline
		btree.ReplaceOrInsert(q.dying, d)
		out[len(out)-1] = q.forwardEffect(d)
	}
	return out
}

// Overdue returns the earliest message of each kind in each queue, as far as they were due before a time.
func (m *Machine) Overdue(before model.Instant) (all []model.Overdue) {
	add := func(o model.Overdue) {
		if o.Due != 0 && o.Due < before {
			all = append(all, o)
		}
	}
	for _, q := range m.Order {
		if q.Def.DeadLetter.HasTarget() {
			add(model.Overdue{q.Def.ID, q.messagesDue(), model.OverdueTimer})
			add(model.Overdue{q.Def.ID, q.dyingDue(), model.OverdueDying})
		}
	}
	for _, a := range m.schedules.all {
		due := a.Due - a.Wall(m.Offset)
		if a.Due == 0 || a.Due == model.Never || due >= before {
			continue
		}
		targets, _ := m.Topology.RouteMessage(&a.Message) // an unroutable run reaches no queue
		for _, id := range targets {
			add(model.Overdue{id, due, model.OverdueInbound})
		}
	}
	return all
}

// dyingDue returns when the earliest of the oldest stepLimit dead letters was due; 0: there is none.
func (q *Queue) dyingDue() (due model.Instant) {
	n := 0
	btree.Ascend(q.dying, func(d dying) bool {
		due = earlier(due, q.dueOf(d))
		n++
		return n < stepLimit
	})
	return due
}

// keepAwaited restarts the lifetime of the queues that a message may reach which was due before a time, and before they expired.
func (m *Machine) keepAwaited(before model.Instant) {
	if m.rules < RulesTimers || m.Role != RoleAll {
		return
	}
	for _, o := range m.Topology.Awaiting(m.Overdue(before)) {
		if q := m.Queues[o.Queue]; q != nil && o.Due <= q.UnusedUntil() {
			m.queue(o.Queue).markUsed()
			m.arm(q)
		}
	}
}

// runsLate reports whether the timer of a message or a lifetime is late. A queue's own timer does not tell, since it may be early on some
// replicas.
func (m *Machine) runsLate() bool {
	for t := range m.dueTimers {
		if m.Now-t.at <= LateThreshold {
			break
		}
		q := m.Queues[t.queue]
		if due := earlier(q.messagesDue(), q.lifetimeEnd()); due != 0 && m.Now-due > LateThreshold {
			return true
		}
	}
	return false
}
