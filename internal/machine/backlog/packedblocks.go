package backlog

import (
	"cmp"
	"slices"
)

// blockShape says how large blocks are, and when they are packed.
type blockShape struct {
	full int // entries in a full block, at most blockEntries
	warm int // unpacked blocks that a fifo keeps before it packs the oldest; at least 1
}

// fullShape is the shape of all sets outside of tests.
var fullShape = blockShape{full: blockEntries, warm: 8}

// defaultShape is the shape of new sets. Only ShrinkBlocks changes it.
var defaultShape = fullShape

// packed is the older section of a long fifo, which comes before fifo.blocks. Only its front block is unpacked. The other blocks take a few
// bytes per message, because they will not be needed for a long time. Each block is packed once, when the fifo gets too long, and unpacked
// once, when it reaches the front. A short fifo has no packed section.
//
// Invariants, tested by check:
//  1. front has at least one entry, and so has each packed block.
//  2. The count, the first and the last entry of a packed block match its content.
//  3. The elements of blocks before head are nil.
type packed struct {
	front  *block
	blocks []*packedBlock // the blocks after front are blocks[head:], in order
	head   int
	bytes  []byte // a scratch buffer for packing
}

// packedBlock is a run of entries in the delta encoding. It never changes, so that views can share it.
type packedBlock struct {
	first, last Entry
	n           int
	deltas      []byte // the entries after first, see appendDelta
}

// pack returns a packed block of entries, which must not be empty. buf is a scratch buffer, and is returned for reuse.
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

// find returns the entry with a seq, and whether it is in p.
func (p *packedBlock) find(seq uint64) (Entry, bool) {
	e, at := p.first, 0
	for e.Seq < seq && at < len(p.deltas) {
		at = applyDelta(p.deltas, at, &e)
	}
	return e, e.Seq == seq
}

// without returns the entry with a seq, and a copy of p without it, which is nil if no entry remains. It returns false if the entry is not
// in p.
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

// packOld moves the oldest unpacked block of l to its packed section.
func (r *Set) packOld(l *fifo) {
	b := l.blocks[l.head]
	l.cut(l.head)
	c := l.packed
	if c == nil {
		l.packed = &packed{front: b}
		return
	}
	// The block is packed in two halves, because a search has to decode a packed block from its beginning.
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

// search returns the index of the first packed block that ends at seq or later, or len(c.blocks) if there is none.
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

// remove removes the entry with a seq from the packed section of l. It returns false if the entry is not there.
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

// merge joins the packed blocks n and n+1, which fit into one.
func (c *packed) merge(r *Set, n int) {
	a, b := c.blocks[n], c.blocks[n+1]
	r.levelBytes -= a.memory() + b.memory()
	links := append(appendDelta(slices.Clone(a.deltas), &a.last, &b.first), b.deltas...)
	c.blocks[n] = &packedBlock{first: a.first, last: b.last, n: a.n + b.n, deltas: slices.Clip(links)}
	r.levelBytes += c.blocks[n].memory()
	c.blocks = slices.Delete(c.blocks, n+1, n+2)
}

// packedCursor is the position of an iteration over the packed section of a fifo.
type packedCursor struct {
	front  []Entry
	packed []*packedBlock // the blocks after front
	inside bool           // the iteration is inside packed[0]
	next   Entry          // the next entry inside it
	at     int            // the index of the delta after next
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

// before yields the entries with seqs below seq, and returns false if yield did. If whole is not nil, it is called in place of yield for
// each packed block that lies entirely below seq.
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
