package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message that is cancelled or aborted while it is unacked leaves its queue at once, but its handler is still running. If the next
// message of its message group were delivered then, two handlers would work on one group. So the delivery leaves a hold, which counts
// against the group's limit as the message did. The hold ends when the delivery would have ended: when its consumer settles it in any way,
// when it is recalled, when the consumer detaches, or at its deadline, which can be extended.
//
// A step of a flow leaves a hold too, with or without a group, since OnFailure must not start while its handler runs (flowshelf.go).

// hold is what remains of a cancelled delivery of a message with a GroupID, or of a step.
type hold struct {
	consumer model.ConsumerID
	tag      uint64
	deadline model.Instant
	group    string // "": none
}

func byDelivery(a, b hold) bool {
	return a.consumer < b.consumer || a.consumer == b.consumer && a.tag < b.tag
}

func byEnd(a, b hold) bool {
	return a.deadline < b.deadline || a.deadline == b.deadline && byDelivery(a, b)
}

// holds indexes the holds of a queue in two orders. It is never empty.
type holds struct{ byDelivery, byEnd *btree.Tree[hold] }

// holdGroup creates a hold for the delivery in a slot, which is about to be cancelled, if it needs one. It returns the effect that tells
// the consumer.
func (q *Queue) holdGroup(s model.SlotID) (tell []Effect) {
	dv := q.ledger.At(s)
	c := dv.Holder()
	h := hold{consumer: c.ID(), tag: dv.Tag(), deadline: dv.Deadline()}
	if q.rules.holdsGroupsOfCancelled() && dv.Counted && !dv.BeingRequeued() {
		h.group = q.groupOf(dv.Entry).name
	} else if !q.flows.HasHandler(c.ID(), dv.Tag()) {
		return nil
	}
	q.addHold(h)
	return []Effect{{Kind: EffectHold, Queue: q.Def.ID, Consumer: c.ID(), Tag: dv.Tag()}}
}

func (q *Queue) addHold(h hold) {
	if q.holds == nil {
		q.holds = &holds{newHoldsByDelivery(), newHoldsByEnd()}
	}
	btree.ReplaceOrInsert(q.holds.byDelivery, h)
	btree.ReplaceOrInsert(q.holds.byEnd, h)
	if h.group != "" {
		q.recount(q.groups.byName[h.group], 1)
	}
}

func (q *Queue) endHold(h hold) {
	btree.Delete(q.holds.byDelivery, h)
	btree.Delete(q.holds.byEnd, h)
	if btree.Len(q.holds.byEnd) == 0 {
		q.holds = nil
	}
	if h.group != "" {
		q.recount(q.groups.byName[h.group], -1)
	}
	q.handlerReturned(h.consumer, h.tag, model.StepRunUnknown, "")
}

// extendHold moves the deadline of a hold, if there is one.
func (q *Queue) extendHold(id model.ConsumerID, tag uint64, deadline model.Instant) {
	if q.holds == nil {
		return
	}
	if h, ok := btree.Get(q.holds.byDelivery, hold{consumer: id, tag: tag}); ok {
		btree.Delete(q.holds.byEnd, h)
		h.deadline = deadline
		btree.ReplaceOrInsert(q.holds.byDelivery, h)
		btree.ReplaceOrInsert(q.holds.byEnd, h)
	}
}

// endHolds ends the holds of a consumer with tags from first to last. It reports whether there were any.
func (q *Queue) endHolds(id model.ConsumerID, first, last uint64) bool {
	if q.holds == nil {
		return false
	}
	ending := q.holds.between(id, first, last)
	for _, h := range ending {
		q.endHold(h)
	}
	return len(ending) > 0
}

// Holds reports whether a delivery that was cancelled still has its hold.
func (m *Machine) Holds(queue model.QueueID, id model.ConsumerID, tag uint64) bool {
	q := m.Queues[queue]
	return q != nil && q.holds != nil && btree.Has(q.holds.byDelivery, hold{consumer: id, tag: tag})
}

// HoldsOf returns the tags of the cancelled deliveries of a consumer that still have their holds.
func (q *Queue) HoldsOf(id model.ConsumerID) (tags []uint64) {
	for _, h := range q.holds.between(id, 0, lastTag) {
		tags = append(tags, h.tag)
	}
	return tags
}

// lastTag is the upper bound of endHolds that stands for all tags.
const lastTag = math.MaxUint64

// expireHolds ends the holds whose deadline has passed.
func (q *Queue) expireHolds() {
	for n := q.stepSize(); n > 0 && q.holds != nil; n-- {
		h, _ := btree.Min(q.holds.byEnd)
		if h.deadline > q.now {
			break
		}
		if to, ok := q.consumers.Find(h.consumer).Postpones(h.tag, h.deadline); ok {
			q.extendHold(h.consumer, h.tag, to)
		} else {
			q.endHold(h)
		}
		q.work++
	}
}

// all yields the holds by consumer and tag. s may be nil, as in the methods below.
func (s *holds) all(yield func(hold) bool) {
	if s != nil {
		btree.Ascend(s.byDelivery, yield)
	}
}

// between returns the holds of a consumer with tags from first to last.
func (s *holds) between(id model.ConsumerID, first, last uint64) (found []hold) {
	if s != nil {
		btree.AscendGreaterOrEqual(s.byDelivery, hold{consumer: id, tag: first}, func(h hold) bool {
			if h.consumer != id || h.tag > last {
				return false
			}
			found = append(found, h)
			return true
		})
	}
	return found
}

func (s *holds) len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.byDelivery)
}

func (s *holds) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.byDelivery) + btree.Bytes(s.byEnd)
}

// appendTo appends the holds for a snapshot: count, then for each consumer, tag, deadline and group.
func (s *holds) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(s.len()))
	for h := range s.all {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(h.consumer)), h.tag)
		dst = wire.AppendString(wire.AppendVarint(dst, int64(h.deadline)), h.group)
	}
	return dst
}

// decodeHolds reads what holds.appendTo wrote. The consumers and the groups must have been read before.
func (q *Queue) decodeHolds(r *wire.Reader) {
	last := hold{}
	for range r.Count(4) {
		h := hold{model.ConsumerID(r.Uvarint()), r.Uvarint(), model.Instant(r.Varint()), r.String()}
		if r.Err() != nil || !byDelivery(last, h) || !q.mayHold(h) {
			r.Fail()
			return
		}
		q.addHold(h)
		last = h
	}
}

func (q *Queue) mayHold(h hold) bool {
	c := q.consumers.Find(h.consumer)
	return c != nil && h.tag > 0 && h.tag <= c.LastTag() && (h.group == "" || q.groups != nil && q.groups.byName[h.group] != nil)
}

// checkHolds tests invariant 21 of a queue.
func (q *Queue) checkHolds() {
	invariant.Check(q.holds == nil || q.holds.len() > 0 && q.holds.len() == btree.Len(q.holds.byEnd), "queue 21: %d holds", q.holds.len())
	for h := range q.holds.all {
		invariant.Check(q.mayHold(h) && btree.Has(q.holds.byEnd, h), "queue 21: hold %+v", h)
	}
}
