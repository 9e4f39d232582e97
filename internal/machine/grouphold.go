package machine

import (
	"math"

	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/model"
)

// holdGroup creates a hold for the delivery in a slot, which is about to be cancelled, if it needs one. It returns the effect that tells
// the consumer.
func (q *Queue) holdGroup(s model.SlotID) (tell []Effect) {
	dv := q.ledger.At(s)
	c := dv.Holder()
	h := groups.Hold{Consumer: c.ID(), Tag: dv.Tag(), Deadline: dv.Deadline()}
	if q.rules.holdsGroupsOfCancelled() && dv.Counted && !dv.BeingRequeued() {
		h.Group = q.groupOf(dv.Entry).Name()
	} else if !q.flows.HasHandler(c.ID(), dv.Tag()) {
		return nil
	}
	q.groups.AddHold(h)
	return []Effect{{Kind: EffectHold, Queue: q.Def.ID, Consumer: c.ID(), Tag: dv.Tag()}}
}

// endHolds ends the holds of a consumer with tags from first to last. It reports whether there were any.
func (q *Queue) endHolds(id model.ConsumerID, first, last uint64) bool {
	if !q.groups.HasHolds() {
		return false
	}
	ending := q.groups.HoldsBetween(id, first, last)
	for _, h := range ending {
		q.endHold(h)
	}
	return len(ending) > 0
}

// Holds reports whether a delivery that was cancelled still has its hold.
func (m *Machine) Holds(queue model.QueueID, id model.ConsumerID, tag uint64) bool {
	q := m.Queues[queue]
	return q != nil && len(q.groups.HoldsBetween(id, tag, tag)) > 0
}

// HoldsOf returns the tags of the cancelled deliveries of a consumer that still have their holds.
func (q *Queue) HoldsOf(id model.ConsumerID) (tags []uint64) {
	for _, h := range q.groups.HoldsBetween(id, 0, lastTag) {
		tags = append(tags, h.Tag)
	}
	return tags
}

// lastTag is the upper bound of endHolds that stands for all tags.
const lastTag = math.MaxUint64

// expireHolds ends the holds whose deadline has passed.
func (q *Queue) expireHolds() {
	for n := q.stepSize(); n > 0 && q.groups.HasHolds(); n-- {
		h := q.groups.FirstHold()
		if h.Deadline > q.now {
			break
		}
		if to, ok := q.consumers.Find(h.Consumer).Postpones(h.Tag, h.Deadline); ok {
			q.groups.ExtendHold(h.Consumer, h.Tag, to)
		} else {
			q.endHold(h)
		}
		q.work++
	}
}

// endHold removes h, and tells a flow that waits for its handler.
func (q *Queue) endHold(h groups.Hold) {
	q.groups.RemoveHold(h)
	q.handlerReturned(h.Consumer, h.Tag, model.StepRunUnknown, "")
}

// holdsHaveConsumers reports whether each hold is of a delivery to an attached consumer.
func (q *Queue) holdsHaveConsumers() bool {
	for h := range q.groups.Holds {
		if c := q.consumers.Find(h.Consumer); c == nil || h.Tag == 0 || h.Tag > c.LastTag() {
			return false
		}
	}
	return true
}
