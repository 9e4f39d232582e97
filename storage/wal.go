package storage

import (
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/invariant"
)

// Group commit, and the change from one segment to the next: all that happens from Append to the Commit callback.

// Payload is the content of a record.
type Payload interface {
	// AppendTo appends the encoded payload to dst and returns the longer slice. It is called once for each record, inside
	// Append or AppendMany and under the log's lock, so it must not block or call the log.
	AppendTo(dst []byte) []byte
}

// Freer is a Payload that may free space, for example by removing what an earlier record added. Such a record is accepted on a full disk,
// even with sync.
type Freer interface {
	Payload
	// Frees reports whether the record frees space.
	Frees() bool
}

// Sealer is a Payload that is filled in late: AppendTo determines its size, and Seal writes its content just before the batch is written.
// The content can therefore reflect events after Append.
type Sealer interface {
	Payload
	// Seal fills data, the bytes that AppendTo appended. It is called once for each appended record, in log order, on
	// the log's writer goroutine and without a lock, even if the log has failed by then. It must not block or call the
	// log.
	Seal(data []byte)
}

// Committed is a record as passed to Options.Commit and Replay, in log order.
type Committed struct {
	Stream   uint64
	Sequence uint64 // increases across all streams, possibly with gaps
	Pos      Position
	Data     []byte  // the payload, valid during the callback
	Owner    Payload // what was passed to Append; nil in Replay
}

// Options configures a Log. The zero value is ready for use.
type Options struct {
	// FS is the file system that holds the directory. Default: OS.
	FS FS
	// SegmentBytes is the size of a segment file, at least 512. Default 16 MiB. It may change from one Open to the next.
	SegmentBytes int
	// CacheBytes is the size of the cache of recently written records. Default: 32 MiB; negative: as small as possible. The cache
	// shrinks to about 3 MiB while nothing reads the last CacheBytes of the log, and grows again with the next such read.
	CacheBytes int
	// AheadBytes limits the memory for read-ahead, which starts when records are read in log order. Default: 4 MiB; negative: no
	// read-ahead.
	AheadBytes int
	// Spare is the number of preallocated segments. Default and minimum: 2. The last one is reserved for when the disk is full.
	Spare int
	// OpenSegments is the maximum number of segment files that are open at a time, at least 8. Others are opened on demand. The
	// log has up to 8 more descriptors for its directory, lock, checkpoint and reserve. Default: an eighth of the process's limit
	// on open files (RLIMIT_NOFILE), and at most 128.
	OpenSegments int
	// MinFree is the watermark: the number of bytes that must stay free on the disk. Below it, records that add data are rejected with a
	// *LowDiskError. Default: no minimum. It has no effect if FS cannot report free space.
	MinFree int64
	// Logger receives operational events. Default: no logging. The log does not wait for the handler, except that Open, Replay and Close
	// flush pending log records before they return. They give up on a handler that hangs.
	Logger *slog.Logger
	// Soon schedules a retry: it must call again after a short delay, on another goroutine. The log uses it while accepted records cannot
	// be written for lack of space (copyonwrite.go). By default the log retries only when it rejects another record.
	Soon func(again func())
	// Yield lets other goroutines run, like runtime.Gosched. The writer calls it between large batches, so that batches grow and their
	// fsyncs start earlier. Default: the writer does not yield.
	Yield func()
	// Gather is called in place of Yield before the writer takes a batch. It may yield several times. It has no effect without Yield.
	Gather func()
	// Commit is called with each batch, in log order, on a single goroutine of the log. The batch has been written, and fsynced if any of
	// its records was appended with sync. The slice and each Data are valid only during the call. After Poke the batch may be empty.
	//
	// A non-nil err matches ErrFailed: the batch could not be made durable, and its outcome is unknown. All later batches get the same
	// error.
	//
	// Commit must not call Close, or Append, which may wait for Commit.
	Commit  func(batch []Committed, err error)
	salvage *Salvaging // nil: damage is an error
}

// DefaultSegmentBytes is the default of Options.SegmentBytes.
const DefaultSegmentBytes = 16 << 20

const (
	chunkBytes       = 256 << 10
	maxPendingBytes  = 64 << 20 // bytes appended and not reported; above that Append waits
	maxScratchBytes  = 1 << 20
	maxReusedRecords = 1 << 16 // records of a batch; the memory of a longer one is not used again
	pipelineDepth    = 2       // batches that may wait for a sync; as many may wait for the callback
	minInPlaceBytes  = 8 << 10
	recentSegments   = 8 // segments found without a lock: those that are being written, delivered and acked
)

// Log is an open write-ahead log. Methods may be called concurrently unless they say otherwise.
//
// Five goroutines run from the end of Replay until Close. The writer writes the open batch, the syncer fsyncs it if any record requires
// that, and the committer passes it to Options.Commit. The preparer preallocates spare segments, and the compactor copies live records
// out of segments that are mostly garbage (compact.go).
//
// The first three form a pipeline: one batch fills while a second is written, a third is fsynced and a fourth is committed, so checksums
// and disk I/O overlap. One fsync covers everything written before it began. This group commit needs no timer: an idle log writes
// immediately, and a busy log forms larger batches.
//
// Invariants:
//  1. Sequence numbers and positions increase in the order of Append.
//  2. A segment gets its first record only after the whole previous segment was fsynced.
//  3. A record contains synced = s only if everything up to s was fsynced before.
//  4. Nothing is written after a torn write, after a failed write, or once an fsync is known to have failed. The records that a failed
//     fsync was to cover, and all later ones, are never reported as durable.
//  5. A file is reused only after a durable checkpoint no longer needs it.
//
// Lock order: ckptMu, blocks or syncMu, then mu or rollMu, then segMu, cacheMu, runs.mu or files.mu, which are leaves.
type Log struct {
	// Fixed after Open.
	dir      string
	opts     Options
	fs       Root // dir, held open since Open found it
	lock     io.Closer
	base     replayStart    // where replay starts
	chain    chain          // the segments that Open found; nil after Replay
	kick     chan struct{}  // sent by wakePreparer, received by the preparer; capacity 1
	thin     chan struct{}  // sent by wakeCompactor, received by the compactor; capacity 1
	squeezes chan *squeeze  // sent by Shrink, received by the compactor
	trim     atomic.Bool    // Close removes the files that are only prepared
	quit     chan struct{}  // closed by Close
	wrote    chan *batch    // sent and closed by the writer, received by the syncer
	done     chan *batch    // sent and closed by the syncer, received by the committer
	closed   chan struct{}  // closed when Close is done
	memory   int            // size of a chunk
	wg       sync.WaitGroup // writer, syncer and committer
	prep     sync.WaitGroup // preparer and compactor

	mu       invariant.Mutex
	work     sync.Cond // wakes the writer: the open batch has records, there are calls, or the log is closing
	room     room      // wakes appenders: pending shrank, a spare is ready, or the log failed or is closing
	running  bool      // Replay has returned without an error
	replayed bool      // Replay was called
	closing  bool
	poked    bool  // Commit must be called, even with an empty batch
	failed   error // permanent; matches ErrFailed
	full     error // why no spare could be prepared; matches ErrDiskFull; nil once one was prepared
	low      error // a *LowDiskError while less than MinFree is free; set by watch
	tight    bool  // one more segment would leave less than MinFree
	dry      dry   // why records found no block, see copyonwrite.go
	seq      uint64
	pending  int
	open     *batch
	calls    []func() // of BeforeWrite
	idle     []*batch // to be reused
	chunk    *chunk   // the end of the log
	current  *segment
	offset   int // where the next record goes in current
	records  int // number of records in current
	appends  int64
	scratch  []byte
	spares   []*segment // in order of their numbers
	free     []*segment // files to be reused or removed
	number   uint32     // last number given to a file
	chunks   []*chunk   // to be reused

	segMu    invariant.RWMutex
	segments map[uint32]*segment                     // those with records, and current; by number
	recent   [recentSegments]atomic.Pointer[segment] // some of them, to be found without the lock

	rollMu         invariant.Mutex
	rolls          map[uint32]*refTable             // by number of the home segment
	lastRoll       [recentSegments]numberedRefTable // some of them
	many           map[Position]int                 // reference counts of records with refsMany or more
	refs           int64                            // sum of all reference counts
	marks          uint64                           // number of marks made
	told           []Committed                      // the batch that is being reported
	toldAt         int                              // index in told of the last record that was kept
	missing        error                            // the first record that Keep did not find
	checkpointRefs int64                            // refs at the mark of the newest checkpoint
	churn          int64                            // bytes written or left without references since the last weigh
	emptied        bool                             // a segment lost its last reference or pin since then

	_         [64]byte // keeps the cache line of the readers apart from those of the committer
	cacheMu   invariant.RWMutex
	cacheHits atomic.Int64
	cache     ring
	_         [64]byte

	runs  readAheadCache
	files openFiles
	gauge gauge

	reported commitPoint // changed by the committer, and by Replay before it starts; guarded by rollMu

	weighed usage // owned by the committer: its last survey

	blocks          invariant.Mutex // held while blocks are taken from the disk, other than for records
	whole           bool            // the reserve has its full size; guarded by blocks
	ckptMu          invariant.Mutex
	checkpoint      string       // file of the newest checkpoint; empty if there is none
	saved           uint64       // the sequence where replay from it starts
	savedGeneration uint64       // Mark.generation of its mark; 0: an earlier process made it
	tabled          bool         // its table has been read; owned by Checkpoint and Replay
	lent            bool         // the checkpoint in progress uses the blocks of the reserve; its goroutine holds blocks
	reserve         atomic.Bool  // the reserve file exists
	logged          atomic.Int64 // bytes of log replayed and reported so far
	sinceBase       atomic.Int64 // logged at the last checkpoint

	checkpointBytes atomic.Int64  // size of the newest checkpoint
	foreseen        atomic.Int64  // see Foresee
	due             atomic.Int64  // segments that a checkpoint would free, if they are worth one; else 0
	settled         atomic.Uint32 // the last segment with reported records: all records before it are reported
	busy            atomic.Bool   // much was written, or lost its references, since the log was last found idle
	pauses          atomic.Int64  // with which the compactor has looked for idleness since busy was last set
	stirred         atomic.Bool   // a record was appended since the compactor was last asked whether the log is idle

	nothing moveRecord // owned by the compactor: the record of passBy, reused
	pace    File       // owned by the compactor: FORMAT, for syncNothing; nil until it is needed

	looked struct{ syncs, written int64 } // owned by the preparer: counts at the last call of bulk
	ample  bool                           // owned by the preparer: there once were as many spares as wanted
	blind  bool                           // owned by the preparer: FS cannot tell the free space

	file    *segment        // owned by the writer: the segment that it writes to
	fileEnd int64           // owned by the writer: where the last write ended
	syncMu  invariant.Mutex // held during each sync: later syncs of the same file must learn of a failure
	syncErr error           // guarded by syncMu: the first failed sync; matches ErrFailed
	written atomic.Uint64   // last sequence that was written; set by the writer
	synced  atomic.Uint64   // everything up to this sequence is durable; changed under syncMu

	counts struct {
		batches, written, syncs, diskReads, moved, surveys atomic.Int64
	}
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
	_, err := l.append(kindData, stream, sync, sync && !frees(p), p)
	return err
}

// AppendMany appends n records, faster than n calls of Append. It calls p.AppendTo once per record, and each is committed with p as its
// Owner. It blocks like Append, and records of other goroutines may be interleaved when it does.
//
// It returns the number of records appended, and stops at the first error, which is one of Append's. p.AppendTo may have been called for
// the record that failed.
func (l *Log) AppendMany(stream uint64, sync bool, p Payload, n int) (int, error) {
	adds := sync && !frees(p)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range n {
		if _, err := l.appendLocked(kindData, stream, sync, adds, p); err != nil {
			return i, err
		}
	}
	return max(n, 0), nil
}

func frees(p Payload) bool {
	f, ok := p.(Freer)
	return ok && f.Frees()
}

// append adds a record and returns its position. adds: the record adds data that is meant to last.
func (l *Log) append(k kind, stream uint64, sync, adds bool, p Payload) (Position, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.appendLocked(k, stream, sync, adds, p)
}

// appendLocked is append. It releases the lock while it waits for room.
func (l *Log) appendLocked(k kind, stream uint64, sync, adds bool, p Payload) (Position, error) {
	for {
		if err := l.admitLocked(adds); err != nil {
			return 0, err
		}
		if l.low != nil && adds && !moves(p) {
			l.wakePreparer()
			return 0, l.low
		}
		if l.pending < maxPendingBytes {
			break
		}
		if err := l.waitLocked(p, adds); err != nil {
			return 0, err
		}
	}

	// The payload is encoded in place if the chunk has some room left, else into scratch.
	c := l.chunk
	var body []byte
	if free := c.limit - c.used - recordBytes; free >= minInPlaceBytes {
		from := c.used + recordBytes
		body = p.AppendTo(c.mem[from:from:c.limit])
		if len(body) <= free && (len(body) == 0 || &body[0] == &c.mem[from]) {
			return l.addLocked(c, k, stream, sync, len(body), p), nil
		}
	} else {
		body = p.AppendTo(l.scratch[:0])
	}
	if len(body) > maxPayload || k == kindData && len(body) > maxPayload-homeBytes {
		return 0, fmt.Errorf("%w: payload of %d bytes", ErrTooLarge, len(body))
	}
	l.scratch = nil // it holds the body, and placeLocked may release the lock
	c, err := l.placeLocked(recordSize(len(body)), adds, p)
	if err != nil {
		return 0, err
	}
	copy(c.mem[c.used+recordBytes:], body)
	pos := l.addLocked(c, k, stream, sync, len(body), p)
	if cap(body) <= maxScratchBytes {
		l.scratch = body[:0]
	}
	return pos, nil
}

// admitLocked returns why no record may be appended now, or nil. adds: the record adds data that is meant to last.
func (l *Log) admitLocked(adds bool) error {
	switch {
	case l.closing:
		return ErrClosed
	case l.failed != nil:
		return l.failed
	case !l.running:
		return errOrder
	case l.dry.cause != nil && (adds || l.dry.waits):
		l.wakePreparer()
		return l.dry.cause
	case l.full != nil && adds && len(l.spares) <= 1:
		l.wakePreparer() // there is no timer, so each refusal makes it try again
		return l.full
	}
	return nil
}

// placeLocked makes room for a record of size at the end of the log. It returns the chunk with the room: the present one, a new one, or
// the first of the next segment. If it has to wait for that segment, it releases the lock meanwhile.
func (l *Log) placeLocked(size int, adds bool, p Payload) (*chunk, error) {
	for {
		if l.chunk.limit-l.chunk.used >= size {
			return l.chunk, nil
		}
		if l.offset+size+endBytes <= int(l.current.size) {
			if l.chunk.used > l.chunk.queued {
				l.takeLocked(l.chunk, 0) // only the segment header
			}
			return l.newChunkLocked(size), nil
		}
		if n := len(l.spares); n > 1 || n == 1 && !adds { // the last one is for records that add nothing
			if err := l.rotateLocked(size); err != nil {
				return nil, err
			}
			continue
		}
		if l.full != nil {
			l.wakePreparer()
			return nil, l.full
		}
		l.wakePreparer()
		if err := l.waitLocked(p, adds); err != nil {
			return nil, err
		}
	}
}

// addLocked makes a record of the n bytes of payload that lie in place at the end of c. It puts the record into the open batch and returns
// its position.
func (l *Log) addLocked(c *chunk, k kind, stream uint64, sync bool, n int, p Payload) Position {
	l.seq++
	var flags byte
	if sync {
		flags = flagSync
	}
	from := c.used
	putRecord(c.mem[from:], n, l.seq, c.segment, k, flags, stream)
	switch k {
	case kindData:
		l.open.owners = append(l.open.owners, owner{p, c, from})
		if s, ok := p.(Sealer); ok {
			body := from + recordBytes
			l.open.unsealed = append(l.open.unsealed, unsealed{s, c.mem[body : body+n : body+n]})
		}
	case kindCopy:
		l.open.internal = true
		l.current.live.Add(1) // until its kindMove is applied, so that no checkpoint frees the segment before
	case kindMove, kindEnd:
		l.open.internal = true
		if p != nil { // nil: it moves nothing
			l.open.moves = append(l.open.moves, c.committed(from, p))
		}
	}
	l.open.sync = l.open.sync || sync
	l.records++
	l.takeLocked(c, recordSize(n))
	l.appends++
	return at(c.segment, c.base+uint32(from))
}

// takeLocked adds size bytes to the used part of c. It puts everything in c that is in no batch yet into the open batch.
func (l *Log) takeLocked(c *chunk, size int) {
	b := l.open
	c.used += size
	l.offset = int(c.base) + c.used
	l.pending += size
	b.bytes += size
	b.end = at(c.segment, uint32(l.offset))
	b.last = l.seq
	if n := len(b.pieces); n > 0 && b.pieces[n-1].chunk == c {
		b.pieces[n-1].to = c.used
	} else {
		b.pieces = append(b.pieces, piece{c, c.queued, c.used})
		c.pins++
	}
	c.queued = c.used
	l.work.Signal()
}

// rotateLocked ends the current segment and continues in the first spare. If that is too short for a record of size, it is made longer.
func (l *Log) rotateLocked(size int) error {
	next := l.spares[0]
	if need := int64(headerBytes + size + endBytes); need > next.size {
		if err := next.file.Allocate(need); err != nil {
			if isFull(err) {
				return asFull(err)
			}
			l.failLocked(err)
			return l.failed
		}
		next.size = need
		next.grown = true
	}
	l.spares = l.spares[1:]
	l.endLocked(next.number)
	l.startLocked(next, l.seq+1, false)
	l.wakePreparer()
	return nil
}

// endLocked appends the end record of the current segment. Every chunk has spare room for it.
func (l *Log) endLocked(next uint32) {
	c := l.chunk
	l.seq++
	putEnd(c.mem[c.used:], l.seq, c.segment, next, l.seq+1)
	l.takeLocked(c, endBytes)
}

// startLocked makes s, which is empty, the current segment. Unless hasHeader, its header goes into the first chunk, and so to disk with
// the first records.
func (l *Log) startLocked(s *segment, first uint64, hasHeader bool) {
	l.segMu.Lock()
	l.segments[s.number] = s
	l.segMu.Unlock()
	l.current = s
	l.records = 0
	if hasHeader {
		l.offset = headerBytes
		l.newChunkLocked(0)
		return
	}
	l.offset = 0
	c := l.newChunkLocked(0)
	putSegmentHeader(c.mem, segmentHeader{s.number, first, s.size})
	c.used = headerBytes
	l.offset = headerBytes
}

func (l *Log) newBatchLocked() *batch {
	if n := len(l.idle); n > 0 {
		b := l.idle[n-1]
		l.idle = slices.Delete(l.idle, n-1, n) // else the slot would keep a batch that has grown beyond maxReusedRecords
		return b
	}
	return &batch{}
}

func (l *Log) failLocked(cause error) {
	if l.failed == nil {
		l.failed = fmt.Errorf("%w: %w", ErrFailed, cause)
		l.opts.Logger.Error("the log failed and accepts no more writes", "dir", l.dir, "err", cause)
	}
	l.room.Broadcast()
	l.work.Signal()
}

func (l *Log) fail(cause error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failLocked(cause)
	return l.failed
}

// Poke makes the log call Options.Commit once more, with an empty batch if nothing was appended, so that the owner can take a Mark. Poke
// does not block.
func (l *Log) Poke() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running && !l.closing {
		l.poked = true
		l.work.Signal()
	}
}

// report is the committer. It ends when the syncer has closed done. Close waits for it.
func (l *Log) report() {
	defer l.wg.Done()
	var told []Committed
	owed := false // there may be durable records that no later record calls durable
	for b := range l.done {
		bytes, again := 0, len(b.moves) > 0 // records of the compactor do not count as churn
		if len(b.owners) > 0 {
			bytes = b.bytes
			l.stirred.Store(true)
		}
		if b.err == nil && (len(b.owners) > 0 || b.internal) {
			l.logged.Add(int64(b.bytes))
			l.rollMu.Lock()
			l.reported = commitPoint{b.last + 1, b.end}
			l.rollMu.Unlock()
			again = l.settled.Swap(b.end.segment()) != b.end.segment() || again
		}
		l.reportMoves(b)
		if l.opts.Commit != nil && (len(b.owners) > 0 || b.poked) {
			told = b.appendTo(told)
			l.tell(told)
			l.opts.Commit(told, b.err)
			l.tell(nil)
			clear(told)
			if cap(told) > maxReusedRecords { // cleared, so that it does not keep owners alive
				told = nil
			}
			told = told[:0]
		}
		l.mu.Lock()
		for _, p := range b.pieces {
			p.chunk.pins--
		}
		l.pending -= b.bytes
		idle := l.pending == 0
		owed = owed || b.sync && len(b.owners) > 0
		if idle && owed && b.err == nil {
			l.vouchLocked()
			owed = false
			idle = l.pending == 0
		}
		b.reset()
		if cap(b.owners) <= maxReusedRecords {
			l.idle = append(l.idle, b)
		}
		l.room.Broadcast()
		l.mu.Unlock()
		l.weigh(bytes, again, idle)
	}
}

// vouchLocked appends a record whose only content is what every record states: that all before it is durable. It is needed when no other
// record may follow for long. Then a damaged byte in the last records is not taken for a torn write, even if the process is killed. The
// record is not synced itself.
func (l *Log) vouchLocked() {
	size := recordSize(moveBytes)
	if l.closing || l.failed != nil || l.offset+size+endBytes > int(l.current.size) && len(l.spares) < 2 { // do not wait for one
		return
	}
	if c, err := l.placeLocked(size, true, nil); err == nil {
		clear(c.mem[c.used+recordBytes:][:moveBytes])
		l.addLocked(c, kindMove, 0, false, moveBytes, nil)
		l.appends-- // it has no owner, so Stats does not count it
	}
}

// reportMoves moves references to the copies that became valid with a batch. It runs before Commit, because a Mark that Commit takes lies
// behind these moves.
func (l *Log) reportMoves(b *batch) {
	for _, c := range b.moves {
		err := b.err
		if err == nil {
			err = l.applyMoves(c.Data)
			if err != nil {
				err = l.fail(err)
			}
		}
		if m, ok := c.Owner.(*moveRecord); ok {
			m.done <- err
		}
	}
}
