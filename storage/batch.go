package storage

import (
	"encoding/binary"
	"slices"
)

// batch is a series of records that are written, fsynced and committed together.
type batch struct {
	// owners has an element for each record of kindData, in log order. The other fields of Committed are read from the record headers, so
	// no second copy of them has to travel from the appending CPU to the committer's.
	owners      []owner
	pieces      []piece
	last        uint64   // the sequence number of the last record
	end         Position // the end of the last record
	lastSegment *segment // the segment of the last record; set by the writer
	bytes       int
	sync        bool // it must be fsynced
	syncFirst   bool // it is committed only after that fsync
	syncRecords int  // the owner's records that need the fsync
	poked       bool // Options.Commit is called even if the batch is empty
	internal    bool // it contains the log's own records, such as copies and moves
	moves       []Committed
	unsealed    []unsealed
	err         error
}

// needsFsync reports whether the written batch b has records that must be fsynced.
func (b *batch) needsFsync() bool { return b.sync && b.lastSegment != nil }

// durability says whether a record is fsynced, and whether its commit waits for that.
type durability byte

const (
	noSync    durability = iota
	syncFirst            // fsynced, and then committed
	syncAfter            // committed as soon as it is written, while it is being fsynced
)

func syncFirstIf(sync bool) durability {
	if sync {
		return syncFirst
	}
	return noSync
}

// owner is the Payload that was passed to Append, together with the place of its record.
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

// piece is the part of a chunk that belongs to one batch. It consists of whole records, and may begin with a segment header.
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

// appendTo appends the owner's records to records. Reading a header is usually a cache miss. Because each element of owners says where its
// record is, the CPU can overlap those misses.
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

// committed returns the record at offset from in c, in the form that Options.Commit gets.
func (c *chunk) committed(from int, owner Payload) (t Committed) {
	c.describe(from, owner, &t)
	return t
}

// describe is like committed, but fills in t.
func (c *chunk) describe(from int, owner Payload, t *Committed) {
	r := c.mem[from:]
	body := r[recordBytes : recordBytes+binary.LittleEndian.Uint32(r[4:])]
	t.Stream = streamOf(r)
	t.Sequence = sequenceOf(r)
	t.Pos = at(c.segment, c.base+uint32(from))
	t.Data = body[:len(body):len(body)]
	t.Owner = owner
}
