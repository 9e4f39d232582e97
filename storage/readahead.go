package storage

import (
	"encoding/binary"
	"math/bits"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// Read-ahead. Records are often read in the order in which they are stored, for example when a large backlog is drained. The log then reads
// many of them into memory at once.
//
// A read-ahead buffer holds a range of one segment. A record that is in no buffer is read from the file on its own. The fourth such read in
// a row at nearby positions loads a buffer instead, which begins at that record. A read shortly after the end of a buffer reloads that
// buffer from there.
//
// A buffer is loaded only when its first record is requested. To keep the disk busy until then, the kernel is told what will be read next.
// This doubles the throughput for a backlog that is no longer in the page cache.
//
// A buffer may be older than the file, which does no harm. A readable record has references, so its segment exists. Segment numbers are
// never used twice, and each record is written once. If the buffer was loaded before the record was written, or while the file was being
// reused under another number, the record's checksum is wrong. The checksum is verified whenever a record is served, and on a mismatch the
// record is read from the file. Buffers of a freed segment are never found, because Read does not find the segment. They are replaced once
// they have been idle for long enough.
const (
	minAheadWindow     = 8 << 10   // the minimum size of a buffer
	maxAheadWindow     = 256 << 10 // the maximum size of a buffer; minAheadWindow times a power of two
	initialAheadWindow = 64 << 10  // the size of a new buffer, as long as earlier buffers paid off
	aheadGap           = 16 << 10  // two records at most this far apart count as nearby
	maxAheadRecord     = 32 << 10  // a larger record is read on its own, since a buffer would gain nothing
	aheadMisses        = 4         // this many nearby reads from the file load a buffer
	maxAheadBuffers    = 64        // the maximum number of buffers
	aheadIdleReads     = 4096      // a buffer that was not used during this many reads may be replaced
	trackedReads       = 64        // the number of read sequences that are tracked

	osHintBytes = 2 << 20 // the kernel gets one read-ahead hint for this many bytes
)

const defaultAheadBytes = 4 << 20

// readAheadCache holds the read-ahead buffers of a log.
//
// Invariants:
//  1. bytes is the memory of all buffers, and at most budget.
//  2. A buffer that is pinned or being loaded is changed only by the goroutine that loads it.
//  3. from, to and window of a buffer lie within its memory.
type readAheadCache struct {
	budget int // fixed after Open; 0 disables read-ahead

	mu            invariant.Mutex // guards the fields below; leaf lock, not held during I/O
	all           [maxAheadBuffers]aheadBuffer
	n             int                    // how many elements of all are used
	lastEnds      [trackedReads]Position // for each tracked sequence of reads from files, where it ended
	misses        [trackedReads]uint8    // for each tracked sequence, the number of its reads
	next          int                    // the index of the tracked sequence that is replaced next
	reads         uint64                 // counts all reads, and serves as a clock
	bytes         int                    // see invariant 1
	initialWindow int                    // the size of a new buffer; it shrinks while buffers go unused
	hits          int64                  // reads served from buffers
	loads         int64                  // buffers loaded
	loaded        int64                  // bytes loaded
}

// aheadBuffer holds the bytes of one segment between from and to. It is empty if these are equal.
type aheadBuffer struct {
	from, to Position
	loading  bool
	pins     int    // number of records that are being served
	mem      []byte // mem[:to-from] was read; its length is a power of two
	window   int    // how much of mem a load fills; a power of two
	served   int    // number of records served since the load
	used     uint64 // readAheadCache.reads at the last use
	claims   claims // the records whose memory Take has handed out
}

// read appends the payload of a record to dst, if the record is in a buffer or if it is time to load one. The record has the given home
// position and is now at pos in s. If read returns false, dst is unchanged. If accept is not nil, read works like Log.Take, and dst must be
// nil.
func (ra *readAheadCache) read(s *segment, pos, home Position, size int, dst []byte, accept func([]byte) bool) ([]byte, bool) {
	if ra.budget == 0 || size > maxAheadRecord {
		return dst, false
	}
	ra.mu.Lock()
	ra.reads++
	r, relation := ra.find(pos)
	if relation == bufferEndsBefore || relation == bufferUnrelated {
		r = ra.bufferToLoad(r, pos, size)
	}
	if r == nil || relation == bufferBypassed {
		ra.mu.Unlock()
		return dst, false
	}
	if relation != bufferContains {
		ra.load(r, s, pos)
	}
	offset := int(pos - r.from)
	if !r.claims.claim(offset) {
		ra.mu.Unlock()
		return dst, false // Take has handed the record's memory to its caller.
	}
	r.pins++
	r.used = ra.reads
	b := r.mem[offset : r.to-r.from]
	ra.mu.Unlock()
	record, bad := decodeRecord(b, s.number, pos.offset())
	body, ok := record.body(pos, home)
	ok = ok && bad == ""
	taken := ok && accept != nil && accept(body)
	if taken {
		dst = body[:len(body):len(body)]
	} else if ok && accept == nil {
		dst = append(dst, body...)
	}
	ra.mu.Lock()
	defer ra.mu.Unlock()
	r.pins--
	if taken {
		r.claims.taken.Store(true)
	} else {
		r.claims.unclaim(offset)
	}
	if !ok {
		r.to = r.from // This empties the buffer. The read from the file shows whether the record is corrupt.
		return dst, false
	}
	if accept != nil && !taken {
		return dst, false
	}
	r.served++
	ra.hits++
	return dst, true
}

// load fills r, which bufferToLoad has returned, from pos on. It releases mu during the read.
func (ra *readAheadCache) load(r *aheadBuffer, s *segment, pos Position) {
	mem := r.mem[:max(0, min(int64(r.window), s.length()-int64(pos.offset())))]
	ra.mu.Unlock()
	if at := int64(pos.offset()); len(mem) >= initialAheadWindow {
		s.hintReadAhead(at, at+int64(len(mem)))
	}
	n, _ := s.file.ReadAt(mem, int64(pos.offset())) // After an error the record is read on its own, which reports the error.
	ra.mu.Lock()
	ra.loads++
	ra.loaded += int64(n)
	r.loading = false
	r.to = pos + Position(n)
}

// hintReadAhead tells the operating system that s will be read from end on. It does so once for each osHintBytes.
func (s *segment) hintReadAhead(from, end int64) {
	if from >= maxAheadWindow && from/osHintBytes == end/osHintBytes {
		return
	}
	s.file.ReadAhead(end, 2*osHintBytes)
}

// bufferRelation says how a buffer relates to a position.
type bufferRelation int

const (
	bufferUnrelated  bufferRelation = iota
	bufferContains                  // the buffer contains the whole record at the position
	bufferEndsBefore                // the buffer ends at the position or shortly before
	// bufferBypassed means that the record is read on its own: it is large, or a nearby buffer begins after it or is being loaded.
	bufferBypassed
)

// find returns the buffer that contains the record at pos, or else a nearby buffer, together with its relation to pos.
func (ra *readAheadCache) find(pos Position) (best *aheadBuffer, relation bufferRelation) {
	for i := range ra.all[:ra.n] {
		r := &ra.all[i]
		if pos-r.from+aheadGap > r.to-r.from+2*aheadGap && !r.loading { // The buffer is not near pos.
			continue
		}
		if is := r.relationTo(pos); is == bufferContains {
			return r, is
		} else if is > relation {
			best = r
			relation = is
		}
	}
	return best, relation
}

func (r *aheadBuffer) relationTo(pos Position) bufferRelation {
	switch {
	case r.loading && pos+aheadGap >= r.from && pos <= r.from+Position(r.window)+aheadGap:
		return bufferBypassed
	case r.loading || r.from == r.to || pos+aheadGap < r.from || pos > r.to+aheadGap:
		return bufferUnrelated
	case pos < r.from:
		return bufferBypassed
	case pos+recordBytes > r.to:
		return bufferEndsBefore
	}
	length := binary.LittleEndian.Uint32(r.mem[pos-r.from+4:])
	switch {
	case length > maxAheadRecord:
		return bufferBypassed
	case pos+Position(recordSize(int(length))) > r.to:
		return bufferEndsBefore
	}
	return bufferContains
}

// bufferToLoad returns a buffer that is ready to be loaded from pos on. That is r if r is not nil, or a new buffer after enough nearby
// reads. It returns nil if the record should be read on its own.
func (ra *readAheadCache) bufferToLoad(r *aheadBuffer, pos Position, size int) *aheadBuffer {
	switch {
	case r != nil && r.pins > 0:
		return nil
	case r != nil:
		if r.wasUsed() {
			r.window = min(2*r.window, maxAheadWindow)
			ra.initialWindow = min(2*ra.initialWindow, initialAheadWindow)
		} else {
			r.window = max(r.window/2, minAheadWindow)
		}
	case ra.noteMiss(pos, pos+Position(recordSize(size))) < aheadMisses:
		return nil
	default:
		r = ra.claimBuffer()
		if r == nil {
			return nil
		}
		r.window = ra.initialWindow
	}
	ra.resize(r)
	r.claims.clear()
	r.loading = true
	r.served = 0
	r.used = ra.reads
	r.from = pos
	r.to = pos
	return r
}

// noteMiss records a read from the file, and returns how many nearby reads in a row there have been. Reads that go back a little do not
// count. The count restarts when it is time to load a buffer.
func (ra *readAheadCache) noteMiss(pos, end Position) uint8 {
	for i, trail := range ra.lastEnds {
		if pos-trail+aheadGap > 2*aheadGap {
			continue
		}
		if pos < trail {
			return 0
		}
		ra.lastEnds[i] = end
		ra.misses[i]++
		n := ra.misses[i]
		if n >= aheadMisses {
			ra.lastEnds[i] = 0
			ra.misses[i] = 0
		}
		return n
	}
	ra.lastEnds[ra.next] = end
	ra.misses[ra.next] = 1
	ra.next = (ra.next + 1) % trackedReads
	return 1
}

// wasUsed reports whether loading r paid off: whether it served at least one record for each aheadGap bytes.
func (r *aheadBuffer) wasUsed() bool { return Position(r.served)*aheadGap >= r.to-r.from }

// share returns how much memory each active buffer may have: a power of two, at least minAheadWindow.
func (ra *readAheadCache) share() int {
	busy := 1
	for i := range ra.all[:ra.n] {
		if ra.reads-ra.all[i].used < aheadIdleReads {
			busy++
		}
	}
	return 1 << (bits.Len(uint(max(ra.budget/busy, minAheadWindow))) - 1)
}

// claimBuffer returns a buffer for a new sequence of reads. It prefers the buffer that has been idle longest, if that has been idle long
// enough, and otherwise allocates one or returns nil. Whatever the order of reads, at most maxAheadBuffers useless buffers are therefore
// loaded per aheadIdleReads reads.
func (ra *readAheadCache) claimBuffer() *aheadBuffer {
	var idle *aheadBuffer
	for i := range ra.all[:ra.n] {
		r := &ra.all[i]
		if r.pins == 0 && !r.loading && ra.reads-r.used >= aheadIdleReads && (idle == nil || r.used < idle.used) {
			idle = r
		}
	}
	switch {
	case idle != nil:
		if !idle.wasUsed() {
			ra.initialWindow = max(ra.initialWindow/2, minAheadWindow)
		}
	case ra.n < maxAheadBuffers && ra.bytes+minAheadWindow <= ra.budget:
		idle = &ra.all[ra.n]
		idle.mem = make([]byte, minAheadWindow)
		ra.bytes += minAheadWindow
		ra.n++
	}
	return idle
}

// resize gives r memory for its window, within its share and the budget. A buffer keeps memory that is larger than its window, unless Take
// has handed out part of that memory.
func (ra *readAheadCache) resize(r *aheadBuffer) {
	limit := ra.share()
	r.window = min(r.window, limit)
	have := len(r.mem)
	for have <= limit && r.window > have && ra.bytes-have+r.window > ra.budget {
		r.window /= 2
	}
	if r.window > have || have > limit || r.claims.taken.Load() {
		r.mem = wire.Unzeroed(r.window)
		ra.bytes += r.window - have
	}
}

func (ra *readAheadCache) addStats(st *Stats) {
	ra.mu.Lock()
	defer ra.mu.Unlock()
	st.AheadHits = ra.hits
	st.AheadRuns = ra.loads
	st.AheadRead = ra.loaded
	st.Ahead = int64(ra.bytes)
}
