package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// Set is all that a queue knows about its message groups. A queue without any pays only for the nil pointers.
type Set struct {
	settings *model.Settings // those of the queue, which changes them in place
	order    *order          // nil until a message with a GroupID is ready
	backlogs *groupBacklogs  // nil until a message has a GroupID
	holds    *holds          // nil while there is none
	buckets  *groupBuckets   // of Settings.GroupRate; nil while there is none
	controls *groupControls  // the groups that are paused or have limits; nil while there is none
}

// New returns an empty Set, which keeps reading settings.
func New(settings *model.Settings) Set { return Set{settings: settings} }

// Expect must be called before the first message with a GroupID becomes ready or delayed.
func (set *Set) Expect() {
	if set.backlogs == nil {
		set.backlogs = new(groupBacklogs)
	}
}

// Find returns the group with a name, or nil if it has no message that is ready or counts against its limit.
func (set *Set) Find(name string) *Group {
	if set.order == nil {
		return nil
	}
	return set.order.byName[name]
}

// IsEmpty reports whether no group takes turns, so that priority and arrival alone decide what is next.
func (set *Set) IsEmpty() bool { return set.order.isEmpty() }

// IsUsed reports whether Expect has been called.
func (set *Set) IsUsed() bool { return set.backlogs != nil }

// HasRates reports whether a group may have a token bucket.
func (set *Set) HasRates() bool { return set.buckets != nil || set.controls != nil }

// HasControls reports whether a group is paused or has limits.
func (set *Set) HasControls() bool { return set.controls != nil }

// HasHolds reports whether there is a Hold.
func (set *Set) HasHolds() bool { return set.holds != nil }

// MessagesMemory returns the memory that ends with the messages.
func (set *Set) MessagesMemory() int64 {
	return set.order.memory() + set.holds.memory() + set.backlogs.memory()
}

// BucketsMemory returns the memory of the buckets of GroupRate.
func (set *Set) BucketsMemory() int64 { return set.buckets.memory() }

// ControlsMemory returns the memory of the pauses and limits.
func (set *Set) ControlsMemory() int64 { return set.controls.memory() }

// Backlogs returns the number of groups that have a backlog.
func (set *Set) Backlogs() int { return set.backlogs.len() }

// Controls returns the number of groups that are paused or have limits.
func (set *Set) Controls() int { return set.controls.len() }

// Intern returns b as a string. If that group has messages, it returns their string, so that all share the memory.
func (set *Set) Intern(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	if set.order != nil {
		if g := set.order.byName[string(b)]; g != nil {
			return g.name
		}
	}
	if set.backlogs != nil {
		if waiting := set.backlogs.withDelayed[string(b)]; waiting != nil {
			return waiting.name
		}
	}
	return string(b)
}

// memory returns the memory that the message groups take, without their messages.
func (s *order) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.positions) + btree.Bytes(s.members)
}

// Shift calls move for each time that a snapshot of set holds, and stores the results. There must be no holds.
func (set *Set) Shift(move func(...*model.Instant)) {
	if s := set.buckets; s != nil {
		trees.Rewrite(&s.byName, newBucketsByName, func(b *groupBucket) { move(&b.bucket.Full) })
	}
	if s := set.controls; s != nil {
		trees.Rewrite(&s.byName, newControls, func(c *groupControl) { move(&c.bucket.Full) })
	}
}
