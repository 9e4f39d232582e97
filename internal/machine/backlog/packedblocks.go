package backlog

import (
	"cmp"
	"slices"
)

// blockShape says when the blocks of a line are packed.
type blockShape struct {
	full int // entries that a block takes, at most blockEntries
	warm int // open blocks that a line has before the first of them is packed; at least 1
}

// fullShape is the shape of all sets outside of tests.
var fullShape = blockShape{full: blockEntries, warm: 8}

// defaultShape is the shape of new sets. Only ShrinkBlocks changes it.
var defaultShape = fullShape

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
