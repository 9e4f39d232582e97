package storage

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/wire"
)

// The table of records in a checkpoint, which says where the records are that the owner's state refers to. It comes first in the blocks,
// before the state:
//
//	number of segments
//	each segment:  its number minus that of the one before
//	               number of records
//	               1 if any of them has moved, else 0
//	               each record:  its offset minus that of the one before, in units of 8
//	                             size class (1 byte)
//	                             only if any has moved: its location, or 0 if it has not moved
//
// Numbers are uvarints. The table contains all records that had references, and may contain some that had none.

// writeTable writes the table of views, which are in the order of their segments.
func writeTable(w io.Writer, views []refTableView) error {
	buf := binary.AppendUvarint(make([]byte, 0, maxBlock+64), uint64(len(views)))
	last := uint32(0)
	var unpacked refTableView
	for i := range views {
		v := &views[i]
		if v.packed != nil {
			v.packed.fill(&unpacked)
			unpacked.segment = v.segment
			v = &unpacked
		}
		buf = binary.AppendUvarint(buf, uint64(v.segment-last))
		last = v.segment
		buf = binary.AppendUvarint(buf, uint64(len(v.offsets)))
		buf = wire.AppendBool(buf, v.locations != nil)
		before := uint32(0)
		for j, offset := range v.offsets {
			buf = binary.AppendUvarint(buf, uint64(offset-before)/chunkAlign)
			before = offset
			buf = append(buf, v.sizes[j])
			if v.locations != nil {
				location := v.locations[j]
				if location == at(v.segment, offset) {
					location = 0
				}
				buf = binary.AppendUvarint(buf, uint64(location))
			}
			if len(buf) >= maxBlock {
				if _, err := w.Write(buf); err != nil {
					return err
				}
				buf = buf[:0]
			}
		}
	}
	_, err := w.Write(buf)
	return err
}

// readTable reads what writeTable wrote, as tables without references. It allocates memory for what it has read, not for what a count
// claims.
func readTable(r *bufio.Reader, tables map[uint32]*refTable) error {
	var failed error
	fail := func(err error) { failed = cmp.Or(failed, err) }
	number := func(limit uint64) uint64 {
		if failed != nil {
			return 0
		}
		n, err := binary.ReadUvarint(r)
		if err != nil || n > limit {
			fail(errUnlessEOF(err, errTable))
			return 0
		}
		return n
	}
	segment := uint64(0)
	for range number(math.MaxUint32) {
		step := number(math.MaxUint32)
		segment += step
		count, moved := number(math.MaxUint32/chunkAlign), number(1) == 1
		if step == 0 || segment > math.MaxUint32 {
			fail(errTable)
		}
		table, offset := &refTable{}, uint64(0)
		for range count {
			step := number(math.MaxUint32/chunkAlign) * chunkAlign
			offset += step
			size, err := r.ReadByte()
			if err != nil || step == 0 || offset > math.MaxUint32 {
				fail(errUnlessEOF(err, errTable))
				return failed
			}
			table.offsets = append(table.offsets, uint32(offset))
			table.sizes = append(table.sizes, size)
			if moved {
				table.locations = append(table.locations, cmp.Or(Position(number(math.MaxUint64)), at(uint32(segment), uint32(offset))))
			}
		}
		if failed != nil {
			return failed
		}
		table.refs = make([]uint8, count)
		table.offsets = slices.Clip(table.offsets)
		table.sizes = slices.Clip(table.sizes)
		table.locations = slices.Clip(table.locations)
		tables[uint32(segment)] = table
	}
	return failed
}

var errTable = errors.New("a number out of range")
