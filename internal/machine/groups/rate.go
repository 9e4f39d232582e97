package groups

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Settings.GroupRate gives each message group a token bucket. A bucket outlives its group, which ends with its last message; otherwise a
// tenant that sends one message at a time would have no limit. A bucket is dropped when it is full again, because a missing bucket counts
// as full.
//
// Whether a group is blocked by its rate is a flag that commands change, and not a comparison with the time. The positions of the groups
// are sorted by that flag, and must not change as time passes.

// groupBucket is the bucket of one message group.
type groupBucket struct {
	name   string
	bucket model.TokenBucket
	closed bool          // it has no token, so the group is blocked
	next   model.Instant // when it opens if closed, and else when it is dropped; derived from the fields above
}

func byNext(a, b groupBucket) bool { return a.next < b.next || a.next == b.next && a.name < b.name }

// groupBuckets indexes the buckets of a queue in two orders.
//
// Invariants, tested by checkBuckets:
//  1. A queue has buckets only if it has a GroupRate.
//  2. Both trees hold the same elements, and next is as nextOf says.
type groupBuckets struct{ byName, byNext *btree.Tree[groupBucket] }

var (
	newBucketsByName = btree.Maker(func(a, b groupBucket) bool { return b.name < a.name }, bucketNameBytes)
	newBucketsByNext = btree.Maker(func(a, b groupBucket) bool { return byNext(b, a) }, nil)
)

func bucketNameBytes(b groupBucket) int { return len(b.name) }

// nextOf computes groupBucket.next. Full buckets are dropped at whole seconds, so that many share a tick.
func nextOf(r model.Rate, b groupBucket) model.Instant {
	if b.closed {
		return r.OpensAt(b.bucket)
	}
	const second = model.Instant(time.Second)
	return ((b.bucket.Full+1)/second + 1) * second // a fraction of a nanosecond may follow full
}

// throttled reports whether the rate blocks a group in a queue with the settings d. An update of the rate drops all buckets.
func (set *Set) throttled(d *model.Settings, g *Group) bool {
	if set.buckets == nil || d.GroupRate != set.settings.GroupRate {
		return false
	}
	b, _ := btree.Get(set.buckets.byName, groupBucket{name: g.name})
	return b.closed
}

func (set *Set) putBucket(b groupBucket) {
	if set.buckets == nil {
		set.buckets = &groupBuckets{newBucketsByName(), newBucketsByNext()}
	}
	b.next = nextOf(set.settings.GroupRate, b)
	if had, ok := btree.ReplaceOrInsert(set.buckets.byName, b); ok {
		btree.Delete(set.buckets.byNext, had)
	}
	btree.ReplaceOrInsert(set.buckets.byNext, b)
}

// changeBucket replaces the bucket of a group. The caller has removed the group's position.
func (set *Set) changeBucket(g *Group, change func(model.TokenBucket, model.Instant) model.TokenBucket, now model.Instant) {
	var had groupBucket
	if set.buckets != nil {
		had, _ = btree.Get(set.buckets.byName, groupBucket{name: g.name})
	}
	next := change(had.bucket, now)
	set.putBucket(groupBucket{name: g.name, bucket: next, closed: set.settings.GroupRate.OpensAt(next) > now})
}

// Refund returns the token of a delivery to the bucket of g, which may be nil.
func (set *Set) Refund(g *Group, now model.Instant) {
	if g == nil || set.buckets == nil && set.controls == nil {
		return
	}
	set.removePosition(g)
	if !set.changeOwnBucket(g, model.Rate.Refund, now) && set.buckets != nil {
		set.changeBucket(g, set.settings.GroupRate.Refund, now)
	}
	set.addPosition(g)
}

// Refill opens or drops up to most buckets of each kind whose time has come, and returns how many.
func (set *Set) Refill(now model.Instant, most int) (did int) {
	did = set.refillBuckets(now, most)
	if set.controls != nil {
		did += set.openOwnBuckets(now, most)
	}
	return did
}

// RefillDue returns when Refill next has something to do, or 0 for never.
func (set *Set) RefillDue() model.Instant {
	at := set.controls.nextOpening()
	if set.buckets != nil {
		b, _ := btree.Min(set.buckets.byNext)
		at = model.Earlier(at, b.next)
	}
	return at
}

// NextOpening returns a time no later than when a rate next unblocks a group, or 0 if none blocks one.
func (set *Set) NextOpening() model.Instant {
	return model.Earlier(set.buckets.nextOpening(), set.controls.nextOpening())
}

// DropBuckets gives each group its full Burst, after an update of GroupRate.
func (set *Set) DropBuckets() { set.buckets = nil }

// scanLimit is the most groups or buckets that a query looks at.
const scanLimit = 4096

// refillBuckets opens the buckets whose time has come, and drops those that are full.
func (set *Set) refillBuckets(now model.Instant, most int) (did int) {
	for n := most; n > 0 && set.buckets != nil; n-- {
		b, _ := btree.Min(set.buckets.byNext)
		if b.next > now {
			break
		}
		did++
		if !b.closed {
			btree.Delete(set.buckets.byName, b)
			btree.Delete(set.buckets.byNext, b)
			if btree.Len(set.buckets.byNext) == 0 {
				set.buckets = nil
			}
			continue
		}
		g := set.Find(b.name)
		b.closed = false
		if g == nil {
			set.putBucket(b)
			continue
		}
		set.removePosition(g)
		set.putBucket(b)
		set.addPosition(g)
	}
	return did
}

// nextOpening returns a time no later than when the first closed bucket opens, or 0 if none is closed. s may be nil.
func (s *groupBuckets) nextOpening() (at model.Instant) {
	if s == nil {
		return 0
	}
	n := 0
	btree.Ascend(s.byNext, func(b groupBucket) bool {
		n++
		if b.closed || n == scanLimit {
			at = b.next
		}
		return at == 0
	})
	return at
}

func (s *groupBuckets) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.byName) + btree.Bytes(s.byNext)
}
