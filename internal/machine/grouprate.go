package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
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

// nextOf computes groupBucket.next. Full buckets are dropped at whole seconds, so that many share a tick.
func nextOf(r model.Rate, b groupBucket) model.Instant {
	if b.closed {
		return r.OpensAt(b.bucket)
	}
	const second = model.Instant(time.Second)
	return ((b.bucket.Full+1)/second + 1) * second // a fraction of a nanosecond may follow full
}

// throttled reports whether the rate blocks a group in a queue with the settings d. An update of the rate drops all buckets.
func (q *Queue) throttled(d *model.Settings, g *group) bool {
	if q.buckets == nil || d.GroupRate != q.Def.GroupRate {
		return false
	}
	b, _ := btree.Get(q.buckets.byName, groupBucket{name: g.name})
	return b.closed
}

func (q *Queue) putBucket(b groupBucket) {
	if q.buckets == nil {
		q.buckets = &groupBuckets{newBucketsByName(), newBucketsByNext()}
	}
	b.next = nextOf(q.Def.GroupRate, b)
	if had, ok := btree.ReplaceOrInsert(q.buckets.byName, b); ok {
		btree.Delete(q.buckets.byNext, had)
	}
	btree.ReplaceOrInsert(q.buckets.byNext, b)
}

// changeBucket replaces the bucket of a group. The caller has removed the group's position.
func (q *Queue) changeBucket(g *group, change func(model.TokenBucket, model.Instant) model.TokenBucket) {
	var had groupBucket
	if q.buckets != nil {
		had, _ = btree.Get(q.buckets.byName, groupBucket{name: g.name})
	}
	now := change(had.bucket, q.now)
	q.putBucket(groupBucket{name: g.name, bucket: now, closed: q.Def.GroupRate.OpensAt(now) > q.now})
}

// refundGroup returns the token of a delivery of e to the bucket of its group.
func (q *Queue) refundGroup(e Entry) {
	g := q.groupOf(e)
	if g == nil || q.buckets == nil && q.controls == nil {
		return
	}
	q.removePosition(g)
	if !q.changeOwnBucket(g, model.Rate.Refund) && q.buckets != nil {
		q.changeBucket(g, q.Def.GroupRate.Refund)
	}
	q.addPosition(g)
}

// refillBuckets opens the buckets whose time has come, and drops those that are full.
func (q *Queue) refillBuckets() {
	for n := q.stepSize(); n > 0 && q.buckets != nil; n-- {
		b, _ := btree.Min(q.buckets.byNext)
		if b.next > q.now {
			return
		}
		q.work++
		if !b.closed {
			btree.Delete(q.buckets.byName, b)
			btree.Delete(q.buckets.byNext, b)
			if btree.Len(q.buckets.byNext) == 0 {
				q.buckets = nil
			}
			continue
		}
		var g *group
		if q.groups != nil {
			g = q.groups.byName[b.name]
		}
		b.closed = false
		if g == nil {
			q.putBucket(b)
			continue
		}
		q.removePosition(g)
		q.putBucket(b)
		q.addPosition(g)
	}
}

// GroupsOpen returns when a rate next unblocks a message group, if messages outside paused groups are ready and none can be delivered.
// Otherwise it returns 0. It scans a bounded number of buckets, and ignores whether their groups wait, so the time may be too early.
func (q *Queue) GroupsOpen() model.Instant {
	if q.buckets == nil && q.controls == nil || q.ready.Len() == q.pausedReady() || q.servable() {
		return 0
	}
	return earlier(q.buckets.nextOpening(), q.controls.nextOpening())
}

// nextOpening returns a time no later than when the first closed bucket opens, or 0 if none is closed. s may be nil.
func (s *groupBuckets) nextOpening() (at model.Instant) {
	if s == nil {
		return 0
	}
	n := 0
	btree.Ascend(s.byNext, func(b groupBucket) bool {
		n++
		if b.closed || n == stepLimit {
			at = b.next
		}
		return at == 0
	})
	return at
}

// view returns a copy of the buckets, ordered by name. s may be nil.
func (s *groupBuckets) view() *btree.Tree[groupBucket] {
	if s == nil {
		return nil
	}
	return btree.Clone(s.byName)
}

func (s *groupBuckets) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.byName) + btree.Bytes(s.byNext)
}

func (b groupBucket) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(wire.AppendString(dst, b.name), int64(b.bucket.Full))
	return wire.AppendBool(wire.AppendUvarint(dst, uint64(b.bucket.Fraction)), b.closed)
}

func (q *Queue) decodeBuckets(r *wire.Reader) {
	last := ""
	for range r.Count(5) {
		b := groupBucket{name: r.String(), bucket: model.TokenBucket{Full: model.Instant(r.Varint()), Fraction: model.DecodeUint32(r)},
			closed: r.Bool()}
		if b.name <= last || len(b.name) > route.MaxNameBytes || int(b.bucket.Fraction) >= q.Def.GroupRate.Deliveries {
			r.Fail()
			return
		}
		q.putBucket(b)
		last = b.name
	}
}

func (q *Queue) checkBuckets() {
	s := q.buckets
	if s == nil {
		return
	}
	invariant.Check(q.Def.GroupRate.Deliveries != 0 && btree.Len(s.byName) > 0,
		"buckets 1: %d with %+v", btree.Len(s.byName), q.Def.GroupRate)
	invariant.Check(btree.Len(s.byName) == btree.Len(s.byNext),
		"buckets 2: %d by name, %d by time", btree.Len(s.byName), btree.Len(s.byNext))
	for b := range btree.All(s.byName) {
		same, _ := btree.Get(s.byNext, b)
		invariant.Check(same == b && b.next == nextOf(q.Def.GroupRate, b), "buckets 2: %+v, by time %+v", b, same)
	}
}
