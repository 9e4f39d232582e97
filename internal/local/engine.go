package local

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/storage"
)

// Engine orders all shards in one storage.Log. The stream of a record is its shard.
type Engine struct {
	store *storage.Log // fixed after NewLocalEngine, as all above mu
	log   *slog.Logger
	every int64                // minimum bytes of log between checkpoints
	low   storage.LowDiskError // with the directory and the minimum

	mu       sync.Mutex            // guards below, but not the atomics
	shards   map[uint64]*Log       // the open shards; changed when a log is opened or closed, read for each batch
	unopened map[uint64]*recovered // the data of shards that are not open
	running  bool                  // the log has been replayed
	closed   bool
	saving   sync.WaitGroup // checkpoints that are being written
	busy     atomic.Bool    // a checkpoint is being written
	saved    atomic.Uint64  // checkpoints written
	size     atomic.Int64   // of the last checkpoint, by which the next one must be worth its cost
	pins     pins           // backups and compactions that wait for the next batch
	last     closingMark    // the checkpoint of Close

	entries []engine.Entry // owned by commit; reused
	bodies  bodies         // owned by commit
	turn    publishersTurn // owned by commit
}

// Placement implements Engine.
func (e *Engine) Placement() engine.Placement { return engine.OneShard }

// Close implements Engine.
func (e *Engine) Close() error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	open := make([]*Log, 0, len(e.shards))
	for _, s := range e.shards {
		open = append(open, s)
	}
	e.mu.Unlock()
	for _, s := range open {
		_ = s.Close()
	}
	e.saving.Wait()
	e.part()
	err := StorageError(e.store.Close())
	e.endPins(engine.ErrClosed)
	return err
}

// Stats returns the figures of the log.
func (e *Engine) Stats() backend.StorageStats {
	s := e.store.Stats()
	return backend.StorageStats{
		Segments: s.Segments, Spares: s.Spares, Bytes: s.Bytes, References: s.Live, Records: uint64(s.Appends),
		Syncs: uint64(s.Syncs), Written: uint64(s.Written), Checkpoints: e.saved.Load(),
		Tail: e.store.SinceCheckpoint(), DiskFull: s.Full, DiskLow: s.Low, DiskFree: s.Free,
	}
}

// Store returns the write-ahead log.
func (e *Engine) Store() *storage.Log { return e.store }

// Logger returns the logger that the engine was opened with.
func (e *Engine) Logger() *slog.Logger { return e.log }
