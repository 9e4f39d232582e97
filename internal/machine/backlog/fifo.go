package backlog

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
)

// fifo holds the messages of one level. A new message has the highest seq so far, and is appended to the last block. When there are many
// blocks, the oldest moves to the packed section. A message that is requeued or comes from another level may have any seq, and goes into
// the tree requeued, which is nil until then. The next message is the first in the blocks or the first in the tree, whichever has the lower
// seq.
type fifo struct {
	packed   *packed  // the messages before blocks; nil while the fifo is short
	blocks   []*block // the blocks in use are blocks[head:], in order
	head     int
	n        int // all messages, including the requeued ones
	requeued *btree.Tree[Entry]
}

// block is a run of consecutive messages of a fifo. It holds entries[first:last], which is never empty.
type block struct {
	entries     [blockEntries]Entry
	first, last int
	shared      bool // a view refers to it
}

const blockEntries = 128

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

// recycle keeps a block that is no longer in a fifo for the next push. A shared block is left to its views.
func (r *Set) recycle(b *block) {
	r.levelBytes -= blockBytes
	if !b.shared {
		b.first = 0
		b.last = 0
		r.spare = b
	}
}

// appendBlock appends b to row[*head:]. It reuses the space of removed blocks before it lets the slice grow.
func appendBlock[B any](row []*B, head *int, b *B) []*B {
	if len(row) == cap(row) && *head > len(row)/2 {
		row = slices.Delete(row, 0, *head)
		*head = 0
	}
	return append(row, b)
}

// cut removes block i from l.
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

// next returns the first entry in the blocks, or nil. A requeued entry may come before it.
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

// search finds seq in the unpacked blocks, as entry i of block n. If seq is not there, the result is the first entry with a higher seq. If
// there is none, n is len(l.blocks).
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

// from yields the messages of l in order, beginning at seq.
func (l *fifo) from(seq uint64, yield func(Entry) bool) {
	n, i, _ := l.search(seq)
	more := true
	var w packedCursor
	if l.packed != nil {
		w = l.packed.from(seq)
	}
	upTo := func(end uint64) { // yields the entries in the blocks with seqs below end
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

func (b *block) len() int { return b.last - b.first }

// without removes the entry at i from b, which has others. It returns b or, if b is shared, a copy.
func (r *Set) without(b *block, i int) *block {
	if b.shared {
		i -= b.first
		b = r.copyOf(b)
		r.levelBytes -= blockBytes // the original now belongs to the view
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

// merge joins the blocks n and n+1, which fit into one. Otherwise, after many removals, a few messages could take a block each.
func (r *Set) merge(l *fifo, n int) {
	a, b := l.blocks[n], l.blocks[n+1]
	c := r.copyOf(a)
	c.last += copy(c.entries[c.last:], b.entries[b.first:b.last])
	l.blocks[n] = c
	l.blocks = slices.Delete(l.blocks, n+1, n+2)
	r.recycle(a)
	r.recycle(b)
}

// before returns how many messages with a lower seq are in the blocks of l.
func (l *fifo) before(seq uint64) (n int) {
	v := l.view(false)
	c := fifoCursor{packed: packedCursor{packed: v.packed}, blocks: v.blocks}
	if v.front.block != nil {
		c.packed.front = v.front.entries()
	}
	c.yield = func(Entry) bool { n++; return true }
	c.whole = func(p *packedBlock) bool { n += p.n; return true }
	c.inBlocks(seq)
	return n
}
