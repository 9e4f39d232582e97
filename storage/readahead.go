package storage

import (
	"encoding/binary"
	"math/bits"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// Reading ahead. Records are often read in the order in which they lie in a segment, for example when a deep queue is
// drained. Then many of them are read into memory at once.
//
// A run is a piece of one segment in memory. A record that is in no run is read from the file alone, as if there were no
// runs. The fourth such read in close succession reads a run instead, which begins at its record. A read close behind
// the end of a run loads the next run in its place.
//
// A run is loaded when its first record is wanted. To keep the disk busy until then, the operating system is told what
// will be read next. This doubles the speed for a deep queue that is not in the system's cache any more.
//
// A run may be older than the file, and that does no harm. A record that may be read has references, so its segment
// exists. Segment numbers are never used twice, and each record is written once. If the run was read before the record
// was written, or while the file got another number, the checksum of the record is wrong. The checksum is verified
// whenever a record is served, and then the record is read from the file. Runs of a freed segment are never found,
// since Read does not find the segment; they are replaced once they have been idle for long.
const (
	minAheadWindow     = 8 << 10   // minimum bytes of a run
	maxAheadWindow     = 256 << 10 // maximum bytes of a run; minAheadWindow times a power of two
	initialAheadWindow = 64 << 10  // bytes of the first run in a series, if earlier runs were used
	aheadGap           = 16 << 10  // maximum bytes between two records that count as close
	maxAheadRecord     = 32 << 10  // a larger record is read alone, since a run would gain nothing
	aheadMisses        = 4         // so many reads of the file in close succession load a run
	maxAheadBuffers    = 64        // maximum number of runs
	aheadIdleReads     = 4096      // a run that was not used for so many reads may be replaced
	trackedReads       = 64        // number of earlier reads that are remembered

	osHintBytes = 2 << 20 // bytes behind a run that the operating system is told of at a time
)

const defaultAheadBytes = 4 << 20

// readAheadCache are the runs of one log.
//
// Invariants:
//  1. bytes is the memory of all runs, and at most budget.
//  2. A run that is pinned or being loaded is changed only by the goroutine that loads it.
//  3. from, to and window of a run lie within its memory.
type readAheadCache struct {
	budget int // fixed after Open; 0: no reading ahead

	mu            invariant.Mutex // guards below; leaf lock, not held while reading
	all           [maxAheadBuffers]aheadBuffer
	n             int                    // how many elements of all are used
	lastEnds      [trackedReads]Position // where earlier reads of files ended
	misses        [trackedReads]uint8    // for each trail, the number of reads in close succession
	next          int                    // index of the trail that is replaced next
	reads         uint64                 // counts reads
	bytes         int                    // see invariant 1
	initialWindow int                    // size of the first run in a series; less while runs go unused
	hits          int64                  // reads served from runs
	loads         int64                  // runs loaded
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
	used     uint64 // number of the last read that used it
	claims   claims // the records that were given away
}

// read appends the payload of a record to dst, if the record is in a run or if it is time to load one. The record has
// the given home and is now at pos in s. If read returns false, dst is unchanged. With may it works as Log.Take, and
// dst is nil.
func (ra *readAheadCache) read(s *segment, pos, home Position, size int, dst []byte, accept func([]byte) bool) ([]byte, bool) {
	if ra.budget == 0 || size > maxAheadRecord {
		return dst, false
	}
	ra.mu.Lock()
	ra.reads++
	r, what := ra.find(pos)
	if what == bufferEndsBefore || what == bufferUnrelated {
		r = ra.bufferToLoad(r, pos, size)
	}
	if r == nil || what == bufferBypassed {
		ra.mu.Unlock()
		return dst, false
	}
	if what != bufferContains {
		ra.load(r, s, pos)
	}
	offset := int(pos - r.from)
	if !r.claims.claim(offset) {
		ra.mu.Unlock()
		return dst, false // it was given away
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
		r.to = r.from // reading the file shows whether it is damaged
		return dst, false
	}
	if accept != nil && !taken {
		return dst, false
	}
	r.served++
	ra.hits++
	return dst, true
}

// load fills r, which toLoad has returned, from pos on. It releases mu meanwhile.
func (ra *readAheadCache) load(r *aheadBuffer, s *segment, pos Position) {
	mem := r.mem[:max(0, min(int64(r.window), s.length()-int64(pos.offset())))]
	ra.mu.Unlock()
	if at := int64(pos.offset()); len(mem) >= initialAheadWindow {
		s.hintReadAhead(at, at+int64(len(mem)))
	}
	n, _ := s.file.ReadAt(mem, int64(pos.offset())) // after an error the record is read from the file, which reports it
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

// bufferRelation says how a run relates to a position.
type bufferRelation int

const (
	bufferUnrelated  bufferRelation = iota
	bufferContains                  // it contains the whole record at the position
	bufferEndsBefore                // it ends at the position or close before
	bufferBypassed                  // it begins behind the position, or is being loaded, or the record is large: read the record alone
)

// find returns the run that contains the record at pos, if there is one, else one that is close to it. what says which.
func (ra *readAheadCache) find(pos Position) (best *aheadBuffer, what bufferRelation) {
	for i := range ra.all[:ra.n] {
		r := &ra.all[i]
		if pos-r.from+aheadGap > r.to-r.from+2*aheadGap && !r.loading { // far from both ends
			continue
		}
		if is := r.relationTo(pos); is == bufferContains {
			return r, is
		} else if is > what {
			best = r
			what = is
		}
	}
	return best, what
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

// bufferToLoad returns a run to be loaded from pos on, with memory for it. That is r, if r ends at pos, or a free run if
// enough reads have come in close succession. Nil: the record is read from the file alone.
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

// noteMiss notes a read of the file, and returns how many such reads have come in close succession. Reads that go back a
// little do not count. The count starts again when it is time to load a run.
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

// share returns how much memory each run in use may have: a power of two, at least minAheadWindow.
func (ra *readAheadCache) share() int {
	busy := 1
	for i := range ra.all[:ra.n] {
		if ra.reads-ra.all[i].used < aheadIdleReads {
			busy++
		}
	}
	return 1 << (bits.Len(uint(max(ra.budget/busy, minAheadWindow))) - 1)
}

// claimBuffer returns a run for a new series: the one that has been idle longest, if it was idle long enough, else an unused
// one, or nil. So whatever the order of reads, useless runs are loaded at most maxAheadBuffers times in aheadIdleReads reads.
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

// resize gives r memory for its window, within its share and the budget. A run keeps memory that is larger than its
// window, unless a part of that was given away.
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
