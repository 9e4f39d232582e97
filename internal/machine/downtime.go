package machine

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
)

// After downtime many timers are due at once. Under RulesTimers they take effect as they would have in the order of their times:
//
//  1. A queue's timers for messages fire up to the end of its lifetime, and no further (Queue.horizon).
//  2. A queue does not expire before those timers have fired and its dead letters have left (Queue.lifetimeEnd, Machine.sweep).
//  3. A message that is late restarts the lifetime of each queue on its way that had not expired when the message was due. Its TTL in
//     such a queue counts from its real arrival, so the queue would otherwise expire under it. Machine.keepAwaited does that where one
//     machine has all queues, and package replicaset elsewhere.
//  4. The broker forwards late dead letters by the times at which they were due (Effect.Arrived), and not to queues that had expired.

// Late is how long after its time a timer counts as late, as it is after downtime, or in a process that was suspended.
const Late = Instant(time.Second)

// horizon returns the time up to which the timers of messages fire.
func (q *Queue) horizon() Instant {
	if end := q.lastMoment(); end != 0 && end < q.now {
		return end
	}
	return q.now
}

// lastMoment returns the time after which no timer of a message fires unless q is used again; 0: there is none.
func (q *Queue) lastMoment() Instant {
	if !q.lifetime.begun || q.rules < RulesTimers {
		return 0
	}
	return q.UnusedUntil()
}

// messagesDue returns when the next ack deadline, delay or TTL ends; 0: never, or only after the lifetime of q.
func (q *Queue) messagesDue() Instant {
	at := Instant(0)
	if s := q.ledger.nextDeadline(); s != noSlot {
		at = q.ledger.slots[s].deadline
	}
	if btree.Len(q.delayed) > 0 {
		d, _ := btree.Min(q.delayed)
		at = earlier(at, d.at)
	}
	if x, _, ok := q.nextExpiry(); ok {
		at = earlier(at, x.at)
	}
	if end := q.lastMoment(); end != 0 && at > end {
		return 0
	}
	return at
}

// Owes reports whether dead letters have yet to leave q, or may still result from what was due by now.
func (q *Queue) Owes(now Instant) bool {
	due := q.messagesDue()
	return btree.Len(q.dying) > 0 || due != 0 && due <= now || q.eviction.levels > 0 || q.roster.returning > 0
}

// OwesAfterExpiry reports whether a queue is only kept for its dead letters, so that earlier rules would delete them.
func (m *Machine) OwesAfterExpiry() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.expired(m.Now) && q.Owes(m.Now) })
}

// dueOf returns when a dead letter was due. An expired message may have died long after that.
func (q *Queue) dueOf(d dying) Instant {
	if d.reason != DeadExpired {
		return d.at
	}
	return earlier(d.at, q.expiry(d.Entry))
}

// missDeadline fails a delivery that has missed its deadline. If that was long ago, a death has the time of the deadline. So has the
// start of the backoff in a queue that may expire meanwhile.
func (q *Queue) missDeadline(e Entry, deadline Instant, out []Effect) []Effect {
	pause := q.retryPause(&e)
	late := q.rules >= RulesTimers && q.now-deadline > Late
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

// Overdue is a message that should have left a queue, or arrived in it, by now.
type Overdue struct {
	Queue QueueID
	Due   Instant
	Kind  OverdueKind
}

// OverdueKind says where an Overdue is. Nodes tell each other these values.
type OverdueKind uint8

const (
	OverdueTimer   OverdueKind = iota // in its queue, with a timer that has not fired and may make it a dead letter
	OverdueDying                      // in its queue, as a dead letter
	OverdueInbound                    // on its way to the queue
)

// Overdue returns the earliest message of each kind in each queue, as far as they were due before a time.
func (m *Machine) Overdue(before Instant) (all []Overdue) {
	add := func(o Overdue) {
		if o.Due != 0 && o.Due < before {
			all = append(all, o)
		}
	}
	for _, q := range m.Order {
		if q.Def.DeadLetter.Leads() {
			add(Overdue{q.Def.ID, q.messagesDue(), OverdueTimer})
			add(Overdue{q.Def.ID, q.dyingDue(), OverdueDying})
		}
	}
	for _, a := range m.schedules.all {
		due := a.Due - a.Wall(m.Offset)
		if a.Due == 0 || a.Due == Never || due >= before {
			continue
		}
		targets, _ := m.Topology.RouteMessage(&a.Message) // an unroutable run reaches no queue
		for _, id := range targets {
			add(Overdue{id, due, OverdueInbound})
		}
	}
	return all
}

// dyingDue returns when the earliest of the oldest stepLimit dead letters was due; 0: there is none.
func (q *Queue) dyingDue() (due Instant) {
	n := 0
	btree.Ascend(q.dying, func(d dying) bool {
		due = earlier(due, q.dueOf(d))
		n++
		return n < stepLimit
	})
	return due
}

// Awaiting returns the queues with Expires that overdue messages may reach without a consumer's help, each with the earliest such message.
// It sorts overdue.
func (t *Topology) Awaiting(overdue []Overdue) (awaiting []Overdue) {
	slices.SortStableFunc(overdue, func(a, b Overdue) int { return cmp.Compare(a.Due, b.Due) })
	ways := deadLetterWays{topology: t, byKey: map[string]bool{}, exhausted: map[string]bool{}}
	reached := map[QueueID]bool{}
	for _, o := range overdue {
		next := []QueueID{o.Queue}
		if o.Kind != OverdueInbound {
			next = ways.from(o.Queue)
		}
		for ; len(next) > 0; next = next[1:] {
			def, ok := t.QueueByID(next[0])
			if !ok || reached[def.ID] {
				continue
			}
			reached[def.ID] = true
			if def.Expires != 0 {
				awaiting = append(awaiting, Overdue{def.ID, o.Due, OverdueInbound})
			}
			if def.TTL != 0 || def.evicts() {
				next = append(next, ways.from(def.ID)...)
			}
		}
	}
	return awaiting
}

// deadLetterWays finds where dead letters may go. It goes through the bindings of an exchange at most twice, however many queues share it.
type deadLetterWays struct {
	topology  *Topology
	byKey     map[string]bool // by exchange, see route.Table.Reach
	exhausted map[string]bool // exchanges all of whose queues were returned
}

// from returns the queues that may get the dead letters of a queue. It may leave out those that it has returned before.
func (w *deadLetterWays) from(id QueueID) (targets []QueueID) {
	def, ok := w.topology.QueueByID(id)
	to := def.DeadLetter
	if !ok || !to.Leads() || w.exhausted[to.Exchange] {
		return nil
	}
	byKey, known := w.byKey[to.Exchange]
	if !known {
		_, byKey = w.topology.Reach(to.Exchange)
		w.byKey[to.Exchange] = byKey
	}
	if byKey && (to.RoutingKey != "" || to.EmptyKey) {
		targets, _ = w.topology.Route(to.Exchange, to.RoutingKey, nil, nil) // such dead letters are parked
	} else {
		targets, _ = w.topology.Reach(to.Exchange)
		w.exhausted[to.Exchange] = true
	}
	w.topology.Pick(targets, "", "") // all shards have the same settings
	return targets
}

// keepAwaited restarts the lifetime of the queues that a message may reach which was due before a time, and before they expired.
func (m *Machine) keepAwaited(before Instant) {
	if m.rules < RulesTimers || m.Role != RoleAll {
		return
	}
	for _, o := range m.Topology.Awaiting(m.Overdue(before)) {
		if q := m.Queues[o.Queue]; q != nil && o.Due <= q.UnusedUntil() {
			m.at(o.Queue).use()
			m.arm(q)
		}
	}
}

// runsLate reports whether the timer of a message or a lifetime is late. A queue's own timer does not tell, since it may be early on some
// replicas.
func (m *Machine) runsLate() bool {
	for t := range m.dueTimers {
		if m.Now-t.at <= Late {
			break
		}
		q := m.Queues[t.queue]
		if due := earlier(q.messagesDue(), q.lifetimeEnd()); due != 0 && m.Now-due > Late {
			return true
		}
	}
	return false
}
