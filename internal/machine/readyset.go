package machine

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Entry is a message as a queue knows it: where its content is, and what has happened to it. Body, headers and names stay in the log, so
// that millions of waiting messages fit into memory.
type Entry struct {
	Seq         uint64        // order of arrival in this queue, from 1
	Ref         engine.Ref    // the command in the log that holds the message
	Arrived     model.Instant // when it came to this queue
	Size        uint32        // bytes of the command at Ref, or of its part there, without compression
	Deliveries  uint32        // times it was delivered
	Failures    uint32        // deliveries that failed
	Level       uint8         // its priority level; the highest is served first
	HasOptional bool          // there is more about it in Queue.optionals
	Counted     bool          // it counts against the limit of its message group: it is unacked, or pauses after a failure
	Part        uint8         // which message of the command at Ref, from 1; 0: the command holds one
}

// Set holds the messages that wait for a consumer. There is one line for each priority level, in order of arrival. Push and pop cost
// the same for 1 level or 256, and for ten messages or ten million. A message that comes back goes to its old place.
//
// Messages with a GroupID are in grouped, beside the lines, since they may have to wait for others of their message group. messagegroup.go
// decides which of them is next. The methods top, pop and FirstOf only look at the lines; all others look at both.
//
// Invariants, tested by check:
//  1. Each line is in ascending order of seq, and all messages in it have its level.
//  2. Bit l of occupied is set if and only if line l is not empty.
//  3. n and bytes are the sums over all lines and grouped.
//  4. No block is empty, and none is the spare one.
//  5. n of a line is the number of its messages, and perLevel that of the grouped.
//  6. weight is memoryOf all lines.
type Set struct {
	levels     []fifo // by level; they end at the highest level that has had a message, see reach
	occupied   [model.MaxPriorities / 64]uint64
	grouped    *btree.Tree[Entry] // messages with a GroupID, by level and seq; nil until there is one
	perLevel   []int              // how many of grouped are at each level; nil as long as grouped is
	n          int
	bytes      int64
	levelBytes int64  // bytes of memory that the lines take
	spare      *block // one emptied block, kept for the next push
	shape      blockShape
}

// fifo holds the messages of one level. New messages have the highest seq so far, and go to the end of a row of blocks. When the row is
// long, its first block goes to the packed section. A message that comes back, or comes from another level, may have any seq, and goes into
// returned. That is nil in a queue where no message ever comes back. The next message is the one with the lower seq of both heads.
type fifo struct {
	packed   *packed  // what comes before the row; nil while the line is short
	blocks   []*block // the blocks are row[head:], in order
	head     int
	n        int // messages, those of returned included
	requeued *btree.Tree[Entry]
}

// block is a piece of a line. It holds entries[first:last], at least one.
type block struct {
	entries     [blockEntries]Entry
	first, last int
	shared      bool // a view refers to it
}

const blockEntries = 128

func byLevel(a, b Entry) bool { return a.Level < b.Level || a.Level == b.Level && a.Seq < b.Seq }

func NewSet(levels int) Set {
	return Set{levels: make([]fifo, levels), shape: defaultShape}
}

// Grow makes sure that there are lines up to a level. Most queues with 256 levels use few of them, and each line takes memory.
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

// newBlock returns an empty block.
func (r *Set) newBlock() *block {
	r.levelBytes += blockBytes
	b := r.spare
	if b == nil {
		return new(block)
	}
	r.spare = nil
	return b
}

// recycle keeps a block that is in no line any more for the next push. A shared block is left to its views.
func (r *Set) recycle(b *block) {
	r.levelBytes -= blockBytes
	if !b.shared {
		b.first = 0
		b.last = 0
		r.spare = b
	}
}

// appendBlock adds b to the end of row[*head:]. It uses the space of removed blocks again before the row grows.
func appendBlock[B any](row []*B, head *int, b *B) []*B {
	if len(row) == cap(row) && *head > len(row)/2 {
		row = slices.Delete(row, 0, *head)
		*head = 0
	}
	return append(row, b)
}

// cut removes block i from the row.
func (l *fifo) cut(i int) {
	if i == l.head {
		l.blocks[i] = nil
		l.head++
	} else {
		l.blocks = slices.Delete(l.blocks, i, i+1)
	}
	if l.head == len(l.blocks) {
		l.blocks = l.blocks[:0]
		l.head = 0
	}
}

// next returns the first entry in the blocks; nil if there is none. One in returned may come before it.
func (l *fifo) next() *Entry {
	if l.packed != nil {
		b := l.packed.front
		return &b.entries[b.first]
	}
	if l.head == len(l.blocks) {
		return nil
	}
	b := l.blocks[l.head]
	return &b.entries[b.first]
}

// Insert adds e at the place that its seq gives it in its level.
func (r *Set) Insert(e Entry) {
	l := &r.levels[e.Level]
	makeTree(&l.requeued, newRequeued)
	btree.ReplaceOrInsert(l.requeued, e)
	r.levelBytes += RequeuedBytes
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

// RemoveGrouped removes a message with a GroupID. False: it is not there.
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

// Top returns the highest level whose line is not empty. There must be one.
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

// UngroupedFrom returns the highest level, up to the given one, whose line is not empty; -1 if there is none.
func (r *Set) UngroupedFrom(level int) int {
	for ; level >= 0; level-- {
		if w := r.occupied[level/64] << (63 - level%64); w != 0 {
			return level - bits.LeadingZeros64(w)
		}
		level &^= 63 // the rest of this word is empty
	}
	return -1
}

// pop removes and returns the first message of the highest level. The lines must not be empty.
func (r *Set) pop() (e Entry) {
	r.PopOf(r.Top(), &e)
	return e
}

// PopOf removes the first message from the line of a level, which must not be empty, and writes it to e. (To pass an entry by value
// copies it at each call. For each message of a queue that would cost more than the rest.)
func (r *Set) PopOf(level int, e *Entry) {
	l := &r.levels[level]
	next := l.next()
	if btree.Len(l.requeued) > 0 {
		if first, _ := btree.Min(l.requeued); next == nil || first.Seq < next.Seq {
			*e, _ = btree.DeleteMin(l.requeued)
			r.levelBytes -= RequeuedBytes
			r.removed(e)
			return
		}
	}
	*e = *next
	r.dropFirst(l)
	r.removed(e)
}

// dropFirst removes the first entry from the blocks of l.
func (r *Set) dropFirst(l *fifo) {
	if l.packed != nil {
		l.packed.dropFirst(r, l)
		return
	}
	b := l.blocks[l.head]
	b.first++
	if b.first == b.last {
		l.cut(l.head)
		r.recycle(b)
	}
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

// FirstOf returns the message that PopOf would take.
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

// Any returns one of the messages: the first of the highest level or, if all have a GroupID, one of these. The set must not be empty.
func (r *Set) Any() Entry {
	if r.Ungrouped() > 0 {
		return r.FirstOf(r.Top())
	}
	e, _ := btree.Min(r.grouped)
	return e
}

// Find returns the message with a seq at a level, and whether it is there. It costs the logarithm of the number of messages.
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

// search returns where seq is in the row, as block n and entry i, and whether it is there. If it is not, that is the first entry with a
// higher seq; if there is none, n is the length of the row.
func (l *fifo) search(seq uint64) (n, i int, found bool) {
	n, _ = slices.BinarySearchFunc(l.blocks[l.head:], seq, func(b *block, seq uint64) int {
		return cmp.Compare(b.entries[b.last-1].Seq, seq)
	})
	n += l.head
	if n == len(l.blocks) {
		return n, 0, false
	}
	i, found = l.blocks[n].search(seq)
	return n, i, found
}

// search returns the index of the first entry of b with that seq or a higher one, and whether it has that seq.
func (b *block) search(seq uint64) (int, bool) {
	i, found := slices.BinarySearchFunc(b.entries[b.first:b.last], seq, func(e Entry, seq uint64) int { return cmp.Compare(e.Seq, seq) })
	return b.first + i, found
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

// from yields the messages of l in order, beginning at seq.
func (l *fifo) from(seq uint64, yield func(Entry) bool) {
	n, i, _ := l.search(seq)
	more := true
	var w packedCursor
	if l.packed != nil {
		w = l.packed.from(seq)
	}
	upTo := func(end uint64) { // what is in the blocks and before end
		more = more && w.before(end, yield, nil)
		for more && n < len(l.blocks) && l.blocks[n].entries[i].Seq < end {
			more = yield(l.blocks[n].entries[i])
			i++
			if i == l.blocks[n].last {
				n++
				if n < len(l.blocks) {
					i = l.blocks[n].first
				}
			}
		}
	}
	btree.AscendGreaterOrEqual(l.requeued, Entry{Seq: seq}, func(e Entry) bool {
		upTo(e.Seq)
		more = more && yield(e)
		return more
	})
	upTo(math.MaxUint64)
}

// Remove removes the message with a seq from a level. False: it is not there. It costs as much as find, and moves what is behind the
// message in its block.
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
			if e, ok := btree.Delete(l.requeued, Entry{Seq: seq}); ok {
				r.levelBytes -= RequeuedBytes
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

func (b *block) len() int { return b.last - b.first }

// without removes the entry at i from b, which has others. It returns b or, if b is shared, a copy.
func (r *Set) without(b *block, i int) *block {
	if b.shared {
		i -= b.first
		b = r.copyOf(b)
		r.levelBytes -= blockBytes // of the one that is left to the view
	}
	copy(b.entries[i:], b.entries[i+1:b.last])
	b.last--
	return b
}

// copyOf returns a new block with the entries of b, from its beginning.
func (r *Set) copyOf(b *block) *block {
	c := r.newBlock()
	c.last = copy(c.entries[:], b.entries[b.first:b.last])
	return c
}

// merge joins block n and the one behind it, which fit into one. After many removals a few messages must not take a block each.
func (r *Set) merge(l *fifo, n int) {
	a, b := l.blocks[n], l.blocks[n+1]
	c := r.copyOf(a)
	c.last += copy(c.entries[c.last:], b.entries[b.first:b.last])
	l.blocks[n] = c
	l.blocks = slices.Delete(l.blocks, n+1, n+2)
	r.recycle(a)
	r.recycle(b)
}

// Each yields every message, by level from the lowest, and by seq within a level. The set must not change meanwhile.
func (r *Set) Each(yield func(Entry) bool) { r.viewOf(false).each(yield) }

// ReadyView is the content of a ready set at one moment.
type ReadyView struct {
	n      int
	levels []fifoView
}

type fifoView struct {
	level    uint8
	n        int            // messages, with those in returned
	front    blockView      // the open block of the packed section; without a block if there is none
	packed   []*packedBlock // the other blocks of that section
	blocks   []blockView
	requeued *btree.Tree[Entry]
	grouped  *btree.Tree[Entry] // of all levels; nil: none
}

// blockView is entries[first:last] of a block.
type blockView struct {
	block       *block
	first, last int
}

// View returns the set as it is now, unaffected by later changes. The view shares the blocks. From then on push only adds entries behind
// those that the view sees, pop leaves a shared block to the view instead of using it again, and remove copies it.
func (r *Set) View() ReadyView { return r.viewOf(true) }

func (r *Set) viewOf(share bool) ReadyView {
	v := ReadyView{n: r.n}
	grouped := r.grouped
	if btree.Len(grouped) == 0 {
		grouped = nil
	} else if share {
		grouped = btree.Clone(grouped)
	}
	for i := range r.levels {
		l := &r.levels[i]
		if l.n == 0 && grouped == nil {
			continue
		}
		lv := l.view(share)
		lv.level = uint8(i)
		lv.n = l.n
		lv.grouped = grouped
		if grouped != nil {
			lv.n += r.perLevel[i]
		}
		if share {
			lv.requeued = btree.Clone(l.requeued)
		}
		v.levels = append(v.levels, lv)
	}
	return v
}

// view returns the blocks of l, and what was returned to it.
func (l *fifo) view(share bool) fifoView {
	v := fifoView{requeued: l.requeued}
	if c := l.packed; c != nil {
		v.front = c.front.view(share)
		v.packed = c.blocks[c.head:]
		if share {
			v.packed = slices.Clone(v.packed)
		}
	}
	for _, b := range l.blocks[l.head:] {
		v.blocks = append(v.blocks, b.view(share))
	}
	return v
}

func (b *block) view(share bool) blockView {
	b.shared = b.shared || share
	return blockView{b, b.first, b.last}
}

func (v blockView) entries() []Entry { return v.block.entries[v.first:v.last] }

// each is Set.Each for a view.
func (v ReadyView) each(yield func(Entry) bool) {
	for _, l := range v.levels {
		if !l.walk(fifoCursor{yield: yield}) {
			return
		}
	}
}

// walk goes over the line with c, with the messages of message groups in between. It returns false if a function of c did.
func (l *fifoView) walk(c fifoCursor) bool {
	c.packed = packedCursor{packed: l.packed}
	c.blocks = l.blocks
	if l.front.block != nil {
		c.packed.front = l.front.entries()
	}
	if btree.Len(l.requeued) > 0 {
		c.requeued = make([]Entry, 0, btree.Len(l.requeued))
		btree.Ascend(l.requeued, func(e Entry) bool { c.requeued = append(c.requeued, e); return true })
	}
	on := true
	btree.AscendGreaterOrEqual(l.grouped, Entry{Level: l.level}, func(e Entry) bool {
		if e.Level != l.level {
			return false
		}
		on = c.before(e.Seq) && c.yield(e)
		return on
	})
	return on && c.before(math.MaxUint64)
}

// fifoCursor is the position of a walk through the blocks of a line, and through what was returned to it.
type fifoCursor struct {
	yield func(Entry) bool
	whole func(*packedBlock) bool // gets packed blocks that no other message comes between, in place of yield; nil: none

	packed   packedCursor
	open     []Entry     // rest of the present block
	blocks   []blockView // the blocks behind it
	requeued []Entry     // rest of what was returned
}

// before yields the messages with a lower seq. It returns false if yield did.
func (c *fifoCursor) before(seq uint64) bool {
	for {
		end := seq // for what is in the blocks
		if len(c.requeued) > 0 {
			end = min(end, c.requeued[0].Seq)
		}
		if !c.inBlocks(end) {
			return false
		}
		if end == seq {
			return true
		}
		e := c.requeued[0]
		c.requeued = c.requeued[1:]
		if !c.yield(e) {
			return false
		}
	}
}

// inBlocks is before, without what was returned.
func (c *fifoCursor) inBlocks(seq uint64) bool {
	if !c.packed.before(seq, c.yield, c.whole) {
		return false
	}
	for {
		for len(c.open) > 0 {
			e := c.open[0]
			if e.Seq >= seq {
				return true
			}
			c.open = c.open[1:]
			if !c.yield(e) {
				return false
			}
		}
		if len(c.blocks) == 0 {
			return true
		}
		c.open = c.blocks[0].entries()
		c.blocks = c.blocks[1:]
	}
}

// Public returns e without the flags that only its queue needs.
func (e Entry) Public() model.Entry {
	return model.Entry{
		Seq: e.Seq, Ref: e.Ref, Arrived: e.Arrived, Size: e.Size, Deliveries: e.Deliveries, Failures: e.Failures, Level: e.Level,
		Part: e.Part,
	}
}
