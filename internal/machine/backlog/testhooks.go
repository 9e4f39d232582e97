package backlog

import "slices"

// ShrinkBlocks makes blocks so small that even a short queue has many packed ones. It is for tests, and must be called before the first Set
// is made.
func ShrinkBlocks() { defaultShape = blockShape{full: 3, warm: 1} }

// UseFullBlocks undoes ShrinkBlocks for r. It is for tests that measure memory or allocations.
func (r *Set) UseFullBlocks() { r.shape = fullShape }

// OpenBlock returns the entries of an unpacked block that holds several, or nil. It is for tests, which corrupt them.
func (r *Set) OpenBlock() []Entry {
	for i := range r.levels {
		l := &r.levels[i]
		open := l.blocks[l.head:]
		if l.packed != nil {
			open = append([]*block{l.packed.front}, open...)
		}
		if i := slices.IndexFunc(open, func(b *block) bool { return b.len() > 1 }); i >= 0 {
			return open[i].entries[open[i].first:open[i].last]
		}
	}
	return nil
}

// SharedBlocks returns how many packed blocks of a level hold several messages, and how many of those share their memory with a block of
// other. The level must have packed blocks in both sets. It is for tests.
func (r *Set) SharedBlocks(level int, other *Set) (all, shared int) {
	for _, p := range r.levels[level].packed.blocks {
		if p.n == 1 {
			continue
		}
		all++
		if slices.ContainsFunc(other.levels[level].packed.blocks, func(o *packedBlock) bool {
			return o.n > 1 && &o.deltas[0] == &p.deltas[0]
		}) {
			shared++
		}
	}
	return all, shared
}
