package storage

import (
	"cmp"
	"fmt"
	"io"
	"sync"

	"github.com/boursemq/bourse/internal/logging"
)

// Log composes the parts below and forwards to them. Each part owns its fields, and holds pointers only to parts that are listed before it.
// The preallocator and the compactor are woken through signals, so the parts that wake them do not depend on them.
//
//	directory       the files of the log: names, creation, removal, the lock
//	logState        running, closing or failed; the state lock
//	diskState       whether the disk is full or below the watermark
//	sparePool       segment files without records: preallocated, or free for reuse
//	segmentTable    the segments with records, by number
//	refCounts       the reference count and the current location of each record
//	chunkCache      the most recent records, in memory
//	appender        the end of the log: encodes records into the open batch
//	diskReserve     the file that sets space aside for a full disk
//	overwriter      writes to preallocated space, also on a full copy-on-write file system
//	groupCommit     decides when the next fsync begins
//	syncer          goroutine: fsyncs batches
//	writer          goroutine: writes batches
//	reclaimer       decides when to compact and when to ask for a checkpoint
//	committer       goroutine: passes batches to Options.Commit
//	spaceGauge      measures Space
//	pacer           pauses between the steps of background work
//	zeroFiller      writes zeros to new spare segments
//	preallocator    goroutine: creates, reuses and removes segment files
//	compactor       goroutine: copies live records out of mostly dead segments
//	checkpointer    reads and writes checkpoints
//	reader          Read and Take
//	recovery        Open and Replay
//	follower        reads fsynced records for a copy of the log; the writer and the syncer know it, if there is one
//
// Lock order: checkpointer.mu, diskReserve or syncer.mu; then logState or refCounts.mu; then the leaf locks segmentTable.mu, chunkCache.mu,
// readAheadCache.mu, groupCommit.mu and openFiles.mu. The locks of spaceGauge come before all of these.

// Log is an open write-ahead log. Methods may be called concurrently unless they say otherwise.
//
// Five goroutines run from the end of Replay until Close. The writer writes the open batch, the syncer fsyncs it if any record requires
// that, and the committer passes it to Options.Commit. The preallocator creates spare segments, and the compactor copies live records out
// of segments that are mostly garbage.
//
// The first three work at the same time, so checksums and disk I/O overlap. The writer goes on during an fsync, and the next fsync covers
// everything written before it begins. An idle log writes and fsyncs immediately, and a busy log forms larger groups.
//
// Invariants:
//  1. Sequence numbers and positions increase in the order of Append.
//  2. A segment gets its first record only after the whole previous segment was fsynced.
//  3. A record states that sequence number s is durable only if everything up to s was fsynced before the record was written.
//  4. Nothing is written after a torn write, after a failed write, or once an fsync is known to have failed. The records that a failed
//     fsync was to cover, and all later ones, are never reported as durable.
//  5. A file is reused only after a durable checkpoint no longer needs it.
type Log struct {
	opts       Options        // fixed after Open
	closed     chan struct{}  // closed when Close has finished
	pipeline   sync.WaitGroup // the writer, the syncer and the committer
	background background     // the preallocator and the compactor

	// The state lock guards these four. They are adjacent because Append uses them all.
	state    logState
	disk     diskState
	appender appender
	spares   sparePool

	segments segmentTable
	refs     refCounts
	cache    chunkCache
	reader   reader
	dir      directory

	reserve        diskReserve
	overwriter     overwriter
	gauge          spaceGauge
	preallocator   preallocator
	reclaimer      reclaimer
	compactor      compactor
	checkpointer   checkpointer
	checkpointSize checkpointSize
	recovery       recovery
	committer      committer
	writer         writer
	syncer         syncer
}

// newLog connects the parts of a log, and does no I/O. opts has its defaults filled in.
func newLog(dir string, opts Options) *Log {
	l := &Log{opts: opts, closed: make(chan struct{})}
	size := &segmentSize{first: int64(cmp.Or(opts.firstSegmentBytes, opts.SegmentBytes)), full: int64(opts.SegmentBytes)}
	preallocate, compact := newSignal(), newSignal()
	toCommit := make(chan *batch, pipelineDepth)

	l.background = background{quit: make(chan struct{})}
	l.dir.init(dir, opts)
	l.state.init(dir, opts.Logger)
	l.disk = diskState{dir: dir, logger: opts.Logger, state: &l.state}
	l.spares = sparePool{state: &l.state}
	l.segments = segmentTable{all: map[uint32]*segment{}}
	l.refs = refCounts{dir: &l.dir, segments: &l.segments, tables: map[uint32]*refTable{}}
	l.cache = chunkCache{
		maxBytes: opts.CacheBytes, size: size, chunkSize: min(chunkBytes, opts.SegmentBytes+headerBytes+endBytes),
	}
	l.appender = appender{
		state: &l.state, disk: &l.disk, spares: &l.spares, segments: &l.segments, cache: &l.cache, preallocate: preallocate, open: &batch{},
	}
	l.reserve = diskReserve{size: min(size.full, reserveBytes), logger: opts.Logger, dir: &l.dir, disk: &l.disk}
	l.overwriter = overwriter{
		dir: &l.dir, state: &l.state, disk: &l.disk, appender: &l.appender, reserve: &l.reserve, preallocate: preallocate,
	}
	l.syncer = syncer{dir: &l.dir, state: &l.state, ended: newSignal(), requests: groupCommit{clock: opts.clock, wakeup: newSignal()}}
	l.writer = writer{
		size: size, yield: opts.Yield, gather: opts.Gather, logger: opts.Logger, dir: &l.dir, state: &l.state,
		disk: &l.disk, spares: &l.spares, segments: &l.segments, appender: &l.appender, overwriter: &l.overwriter, syncer: &l.syncer,
		background: &l.background, out: toCommit,
	}
	l.reclaimer = reclaimer{
		size: size, wantedSpares: opts.Spare, dir: &l.dir, state: &l.state, disk: &l.disk, spares: &l.spares,
		segments: &l.segments, refs: &l.refs, appender: &l.appender, checkpointSize: &l.checkpointSize, unpinned: newSignal(),
		preallocate: preallocate, compact: compact,
	}
	l.committer = committer{
		commit: opts.Commit, fsynced: opts.Fsynced, state: &l.state, segments: &l.segments, refs: &l.refs, appender: &l.appender,
		syncer: &l.syncer, reclaimer: &l.reclaimer, in: toCommit,
	}
	l.gauge = spaceGauge{
		dir: &l.dir, state: &l.state, disk: &l.disk, spares: &l.spares, appender: &l.appender, writer: &l.writer,
		checkpointSize: &l.checkpointSize,
	}
	l.preallocator = preallocator{
		size: size, wantedSpares: opts.Spare, soon: opts.Soon, logger: opts.Logger, dir: &l.dir, state: &l.state, disk: &l.disk,
		spares: &l.spares, reserve: &l.reserve, reclaimer: &l.reclaimer, gauge: &l.gauge,
		background: &l.background, wakeup: preallocate, appender: &l.appender, pacer: newPacer(&l.background),
		discards: make(chan chan struct{}),
		filler:   zeroFiller{reserve: &l.reserve, syncer: &l.syncer, writer: &l.writer},
		watermark: watermark{
			minFree: opts.MinFree, size: size, logger: opts.Logger, dir: &l.dir, state: &l.state, disk: &l.disk,
			checkpointSize: &l.checkpointSize,
		},
	}
	l.compactor = compactor{
		logger: opts.Logger, dir: &l.dir, segments: &l.segments, refs: &l.refs, appender: &l.appender, syncer: &l.syncer,
		reclaimer: &l.reclaimer, background: &l.background, wakeup: compact, shrinks: make(chan *shrinkRequest),
		pacer: newPacer(&l.background),
	}
	l.checkpointer = checkpointer{
		dir: &l.dir, state: &l.state, refs: &l.refs, segments: &l.segments, reserve: &l.reserve, syncer: &l.syncer,
		reclaimer: &l.reclaimer, size: &l.checkpointSize, preallocate: preallocate,
	}
	l.reader = reader{
		segments: &l.segments, refs: &l.refs, cache: &l.cache,
		ahead: readAheadCache{budget: max(opts.AheadBytes, 0), initialWindow: initialAheadWindow},
	}
	l.recovery = recovery{
		size: size, wantedSpares: opts.Spare, logger: opts.Logger, dir: &l.dir, disk: &l.disk, spares: &l.spares,
		segments: &l.segments, refs: &l.refs, appender: &l.appender, reserve: &l.reserve, overwriter: &l.overwriter, writer: &l.writer,
		checkpointer: &l.checkpointer, chain: chain{},
	}
	return l
}

// Open opens and locks the log in dir, creating dir if needed. It locates the latest checkpoint but replays nothing: call Checkpoint,
// then Replay, then Append. It returns ErrLocked, ErrForeign, ErrDiskFull, a *CorruptError, or an I/O error.
func Open(dir string, opts Options) (*Log, error) {
	l := newLog(dir, opts.withDefaults())
	if opts.locked != nil {
		opts.locked.handOver(l)
	}
	if err := l.recovery.open(opts.salvage); err != nil {
		l.dir.close()
		logging.Flush(l.opts.Logger)
		return nil, fmt.Errorf("open log in %s: %w", dir, asFull(err))
	}
	l.opts.meter.SetProbe(l.dir.probe)
	return l, nil
}

// Checkpoint returns the content of the latest checkpoint, from which the owner restores its state before Replay. found is false if there
// is none. Reads verify checksums: on corruption they return a *CorruptError, never the corrupt bytes or io.EOF. The caller closes r.
func (l *Log) Checkpoint() (r io.ReadCloser, found bool, err error) { return l.checkpointer.read() }

// Replay calls fn with batches of the records after the checkpoint, in log order, and then opens the log for Append. The slice and each
// Data are valid only during the call. Call Replay exactly once, after calling Keep for every record that the checkpoint refers to.
//
// It returns the error of fn, a *CorruptError, ErrDiskFull if there is no space to continue, or an I/O error. After an error the log can
// only be closed.
//
// A torn write at the end of the log is truncated and logged. Its records were never known to be durable.
func (l *Log) Replay(fn func(batch []Committed) error) error {
	defer logging.Flush(l.opts.Logger)
	if err := l.state.beginReplay(); err != nil {
		return err
	}
	if err := l.recovery.run(fn); err != nil {
		return err
	}
	l.preallocator.checkWatermark() // The first Append must already be rejected if the disk is below the watermark.
	l.state.Lock()
	defer l.state.Unlock()
	if l.state.closingLocked() {
		return ErrClosed
	}
	l.recovery.finish()
	l.state.startLocked()

	// Close stops these goroutines and waits for them. None of them can see the log closing before all have started, because the state
	// lock is held.
	l.pipeline.Go(l.writer.run)
	l.pipeline.Go(l.syncer.run)
	l.pipeline.Go(l.committer.run)
	l.background.start(l.preallocator.run)
	l.background.start(l.compactor.run)
	l.preallocator.wake()
	l.compactor.wake()
	return nil
}

// Append adds a record to the log and returns before it is written. Options.Commit gets the outcome if and only if Append returns nil.
// With sync, the record is durable when it is committed. Without sync it has only been written, and becomes durable with the next sync
// record, when its segment fills up, or when the log is closed.
//
// After an error nothing was appended. The error is ErrClosed, ErrFailed, ErrDiskFull, ErrTooLarge, or the context error of an Impatient.
//
// Append applies backpressure: it blocks while 64 MiB are uncommitted, or while the next segment is not ready. It never waits for the
// fsync of its own record. Records from one goroutine keep their order.
func (l *Log) Append(stream uint64, sync bool, p Payload) error {
	_, err := l.appender.append(kindData, stream, syncFirstIf(sync), sync && !frees(p), p)
	return err
}

// AppendMany appends n records, faster than n calls of Append. It calls p.AppendTo once per record, and each is committed with p as its
// Owner. It blocks like Append, and records of other goroutines may be interleaved when it does.
//
// It returns the number of records appended, and stops at the first error, which is one of Append's. p.AppendTo may have been called for
// the record that failed.
func (l *Log) AppendMany(stream uint64, sync bool, p Payload, n int) (int, error) {
	return l.appender.appendMany(stream, syncFirstIf(sync), sync && !frees(p), p, n)
}

// AppendEarly is AppendMany with sync, except that the records may be committed as soon as they are written. Later records without sync
// then need not wait for their fsync. The records are durable only when Options.Fsynced has reported their sequence numbers, and until then
// the owner must not let anyone rely on them.
func (l *Log) AppendEarly(stream uint64, p Payload, n int) (int, error) {
	return l.appender.appendMany(stream, syncAfter, !frees(p), p, n)
}

// BeforeWrite asks the writer to call f just before it takes the next batch, and does not block. Records that f appends go into that
// batch, and none of them is committed before f returns. An owner can use this to collect records for as long as that adds no latency.
//
// f must not block. It may append only an Impatient whose context is already done, because the writer must not wait for room.
//
// If BeforeWrite returns true, f is called once, even if the log has failed. It returns false, without calling f, whenever Append would
// reject a record that adds data, so a stalled writer does not delay the rejection.
func (l *Log) BeforeWrite(f func()) bool { return l.appender.beforeWrite(f) }

// Poke makes the log call Options.Commit once more, with an empty batch if nothing was appended, so that the owner can take a Mark. Poke
// does not block.
func (l *Log) Poke() { l.appender.poke() }

// Read appends the payload of the record at pos to dst and returns the extended slice. It verifies the checksum of anything it reads from
// disk. size is the payload's length or an upper bound, which saves a second read; pass 0 if it is unknown.
//
// Only a committed record with references can be read. Read returns ErrGone if the record has no references left, ErrNoDescriptor if its
// file cannot be opened now, or a *CorruptError. Any goroutine may call Read until Close.
func (l *Log) Read(pos Position, size int, dst []byte) ([]byte, error) {
	out, err := l.reader.read(pos, size, dst)
	if isDiskFault(err) {
		l.opts.meter.ReadFailed(err)
	}
	return out, err
}

// Take is a zero-copy Read for small records that are cached or were read ahead. The caller becomes the sole owner of the payload. The
// payload is part of a block of up to 256 KiB, which it keeps from being garbage collected. size is as for Read.
//
// Take first passes the payload to the callback may, which must not retain it. If the callback returns false, nothing is taken. If Take
// returns false, use Read.
func (l *Log) Take(pos Position, size int, may func(payload []byte) bool) ([]byte, bool) {
	return l.reader.take(pos, size, may)
}

// Keep adds n references to the record at pos. A referenced record stays readable at pos, even after compaction has moved it. Call Keep
// while Commit or Replay passes the record, while restoring a checkpoint, or at any time if the record already has references.
// During Replay, Keep also accepts a record that had references at every Mark since it was written, even if it has none now.
func (l *Log) Keep(pos Position, n int) { l.refs.keep(pos, n) }

// Free removes one reference from the record at pos. It panics if the record has none: that is a bug, and could free a
// record that others still need.
func (l *Log) Free(pos Position) { l.refs.free(pos) }

// Refer applies the changes in order.
func (l *Log) Refer(changes []Change) { l.refs.apply(changes) }

// Mark returns the point after the last committed record, together with the segments that have references now.
//
// Call it inside Options.Commit or inside the function passed to Replay. The current batch counts as committed there, so call Mark after
// the batch's calls of Keep and Free. Between Replay and the first Append, the goroutine that called Replay may call it too.
func (l *Log) Mark() Mark { return l.refs.mark() }

// WriteCheckpoint durably stores the output of w as the owner's state at m. From then on replay starts at m, and segments that m does not
// need are reused. It may run concurrently with all other methods; a second call waits for the first.
//
// After an error the previous checkpoint remains valid. The error is ErrDiskFull, ErrClosed, ErrSuperseded if the previous checkpoint has
// a later mark, ErrFailed if the log has failed, the error of w, or an I/O error. WriteCheckpoint itself fails the log only if an fsync
// of the log or of the directory fails.
func (l *Log) WriteCheckpoint(m Mark, w io.WriterTo) error { return l.checkpointer.write(m, w) }

// SinceCheckpoint returns the number of log bytes committed since the mark of the latest checkpoint, which a replay would have to read.
func (l *Log) SinceCheckpoint() int64 { return l.checkpointer.bytesSince() }

// Foresee adds bytes, which may be negative, to the estimated minimum size of the next checkpoint. The watermark leaves room for this
// estimate if it exceeds the size of the last checkpoint. Use it for state that grows about as fast as the log.
func (l *Log) Foresee(bytes int64) { l.checkpointSize.foresee(bytes) }

// Reclaimable returns the number of segments that a checkpoint would free now, or 0 if freeing them does not by itself justify a
// checkpoint. A checkpoint is justified if:
//
//   - the disk is full or below the watermark,
//   - many segments would be freed, or
//   - fewer than half of the spare segments are left, and it would free at least as many as are left.
//
// The result may lag, because the log checks for unreferenced segments only periodically. When it becomes positive, the log calls Commit
// once more, as after Poke.
func (l *Log) Reclaimable() int { return l.reclaimer.reclaimable() }

// Reclaim asks the log to free as much disk space as it can, even under load: it compacts as if it were idle, requests a checkpoint if
// that would free a segment, and rechecks the free space. Reclaim does not block.
func (l *Log) Reclaim() { l.reclaimer.reclaimNow() }

// Shrink compacts the directory to about its minimum size, by copying the live records out of every segment that is at least one-eighth
// garbage. It calls checkpoint whenever enough segments are ready to be freed, and once at the end; checkpoint must call Mark and then
// WriteCheckpoint. The next Close also removes the preallocated files. Other methods may be called concurrently.
//
// Shrink blocks until it has finished, and the log stays consistent after an error. It returns ErrDiskFull if there is no space for the
// copies, ErrClosed, ErrFailed, or the error of checkpoint. It skips segments that contain a corrupt record, and then returns a
// *CorruptError for the first such record.
func (l *Log) Shrink(checkpoint func() error) error {
	if !l.state.isRunning() {
		return errOrder
	}
	if err := l.compactor.shrink(l.segments.withGarbage(shrinkShare), checkpoint); err != nil {
		return err
	}
	l.state.markShrunk()
	return l.segments.firstReadError()
}

// Headroom measures how many bytes are free above the watermark. It is math.MaxInt64 if that is unknown, and at most 0 while Scarce,
// unless only file descriptors are short.
func (l *Log) Headroom() int64 {
	l.state.Lock()
	lacksBytes := l.disk.lacksBytesLocked()
	l.state.Unlock()
	if lacksBytes {
		return 0
	}
	return l.preallocator.watermark.headroom()
}

// Scarce reports whether the disk is full or below the watermark. The owner should then keep its remaining records, such as acks, small.
func (l *Log) Scarce() bool {
	l.state.Lock()
	defer l.state.Unlock()
	return l.disk.scarceLocked()
}

// LiveBytes returns Stats.LiveBytes. Unlike Stats, it takes constant time.
func (l *Log) LiveBytes() int64 { return l.refs.liveBytes() }

// Space returns the current figures. Unlike Stats, it takes constant time.
func (l *Log) Space() Space { return l.gauge.measure() }

// Stats returns the current statistics. It holds the log's locks only briefly.
func (l *Log) Stats() Stats {
	free, err := l.dir.freeBytes()
	if err != nil {
		free = -1
	}
	st := Stats{Free: free}
	l.state.Lock()
	st.Failed = l.state.failureLocked() != nil
	st.Full = l.disk.exhaustedLocked()
	st.Low = l.disk.lowLocked() != nil
	st.Spares = l.spares.countLocked()
	st.Bytes = l.spares.bytesLocked()
	l.appender.addStatsLocked(&st)
	l.state.Unlock()
	l.reader.addStats(&st)
	l.writer.addStats(&st)
	st.Live = l.refs.count()
	st.Moved = l.compactor.movedRecords()
	st.Syncs = l.syncer.syncCount()
	if shadow, ok := l.opts.FS.(*shadowFS); ok {
		shadow.correctStats(&st, l.dir.name())
	}
	return st
}

// Close waits until all appended records are written, fsynced and committed. It then writes the end marker and unlocks the directory.
// Later and blocked calls of Append get ErrClosed. Close returns the log's failure, if any; a second call waits and returns the same
// result. It must not be called from Options.Commit.
func (l *Log) Close() error {
	first, running := l.state.beginClose()
	if !first {
		<-l.closed
		return l.state.failure()
	}
	l.background.stop()
	if running {
		l.background.wait()
		l.pipeline.Wait()
	}
	defer logging.Flush(l.opts.Logger)
	l.checkpointer.exclude(func() {
		if l.state.wasShrunk() && l.state.failure() == nil {
			l.preallocator.releaseAll()
		}
		l.opts.meter.SetProbe(nil)
		l.dir.close()
		close(l.closed)
	})
	return l.state.failure()
}
