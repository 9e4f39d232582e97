package storage

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/boursemq/bourse/internal/invariant"
)

// Compaction. If only a few records of a segment still have references, they are copied to the end of the log. So one
// old record does not hold the space of all that was written around it.
//
// The compactor reads a record, verifies its checksum, and appends a copy that names the home of the record. After a
// number of copies it appends a synced kindMove, which makes them valid. When the kindMove is reported, the references
// are moved to the copies. The old segment has no references then, so the next durable checkpoint frees it like any
// other. After an earlier crash the records exist twice. The old ones are valid if the kindMove was lost, else the
// copies are. A checkpoint contains the places of all records that it refers to (movedrecords.go).
//
// The work is limited. The compactor runs only while more than a third of the bytes in segments are garbage, and at
// least half a segment is, or four segments while the log is busy. It takes the emptiest segment first. So it writes at
// most two bytes for each byte that it frees. Its records go through the log like all others, in small steps with a sync
// each, so a publish waits for one step at most.

const (
	stepBytes   = 512 << 10 // of copies between two syncs; a single record may be longer
	stepRecords = 4096      // copies between two syncs
)

// compact is the compactor. Close stops it through quit and waits for it. It has no timer: it looks for work only when
// it is woken.
func (l *Log) compact() {
	defer l.prep.Done()
	defer func() {
		if l.pace != nil {
			_ = l.pace.Close() // nothing was written to it
		}
	}()
	for {
		select {
		case <-l.quit:
			return
		case q := <-l.squeezes:
			l.squeeze(q)
			continue
		case <-l.thin:
		}
		for again := true; again; again = l.rests() {
			s, full := l.victim()
			for s != nil && l.stays(s, !full) && l.evacuate(s, !full) == nil {
				s, full = l.victim()
			}
		}
	}
}

// wakeCompactor makes the compactor look for work. It never blocks.
func (l *Log) wakeCompactor() { wake(l.thin) }

// usage sums up the segments that have records, without the one that is written to.
type usage struct {
	live    int64    // bytes with references, including the segment that is written to
	garbage int64    // bytes without references in segments that have some
	dead    int64    // bytes of segments without references
	free    int      // number of segments without references
	best    *segment // the one with the smallest share of live bytes
}

// survey returns the usage, and whether there is no space for another segment.
func (l *Log) survey() (u usage, full bool) {
	l.counts.surveys.Add(1)
	l.mu.Lock()
	full = l.full != nil || l.dry.cause != nil
	l.mu.Unlock()
	l.segMu.RLock()
	defer l.segMu.RUnlock()
	least := 0.0
	for number, s := range l.segments {
		bytes := s.bytes.Load()
		u.live += bytes
		switch {
		case number >= l.settled.Load(): // not all of its records are reported yet
		case s.live.Load() == 0 && s.pins > 0: // a backup reads it
		case s.live.Load() == 0:
			u.dead += s.length()
			u.free++
		case s.unreadable.Load() == nil:
			u.garbage += max(s.length()-bytes, 0)
			if share := float64(bytes) / float64(s.length()); u.best == nil || share < least {
				u.best = s
				least = share
			}
		}
	}
	return u, full
}

// victim returns the segment to be evacuated next. Nil: there is too little garbage, or enough segments wait for a
// checkpoint. full means that there is no space for another segment. Then the copies must go into the space that is
// left for acks and nacks, since compaction may be the only way to free anything.
func (l *Log) victim() (s *segment, full bool) {
	u, full := l.survey()
	switch {
	case u.best == nil:
		return nil, full
	case full && (u.free > 0 || u.best.bytes.Load() > int64(l.opts.SegmentBytes)/8):
		return nil, full
	case full:
		return u.best, full
	case u.dead > l.enough():
		return nil, full
	case u.garbage <= l.slack(u, l.busy.Load()) || u.best.bytes.Load() > u.best.length()/4*3:
		return nil, full
	}
	return u.best, full
}

// enough is how many bytes of segments may wait for a checkpoint before the compactor pauses.
func (l *Log) enough() int64 { return 4*int64(l.opts.SegmentBytes) + l.checkpointBytes.Load() }

// slack is how much garbage the compactor tolerates. It tolerates more in a busy log, where most garbage soon
// disappears by itself.
func (l *Log) slack(u usage, busy bool) int64 {
	segment := int64(l.opts.SegmentBytes)
	if busy {
		return u.live/2 + 4*segment
	}
	return u.live/2 + segment/2
}

// pause waits until a record has gone through the log and one sync has ended, which is the only measure of time that
// the log has. quiet means that nothing was appended meanwhile, and ok that there was no error.
//
// If no other record asked for a sync, pause syncs a file in which nothing has changed. A sync of the log would delay
// acks, which need none, and publishes would wait for it.
func (l *Log) pause(adds bool) (quiet, ok bool) {
	syncs := l.counts.syncs.Load()
	seq, ok := l.passBy(false, adds)
	if ok && syncs == l.counts.syncs.Load() && !l.syncNothing() {
		seq, ok = l.passBy(true, adds) // else the compactor would run without a pause
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return seq == l.seq, ok
}

// passBy waits until a record without a meaning has gone through the log. It returns the last sequence number that was
// given out when it was appended.
func (l *Log) passBy(sync, adds bool) (seq uint64, ok bool) {
	nothing := &l.nothing
	if nothing.done == nil {
		*nothing = moveRecord{list: []move{{}}, done: make(chan error, 1)}
	}
	if _, err := l.append(kindMove, 0, sync, adds, nothing); err != nil {
		return 0, false
	}
	l.mu.Lock()
	seq = l.seq
	l.mu.Unlock()
	return seq, <-nothing.done == nil
}

// syncNothing takes at most as long as a sync of the log, and makes nothing durable. It returns false if no descriptor
// was left or the disk has a fault.
func (l *Log) syncNothing() bool {
	if l.pace == nil {
		f, err := l.fs.Open(l.path(formatName))
		if err != nil {
			return false
		}
		l.pace = f
	}
	return l.pace.Sync() == nil
}

// stays reports whether the records in s are likely to last: none of them lost its references during one pause.
// Messages that are published and acked at once also leave segments nearly empty, but these will be empty before a copy
// would be finished.
func (l *Log) stays(s *segment, adds bool) bool {
	before := s.live.Load()
	_, ok := l.pause(adds)
	return ok && s.live.Load() == before
}

// quietProbes is how many pauses in a row must pass without an append before a log counts as idle. One pause may fit
// between two acks of a consumer: these reach the log in batches of hundreds. Some dozens may fit into the time in which
// the consumer has no processor.
const quietProbes = 128

// maxProbes is after how many pauses a log counts as idle although appends have interrupted them, unless it has written a quarter of a
// segment meanwhile. Under a light and steady load the compactor would otherwise probe, and call fsync, after every record for ever.
const maxProbes = 2048

// rests reports whether the log has become idle and has garbage that a busy log tolerates. If a checkpoint would free
// enough for an idle log, rests asks for one.
func (l *Log) rests() bool {
	u, full := l.survey()
	if full || !l.restless(u) {
		return false
	}
	for range quietProbes {
		if l.pauses.Add(1) > maxProbes {
			break
		}
		if quiet, ok := l.pause(true); !quiet || !ok {
			return false
		}
	}
	l.busy.Store(false)
	u, _ = l.survey()
	l.setDue(u)
	return u.garbage > l.slack(u, false)
}

// move is a record to be copied: its name, where it is, and where its copy is.
type move struct{ home, at, to Position }

// survivors returns the records in s that have references, in the order of their positions.
//
// All records in s were reported, and only the compactor adds copies to a segment.
func (l *Log) survivors(s *segment) (list []move) {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	if r := l.rollOfLocked(s.number); r != nil {
		for i, offset := range r.offsets {
			if home := at(s.number, offset); r.refs[i] > 0 && r.location(home, i) == home {
				list = append(list, move{home: home, at: home})
			}
		}
	}
	for _, home := range s.copies {
		if r, i := l.findKeptLocked(home); r != nil && r.location(home, i).segment() == s.number {
			list = append(list, move{home: home, at: r.location(home, i)})
		}
	}
	slices.SortFunc(list, func(a, b move) int { return cmp.Compare(a.at, b.at) })
	list = slices.CompactFunc(list, func(a, b move) bool { return a.home == b.home })
	invariant.Check(int64(len(list)) == s.live.Load(), "segment %d has %d records with references, and %d are known", s.number,
		s.live.Load(), len(list))
	return list
}

// evacuate copies the records with references in s to the end of the log. An error means that not all were copied. It
// is nil if a record cannot be read; then s is not compacted. adds is as for append.
func (l *Log) evacuate(s *segment, adds bool) error {
	list := l.survivors(s)
	var body []byte
	n := 0
	unpin := func() {
		for i := range n {
			l.segment(list[i].to.segment()).live.Add(-1)
		}
		n = 0
	}
	defer unpin()
	for len(list) > 0 {
		bytes := 0
		for n < min(len(list), stepRecords) && bytes < stepBytes {
			m := &list[n]
			var err error
			body, err = l.readFile(s, m.at, m.home, 0, body[:0])
			if err != nil {
				if l.segment(s.number) != s {
					return nil // the segment was freed meanwhile
				}
				if isOutOfDescriptors(err) {
					return asFull(err) // the record is intact, and the next run tries again
				}
				s.unreadable.Store(&err)
				l.opts.Logger.Error("cannot compact a segment: a record is unreadable", "err", err)
				return nil
			}
			m.to, err = l.append(kindCopy, 0, false, adds, &copyRecord{m.home, body})
			if err != nil {
				return err
			}
			bytes += recordSize(len(body) + homeBytes)
			n++
		}
		made := &moveRecord{list: list[:n], done: make(chan error, 1)}
		if _, err := l.append(kindMove, 0, true, adds, made); err != nil {
			return err
		}
		if err := <-made.done; err != nil {
			return err
		}
		l.counts.moved.Add(int64(n))
		did := n
		unpin()
		list = list[did:]
	}
	return nil
}

// copyRecord is the payload of a kindCopy. It is accepted below the watermark of the disk, since it will free space.
type copyRecord struct {
	home Position
	body []byte
}

func (c *copyRecord) AppendTo(dst []byte) []byte {
	return append(binary.LittleEndian.AppendUint64(dst, uint64(c.home)), c.body...)
}

// Moves implements Mover.
func (c *copyRecord) Moves() bool { return true }

// moveRecord is the payload of a kindMove.
type moveRecord struct {
	list []move
	done chan error // capacity 1; sent when the moves are applied, or lost
}

// Moves implements Mover.
func (m *moveRecord) Moves() bool { return true }

func (m *moveRecord) AppendTo(dst []byte) []byte {
	for _, r := range m.list {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.home))
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.to))
	}
	return dst
}

// applyMoves moves references to copies as the payload of a kindMove says. A record without references stays where it
// is.
func (l *Log) applyMoves(payload []byte) error {
	l.rollMu.Lock()
	defer l.rollMu.Unlock()
	for ; len(payload) >= moveBytes; payload = payload[moveBytes:] {
		home := Position(binary.LittleEndian.Uint64(payload))
		to := Position(binary.LittleEndian.Uint64(payload[8:]))
		r, i := l.findKeptLocked(home)
		if r == nil || r.location(home, i) == to {
			continue
		}
		old, now := l.segment(r.location(home, i).segment()), l.segment(to.segment())
		if old == nil || now == nil {
			return l.corrupt(to.segment(), int64(to.offset()), "a copy of a record", "no such segment")
		}
		r.move(home.segment(), i, to)
		size := classBytes(r.sizes[i])
		old.live.Add(-1)
		old.bytes.Add(-size)
		now.live.Add(1)
		now.bytes.Add(size)
		now.copies = append(now.copies, home)
	}
	return nil
}

// move sets where record i is.
func (r *refTable) move(segment uint32, i int, to Position) {
	switch {
	case r.locations == nil:
		r.locations = make([]Position, len(r.offsets))
		for j, offset := range r.offsets {
			r.locations[j] = at(segment, offset)
		}
	case r.shared:
		r.locations = slices.Clone(r.locations)
	}
	r.shared = false
	r.locations[i] = to
}
