package storage

import (
	"math/bits"
	"slices"
)

// refTable lists the records that have their home position in one segment and have had references. It takes 6 bytes per record, and 8 more
// once any of them has moved. It outlives the segment's file, and is guarded by refCounts.mu.
//
// The views in a Mark share the elements of offsets, sizes and locations that existed at the time of the mark. Those elements therefore
// never change: new ones are appended, or the whole slice is replaced.
type refTable struct {
	offsets   []uint32   // where each record begins in its home segment, in ascending order
	sizes     []uint8    // the size class of each record
	refs      []uint8    // the reference count of each record, or refsOverflow
	locations []Position // where each record is now; nil if none has moved
	shared    bool       // a view shares locations
	live      int        // the number of records with references
	hint      int        // the index after the last one found, because records are mostly freed in order
}

// refsOverflow in refTable.refs means that the count is in refCounts.overflow.
const refsOverflow = 255

// location returns where record i is now. home is its home position.
func (r *refTable) location(home Position, i int) Position {
	if r.locations == nil {
		return home
	}
	return r.locations[i]
}

// find returns the index of offset in the table, or the index at which it would be inserted. Records of one segment have similar sizes, so
// find begins with an interpolation search, and falls back to a binary search.
func (r *refTable) find(offset uint32) (int, bool) {
	if r.hint < len(r.offsets) && r.offsets[r.hint] == offset {
		r.hint++
		return r.hint - 1, true
	}
	lo, hi := 0, len(r.offsets)-1
	for try := 0; lo <= hi; try++ {
		a, b := r.offsets[lo], r.offsets[hi]
		switch {
		case offset < a:
			return lo, false
		case offset > b:
			return hi + 1, false
		}
		i := (lo + hi) / 2
		if try < 4 && b > a {
			i = lo + int(uint64(offset-a)*uint64(hi-lo)/uint64(b-a))
		}
		switch v := r.offsets[i]; {
		case v == offset:
			r.hint = i + 1
			return i, true
		case v < offset:
			lo = i + 1
		default:
			hi = i - 1
		}
	}
	return lo, false
}

// insert adds a record without references at index i.
func (r *refTable) insert(home Position, i, size int) {
	c := sizeClass(size)
	if i == len(r.offsets) {
		r.offsets = append(r.offsets, home.offset())
		r.sizes = append(r.sizes, c)
		r.refs = append(r.refs, 0)
		if r.locations != nil {
			r.locations = append(r.locations, home)
		}
		return
	}
	r.offsets = slices.Insert(slices.Clone(r.offsets), i, home.offset())
	r.sizes = slices.Insert(slices.Clone(r.sizes), i, c)
	r.refs = slices.Insert(r.refs, i, 0)
	if r.locations != nil {
		r.locations = slices.Insert(slices.Clone(r.locations), i, home)
		r.shared = false
	}
}

// prune removes the records without references, if they make up at least half of the table.
func (r *refTable) prune() {
	if len(r.refs) < 32 || r.live > len(r.refs)/2 {
		return
	}
	was := *r
	*r = refTable{offsets: make([]uint32, 0, r.live), sizes: make([]uint8, 0, r.live), refs: make([]uint8, 0, r.live), live: r.live}
	if was.locations != nil {
		r.locations = make([]Position, 0, r.live)
	}
	for i, n := range was.refs {
		if n == 0 {
			continue
		}
		r.offsets = append(r.offsets, was.offsets[i])
		r.sizes = append(r.sizes, was.sizes[i])
		r.refs = append(r.refs, n)
		if was.locations != nil {
			r.locations = append(r.locations, was.locations[i])
		}
	}
}

// move records that record i is now at to. segment is the table's own segment.
func (r *refTable) move(segment uint32, i int, to Position) {
	switch {
	case r.locations == nil:
		r.locations = make([]Position, len(r.offsets))
		for j, offset := range r.offsets {
			r.locations[j] = at(segment, offset)
		}
	case r.shared:
		r.locations = slices.Clone(r.locations)
	}
	r.shared = false
	r.locations[i] = to
}

// refTableView is a refTable as it was at a Mark.
type refTableView struct {
	segment   uint32
	offsets   []uint32
	sizes     []uint8
	locations []Position // nil if no record has moved

	packed *recordSizes // used by BackupWriter instead of offsets and sizes
}

// view prunes the table, and returns a view that later changes do not affect.
func (r *refTable) view(segment uint32) refTableView {
	r.prune()
	r.shared = true
	n := len(r.offsets)
	return refTableView{segment: segment, offsets: r.offsets[:n:n], sizes: r.sizes[:n:n], locations: r.locations}
}

// sizeClass encodes a size in one byte, like a small floating-point number. It takes the size in units of 8 bytes, and keeps the four
// highest bits of that number and the count of bits below them.
func sizeClass(size int) uint8 {
	u := uint(size+chunkAlign-1) / chunkAlign
	if u < 8 {
		return uint8(u)
	}
	e := bits.Len(u) - 4
	return uint8((e+1)*8) + uint8(u>>e&7)
}

// classBytes returns the size that stands for a class. It differs from each size in the class by at most a sixteenth.
func classBytes(c uint8) int64 {
	if c < 8 {
		return int64(c) * chunkAlign
	}
	e := int(c)/8 - 1
	return (int64(8|c&7)<<e + int64(1)<<e/2) * chunkAlign
}
