package storage

import (
	"errors"
	"time"
)

const (
	// maxFlushBytes is the size from which a batch gains more from the pipeline, which writes one piece while the next is copied.
	maxFlushBytes = 64 << 10
	// markerDelay is how long a log must be idle after a Flush to get a durability marker. Any record that comes sooner does as well.
	markerDelay = 20 * time.Millisecond
)

var errFlushAborted = errors.New("a panic has interrupted a commit")

// flusher does the work of the writer, the syncer and the committer on the goroutine that calls Flush. It takes a batch only while all
// three are idle, and the writer takes none meanwhile. So whoever has the batch owns the fields of the writer and the committer.
type flusher struct {
	// Fixed after Open.
	clock     systemClock
	state     *logState
	appender  *appender
	writer    *writer
	syncer    *syncer
	committer *committer

	stopMarker func() bool // nil before the first flush; guarded by the state lock
}

func (f *flusher) flush() {
	b, err := f.take()
	if b == nil {
		return
	}
	defer f.giveBack()
	aborted := errFlushAborted
	defer func() { _ = f.state.fail(aborted) }() // The caller may recover, and no later record must follow a batch that is half done.
	f.writer.process(b, err)
	if b.err == nil && b.needsFsync() {
		_ = f.syncer.syncTo(b.lastSegment, b.last) // The committer gets the error from progress.
	}
	f.committer.process(b)
	aborted = nil
}

// take is nextBatch for a caller. It returns nil if it leaves the records to the writer.
func (f *flusher) take() (*batch, error) {
	f.state.Lock()
	defer f.state.Unlock()
	a := f.appender
	if len(a.open.pieces) == 0 {
		return nil, nil
	}
	idle := a.writerIdle && a.taken == 0 && !a.flushing && f.committer.idle.Load()
	early := a.open.sync && !a.open.syncFirst // Its fsync is to run beside the committer.
	if !idle || early || a.open.bytes >= maxFlushBytes || len(a.callbacks) > 0 || f.state.closingLocked() {
		f.state.wakeWriterLocked()
		return nil, nil
	}
	a.flushing = true
	return a.takeLocked(), f.state.failureLocked()
}

// giveBack lets the writer go on with whatever has arrived meanwhile, and postpones the durability marker.
func (f *flusher) giveBack() {
	f.state.Lock()
	defer f.state.Unlock()
	f.appender.flushing = false
	if f.appender.hasWorkLocked() {
		f.state.wakeWriterLocked()
	}
	if f.stopMarker != nil {
		f.stopMarker()
	}
	f.stopMarker = f.clock.AfterFunc(markerDelay, func() { f.appender.settle() }) // That does nothing in a log that is closed or busy.
}
