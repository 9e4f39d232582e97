package storage

import (
	"sync"
	"sync/atomic"
)

// checksPerSegment sets how often the reclaimer measures the log: after each quarter of a segment that was written or became garbage.
const checksPerSegment = 4

// reclaimer decides when disk space is reclaimed. It wakes the compactor when there is too much garbage, asks the owner for a checkpoint
// when that would free enough segments, and frees those segments afterwards. It has no goroutine of its own.
//
// A busy log tolerates more garbage than an idle one, because it would otherwise write checkpoints too often, and because most of its
// garbage is in segments that soon empty by themselves. The compactor detects when the log has become idle.
type reclaimer struct {
	// Fixed after Open.
	size           *segmentSize
	wantedSpares   int // Options.Spare
	dir            *directory
	state          *logState
	disk           *diskState
	spares         *sparePool
	segments       *segmentTable
	refs           *refCounts
	appender       *appender
	checkpointSize *checkpointSize
	preallocate    signal
	compact        signal
	unpinned       signal // received by Log.Scrub

	lastUsage usage // the last measurement of afterBatch; owned by the committer's goroutine

	// dueMu guards the writes of due. Otherwise a result for a busy log could replace a later one for the idle log, and nothing would ask
	// for that checkpoint again. It is taken before refCounts.mu.
	dueMu sync.Mutex

	due          atomic.Int64 // the segments that a checkpoint would free, or 0 if they do not justify one
	busy         atomic.Bool  // much was written or became garbage since the log was last found idle
	idleCause    atomic.Int32 // why busy was last cleared
	probes       atomic.Int64 // the compactor's idleness probes since busy was last set
	appended     atomic.Bool  // a record was appended since the compactor was last asked to probe
	measurements atomic.Int64 // calls of measure, for tests
}

// These are the values of reclaimer.idleCause.
const (
	idleByQuiet     int32 = iota // nothing was appended for a while
	idleByLightLoad              // records are appended, but few
	idleByRequest                // Log.Reclaim was called
)

// measure returns the usage of the segments, and whether the disk has no space for another segment.
func (r *reclaimer) measure() (u usage, full bool) {
	r.measurements.Add(1)
	r.state.Lock()
	full = r.disk.exhaustedLocked()
	scarce := r.disk.scarceLocked()
	r.state.Unlock()
	u = r.segments.usage()
	if r.segments.held.releaseIfCostly(u.held, scarce) {
		u = r.segments.usage()
	}
	return u, full
}

// noteAppend records that a batch with the owner's records is being committed.
func (r *reclaimer) noteAppend() { r.appended.Store(true) }

// afterBatch checks whether a checkpoint or compaction is due. The committer calls it after each batch. bytes is the size of the batch,
// segmentsChanged means that the log has reached a new segment or has moved records, and idle means that no other record is pending.
func (r *reclaimer) afterBatch(bytes int, segmentsChanged, idle bool) {
	threshold := r.size.bytes() / checksPerSegment
	churn, due := r.refs.addChurn(int64(bytes), threshold, segmentsChanged)
	if churn >= threshold {
		r.probes.Store(0)
		r.busy.Store(true)
	}
	if !due && (!idle || !r.appended.Load() || r.staysWithinLimits(churn)) {
		return
	}
	u, _ := r.measure()
	r.lastUsage = u
	if u.garbage > r.toleratedGarbage(u, r.busy.Load()) {
		r.compact.send()
	}
	r.requestCheckpointIfDue(u)
	if idle && r.hasIdleWork(u) && r.appended.CompareAndSwap(true, false) {
		r.compact.send()
	}
}

// staysWithinLimits reports whether an idle log has nothing to reclaim even if churn bytes have become garbage since the last measurement.
// A log with a single caller is idle after each batch, and measuring it each time would visit all its segments.
func (r *reclaimer) staysWithinLimits(churn int64) bool {
	u := r.lastUsage
	u.garbage += churn
	u.live -= churn
	return u.live > 0 && u.garbage <= r.toleratedGarbage(u, false) && r.worthFreeing(u, false) == 0 && r.due.Load() == 0
}

// hasIdleWork reports whether the log counts as busy, and will have something to reclaim once it is idle.
func (r *reclaimer) hasIdleWork(u usage) bool {
	return r.busy.Load() && (u.garbage > r.toleratedGarbage(u, false) || r.worthFreeing(u, false) > 0)
}

// toleratedGarbage returns how many bytes of garbage are left uncompacted.
func (r *reclaimer) toleratedGarbage(u usage, busy bool) int64 {
	if busy {
		return u.live/2 + 4*r.size.bytes()
	}
	return u.live/2 + r.size.bytes()/2
}

// worthFreeing returns how many segments a checkpoint would free, or 0 if they do not justify one.
func (r *reclaimer) worthFreeing(u usage, busy bool) int64 {
	// The estimate of the checkpoint's size assumes as many bytes per reference as the last checkpoint had.
	limit := int64(float64(r.checkpointSize.last())*min(r.refs.growthSinceCheckpoint(), 1)) + r.size.bytes()/2
	if busy {
		limit = max(limit, r.size.bytes()*int64(max(4, r.wantedSpares/4)))
	}
	if u.dead < limit {
		return 0
	}
	return int64(u.deadSegments)
}

// requestCheckpointIfDue updates the result of Log.Reclaimable, and pokes the owner if a checkpoint has just become due.
func (r *reclaimer) requestCheckpointIfDue(u usage) {
	if r.updateDue(u) {
		r.appender.poke()
	}
}

// updateDue reports whether a checkpoint has just become due.
func (r *reclaimer) updateDue(u usage) bool {
	r.dueMu.Lock()
	defer r.dueMu.Unlock()
	n := r.worthFreeing(u, r.busy.Load())
	before := r.due.Swap(n)
	return before == 0 && n > 0
}

// awaitsCheckpoint reports whether so many dead segments are waiting for a checkpoint that compaction should pause.
func (r *reclaimer) awaitsCheckpoint(u usage) bool {
	return u.dead > 4*r.size.bytes()+r.checkpointSize.last()
}

// victim returns the segment to compact next. It returns nil if there is too little garbage, or if compaction should wait for a checkpoint.
//
// full means that the disk has no space for another segment. The copies must then use the space that is kept for acks and nacks, since
// compaction may be the only way to free anything.
func (r *reclaimer) victim() (s *segment, full bool) {
	u, full := r.measure()
	switch {
	case u.emptiest == nil:
		return nil, full
	case full && (u.deadSegments > 0 || u.emptiest.bytes.Load() > r.size.of(u.emptiest)/8):
		return nil, full
	case full:
		return u.emptiest, full
	case r.awaitsCheckpoint(u):
		return nil, full
	case u.garbage <= r.toleratedGarbage(u, r.busy.Load()) || u.emptiest.bytes.Load() > u.emptiest.length()/4*3:
		return nil, full
	}
	return u.emptiest, full
}

func (r *reclaimer) isBusy() bool { return r.busy.Load() }

// hasLightLoad reports whether the log counts as idle although records were still being appended.
func (r *reclaimer) hasLightLoad() bool { return !r.isBusy() && r.idleCause.Load() == idleByLightLoad }

// wasAsked reports whether Log.Reclaim was called, and the log has not become busy since.
func (r *reclaimer) wasAsked() bool { return !r.isBusy() && r.idleCause.Load() == idleByRequest }

// countProbes counts n idleness probes, and returns the number of probes since the log was last found busy.
func (r *reclaimer) countProbes(n int64) int64 { return r.probes.Add(n) }

// markIdle applies the limits of an idle log, and asks for a checkpoint if one is due under them. It reports whether there is garbage to
// compact.
func (r *reclaimer) markIdle(cause int32) bool {
	if r.isBusy() { // Otherwise Log.Reclaim came first, and its request stays in force.
		r.idleCause.Store(cause)
	}
	r.busy.Store(false)
	u, _ := r.measure()
	r.requestCheckpointIfDue(u)
	return u.garbage > r.toleratedGarbage(u, false)
}

// afterUnpin checks whether a checkpoint is due now that a backup has released its segments.
func (r *reclaimer) afterUnpin() {
	r.unpinned.send()
	r.refs.noteSegmentEmptied()
	u, _ := r.measure()
	r.requestCheckpointIfDue(u)
}

// afterCheckpoint frees the segments that precede m and had no references at m. The checkpoint at m must be durable.
func (r *reclaimer) afterCheckpoint(m Mark) {
	r.state.Lock()
	r.spares.addFreeLocked(r.segments.removeUnneeded(m)...)
	if r.spares.freeCountLocked() > 0 {
		r.disk.clearFullLocked() // The preallocator can now make a segment, so appends wait for it.
	}
	r.preallocate.send()
	r.compact.send() // The compactor may have paused for this checkpoint.
	r.state.Unlock()

	// More segments may have lost their references while the checkpoint was written.
	u, _ := r.measure()
	r.updateDue(u)
}

// reclaimable implements Log.Reclaimable.
func (r *reclaimer) reclaimable() int {
	if n := r.due.Load(); n > 0 {
		return int(n)
	}
	r.state.Lock()
	left := r.spares.countLocked() + r.spares.freeCountLocked()
	scarce := r.disk.scarceLocked()
	r.state.Unlock()
	if !scarce && 2*left >= r.wantedSpares {
		return 0
	}
	u, _ := r.measure()
	if !scarce && u.deadSegments < left {
		return 0 // The checkpoint of a large backlog is expensive, so it must free at least as many segments as are left.
	}
	return u.deadSegments
}

// reclaimNow implements Log.Reclaim.
func (r *reclaimer) reclaimNow() {
	r.idleCause.Store(idleByRequest)
	r.busy.Store(false)
	u, full := r.measure()
	if u.deadSegments > 0 {
		r.dueMu.Lock()
		r.due.Store(int64(u.deadSegments))
		r.dueMu.Unlock()
		r.appender.poke()
	}
	if u.garbage > r.toleratedGarbage(u, false) || full {
		r.compact.send()
	}
	// An attempt to allocate a segment that cannot fit would briefly take the last free blocks from other writers.
	if free, err := r.dir.freeBytes(); !full || err != nil || free >= r.size.bytes() {
		r.preallocate.send()
	}
}
