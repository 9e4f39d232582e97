package storage

import "log/slog"

// diskState records whether the disk is short of space, and therefore which records are rejected. The state lock guards it. There are three
// kinds of shortage:
//
//   - low: less than Options.MinFree is free (watermark.go).
//   - full: no segment could be preallocated (preallocator.go).
//   - noBlocks: even a write to preallocated space failed (copyonwrite.go).
type diskState struct {
	dir    string // fixed after Open, like logger and state
	logger *slog.Logger
	state  *logState

	low          error // a *LowDiskError while the disk is below the watermark, otherwise nil
	nearlyLow    bool  // one more segment would take the disk below the watermark
	full         error // why the last preallocation failed; it matches ErrDiskFull, and is nil once a segment may fit again
	failures     int64 // counts the preallocations that have failed
	noBlocks     error // why a write failed; it matches ErrDiskFull, and is nil once the reserve has its full size again
	writerWaits  bool  // the writer is waiting for space
	writerWakeup bool  // the waiting writer should retry its write
}

// rejectionLocked returns the error for a record that does not fit on the full disk, or nil. adds means that the record adds lasting data,
// and spares is the number of spare segments.
func (d *diskState) rejectionLocked(adds bool, spares int) error {
	switch {
	case d.noBlocks != nil && (adds || d.writerWaits):
		return d.noBlocks
	case adds && spares <= 1:
		return d.full
	}
	return nil
}

func (d *diskState) lowLocked() error      { return d.low }
func (d *diskState) nearlyLowLocked() bool { return d.nearlyLow }
func (d *diskState) fullLocked() error     { return d.full }
func (d *diskState) failuresLocked() int64 { return d.failures }
func (d *diskState) noBlocksLocked() bool  { return d.noBlocks != nil }

// exhaustedLocked reports whether the disk has no space for another segment. The watermark does not count.
func (d *diskState) exhaustedLocked() bool { return d.full != nil || d.noBlocks != nil }

// mustReleaseLocked reports whether the log should remove the files that it can do without.
func (d *diskState) mustReleaseLocked() bool { return d.low != nil || d.noBlocks != nil }

// scarceLocked reports whether there is a shortage of any kind.
func (d *diskState) scarceLocked() bool { return d.low != nil || d.exhaustedLocked() }

// lacksBytesLocked is scarceLocked without a shortage of file descriptors, which deleting data does not cure.
func (d *diskState) lacksBytesLocked() bool {
	return d.low != nil || lacksBytes(d.full) || lacksBytes(d.noBlocks)
}

// setWatermarkLocked stores the result of a watermark check.
func (d *diskState) setWatermarkLocked(low error, nearlyLow bool) {
	d.low = low
	d.nearlyLow = nearlyLow
}

// setFullLocked records that a segment could not be allocated.
func (d *diskState) setFullLocked(cause error) {
	if d.full == nil {
		d.logger.Warn("disk full: cannot allocate a segment", "dir", d.dir, "err", cause)
	}
	d.full = asFull(cause)
	d.failures++
}

// setFull is like setFullLocked, but takes the lock.
func (d *diskState) setFull(cause error) {
	d.state.Lock()
	defer d.state.Unlock()
	d.setFullLocked(cause)
}

// clearFullLocked makes appends wait for the next segment again, instead of being rejected.
func (d *diskState) clearFullLocked() { d.full = nil }

// setNoBlocks records that a write failed for lack of space. Records that add data are rejected until clearNoBlocks.
func (d *diskState) setNoBlocks(cause error) {
	d.state.Lock()
	defer d.state.Unlock()
	if d.noBlocks == nil {
		d.logger.Warn("disk full: a write to preallocated space failed", "dir", d.dir, "err", cause)
		d.noBlocks = asFull(cause)
	}
}

// clearNoBlocks accepts records that add data again, unless the writer is still waiting. It is called when the reserve has its full size.
func (d *diskState) clearNoBlocks() {
	d.state.Lock()
	defer d.state.Unlock()
	if d.noBlocks != nil && !d.writerWaits {
		d.noBlocks = nil
		d.logger.Info("disk space is available again: writes resume", "dir", d.dir)
	}
}

// beginWriterWaitLocked records that the writer waits for space. All records are rejected until endWriterWait.
func (d *diskState) beginWriterWaitLocked() { d.writerWaits = true }

func (d *diskState) writerWaitsLocked() bool { return d.writerWaits }

func (d *diskState) endWriterWait() {
	d.state.Lock()
	defer d.state.Unlock()
	d.writerWaits = false
}

// retryWrite makes the writer retry if it is waiting for space.
func (d *diskState) retryWrite() {
	d.state.Lock()
	defer d.state.Unlock()
	d.writerWakeup = d.writerWaits
	d.state.wakeWriterLocked()
}

// takeRetryLocked reports whether retryWrite has asked for a retry, and clears that request.
func (d *diskState) takeRetryLocked() bool {
	retry := d.writerWakeup
	d.writerWakeup = false
	return retry
}
