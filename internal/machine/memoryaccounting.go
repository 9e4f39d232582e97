package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// The memory that messages take, in bytes. Trees report their own sizes.
const (
	UnackedBytes = ledger.DeliveryBytes + ledger.BufferBytes // an unacked message

	RecordBytes = 8 // what the log keeps for a message of a durable queue, see storage.Log.Keep
)

// MemoryUsage returns the memory that q takes now.
func (q *Queue) MemoryUsage() model.MemoryUsage {
	w := model.MemoryUsage{
		Messages: q.ready.Memory() + q.ledger.Memory() + btree.Bytes(q.delayed) + btree.Bytes(q.dying) +
			q.messageTables.memory() + btree.Bytes(q.expiring) + q.groups.MessagesMemory() + btree.Bytes(q.backoffs) +
			btree.Bytes(q.doomed) + btree.Bytes(q.copies) + btree.Bytes(q.ranks) + btree.Bytes(q.resting.index),
		IDs: q.ids.Memory() + q.inbox.Memory() + q.groups.BucketsMemory() + q.groups.ControlsMemory(), Outcomes: q.ids.GeneratedMemory(),
		Count: int64(q.Size()),
	}
	if !q.Def.Transient {
		w.Messages += RecordBytes * w.Count
	}
	if q.hasRecords() {
		w = w.Plus(q.recordsMemory())
	}
	return w.Plus(q.status.Memory()).Plus(q.flows.MemoryUsage())
}

// memoryTracker tracks the memory of a machine's queues, so that MemoryChange visits only those that have changed. It is not part of the
// state.
type memoryTracker struct {
	stale   []*Queue          // the queues that may have changed since they were measured
	dropped model.MemoryUsage // minus the memory of the queues deleted since the last MemoryChange
	pending int64             // the memory of the pending frees at that time

	reclassified []backlogChange // since the last BacklogChanges
	holdsBodies  bool            // see HoldBodies
}

type backlogChange struct {
	queue model.QueueID
	class model.BacklogClass
}

// trackedMemory is what the memoryTracker knows about one queue.
type trackedMemory struct {
	usage model.MemoryUsage  // at the last measurement
	class model.BacklogClass // likewise
	stale bool               // the queue is listed in memoryTracker.stale
}

// markMemoryStale lists a queue whose memory usage may change.
func (m *Machine) markMemoryStale(q *Queue) {
	if !q.memory.stale {
		q.memory.stale = true
		m.memory.stale = append(m.memory.stale, q)
	}
}

// untrackMemory subtracts the memory of a queue that is being deleted.
func (m *Machine) untrackMemory(q *Queue) {
	m.memory.dropped = m.memory.dropped.Minus(q.memory.usage)
	q.memory.usage = model.MemoryUsage{}
	m.memory.classify(q, model.BacklogShort)
	if q.memory.stale {
		m.memory.stale = slices.DeleteFunc(m.memory.stale, func(o *Queue) bool { return o == q })
	}
}

// MemoryChange returns by how much the memory usage of all queues has changed since the last call. It also frees the memory of deliveries
// that have ended.
func (m *Machine) MemoryChange() (change model.MemoryUsage) {
	change = m.memory.dropped
	m.memory.dropped = model.MemoryUsage{}
	for i, q := range m.memory.stale {
		q.ledger.Trim()
		now := q.MemoryUsage()
		change = change.Plus(now.Minus(q.memory.usage))
		q.memory.usage = now
		q.memory.stale = false
		m.memory.classify(q, q.backlogClass(m.memory.holdsBodies))
		m.memory.stale[i] = nil
	}
	m.memory.stale = m.memory.stale[:0]
	rest := int64(0)
	for _, r := range m.pendingFrees {
		r.ledger.Trim()
		rest += r.memory()
	}
	change.Messages += rest - m.memory.pending
	m.memory.pending = rest
	return change
}

// HoldBodies says that the log of m is in memory. A backlog is then long by its bytes too, as that of a transient queue is.
func (m *Machine) HoldBodies() { m.memory.holdsBodies = true }

// ChangedQueues returns the queues that the next MemoryChange will measure. The slice is valid until then.
func (m *Machine) ChangedQueues() []*Queue { return m.memory.stale }

// Bytes returns the size of all messages of q.
func (q *Queue) Bytes() int64 {
	return q.ready.Bytes() + q.ledger.Bytes() + q.delayedBytes + q.dyingBytes
}

func (q *Queue) backlogClass(holdsBodies bool) model.BacklogClass {
	large := (holdsBodies || q.Def.Transient) && q.Bytes() >= model.LongBacklogBytes
	switch {
	case q.Size() < model.LongBacklogMessages && !large:
		return model.BacklogShort
	case q.holdsFailedJobs():
		return model.BacklogFailing
	}
	return model.BacklogLong
}

func (t *memoryTracker) classify(q *Queue, class model.BacklogClass) {
	if class == q.memory.class {
		return
	}
	q.memory.class = class
	t.reclassified = append(t.reclassified, backlogChange{queue: q.Def.ID, class: class})
}

// BacklogChanges reports each queue that MemoryChange has put into another class since the last call. A deleted queue is short.
func (m *Machine) BacklogChanges(report func(model.QueueID, model.BacklogClass)) {
	for _, change := range m.memory.reclassified {
		report(change.queue, change.class)
	}
	m.memory.reclassified = nil
}

// EntryBytes is the memory that a ready message takes in a full block.
const EntryBytes = backlog.EntryBytes

// ShrinkBlocks is backlog.ShrinkBlocks, for the tests of other packages.
func ShrinkBlocks() { backlog.ShrinkBlocks() }

// PinnedUse is a use of memory that counts against the memory limit, and that no consumer can free.
type PinnedUse uint8

const (
	PinnedFlows   PinnedUse = iota // running flows, without their done steps and the steps in queues
	PinnedDelayed                  // messages that wait for a time
	PinnedDedup
	PinnedInbox
	PinnedStatus
	PinnedRates    // the token buckets of message groups
	PinnedControls // the pauses and limits of single message groups
	PinnedUses
)

// Pinned returns the bytes that q pins for each use. With inMemory, the bodies of its messages count too.
func (q *Queue) Pinned(inMemory bool) (bytes [PinnedUses]int64) {
	flows := q.flows.MemoryUsage()
	if q.graph() != nil {
		bytes[PinnedFlows] = flows.Messages + flows.IDs - flows.Done
	}
	if n := btree.Len(q.delayed); n > 0 {
		own := btree.Bytes(q.delayed)
		shared := q.MemoryUsage().Messages - own - q.ready.Memory() - q.ledger.Memory() - btree.Bytes(q.dying)
		if q.graph() != nil {
			shared -= flows.Messages
		}
		bytes[PinnedDelayed] = own + shared/int64(q.Size())*int64(n) + q.delayedBytes*int64(bit(inMemory))
	}
	bytes[PinnedDedup] = q.ids.Memory()
	bytes[PinnedInbox] = q.inbox.Memory()
	bytes[PinnedStatus] = q.status.Memory().IDs
	bytes[PinnedRates] = q.groups.BucketsMemory()
	bytes[PinnedControls] = q.groups.ControlsMemory()
	return bytes
}
