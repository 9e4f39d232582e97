package storage

import (
	"sync/atomic"
)

// syncer fsyncs the batches that need it, beside the writer and the committer, and tracks up to where the log is durable. The writer and
// the checkpointer fsync records through it too, so that a failure is seen by all three. Fsyncs never overlap.
type syncer struct {
	// Fixed after Open.
	dir   *directory
	state *logState
	ended signal // a request is durable or has failed; received by the committer

	requests groupCommit
	follower atomic.Pointer[follower] // nil unless the log is being copied

	mu      fsyncMutex            // held during each fsync, because a later fsync of the same file must learn of a failure
	err     atomic.Pointer[error] // the first failed fsync; it matches ErrFailed; changed under mu
	written atomic.Uint64         // the last sequence number that was written; set by the writer
	fsynced atomic.Uint64         // all records up to this sequence number are durable; changed under mu
	syncs   atomic.Int64          // fsyncs since Open
}

// resume records that all records up to the sequence number last are durable.
func (s *syncer) resume(last uint64) {
	s.written.Store(last)
	s.fsynced.Store(last)
}

// run is the syncer's goroutine. It ends after the writer.
func (s *syncer) run() {
	for {
		r, ok := s.requests.next()
		if !ok {
			return
		}
		timed := r.sequence > s.fsynced.Load()
		if s.syncTo(r.segment, r.sequence) == nil { // The committer gets the error from progress.
			s.requests.finished(r, timed, s.fsynced.Load())
		}
		s.ended.send()
	}
}

// syncTo makes all records up to sequence durable. The last of them must be in seg.
//
// A failure is permanent and fails the log. The kernel reports a failed fsync only once per open file, so a second fsync could succeed
// although data was lost. Later callers therefore get the first error, and do not fsync again.
func (s *syncer) syncTo(seg *segment, sequence uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sequence <= s.fsynced.Load() {
		return nil
	}
	if failed := s.err.Load(); failed != nil {
		return *failed
	}
	covered := s.written.Load() // The fsync may miss records that are written while it runs.
	if err := seg.file.Sync(); err != nil {
		return s.failLocked(err)
	}
	if err := s.dir.verifyLock(); err != nil {
		return s.failLocked(err)
	}
	s.syncs.Add(1)
	s.fsynced.Store(covered)
	return nil
}

func (s *syncer) failLocked(cause error) error {
	err := s.state.fail(cause)
	s.err.Store(&err)
	return err
}

// progress returns the sequence number up to which the log is durable. With an error, no later record will ever be.
func (s *syncer) progress() (fsynced uint64, err error) {
	if failed := s.err.Load(); failed != nil { // This comes first, because fsynced no longer changes after a failure.
		err = *failed
	}
	if f := s.follower.Load(); f != nil {
		return f.durable(s.fsynced.Load()), err
	}
	return s.fsynced.Load(), err
}

// syncWritten makes all written records durable. The last of them must be in seg.
func (s *syncer) syncWritten(seg *segment) error { return s.syncTo(seg, s.written.Load()) }

// noteWritten records that all records up to sequence have been written.
func (s *syncer) noteWritten(sequence uint64) { s.written.Store(sequence) }

// lastFsynced returns the sequence number up to which the log is known to be durable.
func (s *syncer) lastFsynced() uint64 { return s.fsynced.Load() }

func (s *syncer) syncCount() int64 { return s.syncs.Load() }
