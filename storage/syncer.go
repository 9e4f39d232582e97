package storage

import (
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
)

// syncer is the second stage of the commit pipeline. It fsyncs the batches that need it, and tracks up to where the log is durable. The
// writer and the checkpointer fsync records through it too, so that a failure is seen by all three.
type syncer struct {
	// Fixed after Open.
	dir   *directory
	state *logState
	in    <-chan *batch // sent and closed by the writer
	out   chan<- *batch // received by the committer; closed when run ends

	mu      invariant.Mutex // held during each fsync, because a later fsync of the same file must learn of a failure
	err     error           // the first failed fsync; it matches ErrFailed; guarded by mu
	written atomic.Uint64   // the last sequence number that was written; set by the writer
	fsynced atomic.Uint64   // all records up to this sequence number are durable; changed under mu
	syncs   atomic.Int64    // fsyncs since Open
}

// resume records that all records up to the sequence number last are durable.
func (s *syncer) resume(last uint64) {
	s.written.Store(last)
	s.fsynced.Store(last)
}

// run is the syncer's goroutine. It ends after the writer.
func (s *syncer) run() {
	defer close(s.out)
	var failed error // After the first failed fsync, no batch is reported as durable.
	for b := range s.in {
		if b.err == nil && b.sync && failed == nil && b.lastSegment != nil {
			failed = s.state.fail(s.syncTo(b.lastSegment, b.last))
		}
		if b.err == nil {
			b.err = failed
		}
		s.out <- b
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
	if s.err != nil {
		return s.err
	}
	covered := s.written.Load() // The fsync may miss records that are written while it runs.
	if err := seg.file.Sync(); err != nil {
		s.err = s.state.fail(err)
		return s.err
	}
	if err := s.dir.verifyLock(); err != nil {
		s.err = s.state.fail(err)
		return s.err
	}
	s.syncs.Add(1)
	s.fsynced.Store(covered)
	return nil
}

// syncWritten makes all written records durable. The last of them must be in seg.
func (s *syncer) syncWritten(seg *segment) error { return s.syncTo(seg, s.written.Load()) }

// noteWritten records that all records up to sequence have been written.
func (s *syncer) noteWritten(sequence uint64) { s.written.Store(sequence) }

// lastFsynced returns the sequence number up to which the log is known to be durable.
func (s *syncer) lastFsynced() uint64 { return s.fsynced.Load() }

func (s *syncer) syncCount() int64 { return s.syncs.Load() }
