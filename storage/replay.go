package storage

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/logging"
)

// The steps of opening a log:
//
//	Open    1. hold the directory open; check whether it is a log, empty, or something else; lock it
//	        2. if it is empty, make the first segment and then FORMAT, each durable before the next
//	        3. make the names in it durable; remove temporary files of the log
//	        4. read the header of the newest checkpoint; remove older checkpoints
//	        5. sort the segment files: live, to be replayed, prepared, free
//	Replay  6. sync what the last process may have left unsynced
//	        7. follow the segments from the checkpoint to the end, by sequence, and write the last records again
//	        8. decide what the end is: unused space, a torn write, or damage
//	        9. cut off a torn write; continue in a new segment; start the goroutines
//
// After a crash in any step all steps work again. Step 2 starts over as long as there is no FORMAT. Steps 3 to 5 remove only files that are
// not valid any more. Step 9 first makes the next segment, and then overwrites invalid bytes with the end record that names it.

const (
	formatName       = "FORMAT"
	lockName         = "LOCK"
	reserveName      = "reserve"
	tempSuffix       = ".tmp"
	segmentSuffix    = ".log"
	checkpointSuffix = ".ckpt"
	formatPrefix     = "bourse log, format "
)

// formatText is the content of FORMAT.
var formatText = fmt.Sprintf("%s%d\n", formatPrefix, formatVersion)

func (l *Log) path(name string) string { return filepath.Join(l.dir, name) }

func (l *Log) segmentName(n uint32) string { return l.path(fmt.Sprintf("%016d%s", n, segmentSuffix)) }

func (l *Log) checkpointName(seq uint64) string {
	return l.path(fmt.Sprintf("%016d%s", seq, checkpointSuffix))
}

// parseNumberedName returns the number in a name with the given suffix. ok is false if the log would not give that name.
func parseNumberedName(name, suffix string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) < 16 || strings.Trim(digits, "0123456789") != "" {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && name == fmt.Sprintf("%016d%s", n, suffix)
}

// segmentNumbers returns the numbers of the segments among names, in their order there.
func segmentNumbers(names []string) (numbers []uint32) {
	for _, name := range names {
		if n, ok := parseNumberedName(name, segmentSuffix); ok && n > 0 && n < math.MaxUint32 {
			numbers = append(numbers, uint32(n))
		}
	}
	return numbers
}

// checkpointsIn returns the sequences of the checkpoints among names, in ascending order.
func checkpointsIn(names []string) (all []uint64) {
	for _, name := range names {
		if seq, ok := parseNumberedName(name, checkpointSuffix); ok {
			all = append(all, seq)
		}
	}
	slices.Sort(all)
	return all
}

// chain holds the segment files that Replay may have to follow: those from the checkpoint on, used and prepared, by number.
type chain map[uint32]*segment

// Open opens and locks the log in dir, creating dir if needed. It locates the latest checkpoint but replays nothing: call Checkpoint,
// then Replay, then Append. It returns ErrLocked, ErrForeign, ErrDiskFull, a *CorruptError, or an I/O error.
func Open(dir string, opts Options) (*Log, error) {
	if opts.FS == nil {
		opts.FS = OS
	}
	opts.SegmentBytes = min(max(cmp.Or(opts.SegmentBytes, DefaultSegmentBytes), 512), maxPayload) &^ (chunkAlign - 1)
	opts.CacheBytes = cmp.Or(opts.CacheBytes, 32<<20)
	opts.AheadBytes = cmp.Or(opts.AheadBytes, defaultAheadBytes)
	opts.Spare = max(opts.Spare, 2)
	if opts.OpenSegments == 0 {
		opts.OpenSegments = openSegmentsFor(descriptorLimit())
	}
	opts.Logger = logging.Detach(opts.Logger)
	l := &Log{
		dir: dir, opts: opts, fs: unrooted{opts.FS}, lock: unrooted{}, chain: chain{}, segments: map[uint32]*segment{},
		rolls: map[uint32]*refTable{}, kick: make(chan struct{}, 1), thin: make(chan struct{}, 1), squeezes: make(chan *squeeze),
		quit: make(chan struct{}), closed: make(chan struct{}),
		wrote: make(chan *batch, pipelineDepth), done: make(chan *batch, pipelineDepth), open: &batch{},
		memory: min(chunkBytes, opts.SegmentBytes+headerBytes+endBytes),
	}
	l.runs.budget = max(opts.AheadBytes, 0)
	l.runs.initialWindow = initialAheadWindow
	l.files.limit = max(opts.OpenSegments, minOpenSegments)
	l.work.L = &l.mu
	l.room.L = &l.mu
	l.files.changed.L = &l.files.mu
	if err := l.openDir(); err != nil {
		l.closeFiles()
		logging.Flush(opts.Logger)
		return nil, fmt.Errorf("open log in %s: %w", dir, asFull(err))
	}
	return l, nil
}

func (l *Log) openDir() error {
	if err := makeDir(l.opts.FS, l.dir); err != nil {
		return err
	}
	root, err := rooted(l.opts.FS, l.dir)
	if err != nil {
		return err
	}
	l.fs = root
	if _, err := l.look(); err != nil { // before the lock file is created
		return err
	}
	lock, err := l.fs.Lock(l.path(lockName))
	if err != nil {
		return err
	}
	if lock != nil { // the FS of a single process may return no lock
		l.lock = lock
	}
	names, err := l.look()
	if err != nil {
		return err
	}
	if l.opts.salvage != nil && l.hasCorruptFormat(names) {
		l.opts.salvage.rewriteFormat = true
	} else if !slices.Contains(names, formatName) {
		if err := l.createDir(names); err != nil {
			return err
		}
		names, err = l.fs.ReadDir(l.dir)
		if err != nil {
			return err
		}
	} else if err := l.checkFormat(names); err != nil {
		return err
	}
	// If the last process was killed, these names may exist in memory only.
	if err := l.fs.SyncDir(l.dir); err != nil {
		return err
	}
	if err := l.removeTemp(names); err != nil {
		return err
	}
	if l.opts.salvage != nil {
		names, err = l.prepareSalvage(names)
		if err != nil {
			return err
		}
	}
	live, err := l.findCheckpoint(names)
	if err != nil {
		return err
	}
	return l.findSegments(names, live)
}

// look lists the directory. It refuses one that is not empty and not a log.
func (l *Log) look() ([]string, error) {
	names, err := l.fs.ReadDir(l.dir)
	if err != nil || slices.Contains(names, formatName) || l.opts.salvage != nil && l.hasCorruptFormat(names) {
		return names, err
	}
	for _, n := range names {
		// These files remain if the creation of a log was interrupted.
		if n != lockName && n != formatName+tempSuffix && n != filepath.Base(l.segmentName(1)) && !isIgnoredName(n) {
			return nil, l.foreign(names, fmt.Errorf("%w: it has no file %s, but %q", ErrForeign, formatName, n))
		}
	}
	return names, nil
}

// createDir makes a new log. FORMAT comes last. So a directory with FORMAT has had a first segment, and if that is missing it is damage.
// The name of the directory itself is durable before FORMAT exists.
func (l *Log) createDir(names []string) error {
	if first := l.segmentName(1); slices.Contains(names, filepath.Base(first)) {
		s, err := l.openSegment(1)
		if err != nil {
			return err
		}
		s.file.Close()
		if s.hasHeader {
			return l.foreign(names, fmt.Errorf("%w: it has no file %s, but a segment with records", ErrForeign, formatName))
		}
	}
	s, err := l.createSegment(1, int64(l.opts.SegmentBytes), false)
	if err != nil {
		return err
	}
	s.file.Close()
	return l.writeFormat()
}

// writeFormat writes FORMAT, which makes the directory a log.
func (l *Log) writeFormat() error {
	temp := l.path(formatName + tempSuffix)
	err := l.writeFile(temp, func(f File) error {
		_, err := f.WriteAt([]byte(formatText), 0)
		return err
	})
	if err != nil {
		return err
	}
	if err := syncName(l.opts.FS, l.dir); err != nil {
		return err
	}
	if err := l.fs.Rename(temp, l.path(formatName)); err != nil {
		return err
	}
	return l.fs.SyncDir(l.dir)
}

func (l *Log) checkFormat(names []string) error {
	v, text, err := l.readFormat()
	switch {
	case err != nil:
		return err
	case v == 0:
		return l.foreign(names, fmt.Errorf("%w: %s says %q", ErrForeign, l.path(formatName), text))
	case v > formatVersion:
		return fmt.Errorf("%w: %s says format %d, this release reads up to %d", ErrForeign,
			l.path(formatName), v, formatVersion)
	}
	return nil
}

// readFormat returns the version that FORMAT names, or 0 if it names none, and its content.
func (l *Log) readFormat() (v int, content []byte, err error) {
	f, err := l.fs.Open(l.path(formatName))
	if err != nil {
		return 0, nil, err
	}
	defer f.Close()
	content = make([]byte, 64)
	n, err := f.ReadAt(content, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, nil, err
	}
	content = content[:n]
	text, ours := strings.CutPrefix(string(content), formatPrefix)
	text, whole := strings.CutSuffix(text, "\n")
	v, err = strconv.Atoi(text)
	if !ours || !whole || err != nil || v < 1 {
		v = 0
	}
	return v, content, nil
}

// removeTemp removes the temporary files that the log makes, and no others.
func (l *Log) removeTemp(names []string) error {
	for _, n := range names {
		if strings.HasPrefix(n, unfinishedPrefix) {
			l.remove(l.path(n))
			continue
		}
		stem, ok := strings.CutSuffix(n, tempSuffix)
		_, check := parseNumberedName(stem, checkpointSuffix)
		_, segment := parseNumberedName(stem, segmentSuffix)
		if ok && (check || segment || stem == formatName || stem == reserveName) {
			if err := l.fs.Remove(l.path(n)); err != nil {
				return err
			}
		}
	}
	l.reserve.Store(slices.Contains(names, reserveName))
	return nil
}

// findCheckpoint sets base and returns the earlier segments that the checkpoint needs.
func (l *Log) findCheckpoint(names []string) (live []uint32, err error) {
	l.base = replayStart{segment: 1, offset: headerBytes, next: 1}
	if all := checkpointsIn(names); len(all) > 0 {
		l.checkpoint = l.checkpointName(all[len(all)-1])
		f, err := l.fs.Open(l.checkpoint)
		if err != nil {
			return nil, err
		}
		m, _, _, err := readCheckpointHeader(l.checkpoint, f)
		f.Close()
		if err != nil {
			return nil, err
		}
		if m.start.next-1 != all[len(all)-1] {
			return nil, &CorruptError{File: l.checkpoint, Offset: 16, Found: strconv.FormatUint(m.start.next, 10),
				Wanted: fmt.Sprintf("sequence %d, as in the file name", all[len(all)-1]+1)}
		}
		for _, seq := range all[:len(all)-1] {
			l.remove(l.checkpointName(seq))
		}
		live = m.live
		l.saved = m.start.next
		l.base = m.start
	}
	l.reported = commitPoint{l.base.next, at(l.base.segment, l.base.offset)}
	return live, nil
}

// openSegment opens a segment file and reads its header.
func (l *Log) openSegment(number uint32) (*segment, error) {
	f := l.segmentFile(number)
	s := &segment{number: number, file: f, grown: true}
	b := make([]byte, headerBytes)
	n, err := f.ReadAt(b, 0)
	if err == nil || errors.Is(err, io.EOF) {
		s.size, err = f.Size()
	}
	if err := cmp.Or(err, l.checkVersion(number, b[:n])); err != nil {
		f.Close()
		return nil, err
	}
	h, bad := decodeSegmentHeader(b[:n])
	if bad != "" {
		return s, nil
	}
	s.hasHeader = h.segment == number
	if s.hasHeader {
		s.first = h.first
		s.sizeInHeader = h.size
	} else {
		s.first = uint64(h.segment)
	}
	return s, nil
}

// findSegments sorts the segment files into live ones, those to be replayed, prepared ones and free ones.
func (l *Log) findSegments(names []string, live []uint32) error {
	for _, number := range segmentNumbers(names) {
		s, err := l.openSegment(number)
		if err != nil {
			return err
		}
		l.number = max(l.number, number)
		needed := slices.Contains(live, number)
		switch {
		case number < l.base.segment && !needed:
			l.free = append(l.free, s)
			continue
		case s.hasHeader:
			l.segments[number] = s // for Keep
		}
		if number >= l.base.segment {
			l.chain[number] = s
		} else if !s.hasHeader {
			return l.corrupt(number, 0, "the header of a segment with live records", "none")
		}
		if other := uint32(s.first); !s.hasHeader && other != 0 && l.opts.salvage == nil {
			// The file belonged to another segment before, which must have been free when it was reused.
			if other > number || other >= l.base.segment || slices.Contains(live, other) {
				return l.corrupt(number, 0, fmt.Sprintf("segment %d", number),
					fmt.Sprintf("segment %d, which is not free", other))
			}
		}
	}
	l.number = max(l.number, l.base.segment)
	for _, n := range live {
		if l.segments[n] == nil {
			return l.corrupt(n, 0, "a segment with live records", "no such file")
		}
	}
	return nil
}

// Replay calls fn with batches of the records after the checkpoint, in log order, and then opens the log for Append. The slice and each
// Data are valid only during the call. Call Replay exactly once, after calling Keep for every record that the checkpoint refers to.
//
// It returns the error of fn, a *CorruptError, ErrDiskFull if there is no space to continue, or an I/O error. After an error the log can
// only be closed.
//
// A torn write at the end of the log is truncated and logged. Its records were never known to be durable.
func (l *Log) Replay(fn func(batch []Committed) error) error {
	defer logging.Flush(l.opts.Logger)
	l.mu.Lock()
	if l.closing || l.replayed {
		defer l.mu.Unlock()
		if l.closing {
			return ErrClosed
		}
		return errOrder
	}
	l.replayed = true
	l.mu.Unlock()
	if err := l.findTable(); err != nil {
		return err
	}
	if err := l.missed(); err != nil {
		return err
	}
	l.checkpointRefs = l.refs // those of the checkpoint
	replay := l.replay
	if l.opts.salvage != nil {
		replay = l.salvage
	}
	t, err := replay(fn)
	if err == nil {
		err = l.missed()
	}
	if err == nil {
		err = l.goOn(t)
	}
	if err != nil {
		return fmt.Errorf("replay log in %s: %w", l.dir, asFull(err))
	}
	l.watch() // before the first Append
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return ErrClosed
	}
	l.chain = nil
	l.running = true
	l.wg.Add(3)
	l.prep.Add(2)
	go l.write()
	go l.sync()
	go l.report()
	go l.prepare()
	go l.compact()
	l.wakePreparer()
	l.wakeCompactor()
	return nil
}

// tail is where the valid records end.
type tail struct {
	segment *segment
	offset  uint32
	seq     uint64 // the sequence of the next record
	touched bool   // the segment has or had records, so new ones go into another
}

// replay follows the chain to its end.
func (l *Log) replay(fn func([]Committed) error) (tail, error) {
	newest := l.base.segment
	for n, s := range l.chain {
		if s.hasHeader {
			newest = max(newest, n)
		}
	}
	// Only the newest segment can contain unsynced data, or the one behind it if the header there is torn.
	for n, s := range l.chain {
		if n >= newest {
			if err := s.file.Sync(); err != nil {
				return tail{}, err
			}
		}
	}
	number, offset, seq := l.base.segment, l.base.offset, l.base.next
	var buf []byte
	var batch []Committed
	done := l.progressFrom(l.base)
	for {
		s := l.chain[number]
		if s == nil {
			return tail{}, l.corrupt(number, 0, fmt.Sprintf("the segment of sequence %d", seq), "no such file")
		}
		if !s.hasHeader {
			if offset > headerBytes || number < newest {
				return tail{}, l.corrupt(number, 0, "a segment header", "none")
			}
			offset = 0
		} else if offset == headerBytes && s.first != seq {
			return tail{}, l.corrupt(number, 16, fmt.Sprintf("first sequence %d", seq), strconv.FormatUint(s.first, 10))
		}
		if s.size < int64(offset) {
			return tail{}, l.corrupt(number, s.size, "records", "the end of the file")
		}
		buf = slices.Grow(buf[:0], int(s.size-int64(offset)))[:s.size-int64(offset)]
		if n, err := s.file.ReadAt(buf, int64(offset)); n < len(buf) {
			return tail{}, fmt.Errorf("read %s: %w", l.segmentName(number), errUnlessEOF(err, io.ErrUnexpectedEOF))
		}
		var end record
		i, bad, began := 0, "", seq
		for s.hasHeader {
			var r record
			r, bad = decodeRecord(buf[i:], number, offset+uint32(i))
			if bad == "" && r.sequence != seq {
				bad = fmt.Sprintf("sequence %d", r.sequence)
			}
			if bad != "" {
				break
			}
			if r.kind == kindEnd {
				end = r
				break
			}
			if r.kind == kindData {
				batch = append(batch, Committed{Stream: r.stream, Sequence: seq, Pos: at(number, offset+uint32(i)), Data: r.payload})
			}
			seq++
			i += r.size
			l.logged.Add(int64(r.size))
			moves := r.kind == kindMove && !isDurabilityMarker(r.payload)
			if len(batch) == 1024 || moves {
				if err := l.replayBatch(fn, batch, seq, at(number, offset+uint32(i))); err != nil {
					return tail{}, err
				}
				batch = batch[:0]
			}
			if moves {
				if err := l.applyMoves(r.payload); err != nil {
					return tail{}, err
				}
			}
		}
		if err := l.replayBatch(fn, batch, seq, at(number, offset+uint32(i))); err != nil {
			return tail{}, err
		}
		batch = batch[:0]
		done.read(len(buf), seq-began)
		if end.kind == kindEnd && end.next != 0 {
			if end.next <= number || end.first <= seq {
				return tail{}, l.corrupt(number, int64(offset)+int64(i), "the next segment",
					fmt.Sprintf("segment %d, sequence %d", end.next, end.first))
			}
			if number == newest { // the next segment was to be begun, but the sync of this one may have failed
				if err := l.rewrite(s, offset, buf[:i+end.size]); err != nil {
					return tail{}, err
				}
			}
			number = end.next
			offset = headerBytes
			seq = end.first
			continue
		}
		t := tail{segment: s, offset: offset + uint32(i), seq: seq, touched: i > 0 || offset > headerBytes}
		if number == newest && s.hasHeader {
			if err := l.rewrite(s, offset, buf[:i]); err != nil {
				return tail{}, err
			}
		}
		return l.judge(t, buf[i:], number < newest, end.kind == kindEnd, bad)
	}
}

// rewrite writes the last records of the log again and syncs them, as far as no record says that they were durable. b holds the records
// that were read from offset. The bytes that are overwritten are the same or were invalid. Without it, records could be lost like this:
//  1. A sync fails, and the kernel marks the pages clean that it could not write.
//  2. The log is closed as failed and opened again.
//  3. The records are read from memory and taken as valid.
//  4. A sync has nothing to do and succeeds.
//  5. The pages are dropped, and the records are gone.
func (l *Log) rewrite(s *segment, offset uint32, b []byte) error {
	durable := s.first - 1
	if offset > headerBytes {
		durable = l.base.next - 1 // all records before a checkpoint were synced for it
	}
	for i := 0; i < len(b); {
		r, _ := decodeRecord(b[i:], s.number, offset+uint32(i))
		durable = max(durable, r.fsynced)
		i += r.size
	}
	from := 0
	for from < len(b) && sequenceOf(b[from:]) <= durable {
		r, _ := decodeRecord(b[from:], s.number, offset+uint32(from))
		from += r.size
	}
	b, start := b[from:], int64(offset)+int64(from)
	if start == headerBytes { // no record was durable, so the header may not be either
		b = append(make([]byte, headerBytes), b...)
		putSegmentHeader(b, segmentHeader{s.number, s.first, s.sizeInHeader})
		start = 0
	}
	if len(b) == 0 {
		return nil
	}
	if err := l.overwrite(s.file, b, start); err != nil {
		return err
	}
	return s.file.Sync()
}

func errUnlessEOF(err, otherwise error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return otherwise
	}
	return err
}

// replayBatch calls fn with batch, whose records end before end. next is the sequence that is expected there.
func (l *Log) replayBatch(fn func([]Committed) error, batch []Committed, next uint64, end Position) error {
	l.reported = commitPoint{next, end}
	if len(batch) == 0 {
		return nil
	}
	l.tell(batch)
	defer l.tell(nil)
	return fn(batch)
}

// judge decides what is behind the valid records: unused space, a torn write, or damage. rest is the content of the file from there on.
//
// A power cut may leave any part of the last writes on disk. So a bad record with good ones behind it can be legal. It is damage if
//   - a later segment exists, since that got its first record only after this one was synced, or
//   - a record behind it says that its sequence was durable, or
//   - the header of the segment is bad, but the first record, which is in the same sector, is good, or
//   - the file is shorter than its header says, and did not end with an end record.
func (l *Log) judge(t tail, rest []byte, older, ended bool, bad string) (tail, error) {
	n := t.segment.number
	wanted := fmt.Sprintf("the record of sequence %d", t.seq)
	if !t.segment.hasHeader {
		wanted = "a segment header"
		bad = "none"
	}
	if older {
		return t, l.corrupt(n, int64(t.offset), wanted, bad)
	}
	if ended {
		t.touched = true
		return t, nil // it was closed in good order, but there was no next segment
	}
	if s := t.segment; s.size < max(s.sizeInHeader, headerBytes) && !wasEnded(t, rest) {
		return t, l.corrupt(n, s.size, fmt.Sprintf("a file of %d bytes", max(s.sizeInHeader, headerBytes)), "its end")
	}
	budget := 16*len(rest) + 1<<20
	lost := 0
	for i := 0; ; {
		k, r := findRecord(rest, n, t.offset, i, t.seq-1, &budget)
		if budget < 0 {
			return t, l.corrupt(n, int64(t.offset), wanted, bad+", and more record headers than can be checked")
		}
		if k < 0 {
			break
		}
		if r.fsynced >= t.seq {
			return t, l.corrupt(n, int64(t.offset), wanted,
				fmt.Sprintf("%s; sequence %d at offset %d says it was durable", bad, r.sequence, int(t.offset)+k))
		}
		if !t.segment.hasHeader && k == headerBytes {
			return t, l.corrupt(n, 0, wanted, "none, before a good record")
		}
		i = k + r.size
		lost = i
	}
	if !t.segment.hasHeader {
		rest = rest[min(len(rest), headerBytes):]
	}
	if lost == 0 && len(rest) >= recordBytes && binary.LittleEndian.Uint32(rest[16:]) == n {
		lost = recordBytes // the start of a record, whose header may say how long it was
		if n := binary.LittleEndian.Uint32(rest[4:]); n <= maxPayload {
			lost = min(recordSize(int(n)), len(rest))
		}
	}
	if lost > 0 {
		t.touched = true
		l.opts.Logger.Warn("truncating a torn write at the end of the log", "file", l.segmentName(n),
			"offset", t.offset, "bytes", lost, "sequence", t.seq)
	}
	return t, nil
}

// goOn makes the log ready for new records. They go into the segment of the tail if nothing was ever written to it, else into a new one.
func (l *Log) goOn(t tail) error {
	s := t.segment
	var spares []*segment
	for n, other := range l.chain {
		if n > s.number {
			spares = append(spares, other)
		} else if !other.hasHeader && n != s.number {
			l.free = append(l.free, other)
		}
	}
	slices.SortFunc(spares, func(a, b *segment) int { return cmp.Compare(a.number, b.number) })
	for _, other := range spares {
		if other.size == int64(l.opts.SegmentBytes) && len(l.spares) < l.opts.Spare {
			l.spares = append(l.spares, other)
		} else {
			l.removeSegments(other)
		}
	}
	first := t.seq
	hasHeader := s.hasHeader
	if t.touched || s.size < headerBytes+endBytes {
		next, err := l.cut(t)
		if err != nil {
			return err
		}
		s = next
		first = next.first
		hasHeader = false
	}
	if err := s.file.pin(); err != nil {
		return err
	}
	for _, spare := range l.spares {
		if err := spare.file.pinSpare(); err != nil {
			return err
		}
	}
	// Without a spare, find out whether there is space before the first Append. Else each start on a full disk would use up a little more.
	if len(l.spares) == 0 {
		l.number++
		spare, err := l.createSegment(l.number, int64(l.opts.SegmentBytes), false)
		switch {
		case err == nil:
			l.spares = append(l.spares, spare)
		case isFull(err):
			l.full = asFull(err)
			l.opts.Logger.Warn("disk full: cannot allocate a segment", "dir", l.dir, "err", err)
		default:
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seq = first - 1
	l.written.Store(l.seq)
	l.synced.Store(l.seq)
	l.file = s
	if !hasHeader { // a process whose sync failed may have made it longer, and the header will state the size
		s.size = min(s.size, int64(l.opts.SegmentBytes))
	}
	l.startLocked(s, first, hasHeader)
	l.reported = commitPoint{first, at(s.number, headerBytes)}
	l.settled.Store(s.number)
	return nil
}

// cutAt is the file size after cut.
func cutAt(t tail) int64 { return int64(t.offset) + headerBytes + endBytes }

// cut ends a segment at the tail and returns the segment to continue in. The first sequence there is above all that may have been lost.
//
// The end record overwrites invalid bytes, and nothing behind it is ever read. So records behind a gap in the last writes, which may be
// whole, cannot come back after new ones were written. A crash before the end record is durable changes nothing: the segment ends where it
// did, since only invalid bytes were overwritten. After that, the segment ends with an end record whose next segment exists. The file is
// shortened only when the end record is durable: a short file without one would be damage.
func (l *Log) cut(t tail) (*segment, error) {
	s, end := t.segment, cutAt(t)
	size := max(s.size, int64(l.opts.SegmentBytes))
	if len(l.spares) == 0 {
		l.number++
		next, err := l.createSegment(l.number, int64(l.opts.SegmentBytes), false)
		if err != nil && isFull(err) && s.size > end { // cutting first frees space
			err = l.endAt(t, 0, 0)
			if err != nil {
				return nil, err
			}
			next, err = l.createSegment(l.number, int64(l.opts.SegmentBytes), false)
		}
		if err != nil && isFull(err) { // an earlier start may have used the reserve, and the cut has freed what is left of it
			l.useReserve()
			size := l.reserveSize() &^ (chunkAlign - 1)
			next, err = l.createSegment(l.number, size, false)
			for size /= 2; isFull(err) && size >= minLastResortBytes; size /= 2 {
				next, err = l.createSegment(l.number, size&^(chunkAlign-1), false)
			}
		}
		if err != nil {
			return nil, err
		}
		l.spares = append(l.spares, next)
	}
	next := l.spares[0]
	next.first = t.seq + 1 + uint64(size-int64(t.offset))/recordBytes
	if err := l.endAt(t, next.number, next.first); err != nil {
		return nil, err
	}
	l.segments[s.number] = s
	l.spares = l.spares[1:]
	return next, nil
}

// endAt writes an end record at the tail, makes it durable, and gives back the space behind it.
func (l *Log) endAt(t tail, next uint32, first uint64) error {
	s, b, i := t.segment, make([]byte, headerBytes+endBytes), 0
	if !s.hasHeader {
		putSegmentHeader(b, segmentHeader{s.number, t.seq, cutAt(t)})
		i = headerBytes
	}
	putEnd(b[i:], t.seq, s.number, next, first)
	checksumRecord(b[i:], t.offset+uint32(i), t.seq-1)
	if err := l.overwrite(s.file, b, int64(t.offset)); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	if s.size > cutAt(t) {
		if err := s.file.Truncate(cutAt(t)); err != nil {
			return err
		}
	}
	s.size = cutAt(t)
	return nil
}

// wasEnded reports whether endAt wrote an end record at the tail before. rest is the content of the file from there on. The record may be
// torn, since it is written a second time if the first named no next segment.
func wasEnded(t tail, rest []byte) bool {
	return t.segment.size == cutAt(t) && len(rest) >= recordBytes && kind(rest[20]) == kindEnd &&
		binary.LittleEndian.Uint32(rest[16:]) == t.segment.number && sequenceOf(rest) == t.seq
}
