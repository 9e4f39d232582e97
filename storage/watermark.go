package storage

import (
	"errors"
	"fmt"
)

// The watermark: how much of the disk the log leaves free. It adds the size of the last checkpoint to Options.MinFree,
// since without space for the next checkpoint the log could not free anything. The free space is checked whenever a
// segment is prepared, so once for each segment of log, and, while it is too low, at each refusal. There is no timer.
// While the free space is too low:
//
//   - Records that add data are refused, even if prepared segments are left. Checkpoints, acks and other programs on
//     this disk need the space.
//   - Records that move data (Mover) are accepted, since they free later what they take now. Otherwise the messages that
//     wait to be moved would keep all segments in use.
//   - Segments are still prepared for such records, but only minSpares are kept. So drained space goes back to the disk.
//   - A checkpoint is due as soon as it frees anything.

// LowDiskError says that the file system of a log has less free space than Options.MinFree plus the size of a
// checkpoint. It matches ErrDiskFull.
type LowDiskError struct {
	Dir        string
	Free       int64 // bytes
	MinFree    int64
	Checkpoint int64 // room needed for the next checkpoint: the size of the last one, or the estimate from Foresee
}

func (e *LowDiskError) Error() string {
	return fmt.Sprintf("%s has %d bytes free, but needs a minimum of %d plus %d for a checkpoint",
		e.Dir, e.Free, e.MinFree, e.Checkpoint)
}

// Unwrap returns ErrDiskFull.
func (e *LowDiskError) Unwrap() error { return ErrDiskFull }

// Mover is a Payload that may move data rather than add it, such as a message that goes from one queue to another. Such a record is
// accepted below the watermark (Options.MinFree), but not on a full disk.
type Mover interface {
	Payload
	// Moves reports whether the record only moves data.
	Moves() bool
}

func moves(p Payload) bool {
	m, ok := p.(Mover)
	return ok && m.Moves()
}

// minSpares is how many segments are kept prepared, as long as they can be made, even below the watermark.
const minSpares = 2

// scarceLocked reports whether the log is to give back the space that it can do without.
func (l *Log) scarceLocked() bool { return l.low != nil || l.dry.cause != nil }

// Foresee adds bytes, which may be negative, to the estimated minimum size of the next checkpoint. The watermark leaves room for this
// estimate if it exceeds the size of the last checkpoint. Use it for state that grows about as fast as the log.
func (l *Log) Foresee(bytes int64) { l.foreseen.Add(bytes) }

// Scarce reports whether the disk is full or below the watermark. The owner should then keep its remaining records, such as acks, small.
func (l *Log) Scarce() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.scarceLocked() || l.full != nil
}

// watch checks the free space and sets low and tight. Replay calls it before it starts the preparer, and then only the
// preparer does.
func (l *Log) watch() {
	if l.opts.MinFree <= 0 || l.blind {
		return
	}
	free, err := l.fs.Free(l.dir)
	if err != nil {
		l.blind = errors.Is(err, errors.ErrUnsupported)
		l.opts.Logger.Info("cannot determine free disk space", "dir", l.dir, "err", err)
		return // low stays what it is
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	weight := max(l.checkpointBytes.Load(), l.foreseen.Load())
	l.tight = free-weight-int64(l.opts.SegmentBytes) < l.opts.MinFree
	was := l.low != nil
	l.low = nil
	if free-weight < l.opts.MinFree {
		l.low = &LowDiskError{l.dir, free, l.opts.MinFree, weight}
	}
	switch {
	case l.low != nil && !was:
		l.opts.Logger.Warn("disk below the watermark: new data is rejected", "dir", l.dir, "free", free, "minimum", l.opts.MinFree)
	case l.low == nil && was:
		l.opts.Logger.Info("disk above the watermark again", "dir", l.dir, "free", free)
	}
}

// spareLocked returns how many prepared segments to keep. want is the number without regard to the watermark.
func (l *Log) spareLocked(want int) int {
	if l.scarceLocked() || l.tight && len(l.free) == 0 {
		return minSpares
	}
	return want
}

// surplusLocked removes and returns the prepared segments that are too many below the watermark. They have the highest
// numbers, and no record names them.
func (l *Log) surplusLocked() (list []*segment) {
	if l.scarceLocked() && len(l.spares) > minSpares {
		list = append(list, l.spares[minSpares:]...)
		l.spares = l.spares[:minSpares:minSpares]
	}
	return list
}
