package storage

import (
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/invariant"
)

// A bounded cache of open segment files, so that the number of descriptors does not grow with the backlog.
//
// A segment's file is opened when it is used. To make room, the file that was read least recently is closed, unless it is
//   - in use by a call,
//   - written but not yet fsynced: a write-back error is only certain to be reported through a descriptor that was open at the time, or
//   - pinned: the writer's segment and the spares, so that appends continue in a process that has run out of descriptors.
//
// A file is closed permanently before it is renamed or removed. A late reader therefore gets an error and looks the record up again, and no
// segmentFile ever opens a name that now belongs to another file.
const (
	minOpenSegments = 8
	maxOpenSegments = 128
	descriptorShare = 8 // by default a log uses at most an eighth of the process's descriptors for segments

	// pinnedShare limits the optional pins to half of the open files. The writer and the preallocator may add one each, which leaves at
	// least two files for readers.
	pinnedShare = 2
	// filesKeptForReaders is the number of idle files that are never closed in order to create a file. Draining the backlog takes priority
	// over adding to it.
	filesKeptForReaders = 2
	// openTries limits the attempts to open a file while the process is out of descriptors. Other code may take the descriptor that was
	// just freed.
	openTries = 3
)

// openSegmentsFor returns the default of Options.OpenSegments in a process that may have limit descriptors.
func openSegmentsFor(limit uint64) int {
	return int(min(max(limit/descriptorShare, minOpenSegments), maxOpenSegments))
}

// openFiles holds the open segment files of a log.
type openFiles struct {
	limit int               // fixed after Open, like meter
	meter *diskhealth.Meter // may be nil

	opens   atomic.Int64 // number of files opened so far; the clock of segmentFile.read
	waiting atomic.Int32 // goroutines that are about to wait for changed

	// opening is read-locked to open a file, and write-locked to retry after a lack of descriptors, so that the log does not compete with
	// itself for a freed descriptor. It is taken before mu.
	opening sync.RWMutex

	mu      invariant.Mutex // guards the fields below; leaf lock, not held while a file is opened, read or written
	changed sync.Cond       // a file was opened or closed, or is no longer in use
	list    []*segmentFile  // open or being opened; at most limit
	pinned  int             // how many of them are pinned
	closed  bool
}

// segmentFile is a File that holds a descriptor only while openFiles has room for it. Any call may fail with an *openError.
type segmentFile struct {
	all  *openFiles
	fs   FS
	name string

	state atomic.Int64 // 0 if the file is not open; otherwise 1 + the number of calls that are using it
	read  atomic.Int64 // openFiles.opens at the last read, or 0 if the file was never read
	dirty atomic.Bool  // written since the last fsync began
	file  File         // changes only while state is 0

	opening, pinned, closed bool // guarded by all.mu
}

// openError means that a segment file could not be opened. It says nothing about the file's content.
type openError struct{ cause error }

func (e *openError) Error() string { return e.cause.Error() }
func (e *openError) Unwrap() error { return e.cause }

// Is makes the error match ErrNoDescriptor if that is the cause.
func (e *openError) Is(target error) bool {
	return target == ErrNoDescriptor && isOutOfDescriptors(e.cause)
}

func isOpenError(err error) bool {
	_, is := errors.AsType[*openError](err)
	return is
}

func (t *openFiles) init(limit int) {
	t.limit = limit
	t.changed.L = &t.mu
}

// newFile returns the segment file at path without opening it.
func (t *openFiles) newFile(files FS, path string) *segmentFile {
	return &segmentFile{all: t, fs: files, name: path}
}

func (f *segmentFile) path() string { return f.name }

// use opens f if necessary, and keeps it open until done. The caller must not wait for anything but the disk in between.
func (f *segmentFile) use() error {
	for n := f.state.Load(); n > 0; n = f.state.Load() {
		if f.state.CompareAndSwap(n, n+1) {
			return nil
		}
	}
	return f.open(f.fs.Open, 0)
}

func (f *segmentFile) done() {
	if t := f.all; f.state.Add(-1) == 1 && t.waiting.Load() > 0 {
		t.mu.Lock()
		t.changed.Broadcast()
		t.mu.Unlock()
	}
}

// open is the slow path of use. how opens or creates the file, and leave is passed to retry.
func (f *segmentFile) open(how func(string) (File, error), leave int) error {
	t := f.all
	if mine, err := f.reserve(); !mine {
		return err
	}
	err := t.retry(leave, func() error {
		file, err := how(f.name)
		if err != nil {
			return err
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.opens.Add(1)
		f.file = file
		f.opening = false
		f.state.Store(2)
		t.changed.Broadcast()
		return nil
	})
	if err == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	f.opening = false
	t.dropLocked(f)
	return &openError{err}
}

// reserve makes room for f in the list, and reports whether the caller must open it. If it returns false and no error, another goroutine
// has opened f, and the caller now counts as a user.
func (f *segmentFile) reserve() (mine bool, _ error) {
	t := f.all
	t.mu.Lock()
	defer t.mu.Unlock()
	for {
		switch {
		case f.closed || t.closed:
			return false, &openError{&fs.PathError{Op: "open", Path: f.name, Err: fs.ErrClosed}}
		case f.state.Load() > 0: // It stays above 0, because only a holder of mu sets it to 0.
			f.state.Add(1)
			return false, nil
		case f.opening:
			t.changed.Wait()
		case len(t.list) >= t.limit && t.evictOrWaitLocked(0):
		case len(t.list) >= t.limit && slices.ContainsFunc(t.list, func(other *segmentFile) bool { return other.opening }):
			t.changed.Wait()
		default: // There is room, or the failed writes of a salvage have left no file that could ever be closed.
			t.list = append(t.list, f)
			f.opening = true
			return true, nil
		}
	}
}

// retry calls open. If the process is out of descriptors, it closes an idle segment file and tries again, but leaves at least leave such
// files open.
func (t *openFiles) retry(leave int, open func() error) error {
	t.opening.RLock()
	err := open()
	t.opening.RUnlock()
	if !isOutOfDescriptors(err) {
		return err
	}
	t.opening.Lock()
	defer t.opening.Unlock()
	for try := 1; try < openTries && isOutOfDescriptors(err); try++ {
		t.mu.Lock()
		had := len(t.list)
		for len(t.list) >= had && t.evictOrWaitLocked(leave) {
		}
		freed := len(t.list) < had
		t.mu.Unlock()
		if !freed && leave > 0 {
			break
		}
		err = open()
	}
	return err
}

// openOther opens or creates a file that is not a segment, and makes room for it as retry does.
func (t *openFiles) openOther(how func(string) (File, error), name string, leave int) (f File, err error) {
	err = t.retry(leave, func() error {
		f, err = how(name)
		return err
	})
	return f, err
}

// evictOrWaitLocked closes the idle file that was read least recently. If all candidates are in use, it waits for a change instead. It
// returns false, and does neither, unless there are more than leave candidates.
func (t *openFiles) evictOrWaitLocked(leave int) bool {
	t.waiting.Add(1) // This precedes reading the states, so that no call of done is missed.
	defer t.waiting.Add(-1)
	var oldest *segmentFile
	candidates := 0
	for _, f := range t.list {
		if f.opening || f.pinned || f.dirty.Load() {
			continue
		}
		candidates++
		if f.state.Load() == 1 && (oldest == nil || f.read.Load() < oldest.read.Load()) {
			oldest = f
		}
	}
	switch {
	case candidates <= leave:
		return false
	case oldest == nil:
		t.changed.Wait()
	case !oldest.state.CompareAndSwap(1, 0): // A call has just begun to use the file.
	case oldest.dirty.Load(): // A write has finished since the loop above.
		oldest.state.Store(1)
	default:
		oldest.file.Close()
		t.dropLocked(oldest)
	}
	return true
}

func (t *openFiles) dropLocked(f *segmentFile) {
	t.list = slices.DeleteFunc(t.list, func(other *segmentFile) bool { return other == f })
	f.setPinnedLocked(false)
}

func (f *segmentFile) setPinnedLocked(pinned bool) {
	switch {
	case pinned && !f.pinned:
		f.all.pinned++
	case !pinned && f.pinned:
		f.all.pinned--
	}
	f.pinned = pinned
	f.all.changed.Broadcast()
}

// create creates the file and pins it.
func (f *segmentFile) create() error {
	if err := f.open(f.fs.Create, filesKeptForReaders); err != nil {
		return err
	}
	defer f.done()
	return f.pin()
}

// pin opens f and keeps it open until unpin or Close. Pins are not counted.
func (f *segmentFile) pin() error {
	if err := f.use(); err != nil {
		return err
	}
	defer f.done()
	f.all.mu.Lock()
	defer f.all.mu.Unlock()
	f.setPinnedLocked(!f.closed)
	return nil
}

func (f *segmentFile) unpin() {
	f.all.mu.Lock()
	defer f.all.mu.Unlock()
	f.setPinnedLocked(false)
}

// pinSpare pins the file of a spare segment, or unpins it if other files have all the optional pins.
func (f *segmentFile) pinSpare() error {
	most := f.all.limit / pinnedShare
	f.all.mu.Lock()
	if f.all.pinned > most {
		f.setPinnedLocked(false)
	}
	room := f.all.pinned < most
	f.all.mu.Unlock()
	if !room {
		return nil
	}
	return f.pin()
}

// Close closes f permanently. Calls that are in progress may fail.
func (f *segmentFile) Close() error {
	f.all.mu.Lock()
	defer f.all.mu.Unlock()
	return f.closeLocked()
}

func (f *segmentFile) closeLocked() error {
	for f.opening {
		f.all.changed.Wait()
	}
	wasOpen := !f.closed && f.state.Load() > 0
	f.closed = true
	if !wasOpen {
		return nil
	}
	f.all.dropLocked(f)
	return f.file.Close()
}

// closeAll closes all files permanently. Everything that must last has been fsynced, so errors do not matter.
func (t *openFiles) closeAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for len(t.list) > 0 {
		_ = t.list[0].closeLocked()
	}
}

// ReadAt implements File.
func (f *segmentFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.use(); err != nil {
		return 0, err
	}
	defer f.done()
	if now := f.all.opens.Load(); f.read.Load() != now {
		f.read.Store(now)
	}
	defer f.all.meter.Begin().End(0)
	return f.file.ReadAt(b, offset)
}

// WriteAt implements File. The file stays open until the next Sync.
func (f *segmentFile) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.use(); err != nil {
		return 0, err
	}
	defer f.done()
	defer f.dirty.Store(true) // It is set after the write, which a Sync that is already running may not cover.
	defer f.all.meter.Begin().End(len(b))
	return f.file.WriteAt(b, offset)
}

// Sync implements File.
func (f *segmentFile) Sync() error {
	return f.call(func(file File) error {
		f.dirty.Store(false)
		return f.all.meter.Fsync(file.Sync)
	})
}

// Size implements File.
func (f *segmentFile) Size() (size int64, err error) {
	err = f.call(func(file File) error {
		size, err = file.Size()
		return err
	})
	return size, err
}

// Truncate implements File.
func (f *segmentFile) Truncate(size int64) error {
	return f.call(func(file File) error { return file.Truncate(size) })
}

// Allocate implements File.
func (f *segmentFile) Allocate(size int64) error {
	return f.call(func(file File) error { return file.Allocate(size) })
}

// ReadAhead implements readAheadFile.
func (f *segmentFile) ReadAhead(off, n int64) {
	_ = f.call(func(file File) error { // The read that follows reports any error.
		if ahead, ok := file.(readAheadFile); ok {
			ahead.ReadAhead(off, n)
		}
		return nil
	})
}

// Evict drops the file from the page cache. That is worth it for a segment without records: large reads leave large pages in the
// cache, and Linux visits all blocks of such a page for each small write and for its fsync.
func (f *segmentFile) Evict() {
	_ = f.call(func(file File) error { // It is only a hint.
		if cached, ok := file.(cachedFile); ok {
			cached.Evict()
		}
		return nil
	})
}

// WriteBack implements writeBackFile.
func (f *segmentFile) WriteBack(off, n int64) error {
	return f.call(func(file File) error {
		if back, ok := file.(writeBackFile); ok {
			return back.WriteBack(off, n)
		}
		return nil
	})
}

func (f *segmentFile) call(do func(File) error) error {
	if err := f.use(); err != nil {
		return err
	}
	defer f.done()
	defer f.all.meter.Begin().End(0)
	return do(f.file)
}
