package storage

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
)

// Mark is a point in the log, together with the segments that were in use at that point. See Log.Mark.
type Mark struct {
	start      replayStart
	live       []uint32 // the segments before start.segment that have references, in ascending order
	tables     []refTableView
	refs       int64  // the sum of all reference counts
	logged     int64  // bytes of log replayed or committed since Open
	generation uint64 // numbers the marks; of two marks at one sequence number, the later one may need fewer segments
}

// replayStart is the point at which replay starts.
type replayStart struct {
	segment, offset uint32
	next            uint64 // the sequence number of the record at that point
}

// checkpointSize tracks how large checkpoints are, for the parts that must leave room for one or weigh its cost.
type checkpointSize struct {
	latest   atomic.Int64
	foreseen atomic.Int64 // see Log.Foresee
}

func (s *checkpointSize) set(bytes int64)     { s.latest.Store(bytes) }
func (s *checkpointSize) foresee(bytes int64) { s.foreseen.Add(bytes) }

// last returns the size of the latest checkpoint.
func (s *checkpointSize) last() int64 { return s.latest.Load() }

// next returns the space to leave for the next checkpoint.
func (s *checkpointSize) next() int64 { return max(s.latest.Load(), s.foreseen.Load()) }

// checkpointer finds, reads and writes checkpoints, on the goroutines of its callers. A checkpoint holds the owner's state at a Mark, so
// that replay can start there. checkpointfile.go has the format.
type checkpointer struct {
	// Fixed after Open.
	dir         *directory
	state       *logState
	refs        *refCounts
	segments    *segmentTable
	reserve     *diskReserve
	syncer      *syncer
	reclaimer   *reclaimer
	size        *checkpointSize
	preallocate signal

	mu           fsyncMutex // guards the fields below; held while a checkpoint is opened or written
	path         string     // the file of the latest checkpoint; empty if there is none
	next         uint64     // the sequence number at which replay from it starts
	generation   uint64     // Mark.generation of its mark, or 0 if an earlier process wrote it
	tablesLoaded bool       // its table of records has been loaded into refs
	usesReserve  bool       // the checkpoint being written has released the reserve, and holds the reserve's lock

	loggedAtMark atomic.Int64 // Mark.logged of the latest checkpoint
}

// findLatest reads the header of the latest checkpoint among names, and removes older checkpoints. Open calls it once.
func (c *checkpointer) findLatest(names []string) (m Mark, found bool, err error) {
	all := checkpointsIn(names)
	if len(all) == 0 {
		return m, false, nil
	}
	latest := all[len(all)-1]
	c.path = c.dir.checkpointPath(latest)
	f, err := c.dir.Open(c.path)
	if err != nil {
		return m, false, err
	}
	m, _, _, err = readCheckpointHeader(c.path, f)
	f.Close()
	if err != nil {
		return m, false, err
	}
	if m.start.next-1 != latest {
		return m, false, &CorruptError{File: c.path, Offset: 16, Found: strconv.FormatUint(m.start.next, 10),
			Wanted: fmt.Sprintf("sequence %d, as in the file name", latest+1)}
	}
	for _, seq := range all[:len(all)-1] {
		c.dir.discard(c.dir.checkpointPath(seq))
	}
	c.next = m.start.next
	return m, true, nil
}

// read implements Log.Checkpoint. The first call also loads the checkpoint's table of records.
func (c *checkpointer) read() (r io.ReadCloser, found bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.path == "" {
		return nil, false, nil
	}
	f, err := c.dir.openEvicting(c.path)
	if err != nil {
		return nil, false, fmt.Errorf("read checkpoint: %w", err)
	}
	_, offset, crc, err := readCheckpointHeader(c.path, f)
	size := int64(0)
	if err == nil {
		size, err = f.Size()
	}
	if err != nil {
		f.Close()
		return nil, false, fmt.Errorf("read checkpoint: %w", err)
	}
	br := &blockReader{file: f, name: c.path, offset: offset, crc: crc}
	in := bufio.NewReaderSize(br, maxBlock)
	tables := make(map[uint32]*refTable)
	if err := readTable(in, tables); err != nil {
		f.Close()
		if br.err == nil || errors.Is(br.err, io.EOF) {
			err = &CorruptError{File: c.path, Offset: offset, Wanted: "a table of records", Found: err.Error()}
		} else { // br.err names the corruption or I/O error, whereas err may only say that the table is invalid.
			err = br.err
		}
		return nil, false, fmt.Errorf("read checkpoint: %w", err)
	}
	if !c.tablesLoaded {
		c.tablesLoaded = true
		c.refs.load(tables)
		c.size.set(size)
	}
	return struct {
		io.Reader
		io.Closer
	}{in, br}, true, nil
}

// loadTables loads the latest checkpoint's table of records, unless the owner has already read the checkpoint. Only Replay calls it, when
// no other call can be in progress.
func (c *checkpointer) loadTables() error {
	if c.tablesLoaded {
		return nil
	}
	r, found, err := c.read()
	if found {
		err = r.Close()
	}
	return err
}

// write implements Log.WriteCheckpoint.
func (c *checkpointer) write(m Mark, w io.WriterTo) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.restoreReserveLocked()
	c.state.Lock()
	err := c.state.failureLocked()
	if err == nil {
		err = c.state.checkOpenLocked()
	}
	c.state.Unlock()
	if err != nil {
		return err
	}
	s := c.segments.get(m.start.segment)
	if s == nil || m.start.next < c.next || m.generation < c.generation {
		return fmt.Errorf("write checkpoint: %w", ErrSuperseded)
	}

	// 1. Fsync the records that w refers to, since they may only have been written so far. Earlier segments are already durable (invariant
	// 2 of Log). The syncer remembers a failure, so it does not trust an fsync that succeeds after a failed one.
	if err := c.syncer.syncTo(s, m.start.next-1); err != nil {
		return err
	}

	// 2. Write and fsync the file before renaming it. In the other order, a power cut after the rename could leave a name without content.
	path := c.dir.checkpointPath(m.start.next - 1)
	err = c.dir.replaceFile(path, func(f File) error {
		return encodeCheckpoint(&steppedFile{File: reserveBackedFile{f, c.useReserveLocked}}, m, w, c.size)
	})
	if err != nil {
		return fmt.Errorf("write checkpoint: %w", asFull(err))
	}
	if err := c.dir.sync(); isOutOfDescriptors(err) {
		if path != c.path {
			_ = c.dir.Remove(path) // If the file remains or reappears, it is a valid checkpoint, and nothing was freed for it.
		}
		return fmt.Errorf("write checkpoint: %w", asFull(err))
	} else if err != nil {
		return c.state.fail(err)
	}

	// 3. Only now free what the previous checkpoint needed.
	if c.path != "" && c.path != path {
		c.dir.discard(c.path) // An error does no harm, because only the latest checkpoint is ever used.
	}
	c.path = path
	c.next = m.start.next
	c.generation = m.generation
	c.loggedAtMark.Store(m.logged)
	c.refs.setCheckpointRefs(m.refs)
	c.reclaimer.afterCheckpoint(m)
	return nil
}

// useReserveLocked releases the reserve for the checkpoint being written, and reports whether that freed space. It keeps the reserve's lock
// until restoreReserveLocked, so that no new segment takes the space. Otherwise the checkpoint might never fit, and the disk would stay
// full however much the log could free.
func (c *checkpointer) useReserveLocked() bool {
	if c.usesReserve {
		return false
	}
	c.reserve.Lock()
	c.usesReserve = c.reserve.release()
	if !c.usesReserve {
		c.reserve.Unlock()
	}
	return c.usesReserve
}

// restoreReserveLocked is called at the end of write. By then, removing the previous checkpoint or the unfinished one has freed space.
func (c *checkpointer) restoreReserveLocked() {
	if c.usesReserve {
		if c.reserve.restoreLocked() != nil {
			c.reserveRestLocked()
		}
		c.usesReserve = false
		c.reserve.Unlock()
	}
	if !c.reserve.exists() {
		c.preallocate.send()
	}
}

// reserveRestLocked makes a shorter reserve of what a checkpoint has left, if a small segment could otherwise take that space from the next
// checkpoint. On a full copy-on-write file system the writer needs the space more.
func (c *checkpointer) reserveRestLocked() {
	c.state.Lock()
	noBlocks := c.reserve.disk.noBlocksLocked()
	c.state.Unlock()
	segmentBytes := c.reclaimer.size.bytes()
	if noBlocks || segmentBytes >= c.reserve.fullSize() {
		return
	}
	if free, err := c.dir.freeBytes(); err == nil && free >= segmentBytes {
		forMetadata := segmentBytes / 8
		_ = c.reserve.createLocked(min(free-forMetadata, c.reserve.fullSize())) // After an error, the preallocator splits a spare.
	}
}

// bytesSince implements Log.SinceCheckpoint.
func (c *checkpointer) bytesSince() int64 { return c.refs.loggedBytes() - c.loggedAtMark.Load() }

// exclude waits for a checkpoint that is being written, and calls f before another can begin.
func (c *checkpointer) exclude(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// reserveBackedFile is a temporary checkpoint file. If a write fails for lack of space, it releases the reserve and retries. The retry is
// safe because nothing relies on the file yet.
type reserveBackedFile struct {
	File
	useReserve func() bool
}

func (f reserveBackedFile) WriteAt(b []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(b, offset)
	if err != nil && isFull(err) && f.useReserve() {
		n, err = f.File.WriteAt(b, offset)
	}
	return n, err
}

// checkpointStepBytes is the most of a checkpoint that one fsync covers, apart from one block.
const checkpointStepBytes = 2 << 20

// steppedFile fsyncs a checkpoint after each checkpointStepBytes, so that a confirm waits for one step and not for the whole file. There
// are no pauses, because the log grows until the checkpoint is complete.
//
// It must wrap a reserveBackedFile and not the other way round: a failed fsync is reported only once, so it must not be retried.
type steppedFile struct {
	File
	unsynced int
}

func (f *steppedFile) WriteAt(b []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(b, offset)
	f.unsynced += n
	if err != nil || f.unsynced < checkpointStepBytes {
		return n, err
	}
	f.unsynced = 0
	return n, f.Sync()
}
