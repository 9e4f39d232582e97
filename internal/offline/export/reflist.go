package export

import (
	"cmp"
	"container/heap"
	"encoding/binary"
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
)

// refList holds ascending refs in one or two bytes each. A slice would take as much memory as the backlog itself.
type refList struct {
	blocks []refBlock
	n      int
	last   logapi.Ref
	step   uint64 // the distance between the last two refs
}

// refBlock has up to blockRefs refs. The distances between neighbours are mostly similar, so it stores the difference between each distance
// and the one before.
type refBlock struct {
	first   logapi.Ref
	changes []byte
}

const (
	blockRefs = 128
	runRefs   = 1 << 16 // refs that are sorted at a time
)

// add appends a ref that is not below the last one. It skips a repeat.
func (l *refList) add(ref logapi.Ref) {
	switch {
	case l.n > 0 && ref == l.last:
		return
	case l.n%blockRefs == 0:
		l.blocks = append(l.blocks, refBlock{ref, make([]byte, 0, blockRefs)})
		l.step = 0
	default:
		b, step := &l.blocks[len(l.blocks)-1], uint64(ref-l.last)
		b.changes = binary.AppendVarint(b.changes, int64(step-l.step))
		l.step = step
	}
	l.last = ref
	l.n++
}

// refCursor reads blocks.
type refCursor struct {
	ref     logapi.Ref
	step    uint64
	changes []byte
	blocks  []refBlock
}

func (c *refCursor) next() bool {
	switch {
	case len(c.changes) > 0:
		change, n := binary.Varint(c.changes)
		c.step = c.step + uint64(change)
		c.changes = c.changes[n:]
		c.ref += logapi.Ref(c.step)
	case len(c.blocks) > 0:
		*c = refCursor{ref: c.blocks[0].first, changes: c.blocks[0].changes, blocks: c.blocks[1:]}
	default:
		return false
	}
	return true
}

func (l *refList) all(yield func(logapi.Ref) bool) {
	for c := (refCursor{blocks: l.blocks}); c.next(); {
		if !yield(c.ref) {
			return
		}
	}
}

// index returns the position of ref, which must be in l.
func (l *refList) index(ref logapi.Ref) int {
	block, first := slices.BinarySearchFunc(l.blocks, ref, func(b refBlock, ref logapi.Ref) int { return cmp.Compare(b.first, ref) })
	if !first {
		block--
	}
	i := block * blockRefs
	for c := (refCursor{blocks: l.blocks[block:]}); c.next() && c.ref != ref; {
		i++
	}
	return i
}

// refSorter makes a refList of refs in any order, by merging sorted runs.
type refSorter struct {
	unsorted []logapi.Ref
	runs     refRuns
}

func (s *refSorter) add(ref logapi.Ref) {
	s.unsorted = append(s.unsorted, ref)
	if len(s.unsorted) == runRefs {
		s.endRun()
	}
}

func (s *refSorter) endRun() {
	var run refList
	slices.Sort(s.unsorted)
	for _, ref := range s.unsorted {
		run.add(ref)
	}
	if c := (&refCursor{blocks: run.blocks}); c.next() {
		heap.Push(&s.runs, c)
	}
	s.unsorted = s.unsorted[:0]
}

func (s *refSorter) sorted() (l refList) {
	for s.endRun(); len(s.runs) > 0; {
		l.add(s.runs[0].ref)
		if s.runs[0].next() {
			heap.Fix(&s.runs, 0)
		} else {
			heap.Pop(&s.runs)
		}
	}
	return l
}

// refRuns implements heap.Interface.
type refRuns []*refCursor

func (r *refRuns) Len() int           { return len(*r) }
func (r *refRuns) Less(i, j int) bool { return (*r)[i].ref < (*r)[j].ref }
func (r *refRuns) Swap(i, j int)      { (*r)[i], (*r)[j] = (*r)[j], (*r)[i] }

func (r *refRuns) Push(x any) {
	c, _ := x.(*refCursor) // nothing else is pushed
	*r = append(*r, c)
}

func (r *refRuns) Pop() any {
	*r = slices.Delete(*r, len(*r)-1, len(*r))
	return nil
}
