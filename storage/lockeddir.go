package storage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

const (
	noteName     = "BUCKET"
	repairedName = "BUCKET.repaired" // Salvage creates it in a directory that has a note
	asidePrefix  = "before-restore-"
	// rebuildingText in RESTORING says that the files come from a bucket, so that they may be removed and downloaded again.
	rebuildingText = "from a bucket\n"
)

func init() {
	logcopy.LockDir = func(files any, path string) (logcopy.Dir, error) {
		given, _ := files.(FS)
		return lockDir(given, path)
	}
	logcopy.MarkOf = func(pinned any) logcopy.Cursor {
		p, _ := pinned.(*Pinned)
		return p.start.cursor()
	}
	logcopy.NoteOf = func(log any) (note []byte, set func([]byte) error, err error) {
		l, _ := log.(*Log)
		if l.recovery.hasNote {
			note, err = l.dir.readSmallFile(noteName)
		}
		return note, l.dir.setNote, err
	}
}

// lockedDir implements logcopy.Dir. rebuild.go has the methods that restore.
type lockedDir struct {
	dir     directory
	log     *Log // set by Open, which then owns the lock
	rebuild rebuild
}

func lockDir(files FS, path string) (logcopy.Dir, error) {
	d := &lockedDir{}
	d.dir.init(path, Options{FS: files}.withDefaults())
	d.dir.mayRebuild = true
	d.rebuild.dir = &d.dir
	names, err := d.dir.openAndLock(false)
	if err == nil {
		err = d.dir.removeLeftovers(names)
	}
	if err != nil {
		d.dir.close()
		return nil, fmt.Errorf("open log in %s: %w", path, asFull(err))
	}
	return d, nil
}

// removeLeftovers leaves a log, an interrupted restore, or a directory without segments.
func (d *directory) removeLeftovers(names []string) error {
	// If the last process was killed, these names may exist only in the kernel's cache.
	if err := d.sync(); err != nil {
		return err
	}
	restoring := slices.Contains(names, restoringName)
	switch {
	case slices.Contains(names, formatName):
		if err := d.checkFormat(names); err != nil || !restoring {
			return err
		}
		return d.removeDurably(restoringName) // A crash came before the first step of a restore, or before the last.
	case !restoring && slices.Contains(names, segmentName(1)):
		if err := d.checkUnused(names); err != nil {
			return err
		}
		return d.removeDurably(segmentName(1)) // createLog was interrupted.
	}
	return nil
}

// isRebuilding reports whether a directory without FORMAT has what an interrupted restore from a bucket leaves.
func (d *directory) isRebuilding(names []string) bool {
	if !slices.Contains(names, restoringName) {
		return false
	}
	text, err := d.readSmallFile(restoringName)
	return err == nil && (string(text) == rebuildingText || !slices.ContainsFunc(names, isLogData))
}

func isLogData(name string) bool {
	_, segment := parseNumberedName(name, segmentSuffix)
	_, checkpoint := parseNumberedName(name, checkpointSuffix)
	return segment || checkpoint
}

func (d *lockedDir) Survey() (s logcopy.Survey, err error) {
	s.End = logcopy.Beginning
	names, err := d.dir.list()
	if err != nil || !slices.Contains(names, formatName) {
		return s, err
	}
	s.HasLog = true
	s.Repaired = slices.Contains(names, repairedName)
	s.Rewound = slices.Contains(names, backupName)
	for _, name := range names {
		if strings.HasPrefix(name, keptPrefix) {
			s.Repairs++
		}
	}
	s.Note, err = d.dir.readSmallFile(noteName)
	if err == nil {
		err = d.findStart(names, &s)
	}
	if err == nil {
		err = d.findEnd(&s)
	}
	return s, err
}

// findStart sets s.End to the point at which a replay starts.
func (d *lockedDir) findStart(names []string, s *logcopy.Survey) error {
	checkpoints := checkpointsIn(names)
	if len(checkpoints) == 0 {
		for _, number := range segmentNumbers(names) {
			segment, err := d.dir.openSegment(number)
			if err != nil {
				return err
			}
			segment.file.Close()
			s.HasData = s.HasData || segment.hasHeader
		}
		return nil
	}
	path := d.dir.checkpointPath(checkpoints[len(checkpoints)-1])
	f, err := d.dir.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	m, _, _, err := readCheckpointHeader(path, f)
	s.HasData = true
	s.End = m.start.cursor()
	s.LastData = m.start.next - 1
	return err
}

// findEnd moves s.End past all valid records.
func (d *lockedDir) findEnd(s *logcopy.Survey) error {
	in := bufio.NewReaderSize(nil, followBufferBytes)
	var buf []byte
	for {
		number := s.End.Segment
		f, err := d.dir.Open(d.dir.segmentPath(number))
		if errors.Is(err, fs.ErrNotExist) { // Replay reports that.
			return nil
		} else if err != nil {
			return err
		}
		in.Reset(io.NewSectionReader(f, int64(s.End.Offset), math.MaxUint32))
		for err == nil && s.End.Segment == number {
			var r record
			buf, r, err = readRecordAt(in, s.End, buf[:0])
			if err != nil {
				break
			}
			s.HasData = true
			if r.kind == kindData {
				s.LastData = r.sequence
			}
			s.End = cursorAfter(s.End, &r)
		}
		f.Close()
		if _, invalid := errors.AsType[invalidRecord](err); invalid {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (d *lockedDir) CopyAside() (string, error) {
	names, err := d.dir.list()
	if err != nil {
		return "", err
	}
	d.emptyLastCopy(names)
	copier := salvager{dir: &d.dir, result: &Salvaging{}}
	err = copier.copyOldFiles(names, asidePrefix)
	return copier.result.Kept, asFull(err)
}

// emptyLastCopy makes room for a copy in the place of the last one, unless that is the first. A process in a crash loop beside a standby
// finds its directory outdated at each start, and would fill the disk.
func (d *lockedDir) emptyLastCopy(names []string) {
	last := 1
	for slices.Contains(names, asidePrefix+strconv.Itoa(last+1)) {
		last++
	}
	in := d.dir.join(asidePrefix + strconv.Itoa(last))
	if last == 1 || d.dir.Remove(filepath.Join(in, formatName)) != nil {
		return
	}
	files, _ := d.dir.ReadDir(in) // What remains is only garbage.
	for _, name := range files {
		_ = d.dir.Remove(filepath.Join(in, name))
	}
}

func (d *lockedDir) Attach(options any) error {
	o, _ := options.(*Options)
	o.locked = d
	names, err := d.dir.list()
	if err != nil || !slices.Contains(names, restoringName) {
		return err
	}
	if err := d.Clear(); err != nil { // A restore was interrupted, and a new log is to take its place.
		return err
	}
	return d.dir.removeDurably(restoringName)
}

// handOver gives the open directory and its lock to l.
func (d *lockedDir) handOver(l *Log) {
	d.log = l
	l.dir.Root = d.dir.Root
	l.dir.lock = d.dir.lock
	l.dir.handedOver = true
}

func (d *lockedDir) Follow(wait bool, maxHeld int64) logcopy.Follower {
	return newFollower(d.log, wait, maxHeld)
}

func (d *lockedDir) Close() {
	d.rebuild.abandon()
	if d.log == nil {
		d.dir.close()
	}
}

// setNote replaces the file BUCKET. A broker must be able to start on a full disk, so there a note of the same length is overwritten.
func (d *directory) setNote(note []byte) error {
	err := d.replaceFile(d.join(noteName), filling(note))
	if err == nil {
		return d.sync()
	}
	if lacksBytes(err) {
		if f, failed := d.Open(d.join(noteName)); failed == nil {
			err = fillAndClose(f, filling(note))
		}
	}
	return asFull(err)
}

// markRepaired tells the next follower that the state has changed without a record.
func (d *directory) markRepaired() error {
	if err := d.writeFile(d.join(repairedName), filling(nil)); err != nil {
		return err
	}
	return d.sync()
}

// filling returns a function that writes content to a new file.
func filling(content []byte) func(File) error {
	return func(f File) (err error) {
		if len(content) > 0 {
			_, err = f.WriteAt(content, 0)
		}
		return err
	}
}

func (d *directory) removeDurably(name string) error {
	err := d.Remove(d.join(name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.sync()
}
