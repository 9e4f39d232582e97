package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file deletes unused queues. A queue with Expires has a lifetime, which restarts with each use. A queue with AutoDelete is deleted
// when its last consumer leaves.
//
// If the topology is in the same log, the command that finds the lifetime over deletes the queue. A queue with its own log cannot remove
// itself from the metadata group. It gets a DeleteReason instead, admits no more consumers, and asks the broker to propose a CmdRetire to
// the metadata group. That command races with a redeclaration, and the queue's revision decides. A redeclaration raises the revision, so a
// later CmdRetire with the old revision does nothing, and the queue starts a new lifetime when the update reaches it.
//
// A queue whose last consumer has left is always deleted. A redeclaration in the meantime waits for that, and creates a new queue.

// lifetime says when a queue was last used. The zero value belongs to a queue that does not expire.
type lifetime struct {
	begun        bool          // false: the queue does not expire, or no session has been opened in its own log yet
	since        model.Instant // the last use, if begun; irrelevant while there are consumers
	deleteReason DeleteReason
}

// DeleteReason says why a queue with its own log is about to be deleted.
type DeleteReason byte

const (
	DeleteNone        DeleteReason = iota // it is not about to be deleted
	DeleteExpired                         // its lifetime is over
	DeleteNoConsumers                     // its last consumer has left, see Settings.AutoDelete
	lastDeleteReason  = DeleteNoConsumers
)

// renew restarts the lifetime of q, and cancels a pending deletion.
func (q *Queue) renew() {
	q.lifetime = lifetime{}
	if q.Def.Expires != 0 {
		q.lifetime = lifetime{begun: true, since: q.now}
	}
}

// markUsed restarts the lifetime of q, but does not cancel a pending deletion.
func (q *Queue) markUsed() {
	if q.lifetime.begun {
		q.lifetime.since = q.now
	}
}

// beginLifetime starts the lifetime of a queue with its own log, unless it has started already.
func (q *Queue) beginLifetime() {
	if !q.lifetime.begun && q.lifetime.deleteReason == DeleteNone {
		q.renew()
	}
}

// consumerLeft is called after a consumer has left. If that was the last subscribed consumer of a queue with AutoDelete, it begins the
// deletion.
func (q *Queue) consumerLeft(out []Effect) []Effect {
	q.markUsed()
	if !q.Def.AutoDelete || q.lifetime.deleteReason != DeleteNone || q.consumers.HasSubscribed() {
		return out
	}
	q.lifetime.deleteReason = DeleteNoConsumers
	return append(out, q.retireEffect())
}

// UnusedUntil returns when q expires or has expired, or 0 if its lifetime is not running.
func (q *Queue) UnusedUntil() model.Instant {
	if !q.lifetime.begun || q.consumers.HasSubscribed() || q.awaited() || q.delays && q.Size() > 0 {
		return 0
	}
	return q.lifetime.since + model.Instant(q.Def.Expires)
}

// expired reports whether the lifetime of q is over.
func (q *Queue) expired(now model.Instant) bool {
	end := q.UnusedUntil()
	return end != 0 && end <= now
}

// lifetimeEnd returns when q is to be deleted. It returns 0 if its lifetime is not running, or while its dead letters have yet to leave. A
// use during that wait keeps the queue.
func (q *Queue) lifetimeEnd() model.Instant {
	if !q.lifetime.begun || q.lifetime.deleteReason != DeleteNone || q.rules.ordersLateTimers() && btree.Len(q.dying) > 0 {
		return 0
	}
	return q.UnusedUntil()
}

// deleteExpired deletes the queues whose lifetime is over. Every command that could notice them calls it first, so the result does not
// depend on whether the tick was on time. If very many have expired, a paced machine deletes only some, and a use can still keep the
// others.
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
		if m.rules.ordersLateTimers() && q.HasPendingDeadLetters(m.Now) {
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

// deleteQueue removes a queue from the topology, and drops its messages if they are in this machine.
func (m *Machine) deleteQueue(def model.QueueDef, out []Effect) []Effect {
	next, removed := m.Topology.WithoutQueue(def.Name)
	invariant.Check(len(removed) == 1, "queue %q cannot be removed", def.Name)
	return append(m.dropAll(removed, m.adopt(next, out)), Effect{Kind: EffectTopology})
}

// AppendRetire appends a command that removes a queue with a DeleteReason from the metadata group: its id, the reason, and the revision
// that the queue has reached.
func AppendRetire(dst []byte, at model.Instant, id model.QueueID, why DeleteReason, revision uint64) []byte {
	dst = append(wire.AppendUvarint(model.AppendHeader(dst, model.CmdRetire, at), uint64(id)), byte(why))
	return wire.AppendUvarint(dst, revision)
}

// retireNamed carries out a CmdRetire in the metadata group. An expired queue is kept if it has been updated or redeclared since, because
// that change restarts its lifetime.
func (m *Machine) retireNamed(r *wire.Reader, out []Effect) (logapi.Answer, []Effect) {
	id, why, revision := model.QueueID(r.Uvarint()), DeleteReason(r.Byte()), r.Uvarint()
	if why == DeleteNone || why > lastDeleteReason {
		r.Fail()
	}
	mustDecode(model.CmdRetire, r.Done())
	def, ok := m.Topology.QueueByID(id)
	switch {
	case !ok || m.Role == RoleQueue:
		return logapi.Answer{Code: AnswerGone}, out
	case m.holds(def) || why == DeleteExpired && m.Topology.Revision(id) != revision:
		return logapi.Answer{Code: AnswerStale}, out
	}
	return logapi.Answer{Code: AnswerOK}, m.deleteQueue(def, out)
}

// renewed restarts the lifetime of the queues in ds that already exist in had. For a queue with its own log, it does that by raising the
// revision, in the topology that it returns in place of next.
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
			m.arm(q) // its messages may be due within the new lifetime
			continue
		}
		if next == had {
			next = had.Clone()
		}
		next.RaiseRevision(def)
	}
	return next, out
}

// appendLifetime encodes the lifetime for a snapshot: one byte for begun, the DeleteReason and the seal, and then since if the lifetime has
// begun.
func (q *Queue) appendLifetime(dst []byte) []byte {
	l := q.lifetime
	dst = append(dst, byte(q.sealed)<<3|byte(l.deleteReason)<<1|byte(bit(l.begun)))
	if l.begun {
		dst = wire.AppendVarint(dst, int64(l.since))
	}
	return dst
}

// decodeLifetime reads what appendLifetime wrote. own says whether the queue has its own log.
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

// checkLifetime tests invariants 16 and 17 of a queue. own says whether it has its own log.
func (q *Queue) checkLifetime(own bool, now model.Instant) {
	l := q.lifetime
	invariant.Check(l.begun == (q.Def.Expires != 0) || !l.begun && own, "queue 16: a lifetime of %v has begun: %v", q.Def.Expires, l.begun)
	invariant.Check(l.begun || l.since == 0, "queue 16: a lifetime that has not begun is from %d", l.since)
	invariant.Check(l.since <= now, "queue 16: a lifetime from %d, now is %d", l.since, now)
	invariant.Check(l.deleteReason != DeleteNoConsumers ||
		q.Def.DeletedWithLastConsumer(), "queue 17: the end of a queue with its last consumer")
	invariant.Check(l.deleteReason == DeleteNone ||
		own && !q.consumers.HasSubscribed(), "queue 17: a queue is ending (%d) that may not", l.deleteReason)
}

// DeleteReason returns why q is about to be deleted from the metadata group.
func (q *Queue) DeleteReason() DeleteReason { return q.lifetime.deleteReason }
