package storage

import (
	"log/slog"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/diskhealth/occupy"
	"github.com/boursemq/bourse/internal/invariant"
)

// reserveBytes is the size of the reserve, unless segments are smaller.
const reserveBytes = 4 << 20

// diskReserve manages the file "reserve", which only occupies space. On a full disk the log removes the file to make room for a
// checkpoint, or for the first segment after Open. Without those two, a full disk would stay full. On a copy-on-write file system, half of
// the reserve may be used for records (copyonwrite.go).
//
// Its mutex is held while disk space is allocated for anything but records. Space that is released from the reserve therefore goes to the
// goroutine that released it, and not to a new segment.
type diskReserve struct {
	// Fixed after Open.
	size   int64
	logger *slog.Logger
	dir    *directory
	disk   *diskState

	present atomic.Bool // the file exists

	invariant.Mutex
	complete bool // the file is known to have its full size; guarded by the mutex
}

func (r *diskReserve) fullSize() int64 { return r.size }

// exists reports whether the file exists, with any size.
func (r *diskReserve) exists() bool { return r.present.Load() }

// setExists records whether Open found the file.
func (r *diskReserve) setExists(exists bool) { r.present.Store(exists) }

// restoreLocked creates the file if it is missing or too short. It fails only if there is no space or file descriptor for it.
func (r *diskReserve) restoreLocked() error {
	if r.exists() && r.isCompleteLocked() {
		r.disk.clearNoBlocks()
		return nil
	}
	err := r.createLocked(r.size)
	if isFull(err) {
		return err
	}
	if err != nil {
		r.logger.Warn("cannot allocate the reserve file", "dir", r.dir.name(), "err", err)
	}
	r.disk.clearNoBlocks()
	return nil
}

// createLocked creates the file with the given size, and replaces a shorter one.
func (r *diskReserve) createLocked(size int64) error {
	if err := r.dir.replaceFile(r.dir.join(reserveName), func(f File) error { return occupy.File(f, size) }); err != nil {
		return err
	}
	r.complete = size >= r.size
	r.present.Store(true)
	return nil
}

// release removes the file to free its space. It returns false if that freed nothing.
func (r *diskReserve) release() bool {
	if !r.present.CompareAndSwap(true, false) {
		return false
	}
	return r.dir.Remove(r.dir.join(reserveName)) == nil
}

// halveLocked frees half of the reserve. It returns false unless the file had its full size.
func (r *diskReserve) halveLocked() bool {
	if !r.exists() || !r.isCompleteLocked() {
		return false
	}
	f, err := r.dir.Open(r.dir.join(reserveName))
	if err != nil {
		return false
	}
	defer f.Close()
	r.complete = false
	return f.Truncate(r.size/2) == nil
}

// isCompleteLocked reports whether the file, which must exist, has its full size. An earlier process may have halved it.
func (r *diskReserve) isCompleteLocked() bool {
	if r.complete {
		return true
	}
	f, err := r.dir.Open(r.dir.join(reserveName))
	if err != nil {
		return true // The size is unknown for now, and the next call checks again.
	}
	defer f.Close()
	size, err := f.Size()
	r.complete = err == nil && size >= r.size
	return r.complete
}
