package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// A message that is cancelled or aborted while it is unacked leaves its queue at once, but its handler is still running. If the next
// message of its message group were delivered then, two handlers would work on one group. So the delivery leaves a hold, which counts
// against the group's limit as the message did. The hold ends when the delivery would have ended: when its consumer settles it in any way,
// when it is recalled, when the consumer detaches, or at its deadline, which can be extended.
//
// A step of a flow leaves a hold too, with or without a group, since OnFailure must not start while its handler runs.

// Hold is what remains of a cancelled delivery of a message with a GroupID, or of a step.
type Hold struct {
	Consumer model.ConsumerID
	Tag      uint64
	Deadline model.Instant
	Group    string // "": none
}

func byDelivery(a, b Hold) bool {
	return a.Consumer < b.Consumer || a.Consumer == b.Consumer && a.Tag < b.Tag
}

func byEnd(a, b Hold) bool {
	return a.Deadline < b.Deadline || a.Deadline == b.Deadline && byDelivery(a, b)
}

// holds indexes the holds of a queue in two orders. It is never empty.
type holds struct{ byDelivery, byEnd *btree.Tree[Hold] }

var (
	newHoldsByDelivery = btree.Maker(func(a, b Hold) bool { return byDelivery(b, a) }, nil)
	newHoldsByEnd      = btree.Maker(func(a, b Hold) bool { return byEnd(b, a) }, nil)
)

// AddHold adds h, which counts against its group. That group must exist.
func (set *Set) AddHold(h Hold) {
	if set.holds == nil {
		set.holds = &holds{newHoldsByDelivery(), newHoldsByEnd()}
	}
	btree.ReplaceOrInsert(set.holds.byDelivery, h)
	btree.ReplaceOrInsert(set.holds.byEnd, h)
	if h.Group != "" {
		set.Recount(set.order.byName[h.Group], 1)
	}
}

// RemoveHold undoes AddHold.
func (set *Set) RemoveHold(h Hold) {
	btree.Delete(set.holds.byDelivery, h)
	btree.Delete(set.holds.byEnd, h)
	if btree.Len(set.holds.byEnd) == 0 {
		set.holds = nil
	}
	if h.Group != "" {
		set.Recount(set.order.byName[h.Group], -1)
	}
}

// ExtendHold moves the deadline of a hold, if there is one.
func (set *Set) ExtendHold(id model.ConsumerID, tag uint64, deadline model.Instant) {
	if set.holds == nil {
		return
	}
	if h, ok := btree.Get(set.holds.byDelivery, Hold{Consumer: id, Tag: tag}); ok {
		btree.Delete(set.holds.byEnd, h)
		h.Deadline = deadline
		btree.ReplaceOrInsert(set.holds.byDelivery, h)
		btree.ReplaceOrInsert(set.holds.byEnd, h)
	}
}

// FirstHold returns the hold that ends first. There must be one.
func (set *Set) FirstHold() Hold {
	h, _ := btree.Min(set.holds.byEnd)
	return h
}

// Holds yields the holds by consumer and tag.
func (set *Set) Holds(yield func(Hold) bool) { set.holds.all(yield) }

// HoldsBetween returns the holds of a consumer with tags from first to last.
func (set *Set) HoldsBetween(id model.ConsumerID, first, last uint64) []Hold {
	return set.holds.between(id, first, last)
}

// all yields the holds by consumer and tag. s may be nil, as in the methods below.
func (s *holds) all(yield func(Hold) bool) {
	if s != nil {
		btree.Ascend(s.byDelivery, yield)
	}
}

// between returns the holds of a consumer with tags from first to last.
func (s *holds) between(id model.ConsumerID, first, last uint64) (found []Hold) {
	if s != nil {
		btree.AscendGreaterOrEqual(s.byDelivery, Hold{Consumer: id, Tag: first}, func(h Hold) bool {
			if h.Consumer != id || h.Tag > last {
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
