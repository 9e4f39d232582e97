package backlog

import (
	"bytes"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the methods that change all messages of a set: in steps for an update of the queue's settings, while the set stays in use,
// and in place for a backup.

// MakeTrees allocates that many levels, and the trees that r would otherwise allocate on first use, so that they can be followed.
func (r *Set) MakeTrees(levels int) {
	r.Grow(uint8(levels - 1))
	for i := range r.levels {
		if l := &r.levels[i]; l.requeued == nil {
			l.requeued = newRequeued()
		}
	}
	if r.grouped == nil {
		r.grouped = newGrouped()
		r.perLevel = make([]int, model.MaxPriorities)
	}
}

// FollowRequeued is btree.Follow for the messages that Insert has added to a level. It returns nil if there never were any.
func (r *Set) FollowRequeued(level int, add, remove func(Entry)) btree.Walk {
	return follow(r.levels[level].requeued, add, remove)
}

// FollowGrouped is btree.Follow for the messages with a GroupID. It returns nil if there never were any.
func (r *Set) FollowGrouped(add, remove func(Entry)) btree.Walk {
	return follow(r.grouped, add, remove)
}

func follow(tree *btree.Tree[Entry], add, remove func(Entry)) btree.Walk {
	if tree == nil {
		return nil
	}
	return btree.Follow(tree, add, remove)
}

// MapGrouped is btree.Map for the messages with a GroupID. When the walk is complete, swap puts the new messages in place. If f lowers
// levels, the caller must also call FoldGroupedCounts. Both results are nil if there never were such messages.
func (r *Set) MapGrouped(f func(Entry) Entry) (walk btree.Walk, swap func()) {
	if r.grouped == nil {
		return nil, nil
	}
	next, walk := btree.Map(r.grouped, f)
	return walk, func() { r.grouped = next }
}

// FoldGroupedCounts counts the messages with a GroupID that were above the level top as being at top.
func (r *Set) FoldGroupedCounts(top int) {
	for level := top + 1; level < len(r.perLevel); level++ {
		r.perLevel[top] += r.perLevel[level]
		r.perLevel[level] = 0
	}
}

// InBlocks yields, for each level from lowest on, the messages from seq on that were added by Push. If yield returns false, InBlocks
// continues with the next level.
func (r *Set) InBlocks(lowest int, seq uint64, yield func(Entry) bool) {
	for _, l := range r.levels[lowest:] {
		l.requeued = nil // l is a copy
		l.from(seq, yield)
	}
}

// ReplaceLevels replaces the levels from lowest on by those of next, which must hold the same messages. next must not be used afterwards.
func (r *Set) ReplaceLevels(lowest int, next *Set) {
	r.levelBytes += next.levelBytes - memoryOf(r.levels[lowest:])
	r.levels = slices.Concat(r.levels[:lowest], next.levels[lowest:])
	clear(r.occupied[:])
	for level := range r.levels {
		if r.levels[level].n > 0 {
			r.occupied[level/64] |= 1 << (level % 64)
		}
	}
}

// Rewrite changes each message in place, so that a long backlog is never in memory twice. No View of r may be in use, and change must
// leave Seq, Level and Size as they are.
func (r *Set) Rewrite(change func(*Entry)) {
	all := func(entries []Entry) []Entry {
		for i := range entries {
			change(&entries[i])
		}
		return entries
	}
	var scratch [blockEntries]Entry
	for i := range r.levels {
		l := &r.levels[i]
		if c := l.packed; c != nil {
			all(c.front.entries[c.front.first:c.front.last])
			for n := c.head; n < len(c.blocks); n++ {
				was := c.blocks[n]
				c.blocks[n], c.bytes = pack(all(was.unpack(scratch[:])), c.bytes)
				// A shift in time leaves the deltas unchanged. Keeping the old slice keeps sharing it with the source of a copy.
				if bytes.Equal(c.blocks[n].deltas, was.deltas) {
					c.blocks[n].deltas = was.deltas
				}
				r.levelBytes += c.blocks[n].memory() - was.memory()
			}
		}
		for _, b := range l.blocks[l.head:] {
			all(b.entries[b.first:b.last])
		}
		before := btree.Bytes(l.requeued)
		l.requeued = rewritten(l.requeued, newRequeued, change)
		r.levelBytes += btree.Bytes(l.requeued) - before
	}
	r.grouped = rewritten(r.grouped, newGrouped, change)
}

// rewritten returns a new tree with the changed messages of old, or nil if old is nil.
func rewritten(old *btree.Tree[Entry], empty func() *btree.Tree[Entry], change func(*Entry)) *btree.Tree[Entry] {
	if old == nil {
		return nil
	}
	tree := empty()
	for e := range btree.All(old) {
		change(&e)
		btree.ReplaceOrInsert(tree, e)
	}
	return tree
}
