package storage

import (
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/wire"
)

// chunk is a piece of memory that mirrors a part of one segment. Records are encoded into it, written from it and
// reported from it. They are read from it as long as the cache has room. It is never moved or enlarged.
type chunk struct {
	mem     []byte // limit bytes for records, and room for an end record
	segment uint32
	base    uint32 // offset of mem[0] in the segment

	// Guarded by Log.mu.
	limit  int // bytes that records may take
	used   int // bytes that records take
	queued int // bytes that are in a batch
	pins   int // batches with a part of it that are not reported yet

	_       [64]byte // readers change the fields below, so these have a cache line of their own
	readers atomic.Int32
	claims  claims
}

// ring holds the newest chunks in the order of their positions. It is guarded by Log.cacheMu.
type ring struct {
	starts []Position // where each chunk begins, so that a search does not touch the chunk that is being filled
	chunks []*chunk
	bytes  int
	reach  Position    // where a cache of full size would begin; a look-up before that has no use for the cache
	unread int         // bytes of the chunks that were begun since the last look-up within reach; at most Options.CacheBytes
	asked  atomic.Bool // there was such a look-up since the last chunk was begun; set under the read lock
}

// unreadCacheBytes is the size of the cache while no recent record is read.
const unreadCacheBytes = 2 * chunkBytes

// cacheBytesLocked is called for each new chunk, and returns how large the cache may be. It is small once it has been filled without a
// read of a recent record, as when a program only publishes or its consumers are far behind. That saves memory, and records go into
// memory that the processor still has in its own cache.
func (l *Log) cacheBytesLocked() int {
	r := &l.cache
	r.reach = l.behindLocked(l.opts.CacheBytes)
	if r.asked.Swap(false) {
		r.unread = 0
	}
	if r.unread >= l.opts.CacheBytes {
		return min(l.opts.CacheBytes, unreadCacheBytes)
	}
	r.unread += min(l.memory, l.opts.CacheBytes-r.unread)
	return l.opts.CacheBytes
}

// behindLocked estimates the position that lies so many bytes before the end of the log.
func (l *Log) behindLocked(bytes int) Position {
	size := int64(l.opts.SegmentBytes)
	from := max(int64(l.current.number)*size+min(int64(l.offset), size)-int64(max(bytes, 0)), 0)
	return at(uint32(from/size), uint32(from%size))
}

// find returns the chunk that contains pos, or nil.
func (r *ring) find(pos Position) *chunk {
	i, found := slices.BinarySearch(r.starts, pos)
	if !found {
		i--
	}
	if (i >= 0 || pos >= r.reach) && !r.asked.Load() {
		r.asked.Store(true)
	}
	if i < 0 {
		return nil
	}
	c := r.chunks[i]
	if c.segment != pos.segment() || int(pos.offset()-c.base) > len(c.mem)-recordBytes {
		return nil
	}
	return c
}

// newChunkLocked continues the log in a new chunk with room for a record of size. It removes the oldest chunks while
// the cache is too large. A chunk that is not reported yet stays.
func (l *Log) newChunkLocked(size int) *chunk {
	l.cacheMu.Lock()
	defer l.cacheMu.Unlock()
	r := &l.cache
	gone, most := 0, l.cacheBytesLocked()
	for gone < len(r.chunks) && r.bytes > most && r.chunks[gone].pins == 0 &&
		r.chunks[gone] != l.chunk {
		c := r.chunks[gone]
		r.bytes -= len(c.mem)
		if len(c.mem) == l.memory && len(l.chunks) < 8 && !c.claims.taken.Load() {
			l.chunks = append(l.chunks, c)
		}
		gone++
	}
	r.chunks = slices.Delete(r.chunks, 0, gone)
	r.starts = slices.Delete(r.starts, 0, gone)

	c := &chunk{}
	if need := size + headerBytes + endBytes; need > l.memory {
		c.mem = make([]byte, need)
	} else if n := len(l.chunks); n > 0 {
		c = l.chunks[n-1]
		l.chunks = slices.Delete(l.chunks, n-1, n) // else the slot would keep the chunk after it has left the cache
		c.claims.clear()
	} else {
		c.mem = wire.Unzeroed(l.memory)
	}
	limit := min(len(c.mem), int(l.current.size)-l.offset) - endBytes
	c.segment = l.current.number
	c.base = uint32(l.offset)
	c.limit = max(limit, 0) &^ 7
	c.used = 0
	c.queued = 0
	c.pins = 0
	r.chunks = append(r.chunks, c)
	r.starts = append(r.starts, at(c.segment, c.base))
	r.bytes += len(c.mem)
	l.chunk = c
	return c
}
