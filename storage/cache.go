package storage

import (
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

const (
	chunkBytes       = 256 << 10      // the usual size of a chunk
	unreadCacheBytes = 2 * chunkBytes // the size of the cache while no recent record is being read
	maxReusedChunks  = 8              // the number of evicted chunks that are kept for reuse
)

// chunk is a block of memory that mirrors part of one segment. Records are encoded into it, written from it and committed from it. They
// are also read from it while it is cached. Its memory is never moved or enlarged.
type chunk struct {
	mem     []byte // limit bytes for records, followed by room for an end record
	segment uint32
	base    uint32 // the offset of mem[0] in the segment

	// Changed by the appender, under the state lock.
	limit  int // bytes available for records
	used   int // bytes taken by records
	queued int // bytes that have been added to a batch
	pins   int // uncommitted batches that contain part of the chunk

	_       [64]byte // Readers change the fields below, so those get their own cache line.
	readers atomic.Int32
	claims  claims
}

// chunkCache holds the newest chunks in order of position, so that recent records are read from memory.
type chunkCache struct {
	_    [64]byte          // The padding at both ends keeps the readers' cache lines apart from the committer's.
	mu   invariant.RWMutex // guards the fields below that are not atomic; leaf lock
	hits atomic.Int64      // reads served since Open

	starts []Position // where each chunk begins, so that a search does not touch the chunk that is being filled
	chunks []*chunk
	bytes  int         // the memory of chunks
	reach  Position    // where a full-size cache would begin; a read before this position could not be served from any cache
	unread int         // bytes of chunks added since the last read within reach; at most maxBytes
	wanted atomic.Bool // there was a read within reach since the last chunk was added; set under the read lock
	unused []*chunk    // evicted chunks, kept for reuse

	// Fixed after Open.
	maxBytes  int // Options.CacheBytes
	size      *segmentSize
	chunkSize int // chunkBytes, or less if segments are small
	_         [64]byte
}

// addChunk returns a new chunk that begins at offset in s and has room for a record of size bytes. It first makes room for that chunk.
// previous is the chunk that was filled last. The caller holds the state lock.
func (cc *chunkCache) addChunk(s *segment, offset, size int, previous *chunk) *chunk {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	cc.reach = cc.reachFrom(s, offset)
	need := size + headerBytes + endBytes
	cc.evictLocked(cc.adaptCapacityLocked()-max(need, cc.chunkSize), previous)

	c := &chunk{}
	if need > cc.chunkSize {
		c.mem = make([]byte, need)
	} else if n := len(cc.unused); n > 0 {
		c = cc.unused[n-1]
		// Delete clears the slot, which would otherwise keep the chunk alive after its eviction.
		cc.unused = slices.Delete(cc.unused, n-1, n)
		c.claims.clear()
	} else {
		c.mem = wire.Unzeroed(cc.chunkSize)
	}
	limit := min(len(c.mem), int(s.size)-offset) - endBytes
	c.segment = s.number
	c.base = uint32(offset)
	c.limit = max(limit, 0) &^ 7
	c.used = 0
	c.queued = 0
	c.pins = 0
	cc.chunks = append(cc.chunks, c)
	cc.starts = append(cc.starts, at(c.segment, c.base))
	cc.bytes += len(c.mem)
	return c
}

// trim evicts what addChunk has had to keep because it was uncommitted. The caller holds the state lock, under which bytes changes.
func (cc *chunkCache) trim(current *chunk) {
	if room := max(cc.maxBytes, unreadCacheBytes); cc.bytes > room {
		cc.mu.Lock()
		defer cc.mu.Unlock()
		cc.evictLocked(room, current)
	}
}

// evictLocked evicts the oldest chunks until the others fit into room. It stops at an uncommitted chunk, and at last.
func (cc *chunkCache) evictLocked(room int, last *chunk) {
	evicted := 0
	for evicted < len(cc.chunks) && cc.bytes > room && cc.chunks[evicted].pins == 0 && cc.chunks[evicted] != last {
		c := cc.chunks[evicted]
		cc.bytes -= len(c.mem)
		if len(c.mem) == cc.chunkSize && len(cc.unused) < maxReusedChunks && !c.claims.taken.Load() {
			cc.unused = append(cc.unused, c)
		}
		evicted++
	}
	cc.chunks = slices.Delete(cc.chunks, 0, evicted)
	cc.starts = slices.Delete(cc.starts, 0, evicted)
}

// adaptCapacityLocked is called for each new chunk, and returns how large the cache may be. The cache shrinks once it has been filled
// without any read of a recent record, as when a program only publishes or its consumers are far behind. That saves memory, and new records
// go into memory that is still in the CPU's cache.
func (cc *chunkCache) adaptCapacityLocked() int {
	if cc.wanted.Swap(false) {
		cc.unread = 0
	}
	if cc.unread >= cc.maxBytes {
		return min(cc.maxBytes, unreadCacheBytes)
	}
	cc.unread += min(cc.chunkSize, cc.maxBytes-cc.unread)
	return cc.maxBytes
}

// reachFrom estimates the position that is maxBytes before offset in s.
func (cc *chunkCache) reachFrom(s *segment, offset int) Position {
	size := cc.size.bytes()
	from := max(int64(s.number)*size+min(int64(offset), size)-int64(max(cc.maxBytes, 0)), 0)
	return at(uint32(from/size), uint32(from%size))
}

// findLocked returns the chunk that contains pos, or nil. The read lock is enough.
func (cc *chunkCache) findLocked(pos Position) *chunk {
	i, found := slices.BinarySearch(cc.starts, pos)
	if !found {
		i--
	}
	if (i >= 0 || pos >= cc.reach) && !cc.wanted.Load() {
		cc.wanted.Store(true)
	}
	if i < 0 {
		return nil
	}
	c := cc.chunks[i]
	if c.segment != pos.segment() || int(pos.offset()-c.base) > len(c.mem)-recordBytes {
		return nil
	}
	return c
}

// read appends the payload of a record to dst, if the record is cached. The record has the given home position and is now at pos.
func (cc *chunkCache) read(pos, home Position, dst []byte) ([]byte, bool) {
	cc.mu.RLock()
	defer cc.mu.RUnlock()
	c := cc.findLocked(pos)
	if c == nil {
		return dst, false
	}
	c.readers.Add(1)
	defer c.readers.Add(-1)
	offset := int(pos.offset() - c.base)
	if len(c.mem) <= chunkBytes && c.claims.claimed(offset) {
		return dst, false // Take has handed the record's memory to its caller.
	}
	payload, ok := payloadIn(c.mem[offset:], c.segment, pos, home)
	if !ok {
		return dst, false // The read from the file will report the error.
	}
	cc.hits.Add(1)
	return append(dst, payload...), true
}

// take hands over the memory of a cached payload; see zerocopy.go. If taken is false, cached reports whether read can copy the record.
func (cc *chunkCache) take(pos Position, accept func(payload []byte) bool) (payload []byte, taken, cached bool) {
	cc.mu.RLock()
	defer cc.mu.RUnlock()
	c := cc.findLocked(pos)
	if c == nil {
		return nil, false, false
	}
	if len(c.mem) > chunkBytes {
		return nil, false, true
	}
	offset := int(pos.offset() - c.base)
	if !c.claims.claim(offset) {
		return nil, false, false
	}
	payload, ok := payloadIn(c.mem[offset:], c.segment, pos, pos)
	if !ok || len(payload) > maxTakeBytes || c.readers.Load() != 0 || !accept(payload) {
		c.claims.unclaim(offset)
		return nil, false, ok
	}
	if !c.claims.taken.Load() {
		c.claims.taken.Store(true)
	}
	cc.hits.Add(1)
	return payload[:len(payload):len(payload)], true, true
}

func (cc *chunkCache) addStats(st *Stats) {
	cc.mu.RLock()
	defer cc.mu.RUnlock()
	st.Cached = int64(cc.bytes)
	st.CacheHits = cc.hits.Load()
}
