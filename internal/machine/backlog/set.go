package backlog

import (
	"math"
	"math/bits"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Set holds the ready messages of a queue. It has one fifo for each priority level, in order of arrival. Push and PopOf take the same time
// for 1 level or 256, and for ten messages or ten million. A requeued message returns to its old place.
//
// Messages with a GroupID are in grouped, beside the fifos, because they may have to wait for others of their message group. The machine
// decides which of them is next. Top, PopOf and FirstOf look only at the fifos. Methods that find, remove or iterate look at both.
//
// Invariants, tested by Check:
//  1. Each fifo is in ascending order of seq, and all its messages have its level.
//  2. Bit l of occupied is set if and only if fifo l is not empty.
//  3. n and bytes are the sums over all fifos and grouped.
//  4. No block is empty, and none is the spare one.
//  5. n of a fifo is the number of its messages, and perLevel counts the grouped messages.
//  6. levelBytes is memoryOf all fifos.
type Set struct {
	levels     []fifo // by level, up to the highest level that has had a message; see Grow
	occupied   [model.MaxPriorities / 64]uint64
	grouped    *btree.Tree[Entry] // messages with a GroupID, by level and seq; nil until there is one
	perLevel   []int              // how many of grouped are at each level; nil while grouped is nil
	n          int
	bytes      int64
	levelBytes int64  // the memory that the fifos take
	spare      *block // one emptied block, kept for the next push
	shape      blockShape
}

// New returns an empty set with room for that many levels.
func New(levels int) Set {
	return Set{levels: make([]fifo, levels), shape: defaultShape}
}

// Grow makes sure that r has fifos up to a level. They are added on demand, because each takes memory, and most queues with 256 levels use
// only a few.
func (r *Set) Grow(level uint8) {
	if more := int(level) + 1 - len(r.levels); more > 0 {
		r.levels = append(r.levels, make([]fifo, more)...)
	}
}

// Push adds e to the end of its level. Its seq must be higher than that of any message pushed before.
func (r *Set) Push(e *Entry) {
	l := &r.levels[e.Level]
	n := len(l.blocks)
	if n == l.head || l.blocks[n-1].last == r.shape.full {
		if n-l.head >= r.shape.warm {
			r.packOld(l)
		}
		l.blocks = appendBlock(l.blocks, &l.head, r.newBlock())
		n = len(l.blocks)
	}
	b := l.blocks[n-1]
	b.entries[b.last] = *e
	b.last++
	r.added(e)
}

// Insert adds e to its level, at its place in the order of seqs.
func (r *Set) Insert(e Entry) {
	l := &r.levels[e.Level]
	if l.requeued == nil {
		l.requeued = newRequeued()
	}
	before := btree.Bytes(l.requeued)
	btree.ReplaceOrInsert(l.requeued, e)
	r.levelBytes += btree.Bytes(l.requeued) - before
	r.added(&e)
}

// InsertGrouped adds e, which has a GroupID.
func (r *Set) InsertGrouped(e Entry) {
	if r.grouped == nil {
		r.grouped = newGrouped()
		r.perLevel = make([]int, model.MaxPriorities)
	}
	btree.ReplaceOrInsert(r.grouped, e)
	r.perLevel[e.Level]++
	r.n++
	r.bytes += int64(e.Size)
}

// RemoveGrouped removes a message with a GroupID. It returns false if there is no such message.
func (r *Set) RemoveGrouped(level uint8, seq uint64) (Entry, bool) {
	if r.grouped == nil {
		return Entry{}, false
	}
	e, ok := btree.Delete(r.grouped, Entry{Level: level, Seq: seq})
	if ok {
		r.perLevel[level]--
		r.n--
		r.bytes -= int64(e.Size)
	}
	return e, ok
}

// LenAt returns the number of messages at a level.
func (r *Set) LenAt(level int) int {
	if r.grouped == nil {
		return r.levels[level].n
	}
	return r.levels[level].n + r.perLevel[level]
}

// Ungrouped returns the number of messages without a GroupID.
func (r *Set) Ungrouped() int { return r.n - btree.Len(r.grouped) }

func (r *Set) added(e *Entry) {
	r.occupied[e.Level/64] |= 1 << (e.Level % 64)
	r.levels[e.Level].n++
	r.n++
	r.bytes += int64(e.Size)
}

// Top returns the highest level that has a message without a GroupID. There must be one.
func (r *Set) Top() int {
	for w := len(r.occupied) - 1; w >= 0; w-- {
		if r.occupied[w] != 0 {
			return w*64 + bits.Len64(r.occupied[w]) - 1
		}
	}
	panic("bourse: top of an empty ready set")
}

// OccupiedFrom returns the highest level, up to the given one, that has messages, with or without a GroupID; -1 if there is none.
func (r *Set) OccupiedFrom(level int) int {
	found := r.UngroupedFrom(level)
	if level >= 0 && r.grouped != nil {
		btree.DescendLessOrEqual(r.grouped, Entry{Level: uint8(level), Seq: math.MaxUint64}, func(e Entry) bool {
			found = max(found, int(e.Level))
			return false
		})
	}
	return found
}

// UngroupedFrom returns the highest level, up to the given one, that has a message without a GroupID, or -1.
func (r *Set) UngroupedFrom(level int) int {
	for ; level >= 0; level-- {
		if w := r.occupied[level/64] << (63 - level%64); w != 0 {
			return level - bits.LeadingZeros64(w)
		}
		level &^= 63 // the rest of this word is empty
	}
	return -1
}

// pop removes and returns the first message of the level that Top returns.
func (r *Set) pop() (e Entry) {
	r.PopOf(r.Top(), &e)
	return e
}

// PopOf removes the first message without a GroupID from a level, which must have one, and writes it to e. Returning it by value would copy
// it at each call on the way, which costs more than all the rest.
func (r *Set) PopOf(level int, e *Entry) {
	l := &r.levels[level]
	next := l.next()
	if btree.Len(l.requeued) > 0 {
		if first, _ := btree.Min(l.requeued); next == nil || first.Seq < next.Seq {
			before := btree.Bytes(l.requeued)
			*e, _ = btree.DeleteMin(l.requeued)
			r.levelBytes += btree.Bytes(l.requeued) - before
			r.removed(e)
			return
		}
	}
	*e = *next
	r.dropFirst(l)
	r.removed(e)
}

func (r *Set) removed(e *Entry) {
	l := &r.levels[e.Level]
	l.n--
	if l.n == 0 {
		r.occupied[e.Level/64] &^= 1 << (e.Level % 64)
	}
	r.n--
	r.bytes -= int64(e.Size)
}

// Lowest returns the oldest message of the lowest level, with or without a GroupID: the first to be evicted. The set must not be empty.
func (r *Set) Lowest() Entry {
	if r.Ungrouped() == 0 {
		e, _ := btree.Min(r.grouped)
		return e
	}
	w := 0
	for r.occupied[w] == 0 {
		w++
	}
	e := r.FirstOf(w*64 + bits.TrailingZeros64(r.occupied[w]))
	if btree.Len(r.grouped) > 0 {
		if g, _ := btree.Min(r.grouped); byLevel(g, e) {
			return g
		}
	}
	return e
}

// FirstOf returns the message that PopOf would remove.
func (r *Set) FirstOf(level int) Entry {
	l := &r.levels[level]
	next := l.next()
	if btree.Len(l.requeued) > 0 {
		if oldest, _ := btree.Min(l.requeued); next == nil || oldest.Seq < next.Seq {
			return oldest
		}
	}
	return *next
}

// Any returns some message of the set, which must not be empty: the first of the highest level, or one with a GroupID if there are no
// others.
func (r *Set) Any() Entry {
	if r.Ungrouped() > 0 {
		return r.FirstOf(r.Top())
	}
	e, _ := btree.Min(r.grouped)
	return e
}

// Find returns the message with a seq at a level, and whether it is there. It takes logarithmic time.
func (r *Set) Find(level uint8, seq uint64) (Entry, bool) {
	l := &r.levels[level]
	if n, i, ok := l.search(seq); ok {
		return l.blocks[n].entries[i], true
	}
	if l.packed != nil {
		if e, ok := l.packed.find(seq); ok {
			return e, true
		}
	}
	if e, ok := btree.Get(l.requeued, Entry{Seq: seq}); ok {
		return e, true
	}
	return btree.Get(r.grouped, Entry{Level: level, Seq: seq})
}

// From yields the messages of a level in order, beginning at seq.
func (r *Set) From(level int, seq uint64, yield func(Entry) bool) {
	l := &r.levels[level]
	if btree.Len(r.grouped) == 0 {
		l.from(seq, yield)
		return
	}
	for {
		next, ok := Entry{}, false
		l.from(seq, func(e Entry) bool {
			next = e
			ok = true
			return false
		})
		btree.AscendGreaterOrEqual(r.grouped, Entry{Level: uint8(level), Seq: seq}, func(e Entry) bool {
			if int(e.Level) == level && (!ok || e.Seq < next.Seq) {
				next = e
				ok = true
			}
			return false
		})
		if !ok || !yield(next) {
			return
		}
		seq = next.Seq + 1
	}
}

// Remove removes the message with a seq from a level, and returns false if it is not there. It costs as much as Find, plus moving the rest
// of the message's block.
func (r *Set) Remove(level uint8, seq uint64) (Entry, bool) {
	l := &r.levels[level]
	n, i, ok := l.search(seq)
	if !ok {
		if l.packed != nil {
			if e, ok := l.packed.remove(r, l, seq); ok {
				r.removed(&e)
				return e, true
			}
		}
		if l.requeued != nil {
			before := btree.Bytes(l.requeued)
			if e, ok := btree.Delete(l.requeued, Entry{Seq: seq}); ok {
				r.levelBytes += btree.Bytes(l.requeued) - before
				r.removed(&e)
				return e, true
			}
		}
		return r.RemoveGrouped(level, seq)
	}
	b := l.blocks[n]
	e := b.entries[i]
	switch {
	case l.packed == nil && n == l.head && i == b.first:
		r.dropFirst(l)
	case b.first+1 == b.last:
		l.cut(n)
		r.recycle(b)
	default:
		b = r.without(b, i)
		l.blocks[n] = b
		if n+1 < len(l.blocks) && b.len()+l.blocks[n+1].len() <= r.shape.full/2 {
			r.merge(l, n)
		} else if n > l.head && l.blocks[n-1].len()+b.len() <= r.shape.full/2 {
			r.merge(l, n-1)
		}
	}
	r.removed(&e)
	return e, true
}

// Each yields every message, by level from the lowest, and by seq within a level. The set must not change meanwhile.
func (r *Set) Each(yield func(Entry) bool) { r.viewOf(false).Each(yield) }

// ExactPlaces is the count up to which CountBefore is sure to be exact. A tree cannot tell the rank of an element, so it has to be walked,
// and this bounds the walk.
const ExactPlaces = 10_000

// CountBefore returns how many messages are at higher levels, or at the given level with a lower seq. See ExactPlaces.
func (r *Set) CountBefore(level uint8, seq uint64) int {
	walked := 0
	count := func(e Entry) bool {
		if e.Level != level || e.Seq >= seq {
			return false
		}
		walked++
		return walked < ExactPlaces
	}
	l := &r.levels[level]
	btree.Ascend(l.requeued, count)
	btree.AscendGreaterOrEqual(r.grouped, Entry{Level: level}, count)
	n := walked + l.before(seq)
	for above := int(level) + 1; above < len(r.levels); above++ {
		n += r.LenAt(above)
	}
	return n
}

// The constructors of the trees.
var (
	newRequeued = btree.PackedMaker(entryLayout, func(e Entry) (btree.Columns, string) { return e.Pack(0), "" }, unpackEntry)
	newGrouped  = btree.PackedMaker(entryLayout, func(e Entry) (btree.Columns, string) { return e.Pack(uint64(e.Level)), "" }, unpackEntry)
	entryLayout = btree.Layout{Keys: 2, Columns: 8}
)

func unpackEntry(c btree.Columns, _ string) Entry { return Unpack(&c) }

// Len returns the number of messages.
func (r *Set) Len() int { return r.n }

// Bytes returns the total size of the messages.
func (r *Set) Bytes() int64 { return r.bytes }

// Levels returns the number of priority levels that r has room for, see Grow.
func (r *Set) Levels() int { return len(r.levels) }

// FirstInBlocks returns the first message of a level that was added by Push, or nil. A message added by Insert may come before it. The
// result is valid until r changes.
func (r *Set) FirstInBlocks(level int) *Entry { return r.levels[level].next() }

// FirstGrouped returns the oldest message with a GroupID at the highest level that has one. There must be such a message.
func (r *Set) FirstGrouped() Entry {
	e, _ := btree.Max(r.grouped)
	btree.AscendGreaterOrEqual(r.grouped, Entry{Level: e.Level}, func(first Entry) bool {
		e = first
		return false
	})
	return e
}

// PopAny removes and returns the message that Any returns. The set must not be empty.
func (r *Set) PopAny() Entry {
	if r.Ungrouped() > 0 {
		return r.pop()
	}
	first, _ := btree.Min(r.grouped)
	e, _ := r.RemoveGrouped(first.Level, first.Seq)
	return e
}

// Requeued yields the messages that were added by Insert, by level and seq.
func (r *Set) Requeued(yield func(Entry) bool) {
	for i := range r.levels {
		for e := range btree.All(r.levels[i].requeued) {
			if !yield(e) {
				return
			}
		}
	}
}

// Grouped yields the messages with a GroupID, by level and seq.
func (r *Set) Grouped(yield func(Entry) bool) { btree.Ascend(r.grouped, yield) }
