package storage

import (
	"encoding/binary"
	"fmt"
)

// The end of the log after a crash: telling a torn write from corruption, and truncating it.

// classifyTail decides what follows the valid records: unused space, a torn write, or corruption, for which it returns a *CorruptError.
// rest is the content of the file from the tail on. older means that a later segment has a header, ended that an end record follows, and
// bad says what is wrong with the record at the tail.
//
// A power cut may leave any part of the last writes on disk, so an invalid record followed by valid ones is not always corruption. It is
// corruption if:
//   - a later segment exists, because a segment gets its first record only after the previous one was fsynced,
//   - a later record declares the invalid record's sequence number durable,
//   - the segment header is invalid although the first record, which is in the same sector, is valid, or
//   - the file is shorter than its header states, and does not end with an end record.
func (r *recovery) classifyTail(t tail, rest []byte, older, ended bool, bad string) (tail, error) {
	n := t.segment.number
	wanted := fmt.Sprintf("the record of sequence %d", t.seq)
	if !t.segment.hasHeader {
		wanted = "a segment header"
		bad = "none"
	}
	if older {
		return t, r.dir.corrupt(n, int64(t.offset), wanted, bad)
	}
	if ended {
		t.used = true
		return t, nil // The log was closed cleanly, but had no next segment.
	}
	if s := t.segment; s.size < max(s.sizeInHeader, headerBytes) && !wasEnded(t, rest) {
		return t, r.dir.corrupt(n, s.size, fmt.Sprintf("a file of %d bytes", max(s.sizeInHeader, headerBytes)), "its end")
	}
	budget := 16*len(rest) + 1<<20
	lost := 0
	for i := 0; ; {
		k, rec := findRecord(rest, n, t.offset, i, t.seq-1, &budget)
		if budget < 0 {
			return t, r.dir.corrupt(n, int64(t.offset), wanted, bad+", and more record headers than can be checked")
		}
		if k < 0 {
			break
		}
		if rec.fsynced >= t.seq {
			return t, r.dir.corrupt(n, int64(t.offset), wanted,
				fmt.Sprintf("%s; sequence %d at offset %d says it was durable", bad, rec.sequence, int(t.offset)+k))
		}
		if !t.segment.hasHeader && k == headerBytes {
			return t, r.dir.corrupt(n, 0, wanted, "none, before a good record")
		}
		i = k + rec.size
		lost = i
	}
	if !t.segment.hasHeader {
		rest = rest[min(len(rest), headerBytes):]
	}
	if lost == 0 && len(rest) >= recordBytes && binary.LittleEndian.Uint32(rest[16:]) == n {
		lost = recordBytes // A record begins here, and its header may state its length.
		if n := binary.LittleEndian.Uint32(rest[4:]); n <= maxPayload {
			lost = min(recordSize(int(n)), len(rest))
		}
	}
	if lost > 0 {
		t.used = true
		r.logger.Warn("truncating a torn write at the end of the log", "file", r.dir.segmentPath(n),
			"offset", t.offset, "bytes", lost, "sequence", t.seq)
	}
	return t, nil
}

// endedSize returns the size of the tail's file after writeEndRecord.
func endedSize(t tail) int64 { return int64(t.offset) + headerBytes + endBytes }

// endSegment ends the tail's segment and returns the segment in which the log continues. The first sequence number there is higher than
// that of any record that may have been lost.
//
// The end record overwrites invalid bytes, and nothing after it is ever read. So intact records that followed a gap in the last writes
// cannot reappear after new records were written. A crash before the end record is durable changes nothing, because only invalid bytes were
// overwritten. After that, the segment has an end record whose next segment exists. The file is truncated only once the end record is
// durable, because a short file without one counts as corrupt.
func (r *recovery) endSegment(t tail) (*segment, error) {
	s := t.segment
	size := max(s.size, r.size.full)
	if r.spares.count() == 0 {
		next, err := r.createSuccessor(t)
		if err != nil {
			return nil, err
		}
		r.spares.add(next)
	}
	next := r.spares.list()[0]
	next.first = t.seq + 1 + uint64(size-int64(t.offset))/recordBytes
	if err := r.writeEndRecord(t, next.number, next.first); err != nil {
		return nil, err
	}
	r.segments.add(s)
	return r.spares.takeFirst(), nil
}

// minLastResortBytes limits how far createSuccessor halves the size of a segment on a full disk.
const minLastResortBytes = 64 << 10

// createSuccessor creates the segment that follows the tail. On a full disk it first truncates the tail's segment, then releases the
// reserve, and finally settles for a smaller segment.
func (r *recovery) createSuccessor(t tail) (*segment, error) {
	number := r.spares.newNumber()
	next, err := r.dir.createSegment(number, r.size.bytes())
	if isFull(err) && t.segment.size > endedSize(t) {
		if err := r.writeEndRecord(t, 0, 0); err != nil {
			return nil, err
		}
		next, err = r.dir.createSegment(number, r.size.bytes())
	}
	if !isFull(err) {
		return next, err
	}
	// There may be no reserve, because an earlier start has used it for the tail's segment. The truncation has then freed what was left.
	r.reserve.release()
	size := r.reserve.fullSize() &^ (chunkAlign - 1)
	next, err = r.dir.createSegment(number, size)
	for size /= 2; isFull(err) && size >= minLastResortBytes; size /= 2 {
		next, err = r.dir.createSegment(number, size&^(chunkAlign-1))
	}
	return next, err
}

// writeEndRecord writes an end record at the tail, makes it durable, and truncates the file after it.
func (r *recovery) writeEndRecord(t tail, next uint32, first uint64) error {
	s, b, i := t.segment, make([]byte, headerBytes+endBytes), 0
	if !s.hasHeader {
		putSegmentHeader(b, segmentHeader{s.number, t.seq, endedSize(t)})
		i = headerBytes
	}
	putEnd(b[i:], t.seq, s.number, next, first)
	checksumRecord(b[i:], t.offset+uint32(i), t.seq-1)
	if err := r.overwriter.write(s.file, b, int64(t.offset)); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	if s.size > endedSize(t) {
		if err := s.file.Truncate(endedSize(t)); err != nil {
			return err
		}
	}
	s.size = endedSize(t)
	return nil
}

// wasEnded reports whether an earlier recovery wrote an end record at the tail. rest is the content of the file from there on. The record
// may be torn, because it is written a second time if the first one named no next segment.
func wasEnded(t tail, rest []byte) bool {
	return t.segment.size == endedSize(t) && len(rest) >= recordBytes && kind(rest[20]) == kindEnd &&
		binary.LittleEndian.Uint32(rest[16:]) == t.segment.number && sequenceOf(rest) == t.seq
}
