package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
)

// segment is one file of the log.
type segment struct {
	number uint32
	file   *segmentFile
	size   int64 // the size as allocated, or as found by Open
	grown  bool  // the size may not be durable yet; cleared by the writer
	reused bool  // the file may have had other records before; fixed

	truncated  atomic.Int64          // bytes cut from the end when the next segment began, or to release a free file
	live       atomic.Int64          // the number of records with references
	bytes      atomic.Int64          // the approximate size of those records
	copies     []Position            // the home positions of records that were copied here; guarded by refCounts.mu
	unreadable atomic.Pointer[error] // set if the compactor could not read a record; the segment is then not compacted
	pins       int                   // the number of backups that are reading the segment; guarded by segmentTable.mu
	payloads   int64                 // the result of countPayloads, or 0 if it is unknown; owned by Log.Scrub

	// Set during recovery, and fixed afterwards.
	hasHeader    bool   // the file has a header with the segment's own number
	first        uint64 // the first sequence number if hasHeader; otherwise the number in the header of a reused file, or 0
	sizeInHeader int64  // the size of the file when the header was written, or 0 if the header does not state it
}

// length returns the current size of the file.
func (s *segment) length() int64 { return s.size - s.truncated.Load() }

// readRecord appends the payload of a record to dst, reading it from the file and verifying its checksum. The record has the given home
// position and is now at pos. size is a hint of the payload's length.
func (s *segment) readRecord(pos, home Position, size int, dst []byte) ([]byte, error) {
	n, offset := len(dst), pos.offset()
	want := recordSize(min(max(size+homeBytes, 256), maxPayload))
	for {
		want = int(min(int64(want), max(s.length()-int64(offset), 0)))
		dst = slices.Grow(dst[:n], want)
		b := dst[n : n+want]
		got, err := s.file.ReadAt(b, int64(offset))
		if err != nil && !errors.Is(err, io.EOF) {
			return dst[:n], fmt.Errorf("read %s: %w", s.file.path(), err)
		}
		b = b[:got]
		if len(b) >= recordBytes && binary.LittleEndian.Uint32(b[16:]) == s.number {
			if length := binary.LittleEndian.Uint32(b[4:]); length <= maxPayload {
				if need := recordSize(int(length)); need > want && int64(offset)+int64(need) <= s.length() {
					want = need
					continue
				}
			}
		}
		r, bad := decodeRecord(b, s.number, offset)
		body, ok := r.body(pos, home)
		if bad == "" && !ok {
			bad = "a record of another kind or position"
		}
		if bad != "" {
			return dst[:n], &CorruptError{File: s.file.path(), Offset: int64(offset), Wanted: "a record", Found: bad}
		}
		return dst[:n+copy(dst[n:n+want], body)], nil
	}
}
