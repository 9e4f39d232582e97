package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Purging or deleting a queue takes one command, after which all its messages are gone. But the log must be told for each message that its
// record is no longer needed, which takes long for a million. So a command with many messages only sets them aside, and later commands free
// them incrementally: each tick up to stepLimit, and every other command a few.
//
// Messages that are set aside are not part of the state. A snapshot does not hold them, and no answer depends on them. A replica that
// starts from a snapshot has no references to their records in the first place.

// pendingFree holds the messages of a purged or deleted queue that have not been freed yet.
type pendingFree struct {
	ready   backlog.Set
	delayed *btree.Tree[delayed]
	dying   *btree.Tree[dying]
	ledger  ledger.Ledger
	saved   []logapi.Ref
	records refBacklog // in place of all those; may be nil
	durable bool
	since   model.Instant // when it was set aside
}

// freePerCommand is how many pending messages a command other than a tick frees. That way they are also freed on a replica that gets no
// ticks for them, because the leader has finished already.
const freePerCommand = 16

// atOnce returns how many messages a command may free by itself.
func (m *Machine) atOnce() int {
	return cmp.Or(m.step, stepLimit)
}

// purge removes the ready and delayed messages of q, and returns how many there were.
func (m *Machine) purge(q *Queue, out []Effect) (uint64, []Effect) {
	q.restartRound()
	q.repaired = repairedBacklog{}
	n := q.ready.Len() + btree.Len(q.delayed)
	if n <= m.atOnce() {
		return q.purge(out)
	}
	m.pendingFrees = append(m.pendingFrees, &pendingFree{
		ready: q.ready, delayed: q.delayed, ledger: ledger.New(), durable: !q.Def.Transient, since: m.Now,
	})
	q.Count.Purged += uint64(n)
	q.clear()
	q.startSweep(model.IDKey{})
	return uint64(n), out
}

// drop frees all messages of q, which is being deleted, and tells its consumers.
func (m *Machine) drop(q *Queue, out []Effect) []Effect {
	if q.Size() > 0 {
		out = append(out, m.Deletion(q))
	}
	q.unprepare()
	m.dropSavedJobs(q)
	q.dropRecords()
	q.flows = nil                                         // its flows learn of the deletion all at once, see noteDeletedQueues
	if q.Size() == 0 || q.Size()+len(out) <= m.atOnce() { // one command may delete thousands of queues
		return q.drop(out)
	}
	for _, told := range q.consumers.All() {
		out = append(out, Effect{Kind: EffectGone, Queue: q.Def.ID, Consumer: told.ID()})
	}
	m.pendingFrees = append(m.pendingFrees, &pendingFree{
		ready: q.ready, delayed: q.delayed, dying: q.dying, ledger: q.ledger, durable: !q.Def.Transient, since: m.Now,
	})
	return out
}

// Deletion returns the EffectDeleted for q.
func (m *Machine) Deletion(q *Queue) Effect {
	why := q.lifetime.deleteReason
	if why == DeleteNone && m.Role == RoleAll && q.expired(m.Now) {
		why = DeleteExpired
	}
	return Effect{Kind: EffectDeleted, Queue: q.Def.ID, Seq: uint64(q.Size()), Tag: uint64(why), Note: q.Def.Name}
}

// Cause says why the queue of an EffectDeleted was deleted.
func (e *Effect) Cause() string {
	return [...]string{DeleteNone: "deleted", DeleteExpired: "expired", DeleteNoConsumers: "its last consumer left"}[e.Tag]
}

// clear leaves q as if each ready or delayed message had been removed singly. Unless it was prepared, its cost grows with the number of
// unacked and dying messages.
func (q *Queue) clear() {
	q.swapIn(q.preparePurge())
	q.bytesGone += uint64(q.ready.Bytes() + q.delayedBytes)
	q.ready = backlog.New(1)
	q.delayed = nil
	q.backoffs = nil
	q.resting.index = nil
	q.retrying = 0
	q.dueTimes = dueTimes{unknownUntil: q.now}
	q.unknownKinds = health.UnknownKinds{}
	q.delayedBytes = 0
	q.expiring = nil
	q.doomed = nil
	q.earlierTTLs = q.countedTTLs()
}

// freePending frees up to limit of the messages that were set aside.
func (m *Machine) freePending(limit int, out []Effect) []Effect {
	for ; limit > 0 && len(m.pendingFrees) > 0; limit-- {
		r := m.pendingFrees[0]
		if r.size() == 0 {
			m.pendingFrees = m.pendingFrees[1:]
			if len(m.pendingFrees) == 0 {
				m.pendingFrees = nil
			}
			continue
		}
		if r.records == nil {
			out = append(out, Effect{Kind: EffectFree, Ref: r.take().Ref})
			continue
		}
		for _, ref := range r.records.Pop(m.refs.freed[:0]) {
			out = append(out, Effect{Kind: EffectFree, Ref: ref})
		}
	}
	return out
}

// take removes one of the messages. There must be one.
func (r *pendingFree) take() Entry {
	switch {
	case len(r.saved) > 0:
		e := Entry{Ref: r.saved[0]}
		r.saved = r.saved[1:]
		return e
	case r.ready.Len() > 0:
		return r.ready.PopAny()
	case btree.Len(r.delayed) > 0:
		d, _ := btree.DeleteMin(r.delayed)
		return d.Entry
	case btree.Len(r.dying) > 0:
		d, _ := btree.DeleteMin(r.dying)
		return d.Entry
	}
	s := r.ledger.NextDeadline()
	invariant.Check(s != model.NoSlot, "a remnant without messages")
	return r.ledger.End(s)
}

// PendingFrees returns how many messages of purged and deleted queues have yet to be freed in the log.
func (m *Machine) PendingFrees() (n int) {
	for _, r := range m.pendingFrees {
		n += r.size()
	}
	return n
}

// TicksToFree returns how many ticks free those messages at most.
func (m *Machine) TicksToFree() int {
	perTick := min(m.atOnce(), paceStep)
	return (m.PendingFrees() + len(m.pendingFrees) + perTick - 1) / perTick
}

func (r *pendingFree) size() int {
	if r.records != nil {
		return r.records.Len()
	}
	return r.ready.Len() + r.ledger.Len() + btree.Len(r.delayed) + btree.Len(r.dying) + len(r.saved)
}

// memory returns the memory that the messages in r take.
func (r *pendingFree) memory() int64 {
	w := r.ready.Memory() + r.ledger.Memory() + btree.Bytes(r.delayed) + btree.Bytes(r.dying)
	if r.durable {
		w += RecordBytes * int64(r.size())
	}
	return w
}

// purge removes the ready and delayed messages one by one, and returns how many there were. Unacked messages stay, and may be requeued.
func (q *Queue) purge(out []Effect) (uint64, []Effect) {
	n := uint64(0)
	for q.ready.Len() > 0 {
		e := q.ready.Any()
		e, _ = q.takeReady(e.Level, e.Seq)
		out = q.free(e, out)
		n++
	}
	for btree.Len(q.delayed) > 0 {
		d, _ := btree.DeleteMin(q.delayed)
		q.removedFromDelayed(&d)
		out = q.free(d.Entry, out)
		n++
	}
	q.Count.Purged += n
	return n, out
}

// drop frees all messages of a queue that is deleted, and tells its consumers.
func (q *Queue) drop(out []Effect) []Effect {
	for _, c := range q.consumers.All() {
		for c.Oldest() != model.NoSlot {
			out = append(out, Effect{Kind: EffectFree, Ref: q.endDelivery(c.Oldest()).Ref})
		}
		out = append(out, Effect{Kind: EffectGone, Queue: q.Def.ID, Consumer: c.ID()})
	}
	_, out = q.purge(out)
	for btree.Len(q.dying) > 0 {
		d, _ := btree.DeleteMin(q.dying)
		out = append(out, Effect{Kind: EffectFree, Ref: d.Ref})
	}
	return out
}

// AppendPurge appends a command that removes the ready and delayed messages of a queue. The answer is AnswerNumber plus their count.
func AppendPurge(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(model.AppendHeader(dst, model.CmdPurge, at), uint64(queue))
}
