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
	hasOptional bool          // there is more about it in Queue.optionals
	counted     bool          // it counts against the limit of its message group: it is unacked, or pauses after a failure
	Part        uint8         // which message of the command at Ref, from 1; 0: the command holds one
}

// readySet holds the messages that wait for a consumer. There is one line for each priority level, in order of arrival. Push and pop cost
// the same for 1 level or 256, and for ten messages or ten million. A message that comes back goes to its old place.
//
// Messages with a GroupID are in grouped, beside the lines, since they may have to wait for others of their message group. messagegroup.go
// decides which of them is next. The methods top, pop and firstOf only look at the lines; all others look at both.
//
// Invariants, tested by check:
//  1. Each line is in ascending order of seq, and all messages in it have its level.
//  2. Bit l of occupied is set if and only if line l is not empty.
//  3. n and bytes are the sums over all lines and grouped.
//  4. No block is empty, and none is the spare one.
//  5. n of a line is the number of its messages, and perLevel that of the grouped.
//  6. weight is weightOf all lines.
type readySet struct {
	lines    []line // by level; they end at the highest level that has had a message, see reach
	occupied [model.MaxPriorities / 64]uint64
	grouped  *btree.Tree[Entry] // messages with a GroupID, by level and seq; nil until there is one
	perLevel []int              // how many of grouped are at each level; nil as long as grouped is
	n        int
	bytes    int64
	weight   int64  // bytes of memory that the lines take
	spare    *block // one emptied block, kept for the next push
	shape    blockShape
}

// line holds the messages of one level. New messages have the highest seq so far, and go to the end of a row of blocks. When the row is
// long, its first block goes to the packed section. A message that comes back, or comes from another level, may have any seq, and goes into
// returned. That is nil in a queue where no message ever comes back. The next message is the one with the lower seq of both heads.
type line struct {
	packed   *packed  // what comes before the row; nil while the line is short
	row      []*block // the blocks are row[head:], in order
	head     int
	n        int // messages, those of returned included
	returned *btree.Tree[Entry]
}

// block is a piece of a line. It holds entries[first:last], at least one.
type block struct {
	entries     [blockEntries]Entry
	first, last int
	shared      bool // a view refers to it
}

const blockEntries = 128

func byLevel(a, b Entry) bool { return a.Level < b.Level || a.Level == b.Level && a.Seq < b.Seq }

func newReadySet(levels int) readySet {
	return readySet{lines: make([]line, levels), shape: usualShape}
}

// reach makes sure that there are lines up to a level. Most queues with 256 levels use few of them, and each line takes memory.
func (r *readySet) reach(level uint8) {
	if more := int(level) + 1 - len(r.lines); more > 0 {
		r.lines = append(r.lines, make([]line, more)...)
	}
}

// push adds e to the end of its level. Its seq must be higher than that of any message pushed before.
func (r *readySet) push(e *Entry) {
	l := &r.lines[e.Level]
	n := len(l.row)
	if n == l.head || l.row[n-1].last == r.shape.full {
		if n-l.head >= r.shape.warm {
			r.packOld(l)
		}
		l.row = appendToRow(l.row, &l.head, r.fresh())
		n = len(l.row)
	}
	b := l.row[n-1]
	b.entries[b.last] = *e
	b.last++
	r.added(e)
}

// fresh returns an empty block.
func (r *readySet) fresh() *block {
	r.weight += blockBytes
	b := r.spare
	if b == nil {
		return new(block)
	}
	r.spare = nil
	return b
}

// recycle keeps a block that is in no line any more for the next push. A shared block is left to its views.
func (r *readySet) recycle(b *block) {
	r.weight -= blockBytes
	if !b.shared {
		b.first = 0
		b.last = 0
		r.spare = b
	}
}

// appendToRow adds b to the end of row[*head:]. It uses the space of removed blocks again before the row grows.
func appendToRow[B any](row []*B, head *int, b *B) []*B {
	if len(row) == cap(row) && *head > len(row)/2 {
		row = slices.Delete(row, 0, *head)
		*head = 0
	}
	return append(row, b)
}

// cut removes block i from the row.
func (l *line) cut(i int) {
	if i == l.head {
		l.row[i] = nil
		l.head++
	} else {
		l.row = slices.Delete(l.row, i, i+1)
	}
	if l.head == len(l.row) {
		l.row = l.row[:0]
		l.head = 0
	}
}

// next returns the first entry in the blocks; nil if there is none. One in returned may come before it.
func (l *line) next() *Entry {
	if l.packed != nil {
		b := l.packed.front
		return &b.entries[b.first]
	}
	if l.head == len(l.row) {
		return nil
	}
	b := l.row[l.head]
	return &b.entries[b.first]
}

// insert adds e at the place that its seq gives it in its level.
func (r *readySet) insert(e Entry) {
	l := &r.lines[e.Level]
	makeTree(&l.returned, newReturned)
	btree.ReplaceOrInsert(l.returned, e)
	r.weight += RequeuedBytes
	r.added(&e)
}

// insertGrouped adds e, which has a GroupID.
func (r *readySet) insertGrouped(e Entry) {
	if r.grouped == nil {
		r.grouped = newGrouped()
		r.perLevel = make([]int, model.MaxPriorities)
	}
	btree.ReplaceOrInsert(r.grouped, e)
	r.perLevel[e.Level]++
	r.n++
	r.bytes += int64(e.Size)
}

// removeGrouped removes a message with a GroupID. False: it is not there.
func (r *readySet) removeGrouped(level uint8, seq uint64) (Entry, bool) {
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

// at returns the number of messages at a level.
func (r *readySet) at(level int) int {
	if r.grouped == nil {
		return r.lines[level].n
	}
	return r.lines[level].n + r.perLevel[level]
}

// loose returns the number of messages without a GroupID.
func (r *readySet) loose() int { return r.n - btree.Len(r.grouped) }

func (r *readySet) added(e *Entry) {
	r.occupied[e.Level/64] |= 1 << (e.Level % 64)
	r.lines[e.Level].n++
	r.n++
	r.bytes += int64(e.Size)
}

// top returns the highest level whose line is not empty. There must be one.
func (r *readySet) top() int {
	for w := len(r.occupied) - 1; w >= 0; w-- {
		if r.occupied[w] != 0 {
			return w*64 + bits.Len64(r.occupied[w]) - 1
		}
	}
	panic("bourse: top of an empty ready set")
}

// occupiedFrom returns the highest level, up to the given one, that has messages, with or without a GroupID; -1 if there is none.
func (r *readySet) occupiedFrom(level int) int {
	found := r.lineFrom(level)
	if level >= 0 && r.grouped != nil {
		btree.DescendLessOrEqual(r.grouped, Entry{Level: uint8(level), Seq: math.MaxUint64}, func(e Entry) bool {
			found = max(found, int(e.Level))
			return false
		})
	}
	return found
}

// lineFrom returns the highest level, up to the given one, whose line is not empty; -1 if there is none.
func (r *readySet) lineFrom(level int) int {
	for ; level >= 0; level-- {
		if w := r.occupied[level/64] << (63 - level%64); w != 0 {
			return level - bits.LeadingZeros64(w)
		}
		level &^= 63 // the rest of this word is empty
	}
	return -1
}

// pop removes and returns the first message of the highest level. The lines must not be empty.
func (r *readySet) pop() (e Entry) {
	r.popOf(r.top(), &e)
	return e
}

// popOf removes the first message from the line of a level, which must not be empty, and writes it to e. (To pass an entry by value
// copies it at each call. For each message of a queue that would cost more than the rest.)
func (r *readySet) popOf(level int, e *Entry) {
	l := &r.lines[level]
	next := l.next()
	if btree.Len(l.returned) > 0 {
		if first, _ := btree.Min(l.returned); next == nil || first.Seq < next.Seq {
			*e, _ = btree.DeleteMin(l.returned)
			r.weight -= RequeuedBytes
			r.removed(e)
			return
		}
	}
	*e = *next
	r.dropFirst(l)
	r.removed(e)
}

// dropFirst removes the first entry from the blocks of l.
func (r *readySet) dropFirst(l *line) {
	if l.packed != nil {
		l.packed.dropFirst(r, l)
		return
	}
	b := l.row[l.head]
	b.first++
	if b.first == b.last {
		l.cut(l.head)
		r.recycle(b)
	}
}

func (r *readySet) removed(e *Entry) {
	l := &r.lines[e.Level]
	l.n--
	if l.n == 0 {
		r.occupied[e.Level/64] &^= 1 << (e.Level % 64)
	}
	r.n--
	r.bytes -= int64(e.Size)
}

// lowest returns the oldest message of the lowest level, with or without a GroupID: the first to be evicted. The set must not be empty.
func (r *readySet) lowest() Entry {
	if r.loose() == 0 {
		e, _ := btree.Min(r.grouped)
		return e
	}
	w := 0
	for r.occupied[w] == 0 {
		w++
	}
	e := r.firstOf(w*64 + bits.TrailingZeros64(r.occupied[w]))
	if btree.Len(r.grouped) > 0 {
		if g, _ := btree.Min(r.grouped); byLevel(g, e) {
			return g
		}
	}
	return e
}

// firstOf returns the message that popOf would take.
func (r *readySet) firstOf(level int) Entry {
	l := &r.lines[level]
	next := l.next()
	if btree.Len(l.returned) > 0 {
		if oldest, _ := btree.Min(l.returned); next == nil || oldest.Seq < next.Seq {
			return oldest
		}
	}
	return *next
}

// any returns one of the messages: the first of the highest level or, if all have a GroupID, one of these. The set must not be empty.
func (r *readySet) any() Entry {
	if r.loose() > 0 {
		return r.firstOf(r.top())
	}
	e, _ := btree.Min(r.grouped)
	return e
}

// find returns the message with a seq at a level, and whether it is there. It costs the logarithm of the number of messages.
func (r *readySet) find(level uint8, seq uint64) (Entry, bool) {
	l := &r.lines[level]
	if n, i, ok := l.search(seq); ok {
		return l.row[n].entries[i], true
	}
	if l.packed != nil {
		if e, ok := l.packed.find(seq); ok {
			return e, true
		}
	}
	if e, ok := btree.Get(l.returned, Entry{Seq: seq}); ok {
		return e, true
	}
	return btree.Get(r.grouped, Entry{Level: level, Seq: seq})
}

// search returns where seq is in the row, as block n and entry i, and whether it is there. If it is not, that is the first entry with a
// higher seq; if there is none, n is the length of the row.
func (l *line) search(seq uint64) (n, i int, found bool) {
	n, _ = slices.BinarySearchFunc(l.row[l.head:], seq, func(b *block, seq uint64) int {
		return cmp.Compare(b.entries[b.last-1].Seq, seq)
	})
	n += l.head
	if n == len(l.row) {
		return n, 0, false
	}
	i, found = l.row[n].search(seq)
	return n, i, found
}

// search returns the index of the first entry of b with that seq or a higher one, and whether it has that seq.
func (b *block) search(seq uint64) (int, bool) {
	i, found := slices.BinarySearchFunc(b.entries[b.first:b.last], seq, func(e Entry, seq uint64) int { return cmp.Compare(e.Seq, seq) })
	return b.first + i, found
}

// from yields the messages of a level in order, beginning at seq.
func (r *readySet) from(level int, seq uint64, yield func(Entry) bool) {
	l := &r.lines[level]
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
func (l *line) from(seq uint64, yield func(Entry) bool) {
	n, i, _ := l.search(seq)
	more := true
	var w packedCursor
	if l.packed != nil {
		w = l.packed.from(seq)
	}
	upTo := func(end uint64) { // what is in the blocks and before end
		more = more && w.before(end, yield, nil)
		for more && n < len(l.row) && l.row[n].entries[i].Seq < end {
			more = yield(l.row[n].entries[i])
			i++
			if i == l.row[n].last {
				n++
				if n < len(l.row) {
					i = l.row[n].first
				}
			}
		}
	}
	btree.AscendGreaterOrEqual(l.returned, Entry{Seq: seq}, func(e Entry) bool {
		upTo(e.Seq)
		more = more && yield(e)
		return more
	})
	upTo(math.MaxUint64)
}

// remove removes the message with a seq from a level. False: it is not there. It costs as much as find, and moves what is behind the
// message in its block.
func (r *readySet) remove(level uint8, seq uint64) (Entry, bool) {
	l := &r.lines[level]
	n, i, ok := l.search(seq)
	if !ok {
		if l.packed != nil {
			if e, ok := l.packed.remove(r, l, seq); ok {
				r.removed(&e)
				return e, true
			}
		}
		if l.returned != nil {
			if e, ok := btree.Delete(l.returned, Entry{Seq: seq}); ok {
				r.weight -= RequeuedBytes
				r.removed(&e)
				return e, true
			}
		}
		return r.removeGrouped(level, seq)
	}
	b := l.row[n]
	e := b.entries[i]
	switch {
	case l.packed == nil && n == l.head && i == b.first:
		r.dropFirst(l)
	case b.first+1 == b.last:
		l.cut(n)
		r.recycle(b)
	default:
		b = r.without(b, i)
		l.row[n] = b
		if n+1 < len(l.row) && b.len()+l.row[n+1].len() <= r.shape.full/2 {
			r.merge(l, n)
		} else if n > l.head && l.row[n-1].len()+b.len() <= r.shape.full/2 {
			r.merge(l, n-1)
		}
	}
	r.removed(&e)
	return e, true
}

func (b *block) len() int { return b.last - b.first }

// without removes the entry at i from b, which has others. It returns b or, if b is shared, a copy.
func (r *readySet) without(b *block, i int) *block {
	if b.shared {
		i -= b.first
		b = r.copyOf(b)
		r.weight -= blockBytes // of the one that is left to the view
	}
	copy(b.entries[i:], b.entries[i+1:b.last])
	b.last--
	return b
}

// copyOf returns a new block with the entries of b, from its beginning.
func (r *readySet) copyOf(b *block) *block {
	c := r.fresh()
	c.last = copy(c.entries[:], b.entries[b.first:b.last])
	return c
}

// merge joins block n and the one behind it, which fit into one. After many removals a few messages must not take a block each.
func (r *readySet) merge(l *line, n int) {
	a, b := l.row[n], l.row[n+1]
	c := r.copyOf(a)
	c.last += copy(c.entries[c.last:], b.entries[b.first:b.last])
	l.row[n] = c
	l.row = slices.Delete(l.row, n+1, n+2)
	r.recycle(a)
	r.recycle(b)
}

// each yields every message, by level from the lowest, and by seq within a level. The set must not change meanwhile.
func (r *readySet) each(yield func(Entry) bool) { r.look(false).each(yield) }

// readyView is the content of a ready set at one moment.
type readyView struct {
	n     int
	lines []lineView
}

type lineView struct {
	level    uint8
	n        int            // messages, with those in returned
	front    blockView      // the open block of the packed section; without a block if there is none
	packed   []*packedBlock // the other blocks of that section
	blocks   []blockView
	returned *btree.Tree[Entry]
	grouped  *btree.Tree[Entry] // of all levels; nil: none
}

// blockView is entries[first:last] of a block.
type blockView struct {
	block       *block
	first, last int
}

// view returns the set as it is now, unaffected by later changes. The view shares the blocks. From then on push only adds entries behind
// those that the view sees, pop leaves a shared block to the view instead of using it again, and remove copies it.
func (r *readySet) view() readyView { return r.look(true) }

func (r *readySet) look(share bool) readyView {
	v := readyView{n: r.n}
	grouped := r.grouped
	if btree.Len(grouped) == 0 {
		grouped = nil
	} else if share {
		grouped = btree.Clone(grouped)
	}
	for i := range r.lines {
		l := &r.lines[i]
		if l.n == 0 && grouped == nil {
			continue
		}
		lv := l.look(share)
		lv.level = uint8(i)
		lv.n = l.n
		lv.grouped = grouped
		if grouped != nil {
			lv.n += r.perLevel[i]
		}
		if share {
			lv.returned = btree.Clone(l.returned)
		}
		v.lines = append(v.lines, lv)
	}
	return v
}

// look returns the blocks of l, and what was returned to it.
func (l *line) look(share bool) lineView {
	v := lineView{returned: l.returned}
	if c := l.packed; c != nil {
		v.front = c.front.look(share)
		v.packed = c.row[c.head:]
		if share {
			v.packed = slices.Clone(v.packed)
		}
	}
	for _, b := range l.row[l.head:] {
		v.blocks = append(v.blocks, b.look(share))
	}
	return v
}

func (b *block) look(share bool) blockView {
	b.shared = b.shared || share
	return blockView{b, b.first, b.last}
}

func (v blockView) entries() []Entry { return v.block.entries[v.first:v.last] }

// each is readySet.each for a view.
func (v readyView) each(yield func(Entry) bool) {
	for _, l := range v.lines {
		if !l.walk(lineCursor{yield: yield}) {
			return
		}
	}
}

// walk goes over the line with c, with the messages of message groups in between. It returns false if a function of c did.
func (l *lineView) walk(c lineCursor) bool {
	c.packed = packedCursor{packed: l.packed}
	c.blocks = l.blocks
	if l.front.block != nil {
		c.packed.front = l.front.entries()
	}
	if btree.Len(l.returned) > 0 {
		c.back = make([]Entry, 0, btree.Len(l.returned))
		btree.Ascend(l.returned, func(e Entry) bool { c.back = append(c.back, e); return true })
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

// lineCursor is the position of a walk through the blocks of a line, and through what was returned to it.
type lineCursor struct {
	yield func(Entry) bool
	whole func(*packedBlock) bool // gets packed blocks that no other message comes between, in place of yield; nil: none

	packed packedCursor
	open   []Entry     // rest of the present block
	blocks []blockView // the blocks behind it
	back   []Entry     // rest of what was returned
}

// before yields the messages with a lower seq. It returns false if yield did.
func (c *lineCursor) before(seq uint64) bool {
	for {
		end := seq // for what is in the blocks
		if len(c.back) > 0 {
			end = min(end, c.back[0].Seq)
		}
		if !c.inBlocks(end) {
			return false
		}
		if end == seq {
			return true
		}
		e := c.back[0]
		c.back = c.back[1:]
		if !c.yield(e) {
			return false
		}
	}
}

// inBlocks is before, without what was returned.
func (c *lineCursor) inBlocks(seq uint64) bool {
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
