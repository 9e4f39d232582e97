package storage

import (
	"fmt"
	"sync/atomic"
)

// reader reads records by position. It tries the cache of recent records, then the read-ahead buffers, and then the file.
type reader struct {
	// Fixed after Open.
	segments *segmentTable
	refs     *refCounts
	cache    *chunkCache

	ahead     readAheadCache
	diskReads atomic.Int64 // reads of a single record from its file since Open
}

// read implements Log.Read.
func (r *reader) read(home Position, size int, dst []byte) ([]byte, error) {
	for pos := home; ; {
		if out, ok := r.cache.read(pos, home, dst); ok {
			return out, nil
		}
		if s := r.segments.get(pos.segment()); s != nil {
			if out, ok := r.ahead.read(s, pos, home, size, dst, nil); ok {
				return out, nil
			}
			r.diskReads.Add(1)
			out, err := s.readRecord(pos, home, size, dst)
			if err == nil || r.segments.get(pos.segment()) == s {
				return out, err
			}
		}
		// The record was moved or freed. It may move again while it is being read, hence the loop.
		now, ok := r.refs.locate(home)
		if !ok || now == pos {
			return dst, fmt.Errorf("read record %x: %w", uint64(home), ErrGone)
		}
		pos = now
	}
}

// take implements Log.Take.
func (r *reader) take(pos Position, size int, accept func(payload []byte) bool) ([]byte, bool) {
	payload, taken, cached := r.cache.take(pos, accept)
	switch {
	case taken:
		return payload, true
	case cached || size > maxTakeBytes:
		return nil, false
	}
	s := r.segments.get(pos.segment())
	if s == nil {
		return nil, false
	}
	return r.ahead.read(s, pos, pos, size, nil, accept)
}

// addStats fills in the figures about reads and their memory.
func (r *reader) addStats(st *Stats) {
	r.ahead.addStats(st)
	r.cache.addStats(st)
	st.DiskReads = r.diskReads.Load()
}
