package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// blockShape says when the blocks of a line are packed.
type blockShape struct {
	full int // entries that a block takes, at most blockEntries
	warm int // open blocks that a line has before the first of them is packed; at least 1
}

// defaultShape is the shape of every ready set.
var defaultShape = blockShape{full: blockEntries, warm: 8}

// ShrinkBlocks makes blocks so small that a short queue has many packed ones. It is for tests, and must be called before there is a
// queue.
func ShrinkBlocks() { defaultShape = blockShape{full: 3, warm: 1} }

// packed is the older section of a long line: all of it comes before the row. Only its first block is open. The others are packed into a
// few bytes a message, since it takes long until they are needed. Each block is packed once, when the row gets too long, and unpacked once,
// when those before it are gone. A short line has no packed section.
//
// Invariants, tested by check:
//  1. front has at least one entry, and so has each packed block.
//  2. A packed block says what is in it: how many entries, the first and the last.
//  3. Nothing before head is kept.
type packed struct {
	front  *block
	blocks []*packedBlock // the blocks behind front are row[head:], in order
	head   int
	bytes  []byte // memory to pack in, kept for the next time
}

// packedBlock is a piece of a line that takes little memory. It never changes, so that views can share it.
type packedBlock struct {
	first, last Entry
	n           int
	deltas      []byte // a chain of the entries behind the first, see appendDelta
}

// A chain holds entries of one level by seq. Each is encoded as its difference from the one before it:
//
//	what      1 byte, the sum of the constants below for what follows
//	seq       uvarint
//	ref       varint
//	arrived   varint
//	size      uvarint, the value itself
//	history   uvarint deliveries, uvarint failures, the values themselves
//	part      1 byte, the value itself
//
// The first entry of a line is encoded as if an entry of zeros came before it. The same entries always give the same chain. So a piece of
// it can go into a snapshot as it is, wherever blocks begin and end.
const (
	deltaSeq      = 1 << iota // unless it is one more
	deltaArrived              // unless it is the same
	deltaSize                 // unless it is the same
	deltaHistory              // unless it was never delivered
	deltaPart                 // unless it is 0
	deltaOptional             // the entry has optional attributes; nothing follows for it
	deltaEnd
)

// smallestDelta is the least number of bytes of an entry in a chain.
const smallestDelta = 2

// appendDelta appends e, which comes after before.
func appendDelta(dst []byte, before, e *Entry) []byte {
	what := byte(0)
	at := len(dst)
	dst = append(dst, 0)
	if e.Seq != before.Seq+1 {
		what |= deltaSeq
		dst = wire.AppendUvarint(dst, e.Seq-before.Seq)
	}
	dst = wire.AppendVarint(dst, int64(e.Ref-before.Ref))
	if e.Arrived != before.Arrived {
		what |= deltaArrived
		dst = wire.AppendVarint(dst, int64(e.Arrived-before.Arrived))
	}
	if e.Size != before.Size {
		what |= deltaSize
		dst = wire.AppendUvarint(dst, uint64(e.Size))
	}
	if e.Deliveries != 0 || e.Failures != 0 {
		what |= deltaHistory
		dst = wire.AppendUvarint(dst, uint64(e.Deliveries))
		dst = wire.AppendUvarint(dst, uint64(e.Failures))
	}
	if e.Part != 0 {
		what |= deltaPart
		dst = append(dst, e.Part)
	}
	if e.HasOptional {
		what |= deltaOptional
	}
	dst[at] = what
	return dst
}

// decodeDelta reads the entry that comes after before. It refuses what appendDelta would have written in another way.
func decodeDelta(r *wire.Reader, before *Entry) Entry {
	what := r.Byte()
	e := Entry{Seq: before.Seq + 1, Arrived: before.Arrived, Size: before.Size, Level: before.Level, HasOptional: what&deltaOptional != 0}
	if what&deltaSeq != 0 {
		e.Seq = before.Seq + r.Uvarint()
	}
	e.Ref = before.Ref + engine.Ref(r.Varint())
	if what&deltaArrived != 0 {
		e.Arrived += model.Instant(r.Varint())
	}
	if what&deltaSize != 0 {
		e.Size = model.DecodeUint32(r)
	}
	if what&deltaHistory != 0 {
		e.Deliveries = model.DecodeUint32(r)
		e.Failures = model.DecodeUint32(r)
	}
	if what&deltaPart != 0 {
		e.Part = r.Byte()
	}
	if what >= deltaEnd || e.Seq <= before.Seq || what&deltaSeq != 0 && e.Seq == before.Seq+1 ||
		what&deltaArrived != 0 && e.Arrived == before.Arrived || what&deltaSize != 0 && e.Size == before.Size ||
		what&deltaHistory != 0 && e.Deliveries|e.Failures == 0 ||
		what&deltaPart != 0 && e.Part == 0 {
		r.Fail()
		return Entry{Level: before.Level}
	}
	return e
}

// pack returns a packed block of entries, of which there is at least one. buf is memory to work in, returned for the next time.
func pack(entries []Entry, buf []byte) (*packedBlock, []byte) {
	buf = buf[:0]
	for i := 1; i < len(entries); i++ {
		buf = appendDelta(buf, &entries[i-1], &entries[i])
	}
	links := make([]byte, len(buf))
	copy(links, buf)
	return &packedBlock{first: entries[0], last: entries[len(entries)-1], n: len(entries), deltas: links}, buf
}

// unpack writes the entries of p to to, which has room for a block, and returns them.
func (p *packedBlock) unpack(to []Entry) []Entry {
	to = to[:p.n]
	e, at := p.first, 0
	to[0] = e
	for i := 1; i < len(to); i++ {
		at = applyDelta(p.deltas, at, &e)
		to[i] = e
	}
	return to
}

// applyDelta changes e into the entry after it, whose link is at index at of b. It returns the index behind that link.
func applyDelta(b []byte, at int, e *Entry) int {
	what, v := b[at], uint64(0)
	at++
	if what&deltaSeq != 0 {
		v, at = uvarintAt(b, at)
		e.Seq += v
	} else {
		e.Seq++
	}
	v, at = uvarintAt(b, at)
	e.Ref += engine.Ref(unzigzag(v))
	if what&deltaArrived != 0 {
		v, at = uvarintAt(b, at)
		e.Arrived += model.Instant(unzigzag(v))
	}
	if what&deltaSize != 0 {
		v, at = uvarintAt(b, at)
		e.Size = uint32(v)
	}
	e.Deliveries = 0
	e.Failures = 0
	e.Part = 0
	e.HasOptional = what&deltaOptional != 0
	if what&(deltaHistory|deltaPart) == 0 {
		return at
	}
	if what&deltaHistory != 0 {
		v, at = uvarintAt(b, at)
		e.Deliveries = uint32(v)
		v, at = uvarintAt(b, at)
		e.Failures = uint32(v)
	}
	if what&deltaPart != 0 {
		e.Part = b[at]
		at++
	}
	return at
}

// find returns the entry with a seq, and whether it is in p.
func (p *packedBlock) find(seq uint64) (Entry, bool) {
	e, at := p.first, 0
	for e.Seq < seq && at < len(p.deltas) {
		at = applyDelta(p.deltas, at, &e)
	}
	return e, e.Seq == seq
}

// without returns the entry with a seq, and p without it, or nil if that is empty. False: the entry is not in p.
func (p *packedBlock) without(seq uint64) (Entry, *packedBlock, bool) {
	var before Entry
	e, start, end := p.first, 0, 0
	for e.Seq < seq && end < len(p.deltas) {
		before = e
		start = end
		end = applyDelta(p.deltas, end, &e)
	}
	if e.Seq != seq {
		return Entry{}, nil, false
	}
	if p.n == 1 {
		return e, nil, true
	}
	rest := *p
	rest.n--
	switch behind := e; {
	case end == len(p.deltas):
		rest.last = before
		rest.deltas = slices.Clone(p.deltas[:start])
	case seq == p.first.Seq:
		end = applyDelta(p.deltas, end, &behind)
		rest.first = behind
		rest.deltas = slices.Clone(p.deltas[end:])
	default:
		end = applyDelta(p.deltas, end, &behind)
		rest.deltas = append(make([]byte, 0, len(p.deltas)+8), p.deltas[:start]...)
		rest.deltas = append(appendDelta(rest.deltas, &before, &behind), p.deltas[end:]...)
	}
	return e, &rest, true
}

// uvarintAt reads what AppendUvarint wrote at index at of b, and returns the index behind it.
func uvarintAt(b []byte, at int) (v uint64, next int) {
	for shift := 0; ; shift += 7 {
		c := b[at]
		at++
		v |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return v, at
		}
	}
}

// unzigzag returns the number that AppendVarint wrote as the uvarint v.
func unzigzag(v uint64) int64 { return int64(v>>1) ^ -int64(v&1) }

// packOld shortens the row of a long line: its first block goes to the packed section.
func (r *Set) packOld(l *fifo) {
	b := l.blocks[l.head]
	l.cut(l.head)
	c := l.packed
	if c == nil {
		l.packed = &packed{front: b}
		return
	}
	// It is packed in two halves, since a packed block can only be read from its beginning.
	for entries := range slices.Chunk(b.entries[b.first:b.last], (b.len()+1)/2) {
		var p *packedBlock
		p, c.bytes = pack(entries, c.bytes)
		c.blocks = appendBlock(c.blocks, &c.head, p)
		r.levelBytes += p.memory()
	}
	r.recycle(b)
}

// dropFirst removes the first entry of the packed section of l. If front is empty then, the next block is unpacked.
func (c *packed) dropFirst(r *Set, l *fifo) {
	b := c.front
	b.first++
	if b.first < b.last {
		return
	}
	r.recycle(b)
	if c.head == len(c.blocks) {
		l.packed = nil
		return
	}
	b = r.newBlock()
	r.levelBytes -= c.blocks[c.head].memory()
	b.last = len(c.blocks[c.head].unpack(b.entries[:]))
	c.front = b
	c.blocks[c.head] = nil
	c.head++
}

// search returns the index of the first packed block that ends at seq or later; the length of the row if there is none.
func (c *packed) search(seq uint64) int {
	n, _ := slices.BinarySearchFunc(c.blocks[c.head:], seq, func(p *packedBlock, seq uint64) int { return cmp.Compare(p.last.Seq, seq) })
	return c.head + n
}

// find returns the entry with a seq, and whether it is here.
func (c *packed) find(seq uint64) (Entry, bool) {
	if b := c.front; seq <= b.entries[b.last-1].Seq {
		if i, ok := b.search(seq); ok {
			return b.entries[i], true
		}
		return Entry{}, false
	}
	n := c.search(seq)
	if n == len(c.blocks) || seq < c.blocks[n].first.Seq {
		return Entry{}, false
	}
	return c.blocks[n].find(seq)
}

// remove removes the entry with a seq from the packed section of l. False: it is not there.
func (c *packed) remove(r *Set, l *fifo, seq uint64) (Entry, bool) {
	if b := c.front; seq <= b.entries[b.last-1].Seq {
		i, ok := b.search(seq)
		if !ok {
			return Entry{}, false
		}
		e := b.entries[i]
		if i == b.first {
			c.dropFirst(r, l)
		} else {
			c.front = r.without(b, i)
		}
		return e, true
	}
	n := c.search(seq)
	if n == len(c.blocks) || seq < c.blocks[n].first.Seq {
		return Entry{}, false
	}
	e, rest, ok := c.blocks[n].without(seq)
	if !ok {
		return e, false
	}
	r.levelBytes -= c.blocks[n].memory()
	if rest == nil {
		c.blocks = slices.Delete(c.blocks, n, n+1)
	} else {
		c.blocks[n] = rest
		r.levelBytes += rest.memory()
		if n+1 < len(c.blocks) && rest.n+c.blocks[n+1].n <= r.shape.full/2 {
			c.merge(r, n)
		} else if n > c.head && c.blocks[n-1].n+rest.n <= r.shape.full/2 {
			c.merge(r, n-1)
		}
	}
	return e, ok
}

// merge joins packed block n and the one behind it, which fit into one.
func (c *packed) merge(r *Set, n int) {
	a, b := c.blocks[n], c.blocks[n+1]
	r.levelBytes -= a.memory() + b.memory()
	links := append(appendDelta(slices.Clone(a.deltas), &a.last, &b.first), b.deltas...)
	c.blocks[n] = &packedBlock{first: a.first, last: b.last, n: a.n + b.n, deltas: slices.Clip(links)}
	r.levelBytes += c.blocks[n].memory()
	c.blocks = slices.Delete(c.blocks, n+1, n+2)
}

// packedCursor is the position of a walk through the packed section of a line.
type packedCursor struct {
	front  []Entry
	packed []*packedBlock // blocks behind front
	inside bool           // the walk is inside packed[0]
	next   Entry          // the next entry inside it
	at     int            // index of the link behind next
}

// from returns a cursor before the first entry with that seq or a higher one.
func (c *packed) from(seq uint64) (w packedCursor) {
	if b := c.front; seq <= b.entries[b.last-1].Seq {
		i, _ := b.search(seq)
		return packedCursor{front: b.entries[i:b.last], packed: c.blocks[c.head:]}
	}
	w.packed = c.blocks[c.search(seq):]
	w.before(seq, func(Entry) bool { return true }, nil)
	return w
}

// before yields the entries with a lower seq, and returns false if yield did. If whole is not nil, it gets packed blocks in which all
// entries have a lower seq, as they are.
func (w *packedCursor) before(seq uint64, yield func(Entry) bool, whole func(*packedBlock) bool) bool {
	for len(w.front) > 0 {
		e := w.front[0]
		if e.Seq >= seq {
			return true
		}
		w.front = w.front[1:]
		if !yield(e) {
			return false
		}
	}
	for len(w.packed) > 0 {
		p := w.packed[0]
		if !w.inside {
			if whole != nil && p.last.Seq < seq {
				w.packed = w.packed[1:]
				if !whole(p) {
					return false
				}
				continue
			}
			w.inside = true
			w.next = p.first
			w.at = 0
		}
		if w.next.Seq >= seq {
			return true
		}
		e := w.next
		if w.at == len(p.deltas) {
			w.inside = false
			w.packed = w.packed[1:]
		} else {
			w.at = applyDelta(p.deltas, w.at, &w.next)
		}
		if !yield(e) {
			return false
		}
	}
	return true
}

// Write appends the messages to buf for a snapshot. After each message, or packed block, it calls room, which returns the buffer to go on
// with, and whether to go on.
func (v ReadyView) Write(buf []byte, moved relocation, room func([]byte) ([]byte, bool)) []byte {
	levels := 0
	for i := range v.levels {
		if v.levels[i].n > 0 {
			levels++
		}
	}
	buf = wire.AppendUvarint(buf, uint64(levels))
	more := true
	for i := range v.levels {
		l := &v.levels[i]
		if l.n == 0 || !more {
			continue
		}
		buf = wire.AppendUvarint(append(buf, l.level), uint64(l.n))
		before := Entry{Level: l.level}
		c := fifoCursor{
			yield: func(e Entry) bool {
				e.Ref = moved.of(e.Ref)
				buf = appendDelta(buf, &before, &e)
				before = e
				buf, more = room(buf)
				return more
			},
			whole: func(p *packedBlock) bool {
				buf = append(appendDelta(buf, &before, &p.first), p.deltas...)
				before = p.last
				buf, more = room(buf)
				return more
			},
		}
		if moved != nil {
			c.whole = nil
		}
		more = l.walk(c)
	}
	return buf
}

// decodeReady reads what ReadyView.Write wrote, and makes these messages ready. It passes each through taken. source is the lines
// that were written, if they are still in memory.
func (q *Queue) decodeReady(r *wire.Reader, taken func(Entry) Entry, source []fifoView) {
	last := -1
	for range r.Count(2 + smallestDelta) {
		level := int(r.Byte())
		n := r.Count(smallestDelta)
		if level <= last || level >= q.Def.Priorities || n == 0 {
			r.Fail()
			return
		}
		last = level
		before, sharing := Entry{Level: uint8(level)}, sharingWith(source, uint8(level))
		for range n {
			e := taken(decodeDelta(r, &before))
			if r.Err() != nil {
				return
			}
			sharing.push(q, &e)
			before = e
		}
	}
}
