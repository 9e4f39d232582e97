package storage

import "slices"

// minSpares is the number of spare segments that are kept even below the watermark, as long as they can be allocated.
const minSpares = 2

// sparePool holds the segment files that have no needed records. The state lock guards it.
type sparePool struct {
	state *logState

	spares     []*segment // preallocated and ready for records, in ascending order of number
	filling    *segment   // the next spare while it is being zero-filled, or nil; no record may be written to it
	shrinking  *segment   // the segment whose file is being truncated to its size, or nil; records may be written to it
	free       []*segment // no longer needed; the preallocator reuses or removes their files
	lastNumber uint32     // the highest segment number so far; a number is never used twice
}

// countLocked returns the number of spares.
func (p *sparePool) countLocked() int { return len(p.spares) }

func (p *sparePool) freeCountLocked() int { return len(p.free) }

// bytesLocked returns the total size of the spare and free files.
func (p *sparePool) bytesLocked() (bytes int64) {
	for _, s := range p.spares {
		bytes += s.length()
	}
	if p.filling != nil {
		bytes += p.filling.length()
	}
	for _, s := range p.free {
		bytes += s.length()
	}
	return bytes
}

func (p *sparePool) hasReusedLocked() bool {
	return slices.ContainsFunc(p.spares, func(s *segment) bool { return s.reused })
}

// firstLocked returns the spare that will be used next. There must be one.
func (p *sparePool) firstLocked() *segment { return p.spares[0] }

// lastLocked returns the spare that will be used last. There must be one.
func (p *sparePool) lastLocked() *segment { return p.spares[len(p.spares)-1] }

// firstCanHoldLocked reports whether the first spare, which must exist, has that size or may grow to it. A truncation that is under way
// would cut off what is added.
func (p *sparePool) firstCanHoldLocked(bytes int64) bool {
	s := p.firstLocked()
	return bytes <= s.size || s != p.shrinking
}

// takeFirstLocked removes and returns the spare that is to be used next, or nil if there is none.
func (p *sparePool) takeFirstLocked() *segment {
	if len(p.spares) == 0 {
		return nil
	}
	s := p.spares[0]
	p.spares = p.spares[1:]
	return s
}

// trimLocked removes and returns all but the first keep spares. The removed spares have the highest numbers, and no end record names them.
func (p *sparePool) trimLocked(keep int) []*segment {
	if len(p.spares) <= keep {
		return nil
	}
	surplus := slices.Clone(p.spares[keep:])
	p.spares = p.spares[:keep:keep]
	return surplus
}

// takeFreeLocked removes and returns a free segment, or nil if there is none.
func (p *sparePool) takeFreeLocked() *segment {
	n := len(p.free)
	if n == 0 {
		return nil
	}
	s := p.free[n-1]
	p.free = p.free[:n-1]
	return s
}

// oldestFreeLocked returns the free segment that takeFreeLocked would return last. There must be one.
func (p *sparePool) oldestFreeLocked() *segment { return p.free[0] }

// trimFreeLocked removes and returns all but the first keep free segments.
func (p *sparePool) trimFreeLocked(keep int) []*segment {
	keep = min(keep, len(p.free))
	surplus := slices.Clone(p.free[keep:])
	p.free = p.free[:keep:keep]
	return surplus
}

// addLocked adds a spare, which must have a higher number than all other spares.
func (p *sparePool) addLocked(s *segment) { p.spares = append(p.spares, s) }

func (p *sparePool) addFreeLocked(list ...*segment) { p.free = append(p.free, list...) }

func (p *sparePool) fillingLocked() *segment     { return p.filling }
func (p *sparePool) setFillingLocked(s *segment) { p.filling = s }

// finishFillingLocked turns the segment that is being zero-filled, if any, into a spare.
func (p *sparePool) finishFillingLocked() {
	if p.filling != nil {
		p.addLocked(p.filling)
		p.filling = nil
	}
}

// newNumberLocked returns a segment number that was never used.
func (p *sparePool) newNumberLocked() uint32 {
	p.lastNumber++
	return p.lastNumber
}

// The remaining methods take the state lock themselves.

func (p *sparePool) count() int {
	p.state.Lock()
	defer p.state.Unlock()
	return len(p.spares)
}

// list returns a copy of the list of spares.
func (p *sparePool) list() []*segment {
	p.state.Lock()
	defer p.state.Unlock()
	return slices.Clone(p.spares)
}

func (p *sparePool) takeFirst() *segment {
	p.state.Lock()
	defer p.state.Unlock()
	return p.takeFirstLocked()
}

// takeAll removes and returns all spare and free segments.
func (p *sparePool) takeAll() []*segment {
	p.state.Lock()
	defer p.state.Unlock()
	return append(p.trimLocked(0), p.trimFreeLocked(0)...)
}

func (p *sparePool) add(s *segment) {
	p.state.Lock()
	defer p.state.Unlock()
	p.addLocked(s)
}

func (p *sparePool) addFree(s *segment) {
	p.state.Lock()
	defer p.state.Unlock()
	p.addFreeLocked(s)
}

// beginShrink lowers the size of the first spare that exceeds bytes, and returns that spare and its former size. It returns nil if there is
// none, or if the log has failed. Otherwise the caller must truncate the file and call endShrink.
func (p *sparePool) beginShrink(bytes int64) (s *segment, former int64) {
	p.state.Lock()
	defer p.state.Unlock()
	i := slices.IndexFunc(p.spares, func(spare *segment) bool { return spare.size > bytes })
	if i < 0 || p.state.failureLocked() != nil {
		return nil, 0
	}
	s = p.spares[i]
	former = s.size
	s.size = bytes
	p.shrinking = s
	return s, former
}

// endShrink records the size that the file has now. A segment that has come into use meanwhile keeps the size in its header.
func (p *sparePool) endShrink(bytes int64) {
	p.state.Lock()
	defer p.state.Unlock()
	if slices.Contains(p.spares, p.shrinking) {
		p.shrinking.size = bytes
	}
	p.shrinking = nil
	p.state.wakeAppendersLocked()
}

// dropOldestFree removes the result of oldestFreeLocked from the pool.
func (p *sparePool) dropOldestFree() {
	p.state.Lock()
	defer p.state.Unlock()
	p.free = slices.Delete(p.free, 0, 1)
}

func (p *sparePool) newNumber() uint32 {
	p.state.Lock()
	defer p.state.Unlock()
	return p.newNumberLocked()
}

// noteNumber records that an earlier process has used a segment number.
func (p *sparePool) noteNumber(number uint32) {
	p.state.Lock()
	defer p.state.Unlock()
	p.lastNumber = max(p.lastNumber, number)
}
