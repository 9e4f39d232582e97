package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// What counts, in bytes. Trees say themselves what they take.
const (
	EntryBytes  = 42                        // of a message in a full block
	blockBytes  = blockEntries * EntryBytes // of a block, however many messages are in it
	packedBytes = 120                       // of a packed block, without its links

	UnackedBytes = ledgerBytes + bufferBytes // of an unacked message
	ledgerBytes  = 110                       // of its unacked delivery and its slot
	bufferBytes  = 80                        // of its place in the buffer of the subscription

	RecordBytes = 8 // of a message in any queue but a transient one: what the log knows of the record, see storage.Log.Keep
)

// RequeuedBytes is what a message takes that has come back from a consumer.
var RequeuedBytes = btree.ElementBytes[Entry]()

// memory is what the messages in r take. What views hold does not count.
func (r *readySet) memory() int64 { return r.weight + btree.Bytes(r.grouped) }

// weightOf is what these lines take: their blocks, and what was returned to them.
func weightOf(lines []line) (weight int64) {
	for i := range lines {
		l := &lines[i]
		weight += blockBytes*int64(len(l.row)-l.head) + RequeuedBytes*int64(btree.Len(l.returned))
		if c := l.packed; c != nil {
			weight += blockBytes
			for _, p := range c.row[c.head:] {
				weight += p.memory()
			}
		}
	}
	return weight
}

func (p *packedBlock) memory() int64 { return packedBytes + int64(len(p.links)) }

// memory is what the unacked messages take. Free slots do not count.
func (l *ledger) memory() int64 { return UnackedBytes*int64(l.n) + btree.Bytes(l.extended) }

// memory is what the message groups take, without the messages in them.
func (s *groups) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.seats) + btree.Bytes(s.members)
}

// memory is what the remembered ids take.
func (x *idIndex) memory() int64 {
	return btree.Bytes(x.byKey) + btree.Bytes(x.inOrder) + btree.Bytes(x.generated)
}

// generatedMemory is the share of memory that is for generated ids.
func (x *idIndex) generatedMemory() int64 { return generatedBytes * int64(btree.Len(x.generated)) }

var generatedBytes = btree.ElementBytes[keyed]() + btree.ElementBytes[remembered]() + btree.ElementBytes[uint64]()

// MemoryUsage is what q takes now.
func (q *Queue) MemoryUsage() model.MemoryUsage {
	w := model.MemoryUsage{
		Messages: q.ready.memory() + q.ledger.memory() + btree.Bytes(q.delayed) + btree.Bytes(q.dying) +
			btree.Bytes(q.optionals) + btree.Bytes(q.expiring) + q.groups.memory() + btree.Bytes(q.pausing) + btree.Bytes(q.numbers) +
			btree.Bytes(q.lastErrors) + q.holds.memory() + btree.Bytes(q.extras),
		IDs: q.ids.memory() + q.inbox.memory() + q.buckets.memory(), Outcomes: q.ids.generatedMemory(),
	}
	if !q.Def.Transient {
		w.Messages += RecordBytes * int64(q.Size())
	}
	return w.Plus(q.status.weight()).Plus(q.flows.weight())
}

// scale tells what the queues of a machine weigh. It follows from the state, and is no part of it.
type scale struct {
	due  []*Queue          // the queues that may have changed since they were weighed
	lost model.MemoryUsage // of queues that were dropped since the last Weigh, as a negative number
	rest int64             // what the remnants weighed then
}

// scaled is what the scale knows of one queue.
type scaled struct {
	weight model.MemoryUsage // when it was weighed last
	due    bool              // it is listed in scale.due
}

// weighLater lists a queue that may change.
func (m *Machine) weighLater(q *Queue) {
	if !q.scaled.due {
		q.scaled.due = true
		m.scale.due = append(m.scale.due, q)
	}
}

// weighNoMore takes a queue that is dropped off the scale.
func (m *Machine) weighNoMore(q *Queue) {
	m.scale.lost = m.scale.lost.Minus(q.scaled.weight)
	q.scaled.weight = model.MemoryUsage{}
	if q.scaled.due {
		m.scale.due = slices.DeleteFunc(m.scale.due, func(o *Queue) bool { return o == q })
	}
}

// MemoryChange returns by how much the weight of all queues has changed since the last call. It also frees the memory of deliveries that
// have ended.
func (m *Machine) MemoryChange() (change model.MemoryUsage) {
	change = m.scale.lost
	m.scale.lost = model.MemoryUsage{}
	for i, q := range m.scale.due {
		q.ledger.trim()
		now := q.MemoryUsage()
		change = change.Plus(now.Minus(q.scaled.weight))
		q.scaled = scaled{weight: now}
		m.scale.due[i] = nil
	}
	m.scale.due = m.scale.due[:0]
	rest := int64(0)
	for _, r := range m.remnants {
		r.ledger.trim()
		rest += r.weight()
	}
	change.Messages += rest - m.scale.rest
	m.scale.rest = rest
	return change
}
