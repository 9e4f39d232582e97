package storage

import (
	"cmp"
	"slices"
)

// Shrinking a log on request. The compactor leaves some garbage alone so as not to slow down other work (compact.go).
// Shrink copies these records too, once, and the next Close removes the prepared files.

// shrinkShare: a segment is copied if at least an eighth of it is garbage. With less, the copies would take more than
// seven bytes for each that they free, and the size classes may be wrong by about as much.
const shrinkShare = 8

// squeeze asks the compactor to evacuate segments.
type squeeze struct {
	list []*segment    // the segments; the compactor removes those that are done
	err  error         // why it stopped early; nil if that was for a checkpoint
	done chan struct{} // closed when list and err are set
}

// Shrink compacts the directory to about its minimum size, by copying the live records out of every segment that is at least one-eighth
// garbage. It calls checkpoint whenever enough segments are ready to be freed, and once at the end; checkpoint must call Mark and then
// WriteCheckpoint. The next Close also removes the preallocated files. Other methods may be called concurrently.
//
// Shrink blocks until it has finished, and the log stays consistent after an error. It returns ErrDiskFull if there is no space for the
// copies, ErrClosed, ErrFailed, or the error of checkpoint. It skips segments that contain a corrupt record, and then returns a
// *CorruptError for the first such record.
func (l *Log) Shrink(checkpoint func() error) error {
	l.mu.Lock()
	running := l.running
	l.mu.Unlock()
	if !running {
		return errOrder
	}
	q := squeeze{list: l.wasteful()}
	for {
		moved := l.counts.moved.Load()
		q.err = nil
		q.done = make(chan struct{})
		select {
		case l.squeezes <- &q:
			<-q.done
		case <-l.quit:
			return ErrClosed
		}
		if q.err != nil && (!isFull(q.err) || l.counts.moved.Load() == moved) {
			return q.err
		}
		if err := checkpoint(); err != nil {
			return err
		}
		if len(q.list) == 0 {
			l.trim.Store(true)
			return l.damage()
		}
	}
}

// wasteful returns the segments that are worth copying, the emptiest first.
func (l *Log) wasteful() (list []*segment) {
	l.segMu.RLock()
	defer l.segMu.RUnlock()
	bytes := make(map[*segment]int64)
	for number, s := range l.segments {
		if n := s.bytes.Load(); number < l.settled.Load() && s.length()-n >= s.length()/shrinkShare {
			bytes[s] = n
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *segment) int {
		return cmp.Or(cmp.Compare(bytes[a], bytes[b]), cmp.Compare(a.number, b.number))
	})
	return list
}

// squeeze evacuates segments until none is left or a checkpoint is due. It runs on the goroutine of the compactor.
func (l *Log) squeeze(q *squeeze) {
	defer close(q.done)
	for ; len(q.list) > 0; q.list = q.list[1:] {
		if u, _ := l.survey(); u.dead > l.enough() {
			return
		}
		s := q.list[0]
		if s.live.Load() == 0 || s.unreadable.Load() != nil || l.segment(s.number) != s {
			continue
		}
		q.err = l.evacuate(s, true)
		if q.err != nil {
			return
		}
	}
}

// damage returns why a segment cannot be compacted, for the first such segment, or nil.
func (l *Log) damage() error {
	l.segMu.RLock()
	defer l.segMu.RUnlock()
	var found error
	least := uint32(0)
	for number, s := range l.segments {
		if err := s.unreadable.Load(); err != nil && (found == nil || number < least) {
			found = *err
			least = number
		}
	}
	return found
}

// giveBack removes the prepared files. Close calls it when all goroutines have ended.
func (l *Log) giveBack() {
	l.mu.Lock()
	list := slices.Concat(l.spares, l.free)
	l.spares = nil
	l.free = nil
	l.mu.Unlock()
	l.removeSegments(list...)
	l.useReserve()
}
