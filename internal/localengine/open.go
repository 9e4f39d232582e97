package localengine

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/storage"
)

// Options are those of bourse.LocalOptions.
type Options struct {
	FS                                        storage.FS
	ReadOnly                                  bool
	Logger                                    *slog.Logger
	DirWait                                   time.Duration
	Clock                                     clock.Source
	SegmentBytes, CacheBytes                  int
	Preallocate, MinFreeDisk, CheckpointBytes int64
	Offsite                                   offsite.Options // see bourse.Options.Offsite
	// Scratch says that the changes are discarded, so a directory that has a backup in a bucket opens without Offsite.
	Scratch bool
}

const (
	defaultCheckpointBytes = 64 << 20
	defaultMinFree         = 64 << 20
	memorySegmentBytes     = 1 << 20
	minMemorySegmentBytes  = 128 << 10
	memoryCheckpointBytes  = 4 << 20
)

// dirRetry is the time between two attempts to open a directory that is in use.
const dirRetry = 50 * time.Millisecond

// awaitDir calls open, which locks dir. While dir is locked it retries, as long as opts and ctx allow, because nothing signals the
// release of a lock. Each attempt resolves the path again, since it may lead elsewhere by now.
func awaitDir[T any](ctx context.Context, dir string, opts Options, open func() (T, error)) (T, error) {
	l, err := open()
	if opts.DirWait > 0 && errors.Is(err, storage.ErrLocked) {
		opts.Logger.Info("the directory is in use, and waited for", "dir", dir, "most", opts.DirWait, "err", err)
	}
	clock := clock.New(opts.Clock, nil)
	for left := opts.DirWait; left > 0 && errors.Is(err, storage.ErrLocked); left -= dirRetry {
		due := make(chan struct{})
		stop := clock.AfterFunc(min(left, dirRetry), func() { close(due) })
		select {
		case <-due:
			l, err = open()
		case <-ctx.Done():
			stop()
			return l, errtext.Errorf("%w: %w", err, ctx.Err())
		}
	}
	return l, err
}

// RefuseNodeDir returns ErrForeignDir for the directory of a cluster's node, and for the Raft log in it. That log has the files of a
// broker's log, so it would otherwise pass for one of a newer version, or for a corrupt one. It also refuses a directory that a cluster has
// imported.
func RefuseNodeDir(dir string) error {
	const raftLog, raftLibrary = "raft+log", "dragonboat.ds"
	names, _ := storage.OS.ReadDir(dir) // the caller's next step reports an error
	has := func(name string) bool { return slices.Contains(names, name) }
	if has("FORMAT") && filepath.Base(dir) == raftLog || !has("FORMAT") && (has(raftLog) || has(raftLibrary)) {
		return errtext.Errorf("%w: %s belongs to a node of a cluster; open the node's directory with replicate.Start",
			engine.ErrForeignDir, dir)
	}
	if has("FORMAT.imported") && wasImported(dir) {
		return errtext.Errorf("%w: a cluster has imported %s, and its jobs would run twice; to roll back, stop the cluster and rename "+
			"FORMAT.imported to FORMAT", engine.ErrForeignDir, dir)
	}
	return nil
}

// HasLog reports whether a broker has run in dir before.
func HasLog(dir string) bool {
	names, _ := storage.OS.ReadDir(dir) // the caller's next step reports an error
	return slices.Contains(names, "FORMAT")
}

// wasImported reports whether replicate.Import has taken its last step in dir. After a crash before that step the directory is still
// usable.
func wasImported(dir string) bool {
	const format = "bourse log, format 9999\n"
	f, err := storage.OS.Open(filepath.Join(dir, "FORMAT"))
	if err != nil {
		return false // the caller's next step reports it
	}
	defer func() { _ = f.Close() }()
	head := make([]byte, len(format))
	n, _ := f.ReadAt(head, 0)
	return string(head[:n]) == format
}

// Open implements bourse.NewLocalEngine. ctx limits how long it waits for the directory.
func Open(ctx context.Context, dir string, opts Options) (*Engine, error) {
	if opts.DirWait < 0 {
		return nil, engine.Invalid("LocalOptions.DirWait", "%v, must not be negative", opts.DirWait)
	}
	if tuned, ok := opts.Offsite.Bucket.(offsite.Tuned); ok {
		opts.SegmentBytes = cmp.Or(tuned.SegmentBytes, opts.SegmentBytes)
		opts.CheckpointBytes = cmp.Or(tuned.CheckpointBytes, opts.CheckpointBytes)
		if tuned.FS != nil {
			opts.FS = tuned.FS
		}
	}
	if opts.FS == nil && dir != "" {
		if err := RefuseNodeDir(dir); err != nil {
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
		ahead = cache / (admit.AheadShare / admit.CacheShare)
	}
	inMemory := dir == "" && opts.FS == nil
	if inMemory {
		dir = "memory"
		opts.FS = &storage.MemFS{Volatile: true}
		// The files are already in memory, so a cache would gain nothing.
		cache = -1
		ahead = -1
		opts.MinFreeDisk = -1
		if opts.SegmentBytes == 0 {
			opts.SegmentBytes = memorySegmentBytes
			if opts.CacheBytes > 0 { // Spare segments and garbage take the place of the cache in the memory limit.
				opts.SegmentBytes = min(max(opts.CacheBytes/4, minMemorySegmentBytes), memorySegmentBytes)
			}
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
	e := &Engine{
		log: opts.Logger, checkpointBytes: opts.CheckpointBytes, replicas: make(map[uint64]*Log),
		low:     storage.LowDiskError{Dir: dir, MinFree: opts.MinFreeDisk},
		yielder: clock.NewYielder(), inMemory: inMemory, clock: clock.New(opts.Clock, nil),
	}
	writer := clock.NewYielder()
	settings := storage.Options{
		FS: opts.FS, SegmentBytes: opts.SegmentBytes, Spare: spare, CacheBytes: cache, AheadBytes: ahead, MinFree: opts.MinFreeDisk,
		Logger: opts.Logger, Commit: e.commit, Fsynced: e.fsynced, Yield: writer.Once, Gather: writer.Gather,
		WaitForCallers: true,
		Soon:           func(again func()) { clock.New(opts.Clock, nil).AfterFunc(time.Second, again) },
	}
	if !inMemory {
		e.disk = diskhealth.New(opts.Logger.With("dir", dir))
		diskhealth.Attach(&settings, e.disk)
	}
	log, err := e.openLog(ctx, dir, opts, settings)
	if err != nil {
		return nil, err
	}
	e.store = log
	e.bodies.store = log
	e.final.persistent = !opts.ReadOnly && !inMemory
	if err := e.load(); err != nil {
		if e.offsite != nil {
			_ = e.offsite.Close() // It has uploaded nothing, and only releases its lease.
		}
		return nil, errors.Join(openError(err), log.Close())
	}
	return e, nil
}

func (e *Engine) openLog(ctx context.Context, dir string, opts Options, settings storage.Options) (*storage.Log, error) {
	if opts.Offsite.Bucket != nil {
		return e.openOffsite(ctx, dir, opts, settings)
	}
	log, err := awaitDir(ctx, dir, opts, func() (*storage.Log, error) { return storage.Open(dir, settings) })
	if err != nil || opts.ReadOnly || opts.Scratch {
		return log, openError(err)
	}
	if err := offsite.RefuseRunWithout(log, dir); err != nil {
		return nil, errors.Join(openError(err), log.Close())
	}
	return log, nil
}

// StorageError converts an error of the log to one of the broker.
func StorageError(err error) error {
	if err == nil || errors.Is(err, engine.ErrForeignDir) {
		return err
	}
	for _, m := range [...]struct{ storage, broker error }{
		{storage.ErrClosed, engine.ErrClosed}, {storage.ErrLocked, engine.ErrDirInUse}, {storage.ErrForeign, engine.ErrForeignDir},
		{storage.ErrDiskFull, engine.ErrDiskFull}, {storage.ErrTooLarge, engine.ErrInvalid},
	} {
		if errors.Is(err, m.storage) {
			return errtext.Errorf("%w: %w", m.broker, err)
		}
	}
	return errtext.Errorf("%w: %w", engine.ErrStorage, err)
}

// openError is StorageError for errors that prevent a directory from opening. For corruption it says how to repair the directory.
func openError(err error) error {
	err = StorageError(err)
	if corrupt := (*storage.CorruptError)(nil); errors.As(err, &corrupt) {
		return errtext.Errorf("%w; to recover all that is intact, use Repair or the command: bourse repair DIR", err)
	}
	return err
}
