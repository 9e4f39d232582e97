package storage

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/internal/invariant"
)

// References to records, and where each record is.
//
// The name of a record is its home, the position at which it was first written. Compaction (compact.go) copies the record
// elsewhere but does not change its name. So owners keep the positions that they know, and the log looks up where a
// moved record is. Each segment has a roll of the records in it that ever had references. It takes 6 bytes a record,
// and 8 more once any of them has moved. The roll outlives the file of the segment.

// refTable lists the records that have their home in one segment. It is guarded by Log.rollMu. The views of a Mark share
// the elements of offsets, sizes and where that existed at the time of the mark. So these elements never change: new
// ones are appended, or the slice is replaced.
type refTable struct {
	offsets   []uint32   // where the records begin, ascending
	sizes     []uint8    // their size classes
	refs      []uint8    // their reference counts; refsMany: the count is in Log.many
	locations []Position // where they are now; nil: all at home
	shared    bool       // a view shares where
	live      int        // number of records with references
	hint      int        // index behind the last one found, since records are mostly freed in order
}

const refsOverflow = 255

// location returns where record i is.
func (r *refTable) location(home Position, i int) Position {
	if r.locations == nil {
		return home
	}
	return r.locations[i]
}

// find returns the index of offset in the roll, or where it would be inserted. Records of one segment have similar
// sizes, so it first interpolates between both ends. If that does not help, it goes on with a binary search.
func (r *refTable) find(offset uint32) (int, bool) {
	if r.hint < len(r.offsets) && r.offsets[r.hint] == offset {
		r.hint++
		return r.hint - 1, true
	}
	lo, hi := 0, len(r.offsets)-1
	for try := 0; lo <= hi; try++ {
		a, b := r.offsets[lo], r.offsets[hi]
		switch {
		case offset < a:
			return lo, false
		case offset > b:
			return hi + 1, false
		}
		i := (lo + hi) / 2
		if try < 4 && b > a {
			i = lo + int(uint64(offset-a)*uint64(hi-lo)/uint64(b-a))
		}
		switch v := r.offsets[i]; {
		case v == offset:
			r.hint = i + 1
			return i, true
		case v < offset:
			lo = i + 1
		default:
			hi = i - 1
		}
	}
	return lo, false
}

// insert adds a record without references at index i.
func (r *refTable) insert(home Position, i, size int) {
	c := sizeClass(size)
	if i == len(r.offsets) {
		r.offsets = append(r.offsets, home.offset())
		r.sizes = append(r.sizes, c)
		r.refs = append(r.refs, 0)
		if r.locations != nil {
			r.locations = append(r.locations, home)
		}
		return
	}
	r.offsets = slices.Insert(slices.Clone(r.offsets), i, home.offset())
	r.sizes = slices.Insert(slices.Clone(r.sizes), i, c)
	r.refs = slices.Insert(r.refs, i, 0)
	if r.locations != nil {
		r.locations = slices.Insert(slices.Clone(r.locations), i, home)
		r.shared = false
	}
}

// prune removes the records without references, if they are more than half of the roll.
func (r *refTable) prune() {
	if len(r.refs) < 32 || r.live > len(r.refs)/2 {
		return
	}
	was := *r
	*r = refTable{offsets: make([]uint32, 0, r.live), sizes: make([]uint8, 0, r.live), refs: make([]uint8, 0, r.live), live: r.live}
	if was.locations != nil {
		r.locations = make([]Position, 0, r.live)
	}
	for i, n := range was.refs {
		if n == 0 {
			continue
		}
		r.offsets = append(r.offsets, was.offsets[i])
		r.sizes = append(r.sizes, was.sizes[i])
		r.refs = append(r.refs, n)
		if was.locations != nil {
			r.locations = append(r.locations, was.locations[i])
		}
	}
}

// sizeClass encodes a size in one byte. It takes the size in units of 8 bytes and keeps the four highest bits of that
// number, and how many bits are below them.
func sizeClass(size int) uint8 {
	u := uint(size+chunkAlign-1) / chunkAlign
	if u < 8 {
		return uint8(u)
	}
	e := bits.Len(u) - 4
	return uint8((e+1)*8) + uint8(u>>e&7)
}

// classBytes returns the size that stands for a class. It differs from each size in the class by at most a sixteenth.
func classBytes(c uint8) int64 {
	if c < 8 {
		return int64(c) * chunkAlign
	}
	e := int(c)/8 - 1
	return (int64(8|c&7)<<e + int64(1)<<e/2) * chunkAlign
}

// rollOfLocked returns the roll of a segment, or nil.
func (l *Log) rollOfLocked(number uint32) *refTable {
	if r := l.lastRoll[number%recentSegments]; r.table != nil && r.number == number {
		return r.table
	}
	r := l.rolls[number]
	if r != nil {
		l.lastRoll[number%recentSegments] = numberedRefTable{number, r}
	}
	return r
}

type numberedRefTable struct {
	number uint32
	table  *refTable
}

// Keep adds n references to the record at pos. A referenced record stays readable at pos, even after compaction has moved it. Call Keep
// while Commit or Replay passes the record, while restoring a checkpoint, or at any time if the record already has references.
// During Replay, Keep also accepts a record that had references at every Mark since it was written, even if it has none now.
func (l *Log) Keep(pos Position, n int) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	l.takeRefsLocked(pos, n)
}

// Change stands for a Keep of N references to the record at Pos, or for one Free if N is negative.
type Change struct {
	Pos Position
	N   int
}

// Refer applies the changes in order.
func (l *Log) Refer(changes []Change) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	for i := range changes {
		if c := &changes[i]; c.N < 0 {
			l.dropRefLocked(c.Pos)
		} else {
			l.takeRefsLocked(c.Pos, c.N)
		}
	}
}

func (l *Log) takeRefsLocked(pos Position, n int) {
	r := l.rollOfLocked(pos.segment())
	if r == nil {
		r = &refTable{}
		l.rolls[pos.segment()] = r
	}
	i := len(r.offsets)
	if i > 0 && r.offsets[i-1] >= pos.offset() {
		found := false
		i, found = r.find(pos.offset())
		if found {
			l.referLocked(pos, r, i, n)
			return
		}
	}
	size := l.sizeOfLocked(pos)
	if size == 0 {
		l.missLocked(pos)
		return
	}
	r.insert(pos, i, size)
	l.referLocked(pos, r, i, n)
}

// referLocked adds n references to record i of r.
func (l *Log) referLocked(home Position, r *refTable, i, n int) {
	have := l.countLocked(home, r.refs[i])
	if have == 0 {
		at := r.location(home, i)
		s := l.segment(at.segment())
		if s == nil {
			l.missLocked(at)
			return
		}
		r.live++
		s.live.Add(1)
		s.bytes.Add(classBytes(r.sizes[i]))
		if at != home {
			s.copies = append(s.copies, home)
		}
	}
	l.refs += int64(n)
	l.setCountLocked(home, r, i, have+n)
}

func (l *Log) countLocked(home Position, refs uint8) int {
	if refs == refsOverflow {
		return l.many[home]
	}
	return int(refs)
}

func (l *Log) setCountLocked(home Position, r *refTable, i, n int) {
	if n < refsOverflow {
		if r.refs[i] == refsOverflow {
			delete(l.many, home)
		}
		r.refs[i] = uint8(n)
		return
	}
	if l.many == nil {
		l.many = make(map[Position]int)
	}
	r.refs[i] = refsOverflow
	l.many[home] = n
}

// missLocked notes that a record with references does not exist.
func (l *Log) missLocked(pos Position) {
	if l.missing == nil {
		l.missing = l.corrupt(pos.segment(), int64(pos.offset()), "a record that the checkpoint refers to", "no such record")
	}
}

func (l *Log) missed() error {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	return l.missing
}

// unknownSize stands for the size of a record whose file cannot be opened now. Sizes only guide compaction, whereas a reference that is
// not counted would lose the record.
const unknownSize = 1 << 10

// sizeOfLocked returns the size of the record at pos, from the batch that is being reported or from its file. It
// returns 0 if there is no such record.
func (l *Log) sizeOfLocked(pos Position) int {
	for l.toldAt < len(l.told) && l.told[l.toldAt].Pos < pos {
		l.toldAt++
	}
	if l.toldAt < len(l.told) && l.told[l.toldAt].Pos == pos {
		return recordSize(len(l.told[l.toldAt].Data))
	}
	i, found := slices.BinarySearchFunc(l.told, pos, func(c Committed, pos Position) int { return cmp.Compare(c.Pos, pos) })
	if found {
		return recordSize(len(l.told[i].Data))
	}
	s := l.segment(pos.segment())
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

// Free removes one reference from the record at pos. It panics if the record has none: that is a bug, and could free a
// record that others still need.
func (l *Log) Free(pos Position) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	l.dropRefLocked(pos)
}

func (l *Log) dropRefLocked(pos Position) {
	r, i, found := l.rollOfLocked(pos.segment()), 0, false
	if r != nil {
		i, found = r.find(pos.offset())
	}
	if !found || r.refs[i] == 0 {
		invariant.Check(false, "free of record %x, which nobody keeps", uint64(pos))
		return
	}
	l.refs--
	n := l.countLocked(pos, r.refs[i]) - 1
	l.setCountLocked(pos, r, i, n)
	if n > 0 {
		return
	}
	size := classBytes(r.sizes[i])
	r.live--
	l.churn += size
	if s := l.segment(r.location(pos, i).segment()); s != nil {
		s.bytes.Add(-size)
		if s.live.Add(-1) == 0 && s.number < l.settled.Load() {
			l.emptied = true // the next checkpoint can free it
		}
	}
}

// locate returns where the record with that home is, or false if it has no references.
func (l *Log) locate(home Position) (Position, bool) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	if r, i := l.findKeptLocked(home); r != nil {
		return r.location(home, i), true
	}
	return 0, false
}

// findKeptLocked returns the roll of the record with that home and its index there, or nil if the record has no references.
func (l *Log) findKeptLocked(home Position) (*refTable, int) {
	if r := l.rollOfLocked(home.segment()); r != nil {
		if i, found := r.find(home.offset()); found && r.refs[i] > 0 {
			return r, i
		}
	}
	return nil, 0
}

// tell sets the batch that is being reported, from which Keep learns the size of a record. Nil: there is none.
func (l *Log) tell(batch []Committed) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	l.told = batch
	l.toldAt = 0
}

// refTableView is a roll as it was at a Mark.
type refTableView struct {
	segment   uint32
	offsets   []uint32
	sizes     []uint8
	locations []Position // nil: all at home

	packed *recordSizes // in the place of offsets and sizes, for a BackupWriter
}

// viewRollsLocked returns the present rolls in the order of their segments. They contain all records with references,
// and few others.
func (l *Log) viewRollsLocked() []refTableView {
	views := make([]refTableView, 0, len(l.rolls))
	for number, r := range l.rolls {
		if r.live == 0 {
			if number < l.reported.end.segment() {
				delete(l.rolls, number)
				l.lastRoll[number%recentSegments] = numberedRefTable{}
			}
			continue
		}
		r.prune()
		r.shared = true
		n := len(r.offsets)
		views = append(views, refTableView{segment: number, offsets: r.offsets[:n:n], sizes: r.sizes[:n:n], locations: r.locations})
	}
	slices.SortFunc(views, func(a, b refTableView) int { return cmp.Compare(a.segment, b.segment) })
	return views
}
