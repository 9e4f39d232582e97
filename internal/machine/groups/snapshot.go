package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// OrderView is the turns of the groups at one moment. It can be written on another goroutine while its Set changes.
type OrderView struct {
	head      []byte
	positions *btree.Tree[groupPosition]
}

// ViewOrder returns the turns as they are now.
func (set *Set) ViewOrder() OrderView {
	v := OrderView{head: set.order.head(nil)}
	if !set.IsEmpty() {
		v.positions = btree.Clone(set.order.positions)
	}
	return v
}

// Write appends the head, and then the turn and the name of each group by position. room is as for trees.Write.
func (v OrderView) Write(buf *[]byte, room func() bool) {
	*buf = append(*buf, v.head...)
	btree.Ascend(v.positions, func(s groupPosition) bool {
		*buf = wire.AppendString(wire.AppendUvarint(*buf, s.turn), s.group.name)
		return room()
	})
}

// head appends what precedes the groups in a snapshot: their number and, if there are any, the last turn and ungroupedTurns.
func (s *order) head(dst []byte) []byte {
	if s.isEmpty() {
		return wire.AppendUvarint(dst, 0)
	}
	dst = wire.AppendUvarint(dst, uint64(btree.Len(s.positions)))
	dst = wire.AppendUvarint(dst, s.turn)
	dst = wire.AppendUvarints(dst, s.ungroupedTurns...)
	return dst
}

// DecodeOrder reads the groups of a snapshot, and returns them in the order in which they were written. Their messages come later, and
// RestorePositions checks that both agree.
func (set *Set) DecodeOrder(r *wire.Reader) (restored []*Group) {
	n := r.Count(2)
	if n == 0 {
		return nil
	}
	s := newOrder(set.settings.Priorities)
	set.order = s
	s.turn = r.Uvarint()
	taken := make(map[uint64]bool)
	turn := func(least uint64) uint64 {
		t := r.Uvarint()
		if t < least || t > s.turn || t > 0 && taken[t] {
			r.Fail()
		}
		taken[t] = true
		return t
	}
	for l := range s.ungroupedTurns {
		s.ungroupedTurns[l] = turn(0)
	}
	for range n {
		turn, name := turn(1), r.String()
		if name == "" || s.byName[name] != nil || r.Err() != nil {
			r.Fail()
			return nil
		}
		g := s.add(name, turn)
		btree.ReplaceOrInsert(s.positions, groupPosition{NoLevel, turn, g})
		restored = append(restored, g)
	}
	return restored
}

// RestorePositions gives positions to the groups from a snapshot. It reports whether they are exactly the groups of the messages, and were
// written in the order of their positions.
func (set *Set) RestorePositions(restored []*Group) bool {
	if len(restored) == 0 {
		return set.order.isEmpty()
	}
	s := set.order
	if len(s.byName) != len(restored) {
		return false // a message has another group
	}
	btree.Clear(s.positions)
	for _, g := range restored {
		if g.ready+g.counted == 0 {
			return false
		}
		last, ok := btree.Max(s.positions)
		set.addPosition(g)
		set.noteExcess(g)
		if at := (groupPosition{g.level, g.turn, g}); ok && !byPosition(last, at) {
			return false
		}
	}
	return btree.Len(s.positions) == len(restored)
}

// RestoreCount counts a message from a snapshot against its group. It returns false if that group does not exist.
func (set *Set) RestoreCount(name string, e *backlog.Entry) bool {
	g := set.Find(name)
	if g == nil {
		return false
	}
	e.Counted = true
	g.counted++
	return true
}

// BucketsView is like OrderView, for the buckets of GroupRate.
type BucketsView struct{ byName *btree.Tree[groupBucket] }

// ViewBuckets returns the buckets as they are now.
func (set *Set) ViewBuckets() BucketsView { return BucketsView{set.buckets.view()} }

// Write appends the count, and then the buckets by name.
func (v BucketsView) Write(buf *[]byte, room func() bool) {
	trees.Write(v.byName, buf, room, groupBucket.appendTo)
}

// view returns a copy of the buckets, ordered by name. s may be nil.
func (s *groupBuckets) view() *btree.Tree[groupBucket] {
	if s == nil {
		return nil
	}
	return btree.Clone(s.byName)
}

func (b groupBucket) appendTo(dst []byte) []byte {
	dst = wire.AppendVarint(wire.AppendString(dst, b.name), int64(b.bucket.Full))
	return wire.AppendBool(wire.AppendUvarint(dst, uint64(b.bucket.Fraction)), b.closed)
}

// DecodeBuckets reads what BucketsView.Write wrote.
func (set *Set) DecodeBuckets(r *wire.Reader) {
	last := ""
	for range r.Count(5) {
		b := groupBucket{name: r.String(), bucket: model.TokenBucket{Full: model.Instant(r.Varint()), Fraction: model.DecodeUint32(r)},
			closed: r.Bool()}
		if b.name <= last || len(b.name) > route.MaxNameBytes || int(b.bucket.Fraction) >= set.settings.GroupRate.Deliveries {
			r.Fail()
			return
		}
		set.putBucket(b)
		last = b.name
	}
}

// ViewControls returns a function that writes the section for the message groups that are paused or have limits:
//
//	count, then by name: name, paused, limits (see model.GroupLimits.AppendTo), and with a rate: full, fraction, closed
func (set *Set) ViewControls() func(buf *[]byte, room func() bool) {
	all := btree.Clone(set.controls.byName)
	return func(buf *[]byte, room func() bool) { trees.Write(all, buf, room, groupControl.appendTo) }
}

func (c groupControl) appendTo(dst []byte) []byte {
	dst = c.limits.AppendTo(wire.AppendBool(wire.AppendString(dst, c.name), c.paused))
	if c.limits.Rate.Deliveries <= 0 {
		return dst
	}
	dst = wire.AppendUvarint(wire.AppendVarint(dst, int64(c.bucket.Full)), uint64(c.bucket.Fraction))
	return wire.AppendBool(dst, c.closed)
}

// DecodeControls reads the section. The groups get their positions afterwards, see RestorePositions.
func (set *Set) DecodeControls(r *wire.Reader) {
	last := ""
	for range r.Count(7) {
		c := groupControl{name: r.String(), paused: r.Bool(), limits: model.DecodeGroupLimits(r)}
		if c.limits.Rate.Deliveries > 0 {
			c.bucket = model.TokenBucket{Full: model.Instant(r.Varint()), Fraction: model.DecodeUint32(r)}
			c.closed = r.Bool()
		}
		if r.Err() != nil || c.name <= last || !c.valid() || set.controls.len() == model.MaxConfiguredGroups {
			r.Fail()
			return
		}
		set.putControl(c)
		last = c.name
	}
}

// valid reports whether commands can lead to c.
func (c *groupControl) valid() bool {
	change := model.GroupChange{Group: c.name, Action: model.GroupSetLimits, Limits: c.limits}
	if c.isEmpty() || change.Validate() != nil || c.limits != c.limits.WithDefaults() {
		return false
	}
	if c.limits.Rate.Deliveries <= 0 {
		return c.bucket == model.TokenBucket{} && !c.closed
	}
	return int(c.bucket.Fraction) < c.limits.Rate.Deliveries && (!c.closed || c.opening().at > 0)
}

// AppendHolds appends the holds for a snapshot: count, then for each consumer, tag, deadline and group.
func (set *Set) AppendHolds(dst []byte) []byte {
	s := set.holds
	dst = wire.AppendUvarint(dst, uint64(s.len()))
	for h := range s.all {
		dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(h.Consumer)), h.Tag)
		dst = wire.AppendString(wire.AppendVarint(dst, int64(h.Deadline)), h.Group)
	}
	return dst
}

// DecodeHolds reads what AppendHolds wrote. The groups must have been read before.
func (set *Set) DecodeHolds(r *wire.Reader) {
	last := Hold{}
	for range r.Count(4) {
		h := Hold{model.ConsumerID(r.Uvarint()), r.Uvarint(), model.Instant(r.Varint()), r.String()}
		if r.Err() != nil || !byDelivery(last, h) || h.Group != "" && set.Find(h.Group) == nil {
			r.Fail()
			return
		}
		set.AddHold(h)
		last = h
	}
}
