package storage

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
)

// Change stands for a Keep of N references to the record at Pos, or for one Free if N is negative.
type Change struct {
	Pos Position
	N   int
}

// commitPoint is how far the log has been committed or replayed.
type commitPoint struct {
	next uint64   // the sequence number of the first uncommitted record
	end  Position // the end of the last committed record
}

// refCounts holds the reference count and the current location of every live record.
//
// A record is identified by its home position, at which it was first written. Compaction copies the record elsewhere, but does not change
// that identity. Owners therefore keep the positions that they know, and the log looks up where a moved record is now.
//
// refCounts also holds the commit point, because a Mark must combine it with the references that existed at exactly that point.
type refCounts struct {
	dir      *directory // fixed after Open, like segments
	segments *segmentTable

	mu             invariant.Mutex
	tables         map[uint32]*refTable             // by the number of the home segment
	recent         [recentSegments]numberedRefTable // a cache of tables
	overflow       map[Position]int                 // the reference counts of refsOverflow or more
	total          int64                            // the sum of all reference counts
	bytes          int64                            // the sum of the sizes of the records with references
	marks          uint64                           // the number of marks made
	batch          []Committed                      // the batch that the owner is processing, from which keep learns record sizes
	batchIndex     int                              // the index in batch of the last record that was kept
	missing        error                            // a *CorruptError for the first kept record that does not exist
	checkpointRefs int64                            // total at the mark of the latest checkpoint
	churn          int64                            // bytes written or freed since the reclaimer last measured the log
	emptied        bool                             // a segment has lost its last reference or pin since then
	committed      commitPoint

	logged atomic.Int64 // bytes of log replayed or committed since Open
}

type numberedRefTable struct {
	number uint32
	table  *refTable
}

// tableLocked returns the table of a segment, or nil.
func (rc *refCounts) tableLocked(number uint32) *refTable {
	if r := rc.recent[number%recentSegments]; r.table != nil && r.number == number {
		return r.table
	}
	t := rc.tables[number]
	if t != nil {
		rc.recent[number%recentSegments] = numberedRefTable{number, t}
	}
	return t
}

// keep implements Log.Keep.
func (rc *refCounts) keep(pos Position, n int) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.keepLocked(pos, n)
}

// free implements Log.Free.
func (rc *refCounts) free(pos Position) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.freeLocked(pos)
}

// apply implements Log.Refer.
func (rc *refCounts) apply(changes []Change) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for i := range changes {
		if c := &changes[i]; c.N < 0 {
			rc.freeLocked(c.Pos)
		} else {
			rc.keepLocked(c.Pos, c.N)
		}
	}
}

func (rc *refCounts) keepLocked(pos Position, n int) {
	t := rc.tableLocked(pos.segment())
	if t == nil {
		t = &refTable{}
		rc.tables[pos.segment()] = t
	}
	i := len(t.offsets)
	if i > 0 && t.offsets[i-1] >= pos.offset() {
		found := false
		i, found = t.find(pos.offset())
		if found {
			rc.addLocked(pos, t, i, n)
			return
		}
	}
	size := rc.sizeOfLocked(pos)
	if size == 0 {
		rc.noteMissingLocked(pos)
		return
	}
	t.insert(pos, i, size)
	rc.addLocked(pos, t, i, n)
}

// addLocked adds n references to record i of t.
func (rc *refCounts) addLocked(home Position, t *refTable, i, n int) {
	have := rc.countLocked(home, t.refs[i])
	if have == 0 {
		pos := t.location(home, i)
		s := rc.segments.get(pos.segment())
		if s == nil {
			rc.noteMissingLocked(pos)
			return
		}
		t.live++
		s.live.Add(1)
		s.bytes.Add(classBytes(t.sizes[i]))
		rc.bytes += classBytes(t.sizes[i])
		if pos != home {
			s.copies = append(s.copies, home)
		}
	}
	rc.total += int64(n)
	rc.setCountLocked(home, t, i, have+n)
}

func (rc *refCounts) freeLocked(pos Position) {
	t, i, found := rc.tableLocked(pos.segment()), 0, false
	if t != nil {
		i, found = t.find(pos.offset())
	}
	if !found || t.refs[i] == 0 {
		invariant.Check(false, "free of record %x, which nobody keeps", uint64(pos))
		return
	}
	rc.total--
	n := rc.countLocked(pos, t.refs[i]) - 1
	rc.setCountLocked(pos, t, i, n)
	if n > 0 {
		return
	}
	size := classBytes(t.sizes[i])
	t.live--
	rc.churn += size
	rc.bytes -= size
	if s := rc.segments.get(t.location(pos, i).segment()); s != nil {
		s.bytes.Add(-size)
		if s.live.Add(-1) == 0 && rc.segments.isFinished(s.number) {
			rc.emptied = true // The next checkpoint can free the segment.
		}
	}
}

// countLocked returns the reference count of a record whose element of refTable.refs is refs.
func (rc *refCounts) countLocked(home Position, refs uint8) int {
	if refs == refsOverflow {
		return rc.overflow[home]
	}
	return int(refs)
}

func (rc *refCounts) setCountLocked(home Position, t *refTable, i, n int) {
	if n < refsOverflow {
		if t.refs[i] == refsOverflow {
			delete(rc.overflow, home)
		}
		t.refs[i] = uint8(n)
		return
	}
	if rc.overflow == nil {
		rc.overflow = make(map[Position]int)
	}
	t.refs[i] = refsOverflow
	rc.overflow[home] = n
}

// noteMissingLocked records that the owner refers to a record that does not exist.
func (rc *refCounts) noteMissingLocked(pos Position) {
	if rc.missing == nil {
		rc.missing = rc.dir.corrupt(pos.segment(), int64(pos.offset()), "a record that the checkpoint refers to", "no such record")
	}
}

// liveBytes implements Log.LiveBytes.
func (rc *refCounts) liveBytes() int64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.bytes
}

// missingRecord returns a *CorruptError if the owner has referred to a record that does not exist.
func (rc *refCounts) missingRecord() error {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.missing
}

// setBatch sets the batch that is being passed to the owner, or nil afterwards.
func (rc *refCounts) setBatch(batch []Committed) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.batch = batch
	rc.batchIndex = 0
}

// unknownSize is the assumed size of a record whose file cannot be opened now. A wrong size only misleads compaction, whereas an uncounted
// reference would lose the record.
const unknownSize = 1 << 10

// sizeOfLocked returns the size of the record at pos, from the current batch or from the file. It returns 0 if there is no such record.
func (rc *refCounts) sizeOfLocked(pos Position) int {
	for rc.batchIndex < len(rc.batch) && rc.batch[rc.batchIndex].Pos < pos {
		rc.batchIndex++
	}
	if rc.batchIndex < len(rc.batch) && rc.batch[rc.batchIndex].Pos == pos {
		return recordSize(len(rc.batch[rc.batchIndex].Data))
	}
	i, found := slices.BinarySearchFunc(rc.batch, pos, func(c Committed, pos Position) int { return cmp.Compare(c.Pos, pos) })
	if found {
		return recordSize(len(rc.batch[i].Data))
	}
	s := rc.segments.get(pos.segment())
	if s == nil {
		return 0
	}
	var h [recordBytes]byte
	if n, err := s.file.ReadAt(h[:], int64(pos.offset())); isOpenError(err) {
		return unknownSize
	} else if n < len(h) {
		return 0
	}
	n := binary.LittleEndian.Uint32(h[4:])
	if binary.LittleEndian.Uint32(h[16:]) != s.number || kind(h[20]) != kindData || n > maxPayload {
		return 0
	}
	return recordSize(int(n))
}

// locate returns where the record with the given home position is now, or false if it has no references.
func (rc *refCounts) locate(home Position) (Position, bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if t, i := rc.findLiveLocked(home); t != nil {
		return t.location(home, i), true
	}
	return 0, false
}

// findLiveLocked returns the table and index of the record with the given home position, or nil if the record has no references.
func (rc *refCounts) findLiveLocked(home Position) (*refTable, int) {
	if t := rc.tableLocked(home.segment()); t != nil {
		if i, found := t.find(home.offset()); found && t.refs[i] > 0 {
			return t, i
		}
	}
	return nil, 0
}

// liveRecordsIn returns the live records that are now in s, in order of position. Only the compactor calls it, for a finished segment, so
// no record can be added to s meanwhile.
func (rc *refCounts) liveRecordsIn(s *segment) (list []move) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if t := rc.tableLocked(s.number); t != nil {
		for i, offset := range t.offsets {
			if home := at(s.number, offset); t.refs[i] > 0 && t.location(home, i) == home {
				list = append(list, move{home: home, at: home})
			}
		}
	}
	for _, home := range s.copies {
		if t, i := rc.findLiveLocked(home); t != nil && t.location(home, i).segment() == s.number {
			list = append(list, move{home: home, at: t.location(home, i)})
		}
	}
	slices.SortFunc(list, func(a, b move) int { return cmp.Compare(a.at, b.at) })
	list = slices.CompactFunc(list, func(a, b move) bool { return a.home == b.home })
	invariant.Check(int64(len(list)) == s.live.Load(), "segment %d has %d records with references, and %d are known", s.number,
		s.live.Load(), len(list))
	return list
}

// applyMoves moves references to the copies that the payload of a kindMove lists. A record without references stays where it is.
func (rc *refCounts) applyMoves(payload []byte) error {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for ; len(payload) >= moveBytes; payload = payload[moveBytes:] {
		home := Position(binary.LittleEndian.Uint64(payload))
		to := Position(binary.LittleEndian.Uint64(payload[8:]))
		t, i := rc.findLiveLocked(home)
		if t == nil || t.location(home, i) == to {
			continue
		}
		source, target := rc.segments.get(t.location(home, i).segment()), rc.segments.get(to.segment())
		if source == nil || target == nil {
			return rc.dir.corrupt(to.segment(), int64(to.offset()), "a copy of a record", "no such segment")
		}
		t.move(home.segment(), i, to)
		size := classBytes(t.sizes[i])
		source.live.Add(-1)
		source.bytes.Add(-size)
		target.live.Add(1)
		target.bytes.Add(size)
		target.copies = append(target.copies, home)
	}
	return nil
}

// load installs the tables that were read from a checkpoint. It must be called before the first keep.
func (rc *refCounts) load(tables map[uint32]*refTable) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.tables = tables
}

// setCommitted advances the commit point.
func (rc *refCounts) setCommitted(p commitPoint) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.committed = p
}

// addLogged counts bytes of log that were replayed or committed.
func (rc *refCounts) addLogged(bytes int) { rc.logged.Add(int64(bytes)) }

func (rc *refCounts) loggedBytes() int64 { return rc.logged.Load() }

// mark implements Log.Mark.
func (rc *refCounts) mark() Mark {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.marks++
	end := rc.committed.end
	return Mark{
		start:      replayStart{end.segment(), end.offset(), rc.committed.next},
		logged:     rc.logged.Load(),
		tables:     rc.viewsLocked(),
		refs:       rc.total,
		generation: rc.marks,
		live:       rc.segments.liveBefore(end.segment()),
	}
}

// viewsLocked returns views of the tables in order of segment. They contain all live records and few others. It also drops the tables of
// finished segments that have no live records.
func (rc *refCounts) viewsLocked() []refTableView {
	views := make([]refTableView, 0, len(rc.tables))
	for number, t := range rc.tables {
		if t.live > 0 {
			views = append(views, t.view(number))
		} else if number < rc.committed.end.segment() {
			delete(rc.tables, number)
			rc.recent[number%recentSegments] = numberedRefTable{}
		}
	}
	slices.SortFunc(views, func(a, b refTableView) int { return cmp.Compare(a.segment, b.segment) })
	return views
}

// countsAt returns a copy of refTable.refs for each table of m. It must be called right after mark, on the same goroutine. The counts are
// then still those of the mark, because only that goroutine changes them.
func (rc *refCounts) countsAt(m Mark) (counts [][]uint8) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for i := range m.tables {
		counts = append(counts, slices.Clone(rc.tables[m.tables[i].segment].refs))
	}
	return counts
}

// count returns the sum of all reference counts.
func (rc *refCounts) count() int64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.total
}

// setCheckpointRefs records how many references the latest checkpoint holds.
func (rc *refCounts) setCheckpointRefs(n int64) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.checkpointRefs = n
}

// growthSinceCheckpoint returns the ratio of the references now to those of the latest checkpoint.
func (rc *refCounts) growthSinceCheckpoint() float64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return float64(rc.total+1) / float64(rc.checkpointRefs+1)
}

// addChurn counts written bytes, and returns the bytes written or freed since the last reset. due means that the log should be measured
// again, because the churn has reached threshold, a segment was emptied, or force is set. The count is then reset.
func (rc *refCounts) addChurn(bytes, threshold int64, force bool) (churn int64, due bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.churn += bytes
	churn = rc.churn
	due = force || rc.emptied || churn >= threshold
	if due {
		rc.churn = 0
		rc.emptied = false
	}
	return churn, due
}

// noteSegmentEmptied makes the next addChurn report that a measurement is due.
func (rc *refCounts) noteSegmentEmptied() {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	rc.emptied = true
}
