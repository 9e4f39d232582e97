package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/model"
)

// What counts, in bytes. Trees say themselves what they take.
const (
	UnackedBytes = ledgerBytes + bufferBytes // of an unacked message
	ledgerBytes  = 110                       // of its unacked delivery and its slot
	bufferBytes  = 80                        // of its place in the buffer of the subscription

	RecordBytes = 8 // of a message in any queue but a transient one: what the log knows of the record, see storage.Log.Keep
)

// memory is what the unacked messages take. Free slots do not count.
func (l *ledger) memory() int64 { return UnackedBytes*int64(l.n) + btree.Bytes(l.extended) }

// memory is what the message groups take, without the messages in them.
func (s *groups) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.positions) + btree.Bytes(s.members)
}

// memory is what the remembered ids take.
func (x *idIndex) memory() int64 {
	return btree.Bytes(x.byKey) + btree.Bytes(x.inOrder) + btree.Bytes(x.generated)
}

// generatedMemory is the share of memory that is for generated ids.
func (x *idIndex) generatedMemory() int64 { return generatedBytes * int64(btree.Len(x.generated)) }

var generatedBytes = btree.ElementBytes[keyed]() + btree.ElementBytes[idEntry]() + btree.ElementBytes[uint64]()

// MemoryUsage is what q takes now.
func (q *Queue) MemoryUsage() model.MemoryUsage {
	w := model.MemoryUsage{
		Messages: q.ready.Memory() + q.ledger.memory() + btree.Bytes(q.delayed) + btree.Bytes(q.dying) +
			btree.Bytes(q.optionals) + btree.Bytes(q.expiring) + q.groups.memory() + btree.Bytes(q.backoffs) + btree.Bytes(q.numbers) +
			btree.Bytes(q.lastErrors) + q.holds.memory() + btree.Bytes(q.extras),
		IDs: q.ids.memory() + q.inbox.memory() + q.buckets.memory(), Outcomes: q.ids.generatedMemory(),
	}
	if !q.Def.Transient {
		w.Messages += RecordBytes * int64(q.Size())
	}
	return w.Plus(q.status.memory()).Plus(q.flows.MemoryUsage())
}

// memoryTracker tells what the queues of a machine weigh. It follows from the state, and is no part of it.
type memoryTracker struct {
	stale   []*Queue          // the queues that may have changed since they were weighed
	dropped model.MemoryUsage // of queues that were dropped since the last Weigh, as a negative number
	pending int64             // what the remnants weighed then
}

// trackedMemory is what the scale knows of one queue.
type trackedMemory struct {
	usage model.MemoryUsage // when it was weighed last
	stale bool              // it is listed in memoryTracker.stale
}

// markMemoryStale lists a queue that may change.
func (m *Machine) markMemoryStale(q *Queue) {
	if !q.memory.stale {
		q.memory.stale = true
		m.memory.stale = append(m.memory.stale, q)
	}
}

// untrackMemory takes a queue that is dropped off the scale.
func (m *Machine) untrackMemory(q *Queue) {
	m.memory.dropped = m.memory.dropped.Minus(q.memory.usage)
	q.memory.usage = model.MemoryUsage{}
	if q.memory.stale {
		m.memory.stale = slices.DeleteFunc(m.memory.stale, func(o *Queue) bool { return o == q })
	}
}

// MemoryChange returns by how much the weight of all queues has changed since the last call. It also frees the memory of deliveries that
// have ended.
func (m *Machine) MemoryChange() (change model.MemoryUsage) {
	change = m.memory.dropped
	m.memory.dropped = model.MemoryUsage{}
	for i, q := range m.memory.stale {
		q.ledger.trim()
		now := q.MemoryUsage()
		change = change.Plus(now.Minus(q.memory.usage))
		q.memory = trackedMemory{usage: now}
		m.memory.stale[i] = nil
	}
	m.memory.stale = m.memory.stale[:0]
	rest := int64(0)
	for _, r := range m.pendingFrees {
		r.ledger.trim()
		rest += r.memory()
	}
	change.Messages += rest - m.memory.pending
	m.memory.pending = rest
	return change
}

// EntryBytes is the memory that a ready message takes in a full block.
const EntryBytes = backlog.EntryBytes

// RequeuedBytes is the memory that a ready message takes after it was requeued.
var RequeuedBytes = backlog.RequeuedBytes

// ShrinkBlocks is backlog.ShrinkBlocks, for the tests of other packages.
func ShrinkBlocks() { backlog.ShrinkBlocks() }
