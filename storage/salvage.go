package storage

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Salvage opens a damaged log with everything in it that is still valid.
//
// Open refuses a log in which something is missing, since it cannot tell what that was. Salvage reports each damage to
// the owner and continues with the valid records behind it. The log stays in its directory. The steps are:
//
//  1. Copy all files into a subdirectory, damaged-1 or the next free number. Nothing else changes before the copy is
//     durable.
//  2. Repair each record or checkpoint block in which a single bit has flipped: the checksum tells which bit it is.
//     Write FORMAT again if it is damaged, since its text is known.
//  3. Remove a checkpoint that is still damaged. Then replay starts with the oldest segment that exists.
//  4. Write damaged headers of segments with records again. Replace each missing segment by an empty one. So a record
//     there that a checkpoint refers to reads as damaged, as does a changed record below the checkpoint.
//  5. Replay the valid records, and report what was between them.
//  6. The owner writes a checkpoint. From then on the log is not damaged, except for single records below the checkpoint.
//
// After a crash before step 6 the directory is still damaged, or already repaired as far as possible. It is safe to
// salvage it again at any time; that makes another copy.

// Salvaging configures Salvage and receives its results.
type Salvaging struct {
	// Found is called for each corrupt range, in log order: Replay has passed all records before the range and none after it. Data is
	// valid only during the call.
	Found func(Damage)
	// Dry skips copying the old files. Use it with a file system that does not write to disk, such as Shadow.
	Dry bool
	// Kept is set to the directory that holds the copies of the old files.
	Kept string
	// Remains is set if the latest checkpoint is lost. It holds whatever could be read of the owner's state; only its length is verified.
	// Since is the sequence number at which replay would have started from that checkpoint.
	Remains []byte
	Since   uint64

	rewriteFormat bool // FORMAT must be written again
}

// Damage describes a corrupt range of the log.
type Damage struct {
	File    string
	Offset  int64
	Bytes   int64  // length of the range, up to the next valid record; 0 if unknown
	Records uint64 // maximum number of records that may be lost there
	Mended  bool   // a single flipped bit was found and corrected
	Data    []byte // the current content of the range
	// Pos is set if the range is exactly one record whose header is consistent with its neighbours and whose checksum alone is wrong.
	// Keep accepts this record, but Read fails.
	Pos Position

	segment uint32 // the number of the segment; 0: File is not a segment
}

// Payloads returns the payloads of the records in Data, as far as their headers can be parsed. The payloads may be corrupt.
func (d *Damage) Payloads() (list [][]byte) {
	le := binary.LittleEndian
	for i := 0; i+recordBytes <= len(d.Data); {
		b := d.Data[i:]
		n, k := le.Uint32(b[4:]), kind(b[20])
		if d.segment == 0 || k != kindData && k != kindCopy || le.Uint32(b[16:]) != d.segment || int64(n) > int64(len(b)-recordBytes) {
			i += chunkAlign
			continue
		}
		payload := b[recordBytes : recordBytes+n]
		if k == kindCopy {
			payload = payload[min(homeBytes, n):]
		}
		list = append(list, payload)
		i += recordSize(int(n))
	}
	return list
}

// DamageAt describes the corruption after Read has failed. home is the position that was passed to Read.
func (l *Log) DamageAt(home Position) Damage {
	at, ok := l.locate(home)
	if !ok {
		at = home
	}
	d := Damage{File: l.segmentName(at.segment()), Offset: int64(at.offset()), Records: 1, segment: at.segment()}
	s := l.segment(at.segment())
	if s == nil {
		return d
	}
	head := make([]byte, recordBytes)
	readOrZero(s.file, head, d.Offset)
	if n := int64(binary.LittleEndian.Uint32(head[4:])); n < s.length()-d.Offset {
		d.Data = make([]byte, recordBytes+n)
		readOrZero(s.file, d.Data, d.Offset)
	}
	return d
}

// Salvage is Open for a corrupt log. Call Replay and then WriteCheckpoint. It returns the same errors as Open, except *CorruptError.
func Salvage(dir string, opts Options, s *Salvaging) (*Log, error) {
	opts.salvage = s
	return Open(dir, opts)
}

const keptPrefix = "damaged-"

// prepareSalvage does steps 1 to 4, and returns the file names that exist then.
func (l *Log) prepareSalvage(names []string) ([]string, error) {
	s := l.opts.salvage
	missing := !slices.Contains(names, formatName)
	if s.rewriteFormat && missing { // before the copy: a copy without FORMAT counts as unfinished
		if err := l.writeFormat(); err != nil {
			return nil, err
		}
	}
	if !s.Dry {
		if err := l.keepOld(names); err != nil {
			return nil, fmt.Errorf("copy the old files: %w", err)
		}
	}
	if s.rewriteFormat {
		s.Found(Damage{File: l.path(formatName)})
	}
	if s.rewriteFormat && !missing {
		if err := l.writeFormat(); err != nil {
			return nil, err
		}
	}
	live, first, err := l.salvageCheckpoint(names)
	if err != nil {
		return nil, err
	}
	for _, n := range segmentNumbers(names) {
		needed := slices.Contains(live, n)
		live = slices.DeleteFunc(live, func(have uint32) bool { return have == n })
		if needed || n >= first {
			if err := l.salvageHeader(n, needed); err != nil {
				return nil, err
			}
		}
		if needed {
			if err := l.repairSegment(n); err != nil {
				return nil, err
			}
		}
	}
	for _, n := range live {
		d := Damage{File: l.segmentName(n)}
		if n == first {
			d.Records = 1 // at least one record behind the checkpoint
		}
		s.Found(d)
		err := l.writeFile(l.segmentName(n), func(f File) error { return writeHeader(f, segmentHeader{segment: n, first: 1}) })
		if err != nil {
			return nil, err
		}
	}
	if err := l.fs.SyncDir(l.dir); err != nil {
		return nil, err
	}
	return l.fs.ReadDir(l.dir)
}

// keepOld copies the files of the log into a directory of their own. FORMAT comes last, so an unfinished copy is not a
// log.
func (l *Log) keepOld(names []string) error {
	in := ""
	for i := 1; ; i++ {
		in = keptPrefix + strconv.Itoa(i)
		if err := l.fs.Mkdir(l.path(in)); err == nil {
			break
		} else if !errors.Is(err, fs.ErrExist) {
			return err
		}
		if have, err := l.fs.ReadDir(l.path(in)); err == nil && !slices.Contains(have, formatName) {
			break // an unfinished copy
		}
	}
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, segment := parseNumberedName(name, segmentSuffix)
		_, check := parseNumberedName(name, checkpointSuffix)
		return !segment && !check
	})
	names = append(names, formatName)
	for i, name := range names {
		if err := l.copyFile(name, filepath.Join(in, name)); err != nil {
			for _, made := range names[:i+1] { // the copy may have used up the disk
				_ = l.fs.Remove(l.path(filepath.Join(in, made)))
			}
			_ = l.fs.Remove(l.path(in))
			return err
		}
	}
	l.opts.salvage.Kept = l.path(in)
	return errors.Join(l.fs.SyncDir(l.path(in)), l.fs.SyncDir(l.dir))
}

// hasCorruptFormat reports whether FORMAT is missing or names no version, although the directory contains segments of this
// version. It returns false for a directory in which a restore from a backup was interrupted.
func (l *Log) hasCorruptFormat(names []string) bool {
	if slices.Contains(names, restoringName) {
		return false
	}
	if slices.Contains(names, formatName) {
		if v, _, err := l.readFormat(); v > 0 || err != nil {
			return false
		}
	}
	return slices.ContainsFunc(segmentNumbers(names), func(n uint32) bool {
		s, err := l.openSegment(n)
		if err != nil {
			return false
		}
		_ = s.file.Close() // it was only read
		return s.hasHeader
	})
}

// foreign adds a *CorruptError to err, which refuses the directory because of its FORMAT, if everything else in it is a
// log.
func (l *Log) foreign(names []string, err error) error {
	if !l.hasCorruptFormat(names) {
		return err
	}
	return fmt.Errorf("%w: %w", err, &CorruptError{
		File: l.path(formatName), Wanted: fmt.Sprintf("%q", fmt.Sprint(formatPrefix, formatVersion)), Found: "different content or no file",
	})
}

func (l *Log) copyFile(from, to string) error {
	f, err := l.fs.Open(l.path(from))
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	return l.writeFile(l.path(to), func(out File) error {
		buf := make([]byte, min(size, 1<<20))
		for at := int64(0); at < size; at += int64(len(buf)) {
			b := buf[:min(int64(len(buf)), size-at)]
			readOrZero(f, b, at)
			if allZeros(b) && at+int64(len(b)) < size {
				continue // prepared space: leave a hole
			}
			if _, err := out.WriteAt(b, at); err != nil {
				return err
			}
		}
		return nil
	})
}

func allZeros(b []byte) bool {
	for len(b) > 0 {
		n := min(len(b), len(zeros))
		if string(b[:n]) != string(zeros[:n]) {
			return false
		}
		b = b[n:]
	}
	return true
}

// readOrZero fills b from off on. It writes zeros where the disk returns an error or the file ends.
func readOrZero(f File, b []byte, off int64) {
	if n, err := f.ReadAt(b, off); n == len(b) || errors.Is(err, io.EOF) {
		clear(b[n:])
		return
	}
	const sector = 4 << 10
	for i := 0; i < len(b); i += sector {
		part := b[i:min(i+sector, len(b))]
		if n, _ := f.ReadAt(part, off+int64(i)); n < len(part) {
			clear(part[n:])
		}
	}
}

// salvageCheckpoint removes damaged checkpoints. It returns what the remaining one needs: the earlier segments, and the
// first segment of the replay, which is 1 if no checkpoint remains.
func (l *Log) salvageCheckpoint(names []string) (live []uint32, first uint32, err error) {
	all := checkpointsIn(names)
	slices.Reverse(all)
	for i, seq := range all {
		name := l.checkpointName(seq)
		m, err := l.verifyCheckpoint(name, seq)
		var bad *CorruptError
		switch {
		case err == nil && (i == 0 || slices.Contains(names, filepath.Base(l.segmentName(m.start.segment)))):
			if m.start.offset > headerBytes {
				m.live = append(m.live, m.start.segment)
			}
			return m.live, m.start.segment, nil
		case errors.Is(err, ErrForeign):
			return nil, 0, err
		case errors.As(err, &bad):
			l.opts.salvage.Found(Damage{File: name, Offset: bad.Offset})
		case isFull(err) || errors.Is(err, fs.ErrPermission): // it cannot be opened now, but it may be valid
			return nil, 0, err
		default:
			l.opts.salvage.Found(Damage{File: name})
		}
		if i == 0 {
			l.opts.salvage.Remains, l.opts.salvage.Since = l.remains(name)
		}
		if err := l.fs.Remove(name); err != nil {
			return nil, 0, err
		}
	}
	if len(all) == 0 {
		l.opts.salvage.Remains, l.opts.salvage.Since = l.keptRemains(names)
	}
	return nil, 1, nil
}

// keptRemains returns what remains would return for a checkpoint that an earlier salvage removed. That salvage was
// interrupted before its owner wrote a new checkpoint, so the copy of the old files still has it.
func (l *Log) keptRemains(names []string) (state []byte, since uint64) {
	for _, name := range names {
		if _, err := strconv.Atoi(strings.TrimPrefix(name, keptPrefix)); err != nil || !strings.HasPrefix(name, keptPrefix) {
			continue
		}
		files, _ := l.fs.ReadDir(l.path(name)) // without it there are no remains
		for _, file := range files {
			if _, ok := parseNumberedName(file, checkpointSuffix); !ok {
				continue
			}
			if b, next := l.remains(l.path(filepath.Join(name, file))); next > since {
				state = b
				since = next
			}
		}
	}
	return state, since
}

// remains returns what can be read of the owner's state in a damaged checkpoint, and where replay from it would start.
// It returns nothing if the header is damaged.
func (l *Log) remains(name string) ([]byte, uint64) {
	f, err := l.fs.Open(name)
	if err != nil {
		return nil, 0
	}
	defer f.Close()
	m, offset, _, err := readCheckpointHeader(name, f)
	if err != nil {
		return nil, 0
	}
	size, err := f.Size()
	if err != nil {
		return nil, 0
	}
	b := make([]byte, size-offset)
	readOrZero(f, b, offset)
	var all []byte
	for len(b) > blockHeader {
		n := min(int64(binary.LittleEndian.Uint32(b)), int64(len(b)-blockHeader))
		all = append(all, b[blockHeader:blockHeader+n]...)
		b = b[blockHeader+n:]
	}
	in := bufio.NewReader(bytes.NewReader(all))
	if readTable(in, make(map[uint32]*refTable)) != nil {
		return nil, 0
	}
	rest, _ := io.ReadAll(in) // it reads from memory
	return rest, m.start.next
}

// verifyCheckpoint reads all of a checkpoint, and repairs single flipped bits.
func (l *Log) verifyCheckpoint(name string, seq uint64) (m Mark, err error) {
	f, err := l.fs.Open(name)
	if err != nil {
		return m, err
	}
	defer f.Close()
	m, offset, crc, err := readCheckpointHeader(name, f)
	if err != nil && !errors.Is(err, ErrForeign) && l.repairCheckpointHeader(name, f) {
		m, offset, crc, err = readCheckpointHeader(name, f)
	}
	if err != nil {
		return m, err
	}
	if m.start.next-1 != seq {
		return m, &CorruptError{File: name, Offset: 16, Wanted: "the sequence of its name", Found: strconv.FormatUint(m.start.next, 10)}
	}
	r := &blockReader{file: f, name: name, offset: offset, crc: crc}
	for {
		err := r.next()
		if errors.Is(err, io.EOF) {
			return m, nil
		}
		if err != nil && !l.repairBlock(r) {
			return m, err
		}
	}
}

// salvageHeader writes a new header for a segment that contains records but has no valid header. live: a checkpoint
// refers to records in it.
func (l *Log) salvageHeader(number uint32, live bool) error {
	f, err := l.fs.Open(l.segmentName(number))
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	b := make([]byte, headerBytes)
	readOrZero(f, b, 0)
	if err := l.checkVersion(number, b); err != nil {
		return err
	}
	h, bad := decodeSegmentHeader(b)
	if bad != "" && size >= headerBytes {
		diff := binary.LittleEndian.Uint32(b[60:]) ^ crc32.Checksum(b[:60], castagnoli)
		if l.mend(f, l.segmentName(number), []span{{0, b[:60]}}, 60, diff) {
			readOrZero(f, b, 0)
			h, bad = decodeSegmentHeader(b)
		}
	}
	if bad == "" && (h.segment == number || !live) {
		return nil
	}
	b = make([]byte, max(size, headerBytes))
	readOrZero(f, b, 0)
	k, r := nextRecord(b, number, 0, headerBytes, 0)
	if k < 0 && !live {
		return nil // it is only prepared, or no record in it is valid
	}
	l.opts.salvage.Found(Damage{File: l.segmentName(number), Bytes: headerBytes})
	if k > headerBytes {
		r.sequence-- // there was at least one record before it
	}
	return writeHeader(f, segmentHeader{segment: number, first: max(r.sequence, 1), size: size})
}

// repairSegment repairs single flipped bits in the records of a segment.
func (l *Log) repairSegment(number uint32) error {
	f := l.segmentFile(number)
	if err := f.pin(); err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	b := make([]byte, max(size, headerBytes))
	readOrZero(f, b, 0)
	for i := headerBytes; i >= 0; {
		r, bad := decodeRecord(b[i:], number, uint32(i))
		switch {
		case bad == "" && r.kind == kindEnd:
			return nil
		case bad == "":
			i += r.size
		case l.repairRecord(&segment{number: number, file: f}, b[i:], uint32(i)):
		default:
			i, _ = nextRecord(b, number, 0, i+chunkAlign, 0)
		}
	}
	return nil
}

func writeHeader(f File, h segmentHeader) error {
	b := make([]byte, headerBytes)
	putSegmentHeader(b, h)
	if _, err := f.WriteAt(b, 0); err != nil {
		return err
	}
	return f.Sync()
}

// salvage is replay for a log in which anything may be missing. Moved records keep their places, since these are not
// freed before the next checkpoint.
func (l *Log) salvage(fn func([]Committed) error) (tail, error) {
	var numbers []uint32
	for n, s := range l.chain {
		if s.hasHeader {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	t := tail{seq: l.base.next, touched: true}
	var rest *Damage // behind the last valid record of t.segment
	if l.chain[l.base.segment] == nil {
		rest = &Damage{File: l.segmentName(l.base.segment), Records: 1}
	}
	for _, n := range numbers {
		s, from := l.chain[n], uint32(headerBytes)
		if n == l.base.segment {
			from = l.base.offset
		} else if s.first > t.seq {
			lost := s.first - t.seq
			if rest == nil {
				rest = &Damage{File: l.segmentName(n)}
			} else {
				lost-- // one of them is the end record
			}
			rest.Records = lost
			l.opts.salvage.Found(*rest)
			t.seq = s.first
		}
		if err := s.file.Sync(); err != nil { // writes of a killed process may be in memory only
			return t, err
		}
		var err error
		rest, err = l.salvageSegment(s, from, &t, fn)
		if err != nil {
			return t, err
		}
	}
	if rest != nil && rest.Records > 0 {
		l.opts.salvage.Found(*rest)
	}
	if t.segment != nil {
		return t, nil
	}
	l.number++
	s, err := l.createSegment(l.number, int64(l.opts.SegmentBytes), false)
	if err != nil {
		return t, err
	}
	l.chain[s.number] = s
	return tail{segment: s, seq: t.seq}, nil
}

// salvageSegment hands out the valid records in s from an offset on, and moves t behind the last of them. It returns
// what is behind them, unless that is an end record.
func (l *Log) salvageSegment(s *segment, from uint32, t *tail, fn func([]Committed) error) (rest *Damage, err error) {
	if err := s.file.pin(); err != nil { // readOrZero would take a file that cannot be opened for an empty one
		return nil, err
	}
	defer s.file.unpin()
	b := make([]byte, max(s.size-int64(from), 0))
	readOrZero(s.file, b, int64(from))
	var batch []Committed
	i, changed := 0, false
	defer func() {
		if changed && err == nil {
			err = l.replaceSegment(s, from, b)
		}
	}()
	flush := func() error {
		t.segment = s
		t.offset = from + uint32(i)
		err := l.replayBatch(fn, batch, t.seq, at(s.number, t.offset))
		batch = batch[:0]
		return err
	}
	for {
		r, bad := decodeRecord(b[i:], s.number, from+uint32(i))
		if bad != "" && l.repairRecord(s, b[i:], from+uint32(i)) {
			r, bad = decodeRecord(b[i:], s.number, from+uint32(i))
		}
		if bad != "" || r.sequence != t.seq {
			if err := flush(); err != nil {
				return nil, err
			}
			d := Damage{File: l.segmentName(s.number), Offset: int64(from) + int64(i), Data: b[i:], segment: s.number}
			k := i
			if bad != "" || r.sequence < t.seq {
				k, r = nextRecord(b, s.number, from, i+chunkAlign, t.seq-1)
			}
			if k < 0 {
				if len(b)-i >= recordBytes && binary.LittleEndian.Uint32(b[i+16:]) == s.number {
					d.Records = 1 // it looks like a record
				}
				return &d, nil
			}
			d.Bytes = int64(k - i)
			d.Records = r.sequence - t.seq
			d.Data = b[i:k]
			if d.Records == 1 && isRecord(d.Data, s.number, t.seq) {
				d.Pos = at(s.number, from+uint32(i))
			}
			l.opts.salvage.Found(d)
			i = k
			t.seq = r.sequence
		}
		l.logged.Add(int64(r.size))
		if r.kind == kindEnd {
			if err := flush(); err != nil {
				return nil, err
			}
			t.seq = max(t.seq+1, r.first)
			return nil, nil
		}
		if r.kind == kindCopy && l.isOrphan(&r) {
			becomeOriginal(b[i:], s.number, from+uint32(i), &r)
			changed = true
		}
		if r.kind == kindData {
			batch = append(batch, Committed{Stream: r.stream, Sequence: t.seq, Pos: at(s.number, from+uint32(i)), Data: r.payload})
		}
		t.seq++
		i += r.size
		if len(batch) == 1024 {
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

// isOrphan reports whether r is a copy of a record whose home segment is gone, and no checkpoint knows of the copy.
func (l *Log) isOrphan(r *record) bool {
	home := l.chain[Position(binary.LittleEndian.Uint64(r.payload)).segment()]
	return l.checkpoint == "" && (home == nil || !home.hasHeader)
}

// becomeOriginal turns the copy r at the start of b, which will be written at offset, into a record that has its home
// there. The stream of the original record is not known, so it becomes 0.
func becomeOriginal(b []byte, segment, offset uint32, r *record) {
	n := copy(r.payload, r.payload[homeBytes:])
	clear(r.payload[n:])
	putRecord(b, n, r.sequence, segment, kindData, r.flags, r.stream)
	checksumRecord(b, offset, r.fsynced)
	r.kind = kindData
	r.payload = r.payload[:n]
}

// replaceSegment replaces the content of s from offset from on by b. It writes a new file and renames it, since a power
// cut during a write in place could destroy records that exist nowhere else.
func (l *Log) replaceSegment(s *segment, from uint32, b []byte) error {
	name, head := l.segmentName(s.number), make([]byte, from)
	readOrZero(s.file, head, 0)
	err := l.writeFile(name+tempSuffix, func(f File) error {
		_, err := f.WriteAt(append(head, b...), 0)
		return err
	})
	if err == nil {
		_ = s.file.Close() // not every system replaces an open file
		err = l.fs.Rename(name+tempSuffix, name)
		if err == nil {
			err = l.fs.SyncDir(l.dir)
		}
		s.file = l.segmentFile(s.number)
	}
	if err != nil {
		_ = l.fs.Remove(name + tempSuffix)
	}
	return err
}
