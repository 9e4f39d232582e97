package storage

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"
)

// Preparing and reusing segment files.
//
// A segment goes through these states:
//
//	prepared → current → sealed → free → prepared, or removed
//
// A segment becomes free when all of it lies below the mark of a durable checkpoint and it had no references at that
// mark. Then neither recovery nor a reader needs it. To reuse the file, the log renames it to a number that was never
// used. Nothing has to be erased: its header and records contain the old number, so they are invalid under the new name.
// If a power cut undoes the rename, the checkpoint still says that the segment with the old name is free.

// reserveBytes is the size of the file "reserve". The log removes it when the disk is full and it needs the space for a
// checkpoint or for the first segment after an Open. Without these two a full disk would stay full. Half of it is for
// records where writing over prepared blocks takes new ones (copyonwrite.go).
const reserveBytes = 4 << 20

// minLastResortBytes is the smallest segment in which Open continues on a full disk.
const minLastResortBytes = 64 << 10

func (l *Log) reserveSize() int64 { return int64(min(l.opts.SegmentBytes, reserveBytes)) }

// wakePreparer makes the preparer check what is missing. It never blocks.
func (l *Log) wakePreparer() { wake(l.kick) }

// wake signals a channel of capacity 1, unless a signal is pending.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// quitting reports whether Close has told the preparer and the compactor to stop.
func (l *Log) quitting() bool {
	select {
	case <-l.quit:
		return true
	default:
		return false
	}
}

// prepare is the preparer. Close stops it through quit and waits for it. It has no timer: after a failure for want of
// space it tries again when a segment is freed or an Append is refused.
func (l *Log) prepare() {
	defer l.prep.Done()
	for {
		select {
		case <-l.quit:
			return
		case <-l.kick:
		}
		for l.prepareOne() {
			if l.quitting() {
				return
			}
		}
	}
}

// keptFreeFiles is how many unused files are kept for reuse besides the spares. If Options.Spare is larger, that many are
// kept. An idle log keeps none, unless Options.Spare is above the minimum.
const keptFreeFiles = 3

// prepareOne prepares one segment if one is missing. It reports whether it should be called again.
func (l *Log) prepareOne() bool {
	l.gauge.still.Lock()
	defer l.gauge.still.Unlock()
	l.watch()
	l.mu.Lock()
	if l.failed != nil {
		l.mu.Unlock()
		return false
	}
	if l.dry.waits {
		surplus := append(l.free, l.surplusLocked()...)
		l.free = nil
		l.mu.Unlock()
		l.removeSegments(surplus...)
		l.writeAgain()
		return false
	}
	// Once there have been enough spares, new files are made only when less than half of them are left. The next
	// checkpoint will free files, and until then making new ones would only slow the log down.
	l.ample = l.ample || len(l.spares) >= l.opts.Spare
	want := l.opts.Spare
	if l.ample && len(l.free) == 0 {
		want = max(want/2, 2)
	}
	want = l.spareLocked(want)
	if len(l.spares) >= want {
		// Checkpoints free several segments at once, and the log needs them one by one. So some files are kept. Otherwise
		// the preparer would keep removing files and filling new ones with zeros.
		keep := min(len(l.free), max(keptFreeFiles, l.opts.Spare))
		if l.scarceLocked() || l.opts.Spare <= minSpares && !l.busy.Load() {
			keep = 0
		}
		surplus := append(slices.Clone(l.free[keep:]), l.surplusLocked()...)
		l.free = l.free[:keep:keep]
		l.mu.Unlock()
		l.removeSegments(surplus...)
		l.blocks.Lock()
		l.prepareReserve()
		l.blocks.Unlock()
		return len(surplus) > 0 && l.opts.MinFree > 0 // the free space has changed
	}
	l.number++
	number := l.number
	var old *segment
	if n := len(l.free); n > 0 {
		old = l.free[n-1]
		l.free = l.free[:n-1]
	}
	l.mu.Unlock()

	s, err := l.prepareSegment(number, old)
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.room.Broadcast()
	switch {
	case err == nil && s == nil: // the old file could not be reused and was removed
		return true
	case err == nil:
		if l.full != nil {
			l.opts.Logger.Info("disk space is available again", "dir", l.dir)
		}
		l.full = nil
		l.spares = append(l.spares, s)
		return true
	case isFull(err) && old == nil && len(l.free) > 0: // a file was freed meanwhile
		return true
	case isFull(err):
		if s != nil {
			l.free = append(l.free, s)
		}
		if l.full == nil {
			l.opts.Logger.Warn("disk full: cannot allocate a segment", "dir", l.dir, "err", err)
		}
		l.full = asFull(err)
		return false
	default:
		l.failLocked(err)
		return false
	}
}

// lengthen gives the file of s, which is free, the size of a segment if it is shorter, and makes that durable. It
// returns false if the file does not have that size afterwards.
func (l *Log) lengthen(s *segment) bool {
	have, want := s.length(), int64(l.opts.SegmentBytes)
	if have > want || have == want && !s.grown {
		return have == want
	}
	return s.file.Allocate(want) == nil && s.file.Sync() == nil
}

// errNoReserve: a new segment would take the space that the reserve needs.
var errNoReserve = fullError{errors.New("no space for the reserve file")}

// prepareSegment makes a segment of the given number. It reuses the file of old if that can have the right size and be
// renamed. If not, it removes the file and returns nil. After an error for which isFull is true it also returns old, if
// there is one, since its file can still be reused.
//
// Windows does not rename a file while another program has it open that does not allow this, such as a virus scanner.
func (l *Log) prepareSegment(number uint32, old *segment) (*segment, error) {
	l.blocks.Lock()
	defer l.blocks.Unlock()
	l.mu.Lock()
	enough, scarce := len(l.spares) > 0, l.full != nil
	l.mu.Unlock()
	// With a spare left, acks and nacks can continue, so the reserve comes first: only a checkpoint gives back what they free.
	reserved := !enough || l.prepareReserve()
	if !reserved && old == nil {
		l.shareSpare()
	}
	s, err := l.makeSegment(number, old, reserved)
	if err == nil && s != nil && scarce && !enough && !l.reserve.Load() && !l.prepareReserve() {
		l.replaceReserve(l.halve(s))
	}
	return s, err
}

// shareSpare makes a reserve out of the last spare if there is none. The caller holds blocks.
func (l *Log) shareSpare() {
	won := int64(0)
	l.mu.Lock()
	if n := len(l.spares); n > 0 && !l.reserve.Load() {
		won = l.halve(l.spares[n-1])
	}
	l.mu.Unlock()
	l.replaceReserve(won)
}

// minHalvedBytes is the size from which on a segment is halved. Both halves must be of use.
const minHalvedBytes = 2 << 10

// halve takes up to half of s, in which nothing was written yet, for a reserve, and returns how many bytes that is. It is for a disk that
// has no space for both. Acks could take a whole segment, and then no checkpoint could give back what they have freed: the log would stay
// full although it is empty.
func (l *Log) halve(s *segment) int64 {
	part := min(l.reserveSize(), s.size/2) &^ (chunkAlign - 1)
	if s.size < minHalvedBytes || s.file.Truncate(s.size-part) != nil {
		return 0
	}
	s.size -= part
	return part
}

// replaceReserve makes a reserve of the bytes that halve has won. After an error the preparer tries again.
func (l *Log) replaceReserve(won int64) {
	if won > 0 {
		_ = l.makeReserve(won)
	}
}

// makeSegment is prepareSegment without the reserve. reserved: there is one, or it can wait.
func (l *Log) makeSegment(number uint32, old *segment, reserved bool) (*segment, error) {
	switch {
	case old == nil && !reserved:
		return nil, errNoReserve
	case old == nil:
		return l.createSegment(number, int64(l.opts.SegmentBytes), !l.bulk())
	case !reserved || !l.lengthen(old):
		l.removeSegments(old)
		return nil, nil
	}
	// A late reader may still use the old struct. It gets an error, and looks the record up again.
	old.file.Close()
	old = &segment{number: old.number, file: l.segmentFile(old.number), size: int64(l.opts.SegmentBytes)}
	err := l.fs.Rename(l.segmentName(old.number), l.segmentName(number))
	if err != nil && !isFull(err) {
		l.removeSegments(old)
		return nil, nil
	}
	if err == nil {
		old.file = l.segmentFile(number)
		old.number = number
		err = l.fs.SyncDir(l.dir)
	}
	if err == nil {
		err = old.file.pinSpare()
	}
	if err != nil && !isFull(err) {
		return nil, err
	}
	return old, err
}

// createSegment creates the file of a segment with all its blocks, and makes it and its name durable. With fill it also
// writes zeros, because a sync takes less time over blocks that were written before than over blocks that were only
// allocated. It stops writing zeros as soon as the segment is needed.
func (l *Log) createSegment(number uint32, size int64, fill bool) (s *segment, err error) {
	f := l.segmentFile(number)
	err = f.create()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			f.Close()
			_ = l.fs.Remove(f.name) // if it stays, Open sees that it was never used
		}
	}()
	err = f.Allocate(size)
	if err != nil {
		return nil, err
	}
	for at := int64(0); fill && at < size && !l.hurry(); {
		n, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
		if err != nil {
			return nil, err
		}
		at += int64(n)
	}
	err = f.Sync()
	if err != nil {
		return nil, err
	}
	err = l.fs.SyncDir(l.dir)
	if err != nil {
		return nil, err
	}
	err = f.pinSpare()
	if err != nil {
		return nil, err
	}
	return &segment{number: number, file: f, size: size}, nil
}

// bulkBytes: if a sync covers this much on average, writing zeros ahead does not pay off.
const bulkBytes = 128 << 10

// bulk reports whether syncs covered much data on average since the last call. Zeros shorten the sync of a small batch,
// which is most of its cost. With large batches they would only make the log write everything twice.
func (l *Log) bulk() bool {
	syncs, written := l.counts.syncs.Load(), l.counts.written.Load()
	n, bytes := syncs-l.looked.syncs, written-l.looked.written
	l.looked.syncs = syncs
	l.looked.written = written
	return n > 0 && bytes/n >= bulkBytes
}

// unusedEndShare: up to an eighth of a segment may stay unused at its end.
const unusedEndShare = 8

// shorten gives back the unused end of s, behind its end record, which is durable. It does so if that end is large,
// which it is when the next record was too large for it. Compaction could not win this space: copied elsewhere, the
// large record would leave as much unused there. An error only costs space.
func (l *Log) shorten(s *segment, end int64) {
	rest := s.size - end
	if rest <= int64(l.opts.SegmentBytes)/unusedEndShare {
		return
	}
	if err := s.file.Truncate(end); err != nil {
		l.opts.Logger.Warn("cannot truncate a segment", "file", l.segmentName(s.number), "err", err)
		return
	}
	s.truncated.Store(rest)
}

// hurry reports whether the next spare is needed now, or the log is closing.
func (l *Log) hurry() bool {
	if l.quitting() {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.spares) < 2
}

// prepareReserve creates the reserve file if it is missing or too short. It returns false if there is no space for it.
// The caller holds blocks.
func (l *Log) prepareReserve() bool {
	if l.reserve.Load() && l.isWhole() {
		l.refilled()
		return true
	}
	err := l.makeReserve(l.reserveSize())
	if isFull(err) {
		return false
	}
	if err != nil {
		l.opts.Logger.Warn("cannot allocate the reserve file", "dir", l.dir, "err", err)
	}
	l.refilled()
	return true
}

// makeReserve creates the reserve file, in place of a shorter one if there is one.
func (l *Log) makeReserve(size int64) error {
	if err := l.replaceFile(l.path(reserveName), func(f File) error { return occupy(f, size) }); err != nil {
		return err
	}
	l.whole = size >= l.reserveSize()
	l.reserve.Store(true)
	return nil
}

// lendReserve is useReserve for a checkpoint. It keeps blocks locked until restoreReserve, so that no segment takes the
// space. Otherwise there might be no space for the checkpoint, and the log would stay full however much it had to free.
func (l *Log) lendReserve() bool {
	if l.lent {
		return false
	}
	l.blocks.Lock()
	l.lent = l.useReserve()
	if !l.lent {
		l.blocks.Unlock()
	}
	return l.lent
}

// restoreReserve is called at the end of a checkpoint. By then the removal of the previous checkpoint, or of the
// unfinished one, has freed space.
func (l *Log) restoreReserve() {
	if l.lent {
		l.prepareReserve()
		l.lent = false
		l.blocks.Unlock()
	}
	if !l.reserve.Load() {
		l.wakePreparer()
	}
}

// useReserve removes the reserve file to free its blocks. It returns false if there was none.
func (l *Log) useReserve() bool {
	if !l.reserve.CompareAndSwap(true, false) {
		return false
	}
	return l.fs.Remove(l.path(reserveName)) == nil
}

// writeFile creates a file, fills it by fn and syncs it. After an error the file may still exist.
func (l *Log) writeFile(name string, fn func(File) error) error {
	f, err := l.files.openOther(l.fs.Create, name, filesKeptForReaders)
	if err != nil {
		return err
	}
	return fillAndClose(f, fn)
}

// fillAndClose fills a new file by fn and syncs it. It closes f in any case.
func fillAndClose(f File, fn func(File) error) error {
	err := fn(f)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// replaceFile is writeFile under a temporary name, which then gives way to name. The caller makes that durable. After an error the
// temporary file is removed.
func (l *Log) replaceFile(name string, fn func(File) error) error {
	temp := name + tempSuffix
	err := l.writeFile(temp, fn)
	if err == nil {
		err = l.fs.Rename(temp, name)
	}
	if err != nil {
		_ = l.fs.Remove(temp)
	}
	return err
}

// removeSegments removes unused files. If a file cannot be removed, or comes back after a power cut, that only costs
// space: the next Open frees it again.
func (l *Log) removeSegments(list ...*segment) {
	for _, s := range list {
		s.file.Close()
		l.remove(l.segmentName(s.number))
	}
}

// remove removes a file that is not needed any more.
func (l *Log) remove(name string) {
	if err := l.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.opts.Logger.Warn("cannot remove an unused file", "file", name, "err", err)
	}
}

// Reclaimable returns the number of segments that a checkpoint would free now, or 0 if freeing them does not by itself justify a
// checkpoint. A checkpoint is justified if:
//
//   - the disk is full or below the watermark,
//   - many segments would be freed, or
//   - fewer than half of the spare segments are left, and it would free at least as many as are left.
//
// The result may lag, because the log checks for unreferenced segments only periodically. When it becomes positive, the log calls Commit
// once more, as after Poke.
func (l *Log) Reclaimable() int {
	if n := l.due.Load(); n > 0 {
		return int(n)
	}
	l.mu.Lock()
	left := len(l.spares) + len(l.free)
	full := l.full != nil || l.scarceLocked()
	l.mu.Unlock()
	if !full && 2*left >= l.opts.Spare {
		return 0
	}
	u, _ := l.survey()
	if !full && u.free < left {
		return 0 // with a deep queue a checkpoint is large, so it must free more the more spares are left
	}
	return u.free
}

// checksPerSegment: weigh looks again after a quarter of a segment was written or has lost its references.
const checksPerSegment = 4

// weigh checks whether a checkpoint would free enough to be worth one, and whether there is something to compact. The
// committer calls it after each batch. bytes is the size of the batch. again means that whole segments have changed,
// and idle that no other record is on its way.
//
// An idle log keeps less garbage than a busy one, which would have to write checkpoints more often. The compactor finds
// out whether the log is idle.
func (l *Log) weigh(bytes int, again, idle bool) {
	l.rollMu.Lock()
	l.churn += int64(bytes)
	churn := l.churn
	enough := churn >= int64(l.opts.SegmentBytes)/checksPerSegment
	again = again || l.emptied
	if again || enough {
		l.churn = 0
		l.emptied = false
	}
	l.rollMu.Unlock()
	if enough {
		l.pauses.Store(0)
		l.busy.Store(true)
	}
	if !enough && !again && (!idle || !l.stirred.Load() || l.stillTidy(churn)) {
		return
	}
	u, _ := l.survey()
	l.weighed = u
	if u.garbage > l.slack(u, l.busy.Load()) {
		l.wakeCompactor()
	}
	l.setDue(u)
	if idle && l.restless(u) && l.stirred.CompareAndSwap(true, false) {
		l.wakeCompactor()
	}
}

// stillTidy reports whether an idle log has nothing to do, even if churn bytes have become garbage since it was last weighed. A log with
// one caller is idle after each batch, and a survey for each would cost time for each segment.
func (l *Log) stillTidy(churn int64) bool {
	u := l.weighed
	u.garbage = u.garbage + churn
	u.live = u.live - churn
	return u.live > 0 && u.garbage <= l.slack(u, false) && l.worth(u, false) == 0 && l.due.Load() == 0
}

// setDue asks the owner for a checkpoint if that is worth it.
func (l *Log) setDue(u usage) {
	if n := l.worth(u, l.busy.Load()); l.due.Swap(n) == 0 && n > 0 {
		l.Poke()
	}
}

// restless reports whether there will be something to do once the log is idle.
func (l *Log) restless(u usage) bool {
	return l.busy.Load() && (u.garbage > l.slack(u, false) || l.worth(u, false) > 0)
}

// worth returns how many segments a checkpoint would free, or 0 if they are not worth one.
func (l *Log) worth(u usage, busy bool) int64 {
	segment := int64(l.opts.SegmentBytes)
	l.rollMu.Lock()
	// The estimated size of the checkpoint: as many bytes for each reference as the last one had.
	limit := int64(float64(l.checkpointBytes.Load())*min(float64(l.refs+1)/float64(l.checkpointRefs+1), 1)) + segment/2
	l.rollMu.Unlock()
	if busy {
		limit = max(limit, segment*int64(max(4, l.opts.Spare/4)))
	}
	if u.dead < limit {
		return 0
	}
	return int64(u.free)
}

// freeSegments frees the segments below m that had no references at m. The checkpoint at m must be durable.
func (l *Log) freeSegments(m Mark) {
	defer func() { // more segments may have lost their references meanwhile
		u, _ := l.survey()
		l.due.Store(l.worth(u, l.busy.Load()))
	}()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segMu.Lock()
	for i := range l.recent {
		l.recent[i].Store(nil)
	}
	for n, s := range l.segments {
		if n < m.start.segment && !slices.Contains(m.live, n) && s.pins == 0 {
			delete(l.segments, n)
			l.free = append(l.free, s)
		}
	}
	l.segMu.Unlock()
	if len(l.free) > 0 {
		l.full = nil // appends wait again, for the segment that the preparer can now make
	}
	l.wakePreparer()
	l.wakeCompactor() // it may have stopped because too much waited for a checkpoint
}
