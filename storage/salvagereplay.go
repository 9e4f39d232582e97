package storage

import (
	"encoding/binary"
	"slices"
)

// salvage is like replay, for a log in which anything may be missing. It ignores moves: a moved record is still at its old location, which
// is not freed before the next checkpoint.
func (r *recovery) salvage(fn func([]Committed) error) (tail, error) {
	var numbers []uint32
	for n, s := range r.chain {
		if s.hasHeader {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	t := tail{seq: r.start.next, used: true}
	var rest *Damage // what follows the last valid record of t.segment
	if r.chain[r.start.segment] == nil {
		rest = &Damage{File: r.dir.segmentPath(r.start.segment), Records: 1}
	}
	for _, n := range numbers {
		s, from := r.chain[n], uint32(headerBytes)
		if n == r.start.segment {
			from = r.start.offset
		} else if s.first > t.seq {
			lost := s.first - t.seq
			if rest == nil {
				rest = &Damage{File: r.dir.segmentPath(n)}
			} else {
				lost-- // One of the missing records is the end record.
			}
			rest.Records = lost
			r.salvager.report(*rest)
			t.seq = s.first
		}
		if err := s.file.Sync(); err != nil { // The writes of a killed process may be only in the page cache.
			return t, err
		}
		var err error
		rest, err = r.salvageSegment(s, from, &t, fn)
		if err != nil {
			return t, err
		}
	}
	if rest != nil && rest.Records > 0 {
		r.salvager.report(*rest)
	}
	if t.segment != nil {
		return t, nil
	}
	s, err := r.dir.createSegment(r.spares.newNumber(), r.size.bytes())
	if err != nil {
		return t, err
	}
	r.chain[s.number] = s
	return tail{segment: s, seq: t.seq}, nil
}

// salvageSegment passes the valid records of s to fn, beginning at offset from, and advances t past them. It returns what follows them, or
// nil if that is an end record.
func (r *recovery) salvageSegment(s *segment, from uint32, t *tail, fn func([]Committed) error) (rest *Damage, err error) {
	if err := s.file.pin(); err != nil { // readOrZero would mistake a file that cannot be opened for an empty one.
		return nil, err
	}
	defer s.file.unpin()
	b := make([]byte, max(s.size-int64(from), 0))
	readOrZero(s.file, b, int64(from))
	var batch []Committed
	i, changed, hasBlank := 0, false, false
	defer func() {
		if changed && err == nil {
			err = r.salvager.replaceSegment(s, from, b)
		}
	}()
	flush := func() error {
		t.segment = s
		t.offset = from + uint32(i)
		err := r.replayBatch(fn, batch, t.seq, at(s.number, t.offset))
		batch = batch[:0]
		return err
	}
	for {
		rec, bad := decodeRecord(b[i:], s.number, from+uint32(i))
		if bad != "" && r.salvager.repairRecord(s, b[i:], from+uint32(i)) {
			rec, bad = decodeRecord(b[i:], s.number, from+uint32(i))
		}
		if bad != "" || rec.sequence != t.seq {
			if err := flush(); err != nil {
				return nil, err
			}
			d := Damage{File: r.dir.segmentPath(s.number), Offset: int64(from) + int64(i), Data: b[i:], segment: s.number}
			k := i
			if bad != "" || rec.sequence < t.seq {
				k, rec = nextRecord(b, s.number, from, i+chunkAlign, t.seq-1)
			}
			if k < 0 {
				if len(b)-i >= recordBytes && binary.LittleEndian.Uint32(b[i+16:]) == s.number {
					d.Records = 1 // The bytes look like the start of a record.
				}
				return &d, nil
			}
			d.Bytes = int64(k - i)
			d.Records = rec.sequence - t.seq
			d.Data = b[i:k]
			if d.Records == 1 && isRecord(d.Data, s.number, t.seq) {
				d.Pos = at(s.number, from+uint32(i))
			}
			r.salvager.report(d)
			i = k
			t.seq = rec.sequence
		}
		r.refs.addLogged(rec.size)
		if rec.kind == kindEnd {
			if err := flush(); err != nil {
				return nil, err
			}
			t.seq = max(t.seq+1, rec.first)
			return nil, nil
		}
		if rec.isBlank() && !hasBlank { // As with the copies of a segment that is gone, one gap stands for all that is missing among them.
			if err := flush(); err != nil {
				return nil, err
			}
			r.salvager.report(Damage{File: r.dir.segmentPath(s.number), Offset: int64(from) + int64(i), Records: 1})
			hasBlank = true
		}
		if rec.kind == kindCopy && !rec.isBlank() && r.isStrayCopy(&rec) {
			becomeOriginal(b[i:], s.number, from+uint32(i), &rec)
			changed = true
		}
		if rec.kind == kindData {
			batch = append(batch, Committed{Stream: rec.stream, Sequence: t.seq, Pos: at(s.number, from+uint32(i)), Data: rec.payload})
		}
		t.seq++
		i += rec.size
		if len(batch) == replayBatchRecords {
			if err := flush(); err != nil {
				return nil, err
			}
		}
	}
}

// isRecord reports whether b begins with the header of an owner's record, and is as long as that header says.
func isRecord(b []byte, segment uint32, seq uint64) bool {
	le := binary.LittleEndian
	return len(b) >= recordBytes && le.Uint32(b[16:]) == segment && sequenceOf(b) == seq && kind(b[20]) == kindData &&
		int64(le.Uint32(b[4:])) <= int64(len(b)-recordBytes) && recordSize(int(le.Uint32(b[4:]))) == len(b)
}

// isStrayCopy reports whether r is a copy of a record whose home segment is gone, and no checkpoint knows of the copy.
func (r *recovery) isStrayCopy(rec *record) bool {
	home := r.chain[Position(binary.LittleEndian.Uint64(rec.payload)).segment()]
	return !r.hasCheckpoint && (home == nil || !home.hasHeader)
}

// becomeOriginal turns the copy r at the start of b into a record whose home position is offset in segment. The stream of the original
// record is unknown, so it becomes 0.
func becomeOriginal(b []byte, segment, offset uint32, r *record) {
	n := copy(r.payload, r.payload[homeBytes:])
	clear(r.payload[n:])
	putRecord(b, n, r.sequence, segment, kindData, r.flags, r.stream)
	checksumRecord(b, offset, r.fsynced)
	r.kind = kindData
	r.payload = r.payload[:n]
}
