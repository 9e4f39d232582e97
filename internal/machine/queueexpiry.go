package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file deletes unused queues. With Expires, a queue has a lifetime, which starts anew with each use. With AutoDelete, it goes with
// its last consumer.
//
// Where the declarations are in the same log, the queue is deleted by the command that finds its lifetime over. A queue with a log of its
// own cannot remove itself from the metadata group. It is ending: it lets no consumer in any more, and orders the broker to propose a
// CmdRetire to the metadata group. The log of the metadata group then decides between that and a redeclare, by the number of changes that
// the queue has heard of. A redeclare is a change. So a retire that comes after it does nothing, and when the change comes to the queue, it
// starts another lifetime.
//
// A queue whose last consumer has left always goes. A redeclare that comes meanwhile waits for that, and makes another queue.

// lifetime says when a queue was last used. The zero value belongs to a queue that does not expire.
type lifetime struct {
	begun        bool          // false: the queue does not expire, or has a log of its own in which no session was opened yet
	since        model.Instant // the last use, if begun; it does not matter while there are consumers
	deleteReason DeleteReason
}

// DeleteReason says why a queue with a log of its own is about to be deleted.
type DeleteReason byte

const (
	DeleteNone        DeleteReason = iota // it is not
	DeleteExpired                         // its lifetime is over
	DeleteNoConsumers                     // its last consumer has left, see Settings.AutoDelete
	lastDeleteReason  = DeleteNoConsumers
)

// renew starts the lifetime of q anew.
func (q *Queue) renew() {
	q.lifetime = lifetime{}
	if q.Def.Expires != 0 {
		q.lifetime = lifetime{begun: true, since: q.now}
	}
}

// markUsed notes a use that starts the lifetime anew, but does not bring back a queue that is ending.
func (q *Queue) markUsed() {
	if q.lifetime.begun {
		q.lifetime.since = q.now
	}
}

// beginLifetime starts the lifetime of a queue with a log of its own, if it has not started.
func (q *Queue) beginLifetime() {
	if !q.lifetime.begun && q.lifetime.deleteReason == DeleteNone {
		q.renew()
	}
}

// consumerLeft ends the queue if the consumer that has just left was the last, and the queue goes with that. Consumers of Get do not count.
func (q *Queue) consumerLeft(out []Effect) []Effect {
	q.markUsed()
	if !q.Def.AutoDelete || q.lifetime.deleteReason != DeleteNone || q.hasConsumers() {
		return out
	}
	q.lifetime.deleteReason = DeleteNoConsumers
	return append(out, q.retireEffect())
}

// hasConsumers reports whether q has consumers that are sent messages.
func (q *Queue) hasConsumers() bool {
	return slices.ContainsFunc(q.consumers.all, (*consumer).receives)
}

// UnusedUntil returns when the lifetime of q is or was over; 0 while it does not run.
func (q *Queue) UnusedUntil() model.Instant {
	if !q.lifetime.begun || q.hasConsumers() {
		return 0
	}
	return q.lifetime.since + model.Instant(q.Def.Expires)
}

// expired reports whether the lifetime of q is over.
func (q *Queue) expired(now model.Instant) bool {
	end := q.UnusedUntil()
	return end != 0 && end <= now
}

// lifetimeEnd returns when q is to be deleted; 0 while its lifetime does not run, or it waits for its dead letters to leave. A use keeps a
// queue that waits.
func (q *Queue) lifetimeEnd() model.Instant {
	if !q.lifetime.begun || q.lifetime.deleteReason != DeleteNone || q.rules >= RulesTimers && btree.Len(q.dying) > 0 {
		return 0
	}
	return q.UnusedUntil()
}

// deleteExpired deletes the queues whose lifetime is over. Each command to which that matters begins with it, so the result does not depend
// on whether the tick was in time. A paced machine deletes only some of very many, and a use keeps the others.
func (m *Machine) deleteExpired(out []Effect) []Effect {
	if first, ok := btree.Min(m.timers); !ok || first.at > m.Now {
		return out
	}
	if m.runsLate() {
		m.keepAwaited(m.Now - LateThreshold)
	}
	var over []*Queue
	for t := range m.dueTimers {
		q := m.Queues[t.queue]
		if end := q.lifetimeEnd(); end != 0 && end <= m.Now {
			over = append(over, q)
		}
	}
	slices.SortFunc(over, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) }) // timers may differ between replicas
	for _, q := range over {
		if m.pace.spent() {
			break
		}
		if m.rules >= RulesTimers && q.HasPendingDeadLetters(m.Now) {
			out = m.advance(m.queue(q.Def.ID), out)
			if q.HasPendingDeadLetters(m.Now) {
				m.pace.left -= deletionWork
				continue
			}
		}
		m.pace.left -= deletionWork + min(q.Size(), stepLimit)
		if m.Role.Declares() {
			out = m.deleteQueue(q.Def, out)
			continue
		}
		q.lifetime.deleteReason = DeleteExpired
		out = append(out, q.retireEffect())
	}
	return out
}

func (q *Queue) retireEffect() Effect { return Effect{Kind: EffectRetire, Queue: q.Def.ID} }

// deleteQueue removes a queue from the topology, with its messages if they are here.
func (m *Machine) deleteQueue(def model.QueueDef, out []Effect) []Effect {
	next, removed, err := m.Topology.Remove([]model.Declaration{model.Settings{Name: def.Name}})
	invariant.Check(err == nil && len(removed) == 1, "queue %q cannot be removed: %v", def.Name, err)
	return append(m.dropAll(removed, m.adopt(next, out)), Effect{Kind: EffectTopology})
}

// AppendRetire appends a command that removes a queue that is ending from the metadata group: its id, why it ends, and the number of
// changes that it has heard of.
func AppendRetire(dst []byte, at model.Instant, id model.QueueID, why DeleteReason, revision uint64) []byte {
	dst = append(wire.AppendUvarint(model.AppendHeader(dst, model.CmdRetire, at), uint64(id)), byte(why))
	return wire.AppendUvarint(dst, revision)
}

// retireNamed carries out a CmdRetire in the metadata group. If the queue ends because it was unused, a change since then keeps it: the
// change brings the queue back. A redeclare is such a change.
func (m *Machine) retireNamed(r *wire.Reader, out []Effect) (engine.Answer, []Effect) {
	id, why, revision := model.QueueID(r.Uvarint()), DeleteReason(r.Byte()), r.Uvarint()
	if why == DeleteNone || why > lastDeleteReason {
		r.Fail()
	}
	mustDecode(model.CmdRetire, r.Done())
	def, ok := m.Topology.QueueByID(id)
	switch {
	case !ok || m.Role == RoleQueue:
		return engine.Answer{Code: AnswerGone}, out
	case m.holds(def) || why == DeleteExpired && m.Topology.Revision(id) != revision:
		return engine.Answer{Code: AnswerStale}, out
	}
	return engine.Answer{Code: AnswerOK}, m.deleteQueue(def, out)
}

// renewed starts the lifetime of the queues among ds that had knows already. For a queue with a log of its own that takes a change
// without new settings, in the topology that it returns in place of next.
func (m *Machine) renewed(ds []model.Declaration, had, next *topology.Topology, out []Effect) (*topology.Topology, []Effect) {
	for _, d := range ds {
		d, ok := d.(model.Settings)
		if !ok {
			continue
		}
		def, ok := had.Queue(d.Name)
		if !ok || def.Expires == 0 {
			continue
		}
		if q := m.queue(def.ID); q != nil {
			q.renew()
			m.arm(q) // its messages may be due in the new lifetime
			continue
		}
		if next == had {
			next = had.Clone()
		}
		next.RaiseRevision(def)
	}
	return next, out
}

// appendLifetime encodes the lifetime for a snapshot: one byte for begun, Ending and the seal; since, if it has begun.
func (q *Queue) appendLifetime(dst []byte) []byte {
	l := q.lifetime
	dst = append(dst, byte(q.sealed)<<3|byte(l.deleteReason)<<1|byte(bit(l.begun)))
	if l.begun {
		dst = wire.AppendVarint(dst, int64(l.since))
	}
	return dst
}

// decodeLifetime reads what appendLifetime wrote. own: the queue has a log of its own.
func (q *Queue) decodeLifetime(r *wire.Reader, own bool) {
	b := r.Byte()
	q.lifetime.begun = b&1 != 0
	q.lifetime.deleteReason = DeleteReason(b >> 1 & 3)
	q.sealed = model.RemoveOnly(b >> 3)
	if q.lifetime.begun {
		q.lifetime.since = model.Instant(r.Varint())
	}
	l := q.lifetime
	if q.sealed > model.OnlyUnused|model.OnlyEmpty || q.Sealed() && !own || l.deleteReason > lastDeleteReason ||
		l.deleteReason != DeleteNone && !own || l.deleteReason == DeleteExpired && !l.begun ||
		l.deleteReason == DeleteNoConsumers && !q.Def.DeletedWithLastConsumer() || l.begun && q.Def.Expires == 0 ||
		!l.begun && !own && q.Def.Expires != 0 {
		r.Fail()
	}
}

// checkLifetime tests invariants 16 and 17 of a queue. own: it has a log of its own.
func (q *Queue) checkLifetime(own bool, now model.Instant) {
	l := q.lifetime
	invariant.Check(l.begun == (q.Def.Expires != 0) || !l.begun && own, "queue 16: a lifetime of %v has begun: %v", q.Def.Expires, l.begun)
	invariant.Check(l.begun || l.since == 0, "queue 16: a lifetime that has not begun is from %d", l.since)
	invariant.Check(l.since <= now, "queue 16: a lifetime from %d, now is %d", l.since, now)
	invariant.Check(l.deleteReason != DeleteNoConsumers ||
		q.Def.DeletedWithLastConsumer(), "queue 17: the end of a queue with its last consumer")
	invariant.Check(l.deleteReason == DeleteNone ||
		own && !q.hasConsumers(), "queue 17: a queue is ending (%d) that may not", l.deleteReason)
}

// DeleteReason returns why q is about to be deleted from the metadata group.
func (q *Queue) DeleteReason() DeleteReason { return q.lifetime.deleteReason }
