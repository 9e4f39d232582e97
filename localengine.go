package bourse

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// LocalOptions are the settings of a local engine.
type LocalOptions struct {
	// FS is the file system that has the directory. Nil: that of the operating system.
	FS storage.FS
	// ReadOnly opens an existing directory as it is, and keeps all changes in memory: nothing is written to disk. If
	// another process has the directory open for writing the error is ErrDirInUse, and that process gets the same error
	// in the reverse case.
	ReadOnly bool
	Logger   *slog.Logger // see Options.Logger
	// SegmentBytes is the size of one file of the log. Default 16 MiB; in memory 1 MiB.
	SegmentBytes int
	// DirWait is how long to wait for a directory that is in use, see Options.DirWait.
	DirWait time.Duration
	Clock   Clock // measures DirWait, and pauses on a full disk; nil: the system's clock
	// Preallocate is how many bytes of log are kept prepared, see Options.Preallocate. Default: two segments.
	Preallocate int64
	// MinFreeDisk is how many bytes of the disk stay free, see Options.MinFreeDisk. Default 64 MiB; in memory none.
	// Negative: none.
	MinFreeDisk int64
	// CacheBytes is the most memory for recent messages, which are then read without the disk. Another eighth of it is used
	// for reading ahead. Default 32 MiB; negative: as little as possible. No effect in memory.
	CacheBytes int
	// CheckpointBytes is the minimum amount of log between two checkpoints, and so about how much an open may have to
	// replay. If the state is large the distance is eight times the size of the last checkpoint. Default 64 MiB or a
	// quarter of Preallocate, whichever is more; in memory 4 MiB.
	CheckpointBytes int64
}

const (
	defaultCheckpointBytes = 64 << 20
	defaultMinFree         = 64 << 20
	memorySegmentBytes     = 1 << 20
	memoryCheckpointBytes  = 4 << 20
)

// NewLocalEngine opens the engine of a single process: one write-ahead log in dir for all shards. If dir is empty
// everything is in memory. A broker makes such an engine itself from Options.Dir. Errors: ErrDirInUse, ErrForeignDir,
// ErrDiskFull, ErrStorage, and for damaged data a *storage.CorruptError.
func NewLocalEngine(dir string, opts LocalOptions) (Engine, error) {
	e, err := openLocalEngine(context.Background(), dir, opts)
	if err != nil {
		return nil, errorf("open: %w", err)
	}
	return e, nil
}

// dirPause is the time between two attempts to open a directory that is in use.
const dirPause = 50 * time.Millisecond

// openLog opens the log in dir. While dir is in use it waits, as long as opts and ctx allow. There is no notification
// when a lock ends, so it tries again and again. Each attempt resolves the path anew, because that may lead elsewhere
// by now.
func openLog(ctx context.Context, dir string, opts LocalOptions, log storage.Options) (*storage.Log, error) {
	l, err := storage.Open(dir, log)
	if opts.DirWait > 0 && errors.Is(err, storage.ErrLocked) {
		opts.Logger.Info("the directory is in use, and waited for", "dir", dir, "most", opts.DirWait, "err", err)
	}
	clock := newTimekeeper(opts.Clock)
	for left := opts.DirWait; left > 0 && errors.Is(err, storage.ErrLocked); left -= dirPause {
		come := make(chan struct{})
		stop := clock.AfterFunc(min(left, dirPause), func() { close(come) })
		select {
		case <-come:
			l, err = storage.Open(dir, log)
		case <-ctx.Done():
			stop()
			return nil, errorf("%w: %w", err, ctx.Err())
		}
	}
	return l, err
}

// refuseNodeDir returns ErrForeignDir for the directory of a cluster's node, and for the Raft log in it. That log has the files of a
// broker's log, so it would otherwise pass for one of a newer version, or for a corrupt one.
func refuseNodeDir(dir string) error {
	const raftLog, raftLibrary = "raft+log", "dragonboat.ds"
	names, _ := storage.OS.ReadDir(dir) // the caller's next step reports an error
	has := func(name string) bool { return slices.Contains(names, name) }
	if has("FORMAT") && filepath.Base(dir) == raftLog || !has("FORMAT") && (has(raftLog) || has(raftLibrary)) {
		return errorf("%w: %s belongs to a node of a cluster; open the node's directory with replicate.Start", ErrForeignDir, dir)
	}
	return nil
}

// openLocalEngine is NewLocalEngine. ctx limits how long it waits for the directory.
func openLocalEngine(ctx context.Context, dir string, opts LocalOptions) (Engine, error) {
	if opts.DirWait < 0 {
		return nil, engine.Invalid("LocalOptions.DirWait", "%v, must not be negative", opts.DirWait)
	}
	if opts.FS == nil && dir != "" {
		if err := refuseNodeDir(dir); err != nil {
			return nil, err
		}
	}
	opts.Logger = logging.Detach(opts.Logger)
	if opts.ReadOnly {
		if opts.FS != nil || dir == "" {
			return nil, engine.Invalid("LocalOptions.ReadOnly", "is set without a directory of the operating system")
		}
		opts.FS = storage.Shadow()
		opts.MinFreeDisk = -1 // it writes nothing
	}
	cache, ahead := opts.CacheBytes, -1
	if cache >= 0 {
		ahead = cache / (aheadShare / cacheShare)
	}
	inMemory := dir == "" && opts.FS == nil
	if inMemory {
		dir, opts.FS = "memory", &storage.MemFS{Volatile: true}
		cache, ahead = -1, -1 // the files are already in memory
		opts.MinFreeDisk = -1
		if opts.SegmentBytes == 0 {
			opts.SegmentBytes = memorySegmentBytes
		}
		if opts.CheckpointBytes == 0 {
			opts.CheckpointBytes = memoryCheckpointBytes
		}
	}
	if opts.MinFreeDisk == 0 {
		opts.MinFreeDisk = defaultMinFree
	}
	if opts.CheckpointBytes == 0 {
		opts.CheckpointBytes = max(defaultCheckpointBytes, opts.Preallocate/4)
	}
	spare := 0 // the log's default
	if opts.Preallocate > 0 {
		size := int64(opts.SegmentBytes)
		if size == 0 {
			size = storage.DefaultSegmentBytes
		}
		spare = int((opts.Preallocate + size - 1) / size)
	}
	e := &localEngine{
		log: opts.Logger, every: opts.CheckpointBytes, shards: make(map[uint64]*localShard),
		low: storage.LowDiskError{Dir: dir, MinFree: opts.MinFreeDisk}, turn: publishersTurn{clock: newTimekeeper(nil)},
	}
	writer := publishersTurn{clock: e.turn.clock}
	log, err := openLog(ctx, dir, opts, storage.Options{
		FS: opts.FS, SegmentBytes: opts.SegmentBytes, Spare: spare, CacheBytes: cache, AheadBytes: ahead, MinFree: opts.MinFreeDisk,
		Logger: opts.Logger, Commit: e.commit, Yield: func() { writer.give(runtime.Gosched) },
		Soon: func(again func()) { newTimekeeper(opts.Clock).AfterFunc(time.Second, again) },
	})
	if err != nil {
		return nil, openError(err)
	}
	e.store, e.bodies.store = log, log
	e.last.leaves = !opts.ReadOnly && !inMemory
	if err := e.load(); err != nil {
		return nil, errors.Join(openError(err), log.Close())
	}
	return e, nil
}

// localEngine orders all shards in one storage.Log. The stream of a record is its shard.
type localEngine struct {
	store *storage.Log // fixed after NewLocalEngine, as all above mu
	log   *slog.Logger
	every int64                // minimum bytes of log between checkpoints
	low   storage.LowDiskError // with the directory and the minimum

	mu       sync.Mutex             // guards below, but not the atomics
	shards   map[uint64]*localShard // the open shards; changed when a log is opened or closed, read for each batch
	unopened map[uint64]*recovered  // the data of shards that are not open
	running  bool                   // the log has been replayed
	closed   bool
	saving   sync.WaitGroup // checkpoints that are being written
	busy     atomic.Bool    // a checkpoint is being written
	saved    atomic.Uint64  // checkpoints written
	size     atomic.Int64   // of the last checkpoint, by which the next one must be worth its cost
	pins     pins           // backups and compactions that wait for the next batch
	last     closingMark    // the checkpoint of Close

	entries []Entry        // owned by commit; reused
	bodies  bodies         // owned by commit
	turn    publishersTurn // owned by commit
}

// recovered is the state of a shard that is not open: what the directory holds for it, or what its machine was when its
// log was closed.
type recovered struct {
	saved   bool        // it is in the checkpoint
	bytes   int64       // its size there
	entries []Entry     // the log after the checkpoint
	closed  io.WriterTo // replaces all others if the shard was open: the log already counts its references
}

// counted ignores references, because the log already counts them.
type counted struct{}

func (counted) Keep(Ref, int) {}
func (counted) Free(Ref)      {}

// localShard is the Log of one shard.
type localShard struct {
	e      *localEngine
	shard  uint64
	m      Machine
	closed atomic.Bool
	empty  chan struct{} // capacity 1: closed, and no proposal is inside; sent by left, received by Close

	_      [64]byte     // keeps inside, which changes all the time, on another cache line
	inside atomic.Int64 // proposals that are not done
}

// Placement implements Engine.
func (e *localEngine) Placement() Placement { return OneShard }

// Open implements Engine. The first Open replays the log. Entries of other shards are kept in memory until those are
// opened.
func (e *localEngine) Open(ctx context.Context, shard uint64, m Machine) (Log, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, ErrClosed
	}
	if e.shards[shard] != nil {
		return nil, errorf("shard %d is open", shard)
	}
	if had := e.unopened[shard]; had != nil {
		if had.closed != nil {
			var b bytes.Buffer
			if _, err := had.closed.WriteTo(&b); err != nil {
				return nil, err
			}
			if err := m.Restore(counted{}, &b); err != nil {
				return nil, err
			}
		}
		if had.saved {
			if err := e.restore(shard, m, had.bytes); err != nil {
				return nil, err
			}
		}
		if len(had.entries) > 0 {
			if err := replayed(m, &bodies{store: e.store}, had.entries); err != nil {
				return nil, err
			}
		}
	}
	if !e.running {
		if err := e.replay(ctx, shard, m); err != nil {
			return nil, openError(err)
		}
		e.running = true
	}
	delete(e.unopened, shard)
	s := &localShard{e: e, shard: shard, m: m, empty: make(chan struct{}, 1)}
	e.shards[shard] = s
	m.Lead(true)
	return s, nil
}

// replay brings the machine of a shard to where the log ends. It fails where there is no data yet, and no space to begin.
func (e *localEngine) replay(ctx context.Context, shard uint64, m Machine) error {
	err := e.store.Replay(func(batch []storage.Committed) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		e.entries = e.entries[:0]
		for i := range batch {
			c := &batch[i]
			entry := Entry{Index: c.Sequence, Ref: Ref(c.Pos), Cmd: c.Data}
			if c.Stream == shard {
				e.entries = append(e.entries, entry)
				continue
			}
			entry.Cmd = bytes.Clone(c.Data)
			other := e.unopened[c.Stream]
			if other == nil {
				other = &recovered{}
				e.unopened[c.Stream] = other
			}
			other.entries = append(other.entries, entry)
		}
		if len(e.entries) > 0 {
			return replayed(m, &e.bodies, e.entries)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if is := e.store.Stats(); is.Low && is.Sequence == 0 {
		low := e.low
		low.Free = is.Free
		return &low
	}
	return nil
}

// replayed applies entries that an earlier process wrote. If m cannot read a command the error is ErrForeignDir: the
// checksum of the record is right, so a newer version must have written it.
func replayed(m Machine, refs *bodies, entries []Entry) (err error) {
	defer func() {
		switch bad := recover().(type) {
		case nil:
		case machine.NewerCommand:
			err = errorf("%w: %w", ErrForeignDir, bad)
		case machine.Undecodable:
			err = errorf("%w: %w: the log was written by a newer version", ErrForeignDir, bad)
		default:
			panic(bad)
		}
	}()
	m.Apply(refs, entries)
	refs.flush()
	return nil
}

// commit applies a batch to the machines, in runs of one shard, and calls Done of the proposals. It runs on the log's
// commit goroutine.
func (e *localEngine) commit(batch []storage.Committed, err error) {
	if err != nil {
		e.fail(batch, err)
		e.endPins(storageError(err))
		e.last.end()
		return
	}
	for woken := 0; len(batch) > 0; {
		n := 1
		for n < min(len(batch), applyAtOnce) && batch[n].Stream == batch[0].Stream {
			n++
		}
		woken += e.apply(batch[:n])
		if batch = batch[n:]; woken >= wokenAtOnce || len(batch) == 0 && woken > applyAtOnce/2 {
			e.turn.give(runtime.Gosched)
			woken = 0
		}
	}
	if e.pins.waiting.Load() > 0 {
		e.takePins()
	}
	e.last.take(e.store)
	if e.checkpointDue() {
		e.checkpoint()
	}
}

// proposalOf is the proposal of a record: the log returns what Propose gave it.
func proposalOf(c *storage.Committed) Proposal {
	p, ok := c.Owner.(Proposal)
	invariant.Check(ok, "a record in the log is no proposal")
	return p
}

// applyAtOnce is how many commands are applied before Done is called for them. It is small, so that publishers and
// consumers can go on while the rest of a large batch is applied.
const applyAtOnce = 64

// wokenAtOnce is how many callers of Publish are woken before they get a turn within a batch. So they mostly fit into the run queue of a
// processor, which holds 256 goroutines.
const wokenAtOnce = 192

// opened is the open shard with that number.
func (e *localEngine) opened(shard uint64) *localShard {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.shards[shard]
}

// apply returns how many callers of Publish it has woken.
func (e *localEngine) apply(batch []storage.Committed) (woken int) {
	s := e.opened(batch[0].Stream)
	e.entries = slices.Grow(e.entries[:0], len(batch))[:len(batch)]
	for i := range batch {
		c, entry := &batch[i], &e.entries[i]
		entry.Index, entry.Ref, entry.Cmd, entry.Answer = c.Sequence, Ref(c.Pos), c.Data, Answer{}
	}
	s.m.Apply(&e.bodies, e.entries)
	e.bodies.flush()
	for i := range batch {
		switch answer := e.entries[i].Answer; p := batch[i].Owner.(type) {
		case *convoy:
			woken++
			p.Done(answer, nil)
		case *publication:
			if _, waits := p.owner.(*waiting); waits {
				woken++
			}
			p.Done(answer, nil)
		default:
			proposalOf(&batch[i]).Done(answer, nil)
		}
	}
	s.left(int64(len(batch)))
	return woken
}

// publishersTurn lets callers of Publish run that the commit goroutine has just woken. They are queued on its processor, and their next
// messages would else miss the next sync. In a program that keeps all processors busy it takes long to get one back. So long turns get
// a twentieth of the time at most, counted over the last second.
type publishersTurn struct {
	clock *timekeeper
	next  instant // no turn before
}

const longTurn = instant(2 * time.Millisecond)

func (t *publishersTurn) give(yield func()) {
	if begin := t.clock.own(); begin >= t.next {
		yield()
		if took := t.clock.own() - begin; took > longTurn {
			t.next = max(t.next, begin-instant(time.Second)) + 20*took
		}
	}
}

// fail calls Done for the proposals of a batch after the log has failed. It is not known whether they are on disk.
func (e *localEngine) fail(batch []storage.Committed, err error) {
	err = errorf("%w: %w", ErrUnknownOutcome, storageError(err))
	for i := range batch {
		s := e.opened(batch[i].Stream)
		s.m.Lead(false)
		proposalOf(&batch[i]).Done(Answer{}, err)
		s.left(1)
	}
}

// Close implements Engine.
func (e *localEngine) Close() error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	open := make([]*localShard, 0, len(e.shards))
	for _, s := range e.shards {
		open = append(open, s)
	}
	e.mu.Unlock()
	for _, s := range open {
		_ = s.Close()
	}
	e.saving.Wait()
	e.part()
	err := storageError(e.store.Close())
	e.endPins(ErrClosed)
	return err
}

// Stats returns the figures of the log.
func (e *localEngine) Stats() StorageStats {
	s := e.store.Stats()
	return StorageStats{
		Segments: s.Segments, Spares: s.Spares, Bytes: s.Bytes, References: s.Live, Records: uint64(s.Appends),
		Syncs: uint64(s.Syncs), Written: uint64(s.Written), Checkpoints: e.saved.Load(),
		Tail: e.store.SinceCheckpoint(), DiskFull: s.Full, DiskLow: s.Low, DiskFree: s.Free,
	}
}

// Propose implements Log.
func (s *localShard) Propose(p Proposal) error {
	// In this order: Close sets closed and then reads inside, so one of them sees the other.
	s.inside.Add(1)
	if s.closed.Load() {
		s.left(1)
		return ErrClosed
	}
	if err := s.e.store.Append(s.shard, p.Durable(), p); err != nil {
		s.left(1)
		if errors.Is(err, storage.ErrDiskFull) && s.e.store.Reclaimable() > 0 {
			// The queues may have been drained while the last checkpoint was being written, or before the broker was
			// opened. So each refusal checks again whether a checkpoint would free space; no timer is needed.
			s.e.store.Poke()
		}
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return err // the caller gave up, see storage.Impatient
		}
		return storageError(err)
	}
	return nil
}

// proposeMany proposes p up to n times, and returns how often the log has taken it.
type proposeMany func(p Proposal, n int) int

// beforeWrite has the log's writer call f, and reports whether it will. f may propose with its argument. Close waits for f, and for what
// it proposes. The rules of storage.Log.BeforeWrite hold.
func (s *localShard) beforeWrite(f func(proposeMany)) bool {
	s.inside.Add(1) // before closed is read, as in Propose
	accepted := !s.closed.Load() && s.e.store.BeforeWrite(func() {
		defer s.left(1)
		f(func(p Proposal, n int) int {
			n, _ = s.e.store.AppendMany(s.shard, p.Durable(), p, n) // an error comes again when the rest is proposed alone
			s.inside.Add(int64(n))                                  // in time, since this goroutine has yet to write them
			return n
		})
	})
	if !accepted {
		s.left(1)
	}
	return accepted
}

// Read implements Log.
func (s *localShard) Read(ref Ref, size int, dst []byte) ([]byte, error) {
	return s.e.store.Read(storage.Position(ref), size, dst)
}

// Close implements Log. The engine keeps the state, so that the shard can be opened again.
func (s *localShard) Close() error {
	s.closed.Store(true)
	for s.inside.Load() > 0 {
		<-s.empty
	}
	s.left(0) // for a concurrent Close
	s.e.mu.Lock()
	defer s.e.mu.Unlock()
	if s.e.shards[s.shard] != s {
		return nil // closed before
	}
	state, err := s.m.Snapshot()
	if err != nil {
		return errorf("close shard %d: %w", s.shard, err)
	}
	delete(s.e.shards, s.shard)
	s.e.unopened[s.shard] = &recovered{closed: state}
	return nil
}

// left records that n proposals are done.
func (s *localShard) left(n int64) {
	if s.inside.Add(-n) == 0 && s.closed.Load() {
		select {
		case s.empty <- struct{}{}:
		default:
		}
	}
}

// bodies passes references on to the log. It collects changes, because each call takes a lock, so its owner must call
// flush. A message that was just applied can be read before that, because it is still where it was written.
type bodies struct {
	store   *storage.Log
	changes []storage.Change
}

// bodiesAtOnce is how many changes are passed on together.
const bodiesAtOnce = 256

func (b *bodies) Keep(ref Ref, n int) { b.add(storage.Change{Pos: storage.Position(ref), N: n}) }
func (b *bodies) Free(ref Ref)        { b.add(storage.Change{Pos: storage.Position(ref), N: -1}) }

func (b *bodies) add(c storage.Change) {
	if b.changes = append(b.changes, c); len(b.changes) >= bodiesAtOnce {
		b.flush()
	}
}

func (b *bodies) flush() {
	if len(b.changes) > 0 {
		b.store.Refer(b.changes)
		b.changes = b.changes[:0]
	}
}

// storageError converts an error of the log to one of the broker.
func storageError(err error) error {
	if err == nil || errors.Is(err, ErrForeignDir) {
		return err
	}
	for _, m := range [...]struct{ storage, broker error }{
		{storage.ErrClosed, ErrClosed}, {storage.ErrLocked, ErrDirInUse}, {storage.ErrForeign, ErrForeignDir},
		{storage.ErrDiskFull, ErrDiskFull}, {storage.ErrTooLarge, ErrInvalid},
	} {
		if errors.Is(err, m.storage) {
			return errorf("%w: %w", m.broker, err)
		}
	}
	return errorf("%w: %w", ErrStorage, err)
}
