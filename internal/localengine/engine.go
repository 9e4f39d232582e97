package localengine

import (
	"cmp"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/storage"
)

// Engine commits the commands of all replicas to one storage.Log. Each replica has its own stream of records in it, numbered like the
// replica.
type Engine struct {
	store           *storage.Log // fixed after Open, as are all fields above mu
	log             *slog.Logger
	clock           *clock.Keeper
	checkpointBytes int64                // minimum bytes of log between checkpoints
	low             storage.LowDiskError // the template for that error, with the directory and the minimum

	inMemory bool              // it has no directory
	disk     *diskhealth.Meter // nil in memory
	offsite  *offsite.Uploader // nil without a bucket
	trace    *crashTrace       // nil unless the previous run may have ended before its last upload

	mu       sync.Mutex            // guards below, but not the atomics
	replicas map[uint64]*Log       // the open replicas; changed when a log is opened or closed, read for each batch
	unopened map[uint64]*recovered // the data of replicas that are not open
	running  bool                  // the log has been replayed
	closed   bool
	closing  atomic.Bool    // Close has begun
	saving   sync.WaitGroup // checkpoints that are being written
	busy     atomic.Bool    // a checkpoint is being written
	failed   atomic.Bool    // see Failed
	standby  atomic.Bool    // see StandBy
	saved    atomic.Uint64  // checkpoints written
	size     atomic.Int64   // bytes of the last checkpoint; the larger it is, the later the next is due
	pins     pins           // backups and compactions that wait for the next batch
	final    finalMark      // the checkpoint of Close

	unsynced unsynced
	identity identity

	entries []logapi.Entry // owned by commit; reused
	bodies  bodies         // owned by commit
	yielder *clock.Yielder // owned by commit
}

func (e *Engine) Placement() logapi.Placement { return logapi.OneShard }

func (e *Engine) Base() logapi.Engine { return e }

func (e *Engine) Close() error {
	if e.closing.Swap(true) {
		return nil
	}
	var unsent error
	if e.offsite != nil {
		unsent = e.closeOffsite()
	}
	e.mu.Lock()
	e.closed = true
	e.mu.Unlock()
	for _, l := range e.openLogs() {
		_ = l.Close()
	}
	e.saving.Wait()
	e.writeFinalCheckpoint()
	if e.offsite != nil {
		e.offsite.NoteClosed()
	}
	err := StorageError(e.store.Close())
	e.endPins(engine.ErrClosed)
	return cmp.Or(unsent, err)
}

// Stats returns the statistics of the log.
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

// Failed reports whether the log has refused a proposal or a checkpoint because it has failed. The machines hear of that a moment later.
func (e *Engine) Failed() bool { return e.failed.Load() }

// Disk returns the meter of the disk, which is nil for a log in memory.
func (e *Engine) Disk() *diskhealth.Meter { return e.disk }

// Headroom is storage.Log.Headroom.
func (e *Engine) Headroom() int64 { return e.store.Headroom() }
