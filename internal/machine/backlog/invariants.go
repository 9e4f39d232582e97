package backlog

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// Check panics if an invariant of r does not hold. It calls once for each message, with false as the second argument.
func (r *Set) Check(once func(Entry, bool)) {
	n, bytes := 0, int64(0)
	last := Entry{}
	var per [model.MaxPriorities]int
	r.Each(func(e Entry) bool {
		inOrder := e.Level > last.Level || e.Level == last.Level && (n == 0 || e.Seq > last.Seq)
		invariant.Check(inOrder, "ready 1: message %d after %d", e.Seq, last.Seq)
		once(e, false)
		per[e.Level]++
		n++
		bytes += int64(e.Size)
		last = e
		return true
	})
	if r.grouped != nil {
		var grouped [model.MaxPriorities]int
		btree.Ascend(r.grouped, func(e Entry) bool { per[e.Level]--; grouped[e.Level]++; return true })
		for l, k := range grouped {
			invariant.Check(r.perLevel[l] == k, "ready 5: %d grouped at level %d, counted %d", k, l, r.perLevel[l])
		}
	}
	for l, k := range per {
		set := r.occupied[l/64]&(1<<(l%64)) != 0
		invariant.Check(set == (k > 0), "ready 2: level %d holds %d", l, k)
	}
	blocks := make(map[*block]bool)
	for i := range r.levels {
		l := &r.levels[i]
		if l.packed != nil {
			l.packed.check()
			invariant.Check(!blocks[l.packed.front] && l.packed.front != r.spare, "ready 4: a block at level %d is used twice", i)
			blocks[l.packed.front] = true
		}
		for _, b := range l.blocks[l.head:] {
			invariant.Check(b.first < b.last, "ready 4: an empty block at level %d", i)
			invariant.Check(!blocks[b] && b != r.spare, "ready 4: a block at level %d is used twice", i)
			blocks[b] = true
		}
	}
	for l := range r.levels {
		invariant.Check(r.levels[l].n == per[l], "ready 5: level %d holds %d, counted %d", l, per[l], r.levels[l].n)
	}
	weight := memoryOf(r.levels)
	invariant.Check(weight == r.levelBytes, "ready 6: the levels take %d bytes, counted %d", weight, r.levelBytes)
	invariant.Check(n == r.n && bytes == r.bytes, "ready 3: %d messages of %d bytes, counted %d and %d", n, bytes, r.n, r.bytes)
}

func (c *packed) check() {
	invariant.Check(c.front.first < c.front.last, "packed 1: nothing is at the front")
	for _, p := range c.blocks[c.head:] {
		invariant.Check(p.n > 0 && p.n <= blockEntries, "packed 1: %d packed", p.n)
		var room [blockEntries]Entry
		entries := p.unpack(room[:])
		invariant.Check(entries[0] == p.first && entries[p.n-1] == p.last, "packed 2: from %d to %d are %d to %d", p.first.Seq, p.last.Seq,
			entries[0].Seq, entries[p.n-1].Seq)
	}
	for _, p := range c.blocks[:c.head] {
		invariant.Check(p == nil, "packed 3: a block before the head is kept")
	}
}
