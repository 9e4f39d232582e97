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

// Salvage opens a corrupt log with everything in it that is still valid.
//
// Open rejects a log in which something is missing, since it cannot tell what was lost. Salvage reports each corrupt range to the owner and
// continues with the valid records after it. The log stays in its directory. The steps are:
//
//  1. Copy all files into a subdirectory, damaged-1 or the next free number. Nothing else changes before the copy is durable.
//  2. Repair each record or checkpoint block in which a single bit has flipped: the checksum tells which bit it is. Rewrite FORMAT if it is
//     corrupt, since its text is known.
//  3. Remove a checkpoint that is still corrupt. Replay then starts with the oldest segment that exists.
//  4. Rewrite the corrupt headers of segments with records. Replace each missing segment by an empty one. A record there that a checkpoint
//     refers to then reads as corrupt, as does a changed record before the checkpoint.
//  5. Replay the valid records, and report the ranges between them (salvagereplay.go).
//  6. The owner writes a checkpoint. From then on the log is intact, except for single records before the checkpoint.
//
// After a crash before step 6 the directory is still corrupt, or already repaired as far as possible. It is safe to salvage it again at any
// time, which makes another copy.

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

	segment uint32 // the number of the segment, or 0 if File is not a segment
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
	at, ok := l.refs.locate(home)
	if !ok {
		at = home
	}
	d := Damage{File: l.dir.segmentPath(at.segment()), Offset: int64(at.offset()), Records: 1, segment: at.segment()}
	s := l.segments.get(at.segment())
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

// keptPrefix begins the name of the subdirectory with the copies of the old files.
const keptPrefix = "damaged-"

// salvager repairs the files of a corrupt log, and reports what it finds to the owner.
type salvager struct {
	dir    *directory
	result *Salvaging
}

func (sv *salvager) report(d Damage) { sv.result.Found(d) }

// repairFiles does steps 1 to 4, and returns the names in the directory afterwards. badFormat means that FORMAT must be rewritten.
func (sv *salvager) repairFiles(names []string, badFormat bool) ([]string, error) {
	missing := !slices.Contains(names, formatName)
	if badFormat && missing { // This precedes the copy, because a copy without FORMAT counts as unfinished.
		if err := sv.dir.writeFormat(); err != nil {
			return nil, err
		}
	}
	if !sv.result.Dry {
		if err := sv.copyOldFiles(names, keptPrefix); err != nil {
			return nil, fmt.Errorf("copy the old files: %w", err)
		}
	}
	if badFormat {
		sv.report(Damage{File: sv.dir.join(formatName)})
	}
	if badFormat && !missing {
		if err := sv.dir.writeFormat(); err != nil {
			return nil, err
		}
	}
	live, first, err := sv.salvageCheckpoint(names)
	if err != nil {
		return nil, err
	}
	for _, n := range segmentNumbers(names) {
		needed := slices.Contains(live, n)
		live = slices.DeleteFunc(live, func(have uint32) bool { return have == n })
		if needed || n >= first {
			if err := sv.salvageHeader(n, needed); err != nil {
				return nil, err
			}
		}
		if needed {
			if err := sv.repairSegment(n); err != nil {
				return nil, err
			}
		}
	}
	for _, n := range live {
		d := Damage{File: sv.dir.segmentPath(n)}
		if n == first {
			d.Records = 1 // At least one record after the checkpoint is lost.
		}
		sv.report(d)
		err := sv.dir.writeFile(sv.dir.segmentPath(n), func(f File) error { return writeHeader(f, segmentHeader{segment: n, first: 1}) })
		if err != nil {
			return nil, err
		}
	}
	if err := sv.dir.sync(); err != nil {
		return nil, err
	}
	return sv.dir.list()
}

// copyOldFiles copies the files of the log into a directory of their own. FORMAT comes last, so an unfinished copy is not a
// log.
func (sv *salvager) copyOldFiles(names []string, prefix string) error {
	in := ""
	for i := 1; ; i++ {
		in = prefix + strconv.Itoa(i)
		if err := sv.dir.Mkdir(sv.dir.join(in)); err == nil {
			break
		} else if !errors.Is(err, fs.ErrExist) {
			return err
		}
		if have, err := sv.dir.ReadDir(sv.dir.join(in)); err == nil && !slices.Contains(have, formatName) {
			break // An unfinished copy is overwritten.
		}
	}
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, segment := parseNumberedName(name, segmentSuffix)
		_, check := parseNumberedName(name, checkpointSuffix)
		return !segment && !check
	})
	names = append(names, formatName)
	for i, name := range names {
		if err := sv.copyFile(name, filepath.Join(in, name)); err != nil {
			for _, made := range names[:i+1] { // The copy may have filled the disk.
				_ = sv.dir.Remove(sv.dir.join(filepath.Join(in, made)))
			}
			_ = sv.dir.Remove(sv.dir.join(in))
			return err
		}
	}
	sv.result.Kept = sv.dir.join(in)
	return errors.Join(sv.dir.SyncDir(sv.dir.join(in)), sv.dir.sync())
}

func (sv *salvager) copyFile(from, to string) error {
	f, err := sv.dir.Open(sv.dir.join(from))
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	return sv.dir.writeFile(sv.dir.join(to), func(out File) error {
		buf := make([]byte, min(size, 1<<20))
		for at := int64(0); at < size; at += int64(len(buf)) {
			b := buf[:min(int64(len(buf)), size-at)]
			readOrZero(f, b, at)
			if allZeros(b) && at+int64(len(b)) < size {
				continue // Preallocated space becomes a hole.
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

// readOrZero fills b from offset off of f. It stores zeros where the disk returns an error or the file ends.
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

// salvageCheckpoint removes corrupt checkpoints. It returns what the remaining checkpoint needs: the earlier segments, and the first
// segment of the replay, which is 1 if no checkpoint remains.
func (sv *salvager) salvageCheckpoint(names []string) (live []uint32, first uint32, err error) {
	all := checkpointsIn(names)
	slices.Reverse(all)
	for i, seq := range all {
		name := sv.dir.checkpointPath(seq)
		m, err := sv.verifyCheckpoint(name, seq)
		var bad *CorruptError
		switch {
		case err == nil && (i == 0 || slices.Contains(names, segmentName(m.start.segment))):
			if m.start.offset > headerBytes {
				m.live = append(m.live, m.start.segment)
			}
			return m.live, m.start.segment, nil
		case errors.Is(err, ErrForeign):
			return nil, 0, err
		case errors.As(err, &bad):
			sv.report(Damage{File: name, Offset: bad.Offset})
		case isFull(err) || errors.Is(err, fs.ErrPermission): // The file cannot be opened now, but it may be valid.
			return nil, 0, err
		default:
			sv.report(Damage{File: name})
		}
		if i == 0 {
			sv.result.Remains, sv.result.Since = sv.remains(name)
		}
		if err := sv.dir.Remove(name); err != nil {
			return nil, 0, err
		}
	}
	if len(all) == 0 {
		sv.result.Remains, sv.result.Since = sv.keptRemains(names)
	}
	return nil, 1, nil
}

// keptRemains is like remains, for a checkpoint that an earlier salvage removed. That salvage was interrupted before its owner wrote a new
// checkpoint, so the checkpoint is still among the copies of the old files.
func (sv *salvager) keptRemains(names []string) (state []byte, since uint64) {
	for _, name := range names {
		if _, err := strconv.Atoi(strings.TrimPrefix(name, keptPrefix)); err != nil || !strings.HasPrefix(name, keptPrefix) {
			continue
		}
		files, _ := sv.dir.ReadDir(sv.dir.join(name)) // After an error there are no remains.
		for _, file := range files {
			if _, ok := parseNumberedName(file, checkpointSuffix); !ok {
				continue
			}
			if b, next := sv.remains(sv.dir.join(filepath.Join(name, file))); next > since {
				state = b
				since = next
			}
		}
	}
	return state, since
}

// remains returns what can be read of the owner's state in a corrupt checkpoint, and the sequence number at which replay from that
// checkpoint would start. It returns nothing if the header is corrupt.
func (sv *salvager) remains(name string) ([]byte, uint64) {
	f, err := sv.dir.Open(name)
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
	rest, _ := io.ReadAll(in) // Reading from memory cannot fail.
	return rest, m.start.next
}

// verifyCheckpoint reads all of a checkpoint, and repairs single flipped bits.
func (sv *salvager) verifyCheckpoint(name string, seq uint64) (m Mark, err error) {
	f, err := sv.dir.Open(name)
	if err != nil {
		return m, err
	}
	defer f.Close()
	m, offset, crc, err := readCheckpointHeader(name, f)
	if err != nil && !errors.Is(err, ErrForeign) && sv.repairCheckpointHeader(name, f) {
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
		if err != nil && !sv.repairBlock(r) {
			return m, err
		}
	}
}

// salvageHeader writes a new header for a segment that contains records but has no valid header. live means that a checkpoint refers to
// records in the segment.
func (sv *salvager) salvageHeader(number uint32, live bool) error {
	f, err := sv.dir.Open(sv.dir.segmentPath(number))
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
	if err := checkSegmentVersion(sv.dir.segmentPath(number), b); err != nil {
		return err
	}
	h, bad := decodeSegmentHeader(b)
	if bad != "" && size >= headerBytes {
		diff := binary.LittleEndian.Uint32(b[60:]) ^ crc32.Checksum(b[:60], castagnoli)
		if sv.repairBit(f, sv.dir.segmentPath(number), []span{{0, b[:60]}}, 60, diff) {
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
		return nil // The segment is a spare, or has no valid record.
	}
	sv.report(Damage{File: sv.dir.segmentPath(number), Bytes: headerBytes})
	if k > headerBytes {
		r.sequence-- // At least one record preceded the first valid one.
	}
	return writeHeader(f, segmentHeader{segment: number, first: max(r.sequence, 1), size: size})
}

// repairSegment repairs single flipped bits in the records of a segment.
func (sv *salvager) repairSegment(number uint32) error {
	f := sv.dir.segmentFile(number)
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
		case sv.repairRecord(&segment{number: number, file: f}, b[i:], uint32(i)):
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

// replaceSegment replaces the content of s from offset from on by b. It writes a new file and renames it, since a power
// cut during a write in place could destroy records that exist nowhere else.
func (sv *salvager) replaceSegment(s *segment, from uint32, b []byte) error {
	name, head := sv.dir.segmentPath(s.number), make([]byte, from)
	readOrZero(s.file, head, 0)
	err := sv.dir.writeFile(name+tempSuffix, func(f File) error {
		_, err := f.WriteAt(append(head, b...), 0)
		return err
	})
	if err == nil {
		_ = s.file.Close() // not every system replaces an open file
		err = sv.dir.Rename(name+tempSuffix, name)
		if err == nil {
			err = sv.dir.sync()
		}
		s.file = sv.dir.segmentFile(s.number)
	}
	if err != nil {
		_ = sv.dir.Remove(name + tempSuffix)
	}
	return err
}
