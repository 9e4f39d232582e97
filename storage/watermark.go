package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
)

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

// watermark checks that enough of the disk stays free: Options.MinFree plus the size of a checkpoint, because without space for the next
// checkpoint the log could not free anything. The check runs whenever a segment is preallocated and, while the disk is below the
// watermark, at each rejection and each retry of Options.Soon.
//
// Below the watermark:
//
//   - Records that add data are rejected, even if spare segments are left. Checkpoints, acks and other programs need the space.
//   - Records that move data (Mover) are accepted, since they later free what they take now. Otherwise the messages that are waiting to be
//     moved would pin all segments.
//   - Segments are still preallocated for such records, but only minSpares are kept, so drained space returns to the file system.
//   - A checkpoint is due as soon as it would free anything.
type watermark struct {
	// Fixed after Open.
	minFree        int64
	size           *segmentSize
	logger         *slog.Logger
	dir            *directory
	state          *logState
	disk           *diskState
	checkpointSize *checkpointSize

	unsupported bool // the file system cannot report its free space
}

func (w *watermark) enabled() bool { return w.minFree > 0 }

func (w *watermark) headroom() int64 {
	free, err := w.dir.freeBytes()
	if err != nil {
		return math.MaxInt64
	}
	return free - w.checkpointSize.next() - max(w.minFree, 0)
}

// check measures the free space and stores the result in diskState. Calls must not overlap.
func (w *watermark) check() {
	if !w.enabled() || w.unsupported {
		return
	}
	dir := w.dir.name()
	free, err := w.dir.freeBytes()
	if err != nil {
		w.unsupported = errors.Is(err, errors.ErrUnsupported)
		w.logger.Info("cannot determine free disk space", "dir", dir, "err", err)
		return // The previous result stays in force.
	}
	w.state.Lock()
	defer w.state.Unlock()
	checkpoint := w.checkpointSize.next()
	var low error
	if free-checkpoint < w.minFree {
		low = &LowDiskError{dir, free, w.minFree, checkpoint}
	}
	wasLow := w.disk.lowLocked() != nil
	w.disk.setWatermarkLocked(low, free-checkpoint-w.size.bytes() < w.minFree)
	switch {
	case low != nil && !wasLow:
		w.logger.Warn("disk below the watermark: new data is rejected", "dir", dir, "free", free, "minimum", w.minFree)
	case low == nil && wasLow:
		w.logger.Info("disk above the watermark again", "dir", dir, "free", free)
	}
}
