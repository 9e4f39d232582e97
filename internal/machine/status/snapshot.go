package status

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// smallestID is a lower bound for the length of an id in a snapshot.
const smallestID = 18

// View returns a copy of s for write, which later changes do not affect. s may be nil.
func (s *Index) View() *Index {
	if s == nil {
		return nil
	}
	return &Index{present: present{messages: btree.Clone(s.messages)}, outcomes: btree.Clone(s.outcomes)}
}

// Write appends a view for a snapshot. flush is called after each element, and says whether to go on.
//
//	present   count, then by number: number, key, delivered, slot
//	outcomes  count, then from the oldest: key, at, attempts, fate, reason, text, where
func (s *Index) Write(buf *[]byte, flush func() bool) {
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.messages)))
	btree.Ascend(s.messages, func(t Tracked) bool {
		b := t.Key.AppendTo(wire.AppendUvarint(*buf, t.Number))
		*buf = wire.AppendUvarint(wire.AppendVarint(b, int64(t.DeliveredAt)), uint64(t.Slot))
		return flush()
	})
	*buf = wire.AppendUvarint(*buf, uint64(btree.Len(s.outcomes)))
	btree.Ascend(s.outcomes, func(o Outcome) bool {
		b := wire.AppendUvarint(wire.AppendVarint(o.Key.AppendTo(*buf), int64(o.At)), uint64(o.Attempts))
		*buf = wire.AppendString(wire.AppendString(append(b, byte(o.Fate), byte(o.reason)), o.Text), o.Where)
		return flush()
	})
}

// Decode reads what write wrote. No outcome is later than now.
func (s *Index) Decode(r *wire.Reader, now model.Instant) {
	last := uint64(0)
	keys := make([]numbered, r.Count(smallestID))
	for i := range keys {
		t := Tracked{Number: r.Uvarint(), Key: model.DecodeIDKey(r), DeliveredAt: model.Instant(r.Varint()),
			Slot: model.SlotID(model.DecodeUint32(r))}
		if r.Err() != nil || t.Number <= last || t.Slot < 0 {
			r.Fail()
			return
		}
		btree.ReplaceOrInsert(s.messages, t)
		keys[i] = numbered{t.Key, t.Number}
		last = t.Number
	}
	restoreNumbered(s.keys, keys)
	before := model.Instant(0)
	for range r.Count(smallestID) {
		o := Outcome{Key: model.DecodeIDKey(r), At: model.Instant(r.Varint()), Attempts: model.DecodeUint32(r)}
		o.Fate = model.Fate(r.Byte())
		o.reason = model.DeathReason(r.Byte())
		o.Text = r.String()
		o.Where = r.String()
		if r.Err() != nil || !o.valid() || o.At < before || o.At > now || btree.Has(s.outcomeKeys, numbered{key: o.Key}) {
			r.Fail()
			return
		}
		s.Remember(o)
		before = o.At
	}
}

func (o *Outcome) valid() bool {
	where := wire.NewReader([]byte(o.Where))
	return len(DecodeWhere(&where)) <= maxOutcomeQueues && where.Done() == nil && len(o.Text) <= model.MaxLargeValueBytes &&
		o.Fate >= model.FateDone && o.Fate <= model.FateCancelled && o.reason <= model.LastDeathReason &&
		(o.reason != 0) == (o.Fate == model.FateDead)
}

// appendTo appends the key and the label. The time is that of the outcome.
func (l listed) appendTo(dst []byte) []byte {
	return wire.AppendString(model.IDKey{High: l.High, Low: l.Low}.AppendTo(dst), l.label)
}

// ListingView is the listed outcomes at one moment.
type ListingView struct{ all *btree.Tree[listed] }

// ViewListing returns the listed outcomes as they are now. s may be nil.
func (s *Index) ViewListing() ListingView {
	if s == nil {
		return ListingView{}
	}
	return ListingView{btree.Clone(s.listing)}
}

// Write appends the count, and then the listed outcomes, oldest first. room is as for trees.Write.
func (v ListingView) Write(buf *[]byte, room func() bool) {
	trees.Write(v.all, buf, room, listed.appendTo)
}

// DecodeListing reads the listed outcomes, oldest first. The outcomes have been read before. s may be nil.
func (s *Index) DecodeListing(r *wire.Reader) {
	last := model.ListPosition{At: math.MinInt64}
	for range r.Count(smallestID) {
		key, label := model.DecodeIDKey(r), r.String()
		if s == nil {
			r.Fail()
			return
		}
		o, ok := s.OutcomeOf(key)
		if !ok || !ValidLabel(label) || o.position().Compare(last) <= 0 {
			r.Fail()
			return
		}
		last = o.position()
		s.list(listed{last, label})
	}
}

func (t Tracked) pack() (btree.Columns, string) {
	return btree.Columns{t.Number, t.Key.High, t.Key.Low, uint64(t.DeliveredAt), uint64(t.Slot)}, ""
}

func unpackTracked(c btree.Columns, _ string) Tracked {
	return Tracked{Number: c[0], Key: model.IDKey{High: c[1], Low: c[2]}, DeliveredAt: model.Instant(c[3]), Slot: model.SlotID(c[4])}
}

func (k numbered) pack() (btree.Columns, string) {
	return btree.Columns{k.key.High, k.key.Low, k.seq}, ""
}

func unpackNumbered(c btree.Columns, _ string) numbered {
	return numbered{key: model.IDKey{High: c[0], Low: c[1]}, seq: c[2]}
}

// restoreNumbered fills an empty index by key, and reports whether all keys differ for it.
func restoreNumbered(index *btree.Tree[numbered], keys []numbered) bool {
	trees.VisitSorted(keys, func(k *numbered) uint64 { return k.key.High }, func(k *numbered) { btree.ReplaceOrInsert(index, *k) })
	return btree.Len(index) == len(keys)
}

// Check panics if one of the invariants 2 to 5 does not hold. updated says that the limit maxBytes may have been lowered.
func (s *Index) Check(maxBytes int64, updated bool) {
	invariant.Check(btree.Len(s.keys) == btree.Len(s.messages) && btree.Len(s.outcomeKeys) == btree.Len(s.outcomes),
		"statuses 2: the trees differ in length")
	for t := range btree.All(s.messages) {
		invariant.Check(btree.Has(s.keys, numbered{t.Key, t.Number}), "statuses 2: message %d is not found by its id", t.Number)
	}
	bytes, before := s.checkListing(), model.Instant(0)
	for o := range btree.All(s.outcomes) {
		k, _ := btree.Get(s.outcomeKeys, numbered{key: o.Key})
		invariant.Check(k.seq == o.number && o.valid(), "statuses 2: outcome %+v, and %d by its id", o, k.seq)
		invariant.Check(o.At >= before, "statuses 3: an outcome at %d behind one at %d", o.At, before)
		bytes = bytes + o.Size()
		before = o.At
	}
	invariant.Check(bytes == s.bytes && (updated || bytes <= maxBytes), "statuses 4: %d bytes, counted %d", bytes, s.bytes)
}

// checkListing tests that each listed outcome exists, and returns the size of the listing.
func (s *Index) checkListing() (bytes int64) {
	for l := range btree.All(s.listing) {
		o, ok := s.OutcomeOf(model.IDKey{High: l.High, Low: l.Low})
		invariant.Check(ok && o.At == l.At && ValidLabel(l.label), "statuses 5: %+v is listed without its outcome", l)
		bytes += l.size()
	}
	return bytes
}
