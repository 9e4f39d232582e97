package backlog

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
)

// View is the content of a Set at one moment.
type View struct {
	n      int
	levels []fifoView
}

type fifoView struct {
	level    uint8
	n        int            // all messages, including the requeued ones
	front    blockView      // the unpacked block of the packed section, if there is such a section
	packed   []*packedBlock // the other blocks of that section
	blocks   []blockView
	requeued *btree.Tree[Entry]
	grouped  *btree.Tree[Entry] // the messages with a GroupID of all levels; nil: none
}

// blockView is entries[first:last] of a block.
type blockView struct {
	block       *block
	first, last int
}

// View returns the content of r, unaffected by later changes. The view shares the blocks with r. From then on, Push only adds entries after
// those that the view sees, PopOf leaves an emptied shared block to the view and does not reuse it, and Remove copies a shared block.
func (r *Set) View() View { return r.viewOf(true) }

func (r *Set) viewOf(share bool) View {
	v := View{n: r.n}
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

// view returns the blocks and the requeued messages of l. With share, the blocks are marked as shared.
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

// Each is Set.Each for a view.
func (v View) Each(yield func(Entry) bool) {
	for _, l := range v.levels {
		if !l.walk(fifoCursor{yield: yield}) {
			return
		}
	}
}

// walk passes the messages of the level to c in the order of their seqs, including those with a GroupID. It returns false if a function of
// c did.
func (l *fifoView) walk(c fifoCursor) bool {
	c.packed = packedCursor{packed: l.packed}
	c.blocks = l.blocks
	if l.front.block != nil {
		c.packed.front = l.front.entries()
	}
	if btree.Len(l.requeued) > 0 {
		c.tree = l.requeued
		c.buffer = make([]Entry, min(btree.Len(l.requeued), blockEntries))
		c.unpackRequeued(0)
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

// fifoCursor is the position of an iteration over the blocks and the requeued messages of a fifo.
type fifoCursor struct {
	yield func(Entry) bool
	whole func(*packedBlock) bool // if not nil, gets in place of yield each packed block that no other message interrupts

	packed packedCursor
	open   []Entry     // the rest of the present block
	blocks []blockView // the blocks after it

	tree     *btree.Tree[Entry] // all requeued messages
	buffer   []Entry
	requeued []Entry // the next of them, in buffer; empty only at their end
}

// unpackRequeued fills the buffer with the requeued messages from seq on. All at once would take several times the memory of their tree.
func (c *fifoCursor) unpackRequeued(seq uint64) {
	n := 0
	btree.AscendGreaterOrEqual(c.tree, Entry{Seq: seq}, func(e Entry) bool {
		c.buffer[n] = e
		n++
		return n < len(c.buffer)
	})
	c.requeued = c.buffer[:n]
}

// before yields the messages with seqs below seq. It returns false if yield did.
func (c *fifoCursor) before(seq uint64) bool {
	for {
		end := seq // the bound for the blocks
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
		if len(c.requeued) == 0 {
			c.unpackRequeued(e.Seq + 1)
		}
		if !c.yield(e) {
			return false
		}
	}
}

// inBlocks is like before, but leaves out the requeued messages.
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
