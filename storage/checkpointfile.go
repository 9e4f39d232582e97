package storage

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
)

// A checkpoint file is a header, blocks, and an empty block:
//
//	 0       8         12      16      24        32       36          40             (crc)
//	┌───────┬─────────┬───────┬───────┬─────────┬────────┬───────────┬──────────────┬─────┐
//	│ magic │ version │ count │ next  │ segment │ offset │  zero     │ count × live │ crc │
//	└───────┴─────────┴───────┴───────┴─────────┴────────┴───────────┴──────────────┴─────┘
//
// The blocks contain a table of where records are (movedrecords.go), followed by what the owner wrote.
//
//	┌────────┬─────┬───────┐ ┌────────┬─────┬───────┐     ┌───┬─────┐
//	│ length │ crc │ bytes │ │ length │ crc │ bytes │ ... │ 0 │ crc │
//	└────────┴─────┴───────┘ └────────┴─────┴───────┘     └───┴─────┘
//
// Replay starts with the sequence number next (8 bytes), at offset (4) in segment (4). live lists the earlier segments that contain records
// with references. The header's crc is the CRC32C of all bytes before it. A block's crc covers its length and bytes, and continues the
// previous crc, so a lost, repeated or swapped block is detected.
//
// A log has one checkpoint, or briefly two. Only the latest is used. If it is corrupt, that is an error, because the segments that an older
// checkpoint needs may have been reused.
const (
	checkpointMagic  = "boursec1"
	checkpointHeader = 36
	blockHeader      = 8
	maxBlock         = 64 << 10
)

// encodeCheckpoint writes a checkpoint at m to f, with the output of w as the owner's state. It stores the length in size.
func encodeCheckpoint(f File, m Mark, w io.WriterTo, size *checkpointSize) error {
	le := binary.LittleEndian
	b := append([]byte(checkpointMagic), make([]byte, checkpointHeader-8)...)
	le.PutUint32(b[8:], formatVersion)
	le.PutUint32(b[12:], uint32(len(m.live)))
	le.PutUint64(b[16:], m.start.next)
	le.PutUint32(b[24:], m.start.segment)
	le.PutUint32(b[28:], m.start.offset)
	for _, n := range m.live {
		b = le.AppendUint32(b, n)
	}
	crc := crc32.Checksum(b, castagnoli)
	b = le.AppendUint32(b, crc)
	if _, err := f.WriteAt(b, 0); err != nil {
		return err
	}
	bw := &blockWriter{file: f, offset: int64(len(b)), crc: crc, block: make([]byte, blockHeader, maxBlock)}
	if err := writeTable(bw, m.tables); err != nil {
		return err
	}
	if _, err := w.WriteTo(bw); err != nil {
		return err
	}
	bw.flush()
	if bw.err == nil && len(bw.block) == blockHeader {
		bw.put() // the empty block
	}
	size.set(bw.offset)
	return bw.err
}

// blockWriter splits what is written to it into blocks. After an error, every write returns that error.
type blockWriter struct {
	file   File
	offset int64
	crc    uint32
	block  []byte // the current block, with room for its header in front
	err    error
}

func (w *blockWriter) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 && w.err == nil {
		k := min(len(p), maxBlock-len(w.block))
		w.block = append(w.block, p[:k]...)
		p = p[k:]
		if len(w.block) == maxBlock {
			w.flush()
		}
	}
	return n - len(p), w.err
}

func (w *blockWriter) flush() {
	if len(w.block) > blockHeader && w.err == nil {
		w.put()
	}
}

func (w *blockWriter) put() {
	le := binary.LittleEndian
	le.PutUint32(w.block, uint32(len(w.block)-blockHeader))
	w.crc = blockSum(w.crc, w.block)
	le.PutUint32(w.block[4:], w.crc)
	_, w.err = w.file.WriteAt(w.block, w.offset)
	w.offset += int64(len(w.block))
	w.block = w.block[:blockHeader]
}

// blockSum returns the crc of a block, which is given with its header. before is the crc of the block before it.
func blockSum(before uint32, block []byte) uint32 {
	return crc32.Update(crc32.Update(before, castagnoli, block[:4]), castagnoli, block[blockHeader:])
}

// readCheckpointHeader returns the mark in the header of a checkpoint, and the length and crc of the header.
func readCheckpointHeader(name string, f File) (m Mark, length int64, crc uint32, err error) {
	bad := func(offset int64, wanted, found string) error {
		return &CorruptError{File: name, Offset: offset, Wanted: wanted, Found: found}
	}
	size, err := f.Size()
	if err != nil {
		return m, 0, 0, err
	}
	head := make([]byte, checkpointHeader)
	if size < checkpointHeader {
		return m, 0, 0, bad(size, "a checkpoint", "the end of the file")
	}
	if _, err := f.ReadAt(head, 0); err != nil {
		return m, 0, 0, err
	}
	le := binary.LittleEndian
	if string(head[:8]) != checkpointMagic {
		return m, 0, 0, bad(0, "a checkpoint", fmt.Sprintf("% x…", head[:8]))
	}
	count := int64(le.Uint32(head[12:]))
	length = checkpointHeader + 4*count + 4
	if length > size {
		return m, 0, 0, bad(12, "a list of segments", fmt.Sprintf("a length of %d, past the end of the file", count))
	}
	b := make([]byte, length)
	if _, err := f.ReadAt(b, 0); err != nil {
		return m, 0, 0, err
	}
	crc = crc32.Checksum(b[:length-4], castagnoli)
	if have := le.Uint32(b[length-4:]); have != crc {
		return m, 0, 0, bad(0, "a checkpoint header", fmt.Sprintf("stored checksum %08x, computed %08x", have, crc))
	}
	if v := le.Uint32(b[8:]); v != formatVersion {
		return m, 0, 0, fmt.Errorf("%w: %s has format %d, this release reads %d", ErrForeign, name, v, formatVersion)
	}
	m.start = replayStart{segment: le.Uint32(b[24:]), offset: le.Uint32(b[28:]), next: le.Uint64(b[16:])}
	for i := range count {
		m.live = append(m.live, le.Uint32(b[checkpointHeader+4*i:]))
	}
	if m.start.offset < headerBytes || m.start.segment == 0 || m.start.next == 0 {
		return m, 0, 0, bad(16, "the start of replay", fmt.Sprintf("segment %d, offset %d", m.start.segment, m.start.offset))
	}
	return m, length, crc, nil
}

// blockReader reads what a blockWriter wrote.
type blockReader struct {
	file   File
	name   string
	offset int64
	crc    uint32
	block  []byte // the current block, with its header
	rest   []byte // the part of it that is not read yet
	err    error
}

func (r *blockReader) Close() error { return r.file.Close() }

func (r *blockReader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	for len(r.rest) == 0 && r.err == nil {
		r.err = r.next()
	}
	if len(r.rest) == 0 {
		return 0, r.err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// next reads and checks one block. It returns io.EOF at the empty block.
func (r *blockReader) next() error {
	bad := func(found string) error {
		return &CorruptError{File: r.name, Offset: r.offset, Wanted: "a block of the checkpoint", Found: found}
	}
	if r.block == nil {
		r.block = make([]byte, maxBlock)
	}
	read := func(b []byte) error {
		if n, err := r.file.ReadAt(b, r.offset); n < len(b) {
			return errUnlessEOF(err, bad("the end of the file"))
		}
		return nil
	}
	b := r.block[:blockHeader]
	if err := read(b); err != nil {
		return err
	}
	n := binary.LittleEndian.Uint32(b)
	if n > maxBlock-blockHeader {
		return bad(fmt.Sprintf("a block of %d bytes", n))
	}
	b = r.block[:blockHeader+n]
	if err := read(b); err != nil {
		return err
	}
	sum := blockSum(r.crc, b)
	if have := binary.LittleEndian.Uint32(b[4:]); have != sum {
		return bad(fmt.Sprintf("stored checksum %08x, computed %08x", have, sum))
	}
	r.crc = sum
	r.offset += int64(len(b))
	r.rest = b[blockHeader:]
	if n == 0 {
		return io.EOF
	}
	return nil
}
