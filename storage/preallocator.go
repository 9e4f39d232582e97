package storage

import (
	"errors"
	"log/slog"
)

// preallocator keeps spare segments ready, so that Append seldom waits for one. It also maintains the reserve and checks the watermark.
//
// A segment goes through these states:
//
//	spare → current → finished → free → spare again, or removed
//
// A segment becomes free when all of it precedes the mark of a durable checkpoint and it had no references at that mark. Then neither
// recovery nor a reader needs it. To reuse the file, the preallocator renames it to a number that was never used. Nothing has to be erased:
// the header and the records contain the old number, so they are invalid under the new name. If a power cut undoes the rename, the
// checkpoint still shows that the segment with the old name is free.
type preallocator struct {
	// Fixed after Open.
	segmentBytes int64
	wantedSpares int // Options.Spare
	logger       *slog.Logger
	dir          *directory
	state        *logState
	disk         *diskState
	spares       *sparePool
	reserve      *diskReserve
	syncer       *syncer
	writer       *writer
	reclaimer    *reclaimer
	gauge        *spaceGauge
	background   *background
	wakeup       signal

	// Owned by the preallocator's goroutine.
	watermark   watermark
	wasFilled   bool  // the pool has had wantedSpares spares at some time
	lastSyncs   int64 // the number of fsyncs at the last call of batchesAreLarge
	lastWritten int64 // the bytes written at that call
}

// wake makes the preallocator check what is missing. It never blocks.
func (p *preallocator) wake() { p.wakeup.send() }

// checkWatermark checks the free space once. It may be called only before run.
func (p *preallocator) checkWatermark() { p.watermark.check() }

// run is the preallocator's goroutine. It has no timer: after a failure for lack of space, it retries when a segment is freed or an Append
// is rejected.
func (p *preallocator) run() {
	for {
		select {
		case <-p.background.stopped():
			return
		case <-p.wakeup:
		}
		for p.step() {
			if p.background.isStopped() {
				return
			}
		}
	}
}

// keptFreeFiles is the number of free files that are kept for reuse in addition to the spares, or Options.Spare if that is larger. An idle
// log keeps none, unless Options.Spare is above the minimum.
const keptFreeFiles = 3

// step adds one spare if one is missing, and otherwise removes surplus files. It reports whether it should be called again.
func (p *preallocator) step() bool {
	p.gauge.beginChange()
	defer p.gauge.endChange()
	p.watermark.check()
	p.state.Lock()
	if p.state.failureLocked() != nil {
		p.state.Unlock()
		return false
	}
	if p.disk.writerWaitsLocked() {
		surplus := p.takeSurplusLocked(0)
		p.state.Unlock()
		p.dir.removeSegments(surplus...)
		p.disk.retryWrite()
		return false
	}
	if p.spares.countLocked() >= p.targetLocked() {
		// A checkpoint frees several segments at once, but the log needs them one by one. Keeping some files saves removing them and then
		// zero-filling new ones.
		keep := max(keptFreeFiles, p.wantedSpares)
		if p.disk.mustReleaseLocked() || p.wantedSpares <= minSpares && !p.reclaimer.isBusy() {
			keep = 0
		}
		surplus := p.takeSurplusLocked(keep)
		p.state.Unlock()
		p.dir.removeSegments(surplus...)
		p.reserve.Lock()
		p.reserve.restoreLocked()
		p.reserve.Unlock()
		return len(surplus) > 0 && p.watermark.enabled() // The free space has changed, so the watermark must be checked again.
	}
	number := p.spares.newNumberLocked()
	old := p.spares.takeFreeLocked()
	p.state.Unlock()
	return p.addSpare(number, old)
}

// targetLocked returns how many spares there should be now.
func (p *preallocator) targetLocked() int {
	p.wasFilled = p.wasFilled || p.spares.countLocked() >= p.wantedSpares
	needsNewFile := p.spares.freeCountLocked() == 0
	switch {
	case p.disk.mustReleaseLocked(), needsNewFile && p.disk.nearlyLowLocked():
		return minSpares
	case needsNewFile && p.wasFilled:
		// The next checkpoint will free files for reuse. Creating new files until then would only slow the log down, so that waits until
		// half of the spares are used up.
		return max(p.wantedSpares/2, minSpares)
	}
	return p.wantedSpares
}

// takeSurplusLocked takes the files that should be removed out of the pool: all but keepFree of the free files and, if space is short, all
// but minSpares of the spares.
func (p *preallocator) takeSurplusLocked(keepFree int) []*segment {
	surplus := p.spares.trimFreeLocked(keepFree)
	if p.disk.mustReleaseLocked() {
		surplus = append(surplus, p.spares.trimLocked(minSpares)...)
	}
	return surplus
}

// addSpare adds a spare with the given number to the pool, reusing the file of old if that is not nil. It reports whether step should be
// called again.
func (p *preallocator) addSpare(number uint32, old *segment) bool {
	s, err := p.allocate(number, old)
	p.state.Lock()
	defer p.state.Unlock()
	defer p.state.wakeAppendersLocked()
	switch {
	case err == nil && s == nil: // The old file could not be reused and was removed.
		return true
	case err == nil:
		if p.disk.fullLocked() != nil {
			p.logger.Info("disk space is available again", "dir", p.dir.name())
		}
		p.disk.clearFullLocked()
		p.spares.addLocked(s)
		return true
	case isFull(err) && old == nil && p.spares.freeCountLocked() > 0: // A file was freed meanwhile.
		return true
	case isFull(err):
		if s != nil {
			p.spares.addFreeLocked(s)
		}
		p.disk.setFullLocked(err)
		return false
	default:
		_ = p.state.failLocked(err)
		return false
	}
}

// errNoReserve means that a new segment would take the space that the reserve needs.
var errNoReserve = fullError{errors.New("no space for the reserve file")}

// allocate makes a segment with the given number, and divides scarce space between that segment and the reserve. It reuses the file of old
// if that is not nil; reuse describes the results for that case.
func (p *preallocator) allocate(number uint32, old *segment) (s *segment, err error) {
	p.reserve.Lock()
	defer p.reserve.Unlock()
	p.state.Lock()
	hasSpare, wasFull := p.spares.countLocked() > 0, p.disk.fullLocked() != nil
	p.state.Unlock()
	// While a spare is left, acks and nacks can continue. The reserve then comes first, because only a checkpoint releases what they free.
	reserveMissing := hasSpare && !p.reserve.restoreLocked()
	switch {
	case reserveMissing && old == nil:
		p.splitLastSpare()
		return nil, errNoReserve
	case reserveMissing:
		p.dir.removeSegments(old)
		return nil, nil
	case old != nil:
		s, err = p.reuse(number, old)
	case p.batchesAreLarge():
		s, err = p.dir.createSegment(number, p.segmentBytes, nil)
	default:
		s, err = p.dir.createSegment(number, p.segmentBytes, p.hasTime)
	}
	if err == nil && s != nil && wasFull && !hasSpare && !p.reserve.exists() && !p.reserve.restoreLocked() {
		p.createSmallReserve(p.halve(s))
	}
	return s, err
}

// splitLastSpare makes a reserve out of part of the last spare, if there is no reserve. The caller holds the reserve's lock.
func (p *preallocator) splitLastSpare() {
	freed := int64(0)
	p.state.Lock()
	if p.spares.countLocked() > 0 && !p.reserve.exists() {
		freed = p.halve(p.spares.lastLocked())
	}
	p.state.Unlock()
	p.createSmallReserve(freed)
}

// minHalvedBytes is the smallest segment that is halved, so that both halves are large enough to be useful.
const minHalvedBytes = 2 << 10

// halve truncates the unused segment s by up to half, and returns the bytes freed for a reserve. It is for a disk that has no space for
// both a segment and the reserve. Acks could otherwise fill the whole segment and leave no space for the checkpoint that releases what they
// have freed. The disk would then stay full although the log is drained.
func (p *preallocator) halve(s *segment) int64 {
	part := min(p.reserve.fullSize(), s.size/2) &^ (chunkAlign - 1)
	if s.size < minHalvedBytes || s.file.Truncate(s.size-part) != nil {
		return 0
	}
	s.size -= part
	return part
}

// createSmallReserve creates a reserve from the bytes that halve has freed. The caller holds the reserve's lock.
func (p *preallocator) createSmallReserve(bytes int64) {
	if bytes > 0 {
		_ = p.reserve.createLocked(bytes) // After an error, a later step retries.
	}
}

// reuse turns the free segment old into a spare with the given number. If the file cannot be given the right size or be renamed, reuse
// removes it and returns nil, nil. That happens on Windows, for example, while a virus scanner has the file open.
//
// With an error for which isFull is true it also returns the segment, whose file can be reused later.
func (p *preallocator) reuse(number uint32, old *segment) (*segment, error) {
	if !p.restoreSize(old) {
		p.dir.removeSegments(old)
		return nil, nil
	}
	// A late reader may still use old. It gets an error from the closed file, and looks the record up again.
	old.file.Close()
	s := &segment{number: old.number, file: p.dir.segmentFile(old.number), size: p.segmentBytes}
	err := p.dir.Rename(p.dir.segmentPath(s.number), p.dir.segmentPath(number))
	if err != nil && !isFull(err) {
		p.dir.removeSegments(s)
		return nil, nil
	}
	if err == nil {
		s.file = p.dir.segmentFile(number)
		s.number = number
		err = p.dir.sync()
	}
	if err == nil {
		err = s.file.pinSpare()
	}
	if err != nil && !isFull(err) {
		return nil, err
	}
	return s, err
}

// restoreSize durably grows the file of the free segment s to the segment size. It reports whether the file has exactly that size now.
func (p *preallocator) restoreSize(s *segment) bool {
	have, want := s.length(), p.segmentBytes
	if have > want || have == want && !s.grown {
		return have == want
	}
	return s.file.Allocate(want) == nil && s.file.Sync() == nil
}

// largeBatchBytes is the average size of an fsync from which zero-filling no longer pays off.
const largeBatchBytes = 128 << 10

// batchesAreLarge reports whether the fsyncs since the last call covered much data on average. Zero-filling a segment shortens the fsync,
// which is most of the cost of a small batch. With large batches it would only write everything twice.
func (p *preallocator) batchesAreLarge() bool {
	syncs, written := p.syncer.syncCount(), p.writer.bytesWritten()
	n, bytes := syncs-p.lastSyncs, written-p.lastWritten
	p.lastSyncs = syncs
	p.lastWritten = written
	return n > 0 && bytes/n >= largeBatchBytes
}

// hasTime reports whether zero-filling may continue: the next spare is not needed yet, and the log is not closing.
func (p *preallocator) hasTime() bool {
	return !p.background.isStopped() && p.spares.count() >= minSpares
}

// releaseAll removes the spare and free files and the reserve. Close calls it after Shrink, when all goroutines have ended.
func (p *preallocator) releaseAll() {
	p.dir.removeSegments(p.spares.takeAll()...)
	p.reserve.release()
}
