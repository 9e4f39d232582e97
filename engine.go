package bourse

import (
	"context"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/engine"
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

// The interface between a broker and the engine that orders and stores its commands, see package engine.
type (
	// Engine supplies ordered, durable logs, see Options.Engine. NewLocalEngine makes one for a single process, and
	// package replicate one for several nodes.
	Engine = engine.Engine
	// Placement says how the queues of a broker are distributed over the shards of an Engine.
	Placement = engine.Placement
	// Log is the ordered log of one shard.
	Log = engine.Log
	// Proposal is one command on its way into a log.
	Proposal = engine.Proposal
	// Ref is the address that a Log gave to a command.
	Ref = engine.Ref
	// Answer is the result of a command, from the Machine.
	Answer = engine.Answer
	// Entry is one command in the order of a log.
	Entry = engine.Entry
	// Bodies counts the references to the commands of a Log.
	Bodies = engine.Bodies
	// Machine is the state that a Log applies its commands to.
	Machine = engine.Machine
)

// Placements of queues, see package engine.
const (
	OneShard      = engine.OneShard
	ShardPerQueue = engine.ShardPerQueue
)
