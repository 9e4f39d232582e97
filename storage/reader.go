package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
)

// Reading a record by its position. Segments and statistics.

// segment is one file of the log.
type segment struct {
	number uint32
	file   *segmentFile
	size   int64 // as allocated, or as found by Open
	grown  bool  // its length may not be durable; cleared by the writer

	truncated  atomic.Int64          // bytes given back from its end when the next segment was begun
	live       atomic.Int64          // number of records in it that have references
	bytes      atomic.Int64          // their approximate size
	copies     []Position            // homes of records that were copied into it; guarded by Log.rollMu
	unreadable atomic.Pointer[error] // why a record in it cannot be read; such a segment is not compacted
	pins       int                   // number of backups that read it; guarded by Log.segMu

	// Found by Open; fixed.
	hasHeader    bool   // it has a header with its own number
	first        uint64 // the sequence of its first record, if it has a header
	sizeInHeader int64  // size of the file when the header was written; 0: the header does not say
}

// length returns the size of the file.
func (s *segment) length() int64 { return s.size - s.truncated.Load() }

func sequenceOf(b []byte) uint64 { return binary.LittleEndian.Uint64(b[8:]) }
func streamOf(b []byte) uint64   { return binary.LittleEndian.Uint64(b[24:]) }

func (l *Log) segment(number uint32) *segment {
	place := &l.recent[number%recentSegments]
	if s := place.Load(); s != nil && s.number == number {
		return s
	}
	l.segMu.RLock()
	defer l.segMu.RUnlock()
	s := l.segments[number]
	if s != nil {
		place.Store(s) // under segMu, so it is not being freed
	}
	return s
}

// Read appends the payload of the record at pos to dst and returns the extended slice. It verifies the checksum of anything it reads from
// disk. size is the payload's length or an upper bound, which saves a second read; pass 0 if it is unknown.
//
// Only a committed record with references can be read. Read returns ErrGone if the record has no references left, ErrNoDescriptor if its
// file cannot be opened now, or a *CorruptError. Any goroutine may call Read until Close.
func (l *Log) Read(pos Position, size int, dst []byte) ([]byte, error) {
	for at := pos; ; {
		if out, ok := l.readCache(at, pos, dst); ok {
			l.cacheHits.Add(1)
			return out, nil
		}
		if s := l.segment(at.segment()); s != nil {
			if out, ok := l.runs.read(s, at, pos, size, dst, nil); ok {
				return out, nil
			}
			l.counts.diskReads.Add(1)
			out, err := l.readFile(s, at, pos, size, dst)
			if err == nil || l.segment(at.segment()) == s {
				return out, err
			}
		}
		// The record was moved or freed. It may move again while it is read, hence the loop.
		now, ok := l.locate(pos)
		if !ok || now == at {
			return dst, fmt.Errorf("read record %x: %w", uint64(pos), ErrGone)
		}
		at = now
	}
}

// readCache reads a record from the cache. The record has the given home and is now at pos.
func (l *Log) readCache(pos, home Position, dst []byte) ([]byte, bool) {
	l.cacheMu.RLock()
	defer l.cacheMu.RUnlock()
	c := l.cache.find(pos)
	if c == nil {
		return dst, false
	}
	c.readers.Add(1)
	defer c.readers.Add(-1)
	offset := int(pos.offset() - c.base)
	if len(c.mem) <= chunkBytes && c.claims.claimed(offset) {
		return dst, false // it was given away
	}
	payload, ok := payloadIn(c.mem[offset:], c.segment, pos, home)
	if !ok {
		return dst, false // reading the file will return the error
	}
	return append(dst, payload...), true
}

// readFile reads a record from s. The record has the given home and is now at pos.
func (l *Log) readFile(s *segment, pos, home Position, size int, dst []byte) ([]byte, error) {
	n, offset := len(dst), pos.offset()
	want := recordSize(min(max(size+homeBytes, 256), maxPayload))
	for {
		want = int(min(int64(want), max(s.length()-int64(offset), 0)))
		dst = slices.Grow(dst[:n], want)
		b := dst[n : n+want]
		got, err := s.file.ReadAt(b, int64(offset))
		if err != nil && !errors.Is(err, io.EOF) {
			return dst[:n], fmt.Errorf("read %s: %w", l.segmentName(s.number), err)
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
			return dst[:n], l.corrupt(s.number, int64(offset), "a record", bad)
		}
		return dst[:n+copy(dst[n:n+want], body)], nil
	}
}

func (l *Log) corrupt(number uint32, offset int64, wanted, found string) error {
	return &CorruptError{File: l.segmentName(number), Offset: offset, Wanted: wanted, Found: found}
}

// Stats holds a log's counters and gauges. They are not read atomically.
type Stats struct {
	Segments  int    // files with records
	Dead      int    // how many of them have no references; the next checkpoint frees these
	Spares    int    // preallocated files
	Bytes     int64  // total size of these files and of unused ones kept for reuse
	Live      int64  // references to records
	LiveBytes int64  // size of the records with references, to within a sixteenth
	Moved     int64  // records that compaction has copied since Open
	Sequence  uint64 // last sequence number given to a record
	Pending   int    // bytes appended but not yet committed
	Appends   int64  // records appended since Open
	Batches   int64  // batches written since Open
	Syncs     int64  // fsyncs since Open
	Written   int64  // bytes of records written since Open
	CacheHits int64  // reads from the cache of recent records
	DiskReads int64  // reads of one record from its file
	AheadHits int64  // reads served from read-ahead buffers
	AheadRuns int64  // read-ahead operations
	AheadRead int64  // bytes read ahead
	Cached    int64  // bytes in the cache of recent records
	Ahead     int64  // bytes in read-ahead buffers
	Full      bool   // no space for another segment: write a checkpoint as soon as any segment is Dead
	Low       bool   // less than Options.MinFree was free at the last check: write a checkpoint as for Full
	Free      int64  // bytes free in the file system now; -1 if unknown
	Failed    bool   // see ErrFailed
}

// Stats returns the current statistics. It holds the log's locks only briefly.
func (l *Log) Stats() Stats {
	free, err := l.fs.Free(l.dir)
	if err != nil {
		free = -1
	}
	l.mu.Lock()
	st := Stats{
		Spares: len(l.spares), Sequence: l.seq, Pending: l.pending, Appends: l.appends, Free: free,
		Full: l.full != nil || l.dry.cause != nil, Low: l.low != nil, Failed: l.failed != nil,
	}
	for _, s := range l.spares {
		st.Bytes += s.length()
	}
	for _, s := range l.free {
		st.Bytes += s.length()
	}
	l.segMu.RLock()
	for _, s := range l.segments {
		st.Bytes += s.length()
		st.LiveBytes += s.bytes.Load()
		if s.live.Load() == 0 && s != l.current {
			st.Dead++
		}
	}
	st.Segments = len(l.segments)
	l.segMu.RUnlock()
	l.mu.Unlock()
	l.memoryStats(&st)
	l.rollMu.Lock()
	st.Live = l.refs
	l.rollMu.Unlock()
	st.Moved = l.counts.moved.Load()
	st.Batches = l.counts.batches.Load()
	st.Syncs = l.counts.syncs.Load()
	st.Written = l.counts.written.Load()
	st.CacheHits = l.cacheHits.Load()
	st.DiskReads = l.counts.diskReads.Load()
	return st
}
