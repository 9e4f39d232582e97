package storage

import (
	"errors"
	"log/slog"
	"sync/atomic"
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
//
// The preallocator works in small steps: it creates, reuses or removes one file, or zero-fills or truncates a part of one. Steps that the
// log does not need soon are paced; see mayPause.
type preallocator struct {
	// Fixed after Open.
	size         *segmentSize
	wantedSpares int // Options.Spare
	logger       *slog.Logger
	dir          *directory
	state        *logState
	disk         *diskState
	spares       *sparePool
	reserve      *diskReserve
	reclaimer    *reclaimer
	gauge        *spaceGauge
	appender     *appender
	background   *background
	pacer        pacer
	wakeup       signal
	soon         func(again func()) // Options.Soon; may be nil

	discards chan chan struct{} // sent by discardFree, received by run, never closed; unbuffered

	retryScheduled atomic.Bool
	noReuse        atomic.Bool // Log.Scrub is running, so each spare gets a new file

	// Owned by the preallocator's goroutine.
	watermark watermark
	filler    zeroFiller
	wasFilled bool   // the pool has had wantedSpares spares at some time
	removing  bool   // the last call of removeSurplus may have left surplus files
	sequence  uint64 // the log's last sequence number at the end of the last step
	inUse     bool   // records were appended between the ends of the last two steps
}

// wake makes the preallocator check what is missing. It never blocks.
func (p *preallocator) wake() { p.wakeup.send() }

// checkWatermark checks the free space once. It may be called only before run.
func (p *preallocator) checkWatermark() { p.watermark.check() }

// run is the preallocator's goroutine. After a failure for lack of space, it retries when a segment is freed, when an Append is rejected,
// and after scheduleRetry.
func (p *preallocator) run() {
	defer p.finish()
	for {
		select {
		case <-p.background.stopped():
			return
		case done := <-p.discards:
			p.removeFree(done)
		case <-p.wakeup:
		}
		for p.pacedStep() {
			select {
			case <-p.background.stopped():
				return
			case done := <-p.discards:
				p.removeFree(done)
			default:
			}
		}
		p.scheduleRetry()
	}
}

// discardFree returns when the preallocator's goroutine has removed all free files.
func (p *preallocator) discardFree() error {
	done := make(chan struct{})
	select {
	case p.discards <- done:
		<-done
		return nil
	case <-p.background.stopped():
		return ErrClosed
	}
}

func (p *preallocator) removeFree(done chan<- struct{}) {
	defer close(done)
	p.gauge.beginChange()
	defer p.gauge.endChange()
	p.state.Lock()
	free := p.spares.trimFreeLocked(0)
	p.state.Unlock()
	p.dir.removeSegments(free...)
}

// scheduleRetry polls during a shortage, because nothing reports that another program has freed space or descriptors. Rejections are not
// enough: a service that reports a full disk may get no more requests.
func (p *preallocator) scheduleRetry() {
	p.state.Lock()
	needed := p.disk.scarceLocked() && p.state.failureLocked() == nil
	p.state.Unlock()
	if !needed || p.soon == nil || p.retryScheduled.Swap(true) {
		return
	}
	p.soon(func() {
		p.retryScheduled.Store(false)
		p.wake()
	})
}

// pacedStep is step, followed by a pause if the next step can wait. Each rotation ends the pause, so the pool never shrinks unnoticed.
func (p *preallocator) pacedStep() (again bool) {
	took := p.pacer.measure(func() { again = p.step() })
	sequence := p.appender.lastSequence()
	p.inUse = sequence != p.sequence
	p.sequence = sequence
	if again && p.mayPause() {
		p.pacer.pause(took, p.wakeup)
	}
	return again
}

// mayPause reports whether records are being appended, and neither spares nor disk space are short.
func (p *preallocator) mayPause() bool {
	p.state.Lock()
	defer p.state.Unlock()
	return p.inUse && !p.fewSparesLocked() && !p.disk.scarceLocked()
}

// burstSpares is the number of spares up to which the pool is filled without pauses. With segments of the default size, that is enough for
// all the records that Append accepts at once.
const burstSpares = minSpares + maxPendingBytes/DefaultSegmentBytes

func (p *preallocator) fewSparesLocked() bool {
	return p.spares.countLocked() < min(burstSpares, p.wantedSpares)
}

// spaceIsWantedLocked reports whether surplus files must be removed at once, whatever that costs a confirm.
func (p *preallocator) spaceIsWantedLocked() bool {
	return p.disk.scarceLocked() || p.disk.nearlyLowLocked() || p.reclaimer.wasAsked()
}

// finish completes the work that Close has interrupted, as far as it would otherwise waste space.
func (p *preallocator) finish() {
	var surplus []*segment
	p.state.Lock()
	p.spares.finishFillingLocked()
	if p.removing && p.state.failureLocked() == nil {
		surplus = p.takeSurplusLocked(p.keptFreeLocked())
	}
	p.state.Unlock()
	p.dir.removeSegments(surplus...)
}

// step works on the next spare if one is missing, and otherwise on surplus files. It reports whether it should be called again.
func (p *preallocator) step() bool {
	p.gauge.beginChange()
	defer p.gauge.endChange()
	p.watermark.check()
	p.shrinkIfDrained()
	if p.shrinkSpare() {
		return true
	}
	p.state.Lock()
	if p.state.failureLocked() != nil {
		p.state.Unlock()
		return false
	}
	if s := p.spares.fillingLocked(); s != nil {
		if p.mayFillLocked() && !p.filler.isOver(s) {
			p.state.Unlock()
			return p.zeroFill(s)
		}
		p.spares.finishFillingLocked()
		p.state.wakeAppendersLocked()
	}
	if p.disk.writerWaitsLocked() {
		surplus := p.takeSurplusLocked(0)
		p.state.Unlock()
		p.dir.removeSegments(surplus...)
		p.disk.retryWrite()
		return false
	}
	if p.spares.countLocked() >= p.targetLocked() {
		p.state.Unlock()
		again := p.removeSurplus()
		p.reserve.Lock()
		_ = p.reserve.restoreLocked() // After an error, a later step retries.
		p.reserve.Unlock()
		return again
	}
	number := p.spares.newNumberLocked()
	old := p.spares.takeFreeLocked()
	p.state.Unlock()
	if old != nil && p.noReuse.Load() {
		p.dir.removeSegments(old)
		old = nil
	}
	return p.addSpare(number, old)
}

// shrinkIfDrained returns to small segments if the disk is below the watermark although the log is nearly empty. Logs that share a disk may
// all have counted on the same room when they grew, and their spares would then block them for good.
func (p *preallocator) shrinkIfDrained() {
	if p.size.bytes() == p.size.first {
		return
	}
	p.state.Lock()
	defer p.state.Unlock()
	if p.disk.lowLocked() == nil || p.spares.freeCountLocked() > 0 {
		return
	}
	u := p.reclaimer.segments.usage()
	if u.deadSegments == 0 { // Releasing those and the free files may be enough.
		p.size.shrinkFor(u.live + p.watermark.checkpointSize.next())
	}
}

// shrinkSpare truncates a spare from before the log returned to small segments, and reports whether that has freed any space.
//
// The spare stays in the pool, since acks may have no other. Its size is lowered first, so they use only the part that remains. No fsync is
// needed, because recovery accepts a file that is longer than its header states.
func (p *preallocator) shrinkSpare() (freed bool) {
	size := p.size.bytes()
	s, former := p.spares.beginShrink(size)
	if s == nil {
		return false
	}
	freed = s.file.Truncate(size) == nil
	if !freed {
		if length, err := s.file.Size(); err == nil && length == former { // A truncation that fails may still have taken effect.
			size = former
		}
	}
	p.spares.endShrink(size)
	return freed
}

// mayFillLocked reports whether there is time to zero-fill the next spare. While few spares are left, the steps would not be paced, so they
// are taken only in an idle log.
func (p *preallocator) mayFillLocked() bool {
	needed := p.spares.countLocked() < minSpares || p.inUse && p.fewSparesLocked()
	return !needed && !p.disk.scarceLocked()
}

// zeroFill takes one step of zero-filling s. It reports whether step should be called again.
func (p *preallocator) zeroFill(s *segment) bool {
	err := p.filler.step(s)
	if err == nil {
		return true
	}
	p.dir.removeSegments(s)
	p.state.Lock()
	defer p.state.Unlock()
	p.spares.setFillingLocked(nil)
	defer p.state.wakeAppendersLocked()
	return p.handleErrorLocked(err, nil, nil)
}

// keptFreeFiles is the number of free files that a busy log keeps for reuse in addition to the spares.
const keptFreeFiles = 3

// keptFreeLocked returns how many free files should be kept now. A checkpoint frees several segments at once, but the log needs them one by
// one. Keeping some files saves removing them and then creating new ones.
func (p *preallocator) keptFreeLocked() int {
	switch {
	case p.disk.mustReleaseLocked():
		return 0
	case p.wantedSpares > minSpares, p.reclaimer.isBusy():
		return max(keptFreeFiles, p.wantedSpares)
	case p.reclaimer.hasLightLoad():
		return 1 // Such a log frees one segment at a time, so it never has to remove or create a file.
	}
	return 0
}

// removeSurplus takes one step towards removing the surplus files, or removes them all if their space is wanted. It reports whether step
// should be called again.
func (p *preallocator) removeSurplus() bool {
	p.state.Lock()
	keep := p.keptFreeLocked()
	p.removing = p.spares.freeCountLocked() > keep && !p.spaceIsWantedLocked()
	if !p.removing {
		surplus := p.takeSurplusLocked(keep)
		p.state.Unlock()
		p.dir.removeSegments(surplus...)
		return len(surplus) > 0 && p.watermark.enabled() // The free space has changed, so the watermark must be checked again.
	}
	s := p.spares.oldestFreeLocked()
	p.state.Unlock()
	if !shorten(s) {
		p.spares.dropOldestFree()
		p.dir.removeSegments(s)
	}
	return true
}

// removeStepBytes is how much of a surplus file is released in one step. On a file system that discards freed blocks, removing a whole
// segment occupies the disk for tens of milliseconds, and every fsync waits for that.
const removeStepBytes = 1 << 20

// shorten truncates the file of the free segment s by one step. It returns false if the file should be removed instead. A shortened file
// can still be reused, and a late reader gets an error and looks the record up again.
func shorten(s *segment) bool {
	rest := s.length() - removeStepBytes
	if rest < removeStepBytes/2 || s.file.Truncate(rest) != nil {
		return false
	}
	s.truncated.Add(removeStepBytes)
	s.grown = true // The new size is not durable.
	return true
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
	if p.size.bytes() < p.size.full {
		u, _ := p.reclaimer.measure()
		p.size.growFor(max(u.live, p.filler.writer.bytesWritten()), p.watermark.headroom())
	}
	s, err := p.allocate(number, old)
	fill := old == nil && err == nil && p.filler.begin()
	p.state.Lock()
	defer p.state.Unlock()
	defer p.state.wakeAppendersLocked()
	switch {
	case err != nil:
		return p.handleErrorLocked(err, s, old)
	case s == nil: // The old file could not be reused and was removed.
		return true
	}
	if p.disk.fullLocked() != nil {
		p.logger.Info("disk space is available again", "dir", p.dir.name())
	}
	p.disk.clearFullLocked()
	if fill && p.mayFillLocked() {
		p.spares.setFillingLocked(s)
	} else {
		p.spares.addLocked(s)
	}
	return true
}

// handleErrorLocked records that no spare could be made. s and old are the result and the argument of allocate. It reports whether step
// should be called again.
func (p *preallocator) handleErrorLocked(err error, s, old *segment) bool {
	switch {
	case !isFull(err):
		_ = p.state.failLocked(err)
		return false
	case old == nil && p.spares.freeCountLocked() > 0: // A file was freed meanwhile.
		return true
	case s != nil:
		p.spares.addFreeLocked(s)
	}
	p.disk.setFullLocked(err)
	return false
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
	var reserveErr error
	if hasSpare {
		reserveErr = p.reserve.restoreLocked()
	}
	switch {
	case isOutOfDescriptors(reserveErr): // Freeing space would not help.
		return old, reserveErr
	case reserveErr != nil && old == nil:
		p.splitLastSpare()
		return nil, errNoReserve
	case reserveErr != nil:
		p.dir.removeSegments(old)
		return nil, nil
	case old != nil:
		s, err = p.reuse(number, old)
	default:
		s, err = p.dir.createSegment(number, p.size.bytes())
		if isFull(err) && !hasSpare && p.size.bytes() > p.size.first {
			s, err = p.dir.createSegment(number, p.size.first) // A log that has just grown frees only small files, and acks need a spare.
		}
	}
	if err == nil && s != nil && wasFull && !hasSpare && !p.reserve.exists() && lacksBytes(p.reserve.restoreLocked()) {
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
	size := p.size.bytes()
	if old.size == p.size.first && size > p.size.first && p.watermark.headroom() < size {
		size = p.size.first // The file has no room to grow, and another program could take its space if it were removed.
	}
	if old.length() == p.size.full {
		size = p.size.full // If the log has shrunk, the next step truncates the file, which is safer than to replace it on a full disk.
	}
	if !restoreSize(old, size) {
		p.dir.removeSegments(old)
		return nil, nil
	}
	// A late reader may still use old. It gets an error from the closed file, and looks the record up again.
	old.file.Close()
	s := &segment{number: old.number, file: p.dir.segmentFile(old.number), size: size, reused: true}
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

// restoreSize durably grows the file of the free segment s to a size. It reports whether the file has exactly that size now.
func restoreSize(s *segment, want int64) bool {
	have := s.length()
	if have > want || have == want && !s.grown {
		return have == want
	}
	return s.file.Allocate(want) == nil && s.file.Sync() == nil
}

// releaseAll removes the spare and free files and the reserve. Close calls it after Shrink, when all goroutines have ended.
func (p *preallocator) releaseAll() {
	p.dir.removeSegments(p.spares.takeAll()...)
	p.reserve.release()
}
