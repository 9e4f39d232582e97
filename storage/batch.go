package storage

import (
	"encoding/binary"
	"slices"
)

// batch is a series of records that are written, synced and reported together.
type batch struct {
	// owners has an element for each record of kindData, in log order. The other fields of Committed are read from the
	// headers of the records. So these need no second copy that would also travel from the processor of Append to that
	// of the committer.
	owners      []owner
	pieces      []piece
	last        uint64   // sequence of its last record
	end         Position // behind its last record
	lastSegment *segment // the segment of its last record; set when it is written
	bytes       int
	sync        bool
	poked       bool // to be reported even if it is empty
	internal    bool // it contains records of the log itself
	moves       []Committed
	unsealed    []unsealed
	err         error
}

// owner is the payload of a record, and where that record begins.
type owner struct {
	payload Payload
	chunk   *chunk
	from    int
}

// unsealed is a record whose payload is not filled in yet.
type unsealed struct {
	sealer Sealer
	data   []byte
}

// piece is a part of a chunk. It consists of whole records, after the segment header if it has one.
type piece struct {
	chunk    *chunk
	from, to int
}

// first returns where the first record of p begins, or p.to if there is none.
func (p *piece) first() int {
	if p.chunk.base == 0 && p.from == 0 {
		return headerBytes
	}
	return p.from
}

// appendTo appends the records that have owners to records. Reading a header is mostly a cache miss. Each owner has the position of its
// record, so these misses can overlap.
func (b *batch) appendTo(records []Committed) []Committed {
	n := len(records)
	records = slices.Grow(records, len(b.owners))[:n+len(b.owners)]
	for i := range b.owners {
		o := &b.owners[i]
		o.chunk.describe(o.from, o.payload, &records[n+i])
	}
	return records
}

// reset prepares b for reuse and keeps its memory.
func (b *batch) reset() {
	clear(b.owners)
	clear(b.moves)
	clear(b.unsealed)
	clear(b.pieces)
	*b = batch{owners: b.owners[:0], pieces: b.pieces[:0], moves: b.moves[:0], unsealed: b.unsealed[:0]}
}

// committed returns the record at from in c as it is reported.
func (c *chunk) committed(from int, owner Payload) (t Committed) {
	c.describe(from, owner, &t)
	return t
}

func (c *chunk) describe(from int, owner Payload, t *Committed) {
	r := c.mem[from:]
	body := r[recordBytes : recordBytes+binary.LittleEndian.Uint32(r[4:])]
	t.Stream = streamOf(r)
	t.Sequence = sequenceOf(r)
	t.Pos = at(c.segment, c.base+uint32(from))
	t.Data = body[:len(body):len(body)]
	t.Owner = owner
}
