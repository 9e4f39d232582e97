package storage

import "encoding/binary"

// recordSizes lists the records of a segment that has no gaps. It takes about one byte for a record below 1 KiB and two for a larger one,
// whereas a refTableView takes five.
type recordSizes struct {
	sizes []byte     // uvarints, in units of chunkAlign
	marks []sizeMark // for every markEvery-th record
	n     int
}

// sizeMark says where a record begins, in the segment and in sizes.
type sizeMark struct{ offset, at uint32 }

const markEvery = 64

func (r *recordSizes) add(offset uint32, size int) {
	if r.n%markEvery == 0 {
		r.marks = append(r.marks, sizeMark{offset, uint32(len(r.sizes))})
	}
	r.sizes = binary.AppendUvarint(r.sizes, uint64(size/chunkAlign))
	r.n++
}

// next returns the size of the record at m, and the mark of the one after it.
func (r *recordSizes) next(m sizeMark) (int, sizeMark) {
	units, n := binary.Uvarint(r.sizes[m.at:])
	return int(units) * chunkAlign, sizeMark{m.offset + uint32(units)*chunkAlign, m.at + uint32(n)}
}

// offset returns where record i begins.
func (r *recordSizes) offset(i int) uint32 {
	m := r.marks[i/markEvery]
	for range i % markEvery {
		_, m = r.next(m)
	}
	return m.offset
}

// fill overwrites the records of v, and reuses its memory.
func (r *recordSizes) fill(v *refTableView) {
	v.offsets = v.offsets[:0]
	v.sizes = v.sizes[:0]
	for i, m := 0, r.marks[0]; i < r.n; i++ {
		size, after := r.next(m)
		v.sizes = append(v.sizes, sizeClass(size))
		v.offsets = append(v.offsets, m.offset)
		m = after
	}
}
