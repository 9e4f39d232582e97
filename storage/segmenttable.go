package storage

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
)

// recentSegments is the size of the caches that find a segment, or its refTable, without a map lookup. They are meant to hold the segments
// that are being written, delivered and acked.
const recentSegments = 8

// segmentTable holds the segments that have records, including the current one, by number.
type segmentTable struct {
	// committed is the last segment with committed records. All records in earlier segments are committed.
	committed atomic.Uint32
	held      heldSegments

	mu     invariant.RWMutex // guards all and segment.pins; leaf lock
	all    map[uint32]*segment
	recent [recentSegments]atomic.Pointer[segment] // a cache of all that is read without the lock
}

// get returns a segment, or nil if it does not exist or was freed. It takes no lock for a recently used segment.
func (t *segmentTable) get(number uint32) *segment {
	slot := &t.recent[number%recentSegments]
	if s := slot.Load(); s != nil && s.number == number {
		return s
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.all[number]
	if s != nil {
		slot.Store(s) // The lock is held, so s is not being freed.
	}
	return s
}

// lookup is like get, but bypasses the cache.
func (t *segmentTable) lookup(number uint32) *segment {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.all[number]
}

func (t *segmentTable) add(s *segment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all[s.number] = s
}

// setCommitted records the last segment with committed records, and reports whether that has changed.
func (t *segmentTable) setCommitted(number uint32) bool { return t.committed.Swap(number) != number }

// isFinished reports whether all records that the segment will ever have are committed.
func (t *segmentTable) isFinished(number uint32) bool { return number < t.committed.Load() }

// liveBefore returns, in ascending order, the segments before the given one that have references.
func (t *segmentTable) liveBefore(number uint32) (live []uint32) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for n, s := range t.all {
		if n < number && s.live.Load() > 0 {
			live = append(live, n)
		}
	}
	slices.Sort(live)
	return live
}

// removeUnneeded removes and returns the segments that no checkpoint at m, backup or follower needs.
func (t *segmentTable) removeUnneeded(m Mark) (removed []*segment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.recent {
		t.recent[i].Store(nil)
	}
	for n, s := range t.all {
		if n < m.start.segment && !slices.Contains(m.live, n) && s.pins == 0 && !t.held.contain(n) {
			delete(t.all, n)
			removed = append(removed, s)
		}
	}
	return removed
}

// pin keeps the segments with the given numbers from being freed until unpin. It returns those that exist.
func (t *segmentTable) pin(numbers []uint32) (pinned []*segment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range numbers {
		if s := t.all[n]; s != nil {
			s.pins++
			pinned = append(pinned, s)
		}
	}
	return pinned
}

func (t *segmentTable) unpin(pinned []*segment) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range pinned {
		s.pins--
	}
}

// hasReader reports whether a backup or a follower keeps s from being freed.
func (t *segmentTable) hasReader(s *segment) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s.pins > 0 || t.held.contain(s.number)
}

// finished returns the finished segments in ascending order.
func (t *segmentTable) finished() (list []*segment) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for number, s := range t.all {
		if t.isFinished(number) {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *segment) int { return cmp.Compare(a.number, b.number) })
	return list
}

// usage sums up the segments. Only live counts segments that are not finished yet.
type usage struct {
	live         int64    // bytes of records with references
	garbage      int64    // bytes without references, in segments that still have live records
	dead         int64    // bytes of segments without references
	deadSegments int      // the number of those segments
	held         int64    // bytes of segments without references that a follower holds, which do not count as dead
	emptiest     *segment // of the segments with live records, the one with the smallest share of live bytes
}

func (t *segmentTable) usage() (u usage) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	smallest := 0.0
	for number, s := range t.all {
		bytes := s.bytes.Load()
		u.live += bytes
		switch {
		case !t.isFinished(number):
		case s.live.Load() == 0 && t.held.contain(number):
			u.held += s.length()
		case s.live.Load() == 0 && s.pins > 0: // A backup is reading it.
		case s.live.Load() == 0:
			u.dead += s.length()
			u.deadSegments++
		case s.unreadable.Load() == nil:
			u.garbage += max(s.length()-bytes, 0)
			if share := float64(bytes) / float64(s.length()); u.emptiest == nil || share < smallest {
				u.emptiest = s
				smallest = share
			}
		}
	}
	return u
}

// withGarbage returns the finished segments of which at least 1/share is garbage, the emptiest first.
func (t *segmentTable) withGarbage(share int64) (list []*segment) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	bytes := make(map[*segment]int64)
	for number, s := range t.all {
		if n := s.bytes.Load(); t.isFinished(number) && s.length()-n >= s.length()/share {
			bytes[s] = n
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *segment) int {
		return cmp.Or(cmp.Compare(bytes[a], bytes[b]), cmp.Compare(a.number, b.number))
	})
	return list
}

// firstReadError returns the error of the first segment that the compactor could not read, or nil.
func (t *segmentTable) firstReadError() error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	var found error
	first := uint32(0)
	for number, s := range t.all {
		if err := s.unreadable.Load(); err != nil && (found == nil || number < first) {
			found = *err
			first = number
		}
	}
	return found
}

// addStats adds the figures about segments to st. current is the segment that receives new records. The caller holds the state lock, under
// which a segment's size changes.
func (t *segmentTable) addStats(st *Stats, current *segment) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, s := range t.all {
		st.Bytes += s.length()
		st.LiveBytes += s.bytes.Load()
		if s.live.Load() == 0 && s != current {
			st.Dead++
		}
	}
	st.Segments = len(t.all)
}
