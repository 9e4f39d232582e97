package storage

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
)

// logState is the life cycle of a log: opened, replaying, running, closing, and possibly failed.
//
// Its mutex is the state lock. The state lock also guards appender, diskState and sparePool, because Append consults all four and takes
// only one lock. The methods of those types that end in Locked need the state lock.
type logState struct {
	dir    string // fixed after Open, like logger
	logger *slog.Logger

	shrunk atomic.Bool // Shrink has finished, so Close removes the files that hold no records

	invariant.Mutex
	work       sync.Cond // wakes the writer: there are records or BeforeWrite callbacks, or the log has failed or is closing
	room       sync.Cond // wakes blocked appends: a batch was committed, a spare is ready, or the log has failed or is closing
	broadcasts uint64    // counts the broadcasts of room, so that a goroutine that released the lock can tell whether it missed one
	replayed   bool      // Replay was called
	running    bool      // Replay has succeeded
	closing    bool      // Close was called
	failed     error     // the first I/O failure, which is permanent; it matches ErrFailed
}

func (s *logState) init(dir string, logger *slog.Logger) {
	s.dir = dir
	s.logger = logger
	s.work.L = &s.Mutex
	s.room.L = &s.Mutex
}

// beginReplay returns an error unless this is the first call of Replay and the log is still open.
func (s *logState) beginReplay() error {
	s.Lock()
	defer s.Unlock()
	switch {
	case s.closing:
		return ErrClosed
	case s.replayed:
		return errOrder
	}
	s.replayed = true
	return nil
}

// startLocked opens the log for appends.
func (s *logState) startLocked() { s.running = true }

// beginClose rejects further appends and wakes all waiting goroutines. first is false if Close was called before. running reports whether
// the log's goroutines were started.
func (s *logState) beginClose() (first, running bool) {
	s.Lock()
	defer s.Unlock()
	if s.closing {
		return false, s.running
	}
	s.closing = true
	s.wakeAppendersLocked()
	s.wakeWriterLocked()
	return true, s.running
}

func (s *logState) runningLocked() bool  { return s.running }
func (s *logState) closingLocked() bool  { return s.closing }
func (s *logState) failureLocked() error { return s.failed }

func (s *logState) isRunning() bool {
	s.Lock()
	defer s.Unlock()
	return s.running
}

// failure returns the error with which the log has failed, or nil.
func (s *logState) failure() error {
	s.Lock()
	defer s.Unlock()
	return s.failed
}

// checkOpenLocked returns an error if the log is closing, has failed or has not been replayed.
func (s *logState) checkOpenLocked() error {
	switch {
	case s.closing:
		return ErrClosed
	case s.failed != nil:
		return s.failed
	case !s.running:
		return errOrder
	}
	return nil
}

// failLocked fails the log permanently. It returns the first failure, which may have an earlier cause.
func (s *logState) failLocked(cause error) error {
	if s.failed == nil {
		s.failed = fmt.Errorf("%w: %w", ErrFailed, cause)
		s.logger.Error("the log failed and accepts no more writes", "dir", s.dir, "err", cause)
	}
	s.wakeAppendersLocked()
	s.wakeWriterLocked()
	return s.failed
}

// fail is like failLocked, but takes the lock. If cause is nil, it does nothing and returns nil.
func (s *logState) fail(cause error) error {
	if cause == nil {
		return nil
	}
	s.Lock()
	defer s.Unlock()
	return s.failLocked(cause)
}

func (s *logState) markShrunk()     { s.shrunk.Store(true) }
func (s *logState) wasShrunk() bool { return s.shrunk.Load() }

func (s *logState) wakeWriterLocked() { s.work.Signal() }

// awaitWorkLocked blocks the writer until wakeWriterLocked is called. It releases the lock while it waits.
func (s *logState) awaitWorkLocked() { s.work.Wait() }

func (s *logState) wakeAppendersLocked() {
	s.broadcasts++
	s.room.Broadcast()
}

// awaitRoomLocked blocks an append until wakeAppendersLocked is called. It releases the lock while it waits.
func (s *logState) awaitRoomLocked() { s.room.Wait() }
