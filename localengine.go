package bourse

import (
	"context"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/internal/local"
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

// NewLocalEngine opens the engine of a single process: one write-ahead log in dir for all shards. If dir is empty
// everything is in memory. A broker makes such an engine itself from Options.Dir. Errors: ErrDirInUse, ErrForeignDir,
// ErrDiskFull, ErrStorage, and for damaged data a *storage.CorruptError.
func NewLocalEngine(dir string, opts LocalOptions) (Engine, error) {
	e, err := local.Open(context.Background(), dir, local.Options{
		FS: opts.FS, ReadOnly: opts.ReadOnly, Logger: opts.Logger, SegmentBytes: opts.SegmentBytes, DirWait: opts.DirWait,
		Clock: opts.Clock, Preallocate: opts.Preallocate, MinFreeDisk: opts.MinFreeDisk, CacheBytes: opts.CacheBytes,
		CheckpointBytes: opts.CheckpointBytes,
	})
	if err != nil {
		return nil, errorf("open: %w", err)
	}
	return statsEngine{e}, nil
}

// statsEngine gives a local engine a Stats method with the public type.
type statsEngine struct{ *local.Engine }

func (e statsEngine) Stats() StorageStats { return StorageStats(e.Engine.Stats()) }
