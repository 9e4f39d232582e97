package backlog

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
)

// View is the content of a ready set at one moment.
type View struct {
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
func (v View) each(yield func(Entry) bool) {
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
