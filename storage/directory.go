package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	formatName       = "FORMAT"
	lockName         = "LOCK"
	reserveName      = "reserve"
	tempSuffix       = ".tmp"
	segmentSuffix    = ".log"
	checkpointSuffix = ".ckpt"
)

func segmentName(number uint32) string { return fmt.Sprintf("%016d%s", number, segmentSuffix) }

// checkpointName returns the name of the checkpoint that covers all records up to the sequence number seq.
func checkpointName(seq uint64) string { return fmt.Sprintf("%016d%s", seq, checkpointSuffix) }

// parseNumberedName returns the number in a file name with the given suffix. It returns false if the log would never use that name.
func parseNumberedName(name, suffix string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) < 16 || strings.Trim(digits, "0123456789") != "" {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && name == fmt.Sprintf("%016d%s", n, suffix)
}

// segmentNumbers returns the numbers of the segments among names, in the same order.
func segmentNumbers(names []string) (numbers []uint32) {
	for _, name := range names {
		if n, ok := parseNumberedName(name, segmentSuffix); ok && n > 0 && n < math.MaxUint32 {
			numbers = append(numbers, uint32(n))
		}
	}
	return numbers
}

// checkpointsIn returns the sequence numbers of the checkpoints among names, in ascending order.
func checkpointsIn(names []string) (all []uint64) {
	for _, name := range names {
		if seq, ok := parseNumberedName(name, checkpointSuffix); ok {
			all = append(all, seq)
		}
	}
	slices.Sort(all)
	return all
}

// directory is the directory of a log. It names, creates and removes the log's files, and holds the lock. Its fields are fixed after open,
// and its methods may then be called concurrently.
type directory struct {
	Root // the directory itself, held open

	path   string
	outer  FS // Options.FS, for everything outside the directory
	logger *slog.Logger
	lock   io.Closer
	files  openFiles

	mayRebuild bool // it accepts the files of an interrupted restore from a bucket
	handedOver bool // a lockedDir has opened and locked it
}

func (d *directory) init(path string, opts Options) {
	d.Root = unrooted{opts.FS}
	d.path = path
	d.outer = opts.FS
	d.logger = opts.Logger
	d.lock = unrooted{}
	d.files.init(max(opts.OpenSegments, minOpenSegments))
	d.files.meter = opts.meter
}

// name returns the path that was passed to Open.
func (d *directory) name() string { return d.path }

// join returns the path of a file in the directory.
func (d *directory) join(name string) string { return filepath.Join(d.path, name) }

func (d *directory) segmentPath(number uint32) string { return d.join(segmentName(number)) }
func (d *directory) checkpointPath(seq uint64) string { return d.join(checkpointName(seq)) }

func (d *directory) list() ([]string, error)   { return d.ReadDir(d.path) }
func (d *directory) freeBytes() (int64, error) { return d.Free(d.path) }

// sync makes the names in the directory durable.
func (d *directory) sync() error {
	defer d.files.meter.Begin().End(0)
	return d.SyncDir(d.path)
}

// corrupt returns a *CorruptError for the segment with the given number.
func (d *directory) corrupt(number uint32, offset int64, wanted, found string) error {
	return &CorruptError{File: d.segmentPath(number), Offset: offset, Wanted: wanted, Found: found}
}

// open does steps 1 to 3 of recovery.go, and returns the names that it found before it removed temporary files. If salvaging is set, a
// corrupt FORMAT is no error, and is reported as badFormat.
func (d *directory) open(segmentBytes int64, salvaging bool) (names []string, badFormat bool, err error) {
	names, err = d.openAndLock(salvaging)
	if err != nil {
		return nil, false, err
	}
	switch {
	case salvaging && d.hasCorruptFormat(names):
		badFormat = true
	case slices.Contains(names, formatName):
		err = d.checkFormat(names)
	default:
		err = d.createLog(names, segmentBytes)
		if err == nil {
			names, err = d.list()
		}
	}
	if err != nil {
		return nil, false, err
	}
	// If the last process was killed, these names may exist only in the kernel's cache.
	if err := d.sync(); err != nil {
		return nil, false, err
	}
	return names, badFormat, d.removeTemporaryFiles(names)
}

// openAndLock creates the directory if needed, holds it open, locks it and lists it.
func (d *directory) openAndLock(salvaging bool) ([]string, error) {
	if d.handedOver {
		return d.list()
	}
	if err := makeDir(d.outer, d.path); err != nil {
		return nil, err
	}
	root, err := rooted(d.outer, d.path)
	if err != nil {
		return nil, err
	}
	d.Root = root
	if _, err := d.listLog(salvaging); err != nil { // A foreign directory must not get a lock file.
		return nil, err
	}
	lock, err := d.Lock(d.join(lockName))
	if err != nil {
		return nil, err
	}
	if lock != nil { // An FS for a single process may return no lock.
		d.lock = lock
	}
	return d.listLog(salvaging)
}

// listLog lists the directory. It returns ErrForeign if the directory is neither empty nor a log.
func (d *directory) listLog(salvaging bool) ([]string, error) {
	names, err := d.list()
	if err != nil || slices.Contains(names, formatName) || salvaging && d.hasCorruptFormat(names) || d.mayRebuild && d.isRebuilding(names) {
		return names, err
	}
	// A restore of several virtual hosts has a subdirectory with that name in lower case.
	if i := slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(n, restoringName) }); i >= 0 {
		return nil, fmt.Errorf("%w: it has no file %s, but %q, so a restore into it has not finished; unless that is still running, "+
			"restore again", ErrForeign, formatName, names[i])
	}
	for _, n := range names {
		// The first three files remain if createLog was interrupted.
		if n != lockName && n != formatName+tempSuffix && n != segmentName(1) && !isIgnoredName(n) {
			return nil, d.explainForeign(names, fmt.Errorf("%w: it has no file %s, but %q", ErrForeign, formatName, n))
		}
	}
	return names, nil
}

// createLog creates an empty log. FORMAT is written last, so a directory with FORMAT has had a first segment, and the loss of that segment
// is detected as corruption.
func (d *directory) createLog(names []string, segmentBytes int64) error {
	if slices.Contains(names, segmentName(1)) {
		if err := d.checkUnused(names); err != nil {
			return err
		}
	}
	s, err := d.createSegment(1, segmentBytes)
	if err != nil {
		return err
	}
	s.file.Close()
	return d.writeFormat()
}

// checkUnused returns ErrForeign if the first segment of a directory without FORMAT has records.
func (d *directory) checkUnused(names []string) error {
	s, err := d.openSegment(1)
	if err != nil {
		return err
	}
	s.file.Close()
	if s.hasHeader {
		return d.explainForeign(names, fmt.Errorf("%w: it has no file %s, but a segment with records", ErrForeign, formatName))
	}
	return nil
}

// removeTemporaryFiles removes the log's own temporary files among names, and no others.
func (d *directory) removeTemporaryFiles(names []string) error {
	for _, n := range names {
		if strings.HasPrefix(n, unfinishedPrefix) {
			d.discard(d.join(n))
			continue
		}
		stem, ok := strings.CutSuffix(n, tempSuffix)
		_, checkpoint := parseNumberedName(stem, checkpointSuffix)
		_, segment := parseNumberedName(stem, segmentSuffix)
		small := slices.Contains([]string{formatName, reserveName, labelName, noteName, clockName, scrubNoteName}, stem)
		if ok && (checkpoint || segment || small) {
			if err := d.Remove(d.join(n)); err != nil {
				return err
			}
		}
	}
	return nil
}

// verifyLock returns an error if another process may have opened the directory. The caller must then fail the log.
func (d *directory) verifyLock() error {
	if lock, ok := d.lock.(*dirLock); ok {
		return lock.verify()
	}
	return nil
}

// close closes all files and unlocks the directory. Everything that must last has been fsynced, so errors do not matter.
func (d *directory) close() {
	d.files.closeAll()
	_ = d.lock.Close()
	_ = d.Close()
}

// segmentFile returns the file of a segment without opening it.
func (d *directory) segmentFile(number uint32) *segmentFile {
	return d.files.newFile(d.Root, d.segmentPath(number))
}

// openSegment opens a segment file and reads its header.
func (d *directory) openSegment(number uint32) (*segment, error) {
	f := d.segmentFile(number)
	s := &segment{number: number, file: f, grown: true, reused: true}
	b := make([]byte, headerBytes)
	n, err := f.ReadAt(b, 0)
	if err == nil || errors.Is(err, io.EOF) {
		s.size, err = f.Size()
	}
	if err := cmp.Or(err, checkSegmentVersion(f.path(), b[:n])); err != nil {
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

// createSegment creates a segment file with all its blocks, and makes the file and its name durable.
func (d *directory) createSegment(number uint32, size int64) (s *segment, err error) {
	f := d.segmentFile(number)
	err = f.create()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			f.Close()
			_ = d.Remove(f.path()) // If the file remains, the next Open sees that it was never used.
		}
	}()
	err = f.Allocate(size)
	if err != nil {
		return nil, err
	}
	err = f.Sync()
	if err != nil {
		return nil, err
	}
	err = d.sync()
	if err != nil {
		return nil, err
	}
	err = f.pinSpare()
	if err != nil {
		return nil, err
	}
	return &segment{number: number, file: f, size: size}, nil
}

// removeSegments closes and removes the files of unused segments. If a file cannot be removed, or reappears after a power cut, that only
// costs space: the next Open frees it again.
func (d *directory) removeSegments(list ...*segment) {
	for _, s := range list {
		s.file.Close()
		d.discard(d.segmentPath(s.number))
	}
}

// discard removes a file that is no longer needed, and only logs a failure.
func (d *directory) discard(path string) {
	if err := d.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.logger.Warn("cannot remove an unused file", "file", path, "err", err)
	}
}

// openEvicting is like Open, but closes an idle segment file if the process is out of descriptors.
func (d *directory) openEvicting(path string) (File, error) {
	return d.files.openOther(d.Open, path, 0)
}

// writeFile creates a file, lets fill write its content, and fsyncs it. After an error the file may still exist.
func (d *directory) writeFile(path string, fill func(File) error) error {
	f, err := d.files.openOther(d.Create, path, filesKeptForReaders)
	if err != nil {
		return err
	}
	return fillAndClose(f, fill)
}

// fillAndClose lets fill write the content of a new file, and fsyncs it. It closes f in any case.
func fillAndClose(f File, fill func(File) error) error {
	err := fill(f)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// replaceFile is like writeFile, but writes a temporary file and renames it to path. The caller makes the rename durable. After an error
// the temporary file is removed.
func (d *directory) replaceFile(path string, fill func(File) error) error {
	temp := path + tempSuffix
	err := d.writeFile(temp, fill)
	if err == nil {
		err = d.Rename(temp, path)
	}
	if err != nil {
		_ = d.Remove(temp)
	}
	return err
}
