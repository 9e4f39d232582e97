package storage

import "sync/atomic"

// smallSegmentBytes is the size of the segments of a log that has seen little use.
const smallSegmentBytes = 2 << 20

// segmentSize is the size of new segments. With the default options and a watermark, a log begins with small segments, so that an idle one
// takes little disk space. Without a watermark the spares are all the room that acks have on a full disk, so they have their full size.
//
// When the size changes, all limits that depend on it follow, as if the log had been reopened with another size.
type segmentSize struct {
	first, full int64 // fixed after Open
	grown       atomic.Bool
}

func (z *segmentSize) bytes() int64 {
	if z.grown.Load() {
		return z.full
	}
	return z.first
}

// of is like bytes, but returns the small size for a segment from before the log has grown.
func (z *segmentSize) of(s *segment) int64 {
	if s.size == z.first {
		return z.first
	}
	return z.bytes()
}

// isRegular reports whether a file has a size that this log gives to segments.
func (z *segmentSize) isRegular(bytes int64) bool { return bytes == z.first || bytes == z.full }

// noteFile tells z the size of a segment that Open has found. A log that has grown stays so, and keeps the spares that it has. A larger
// file proves nothing, since a single record may have needed it.
func (z *segmentSize) noteFile(bytes int64) {
	if bytes == z.full {
		z.grown.Store(true)
	}
}

// growFor switches to full segments if the log has written or holds that many bytes, and the disk has that headroom. Spares that took the
// disk below the watermark would block an empty log for good.
func (z *segmentSize) growFor(used, headroom int64) {
	if used >= z.first/2 && headroom >= (minSpares+2)*z.full {
		z.grown.Store(true)
	}
}

// shrinkFor switches to small segments if one of them could hold the bytes that the log still needs.
func (z *segmentSize) shrinkFor(needed int64) {
	if needed < z.first {
		z.grown.Store(false)
	}
}
