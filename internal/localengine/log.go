package localengine

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/storage"
)

// Log is the logapi.Log of one replica.
type Log struct {
	e       *Engine
	replica uint64
	m       logapi.Machine
	closed  atomic.Bool
	release atomic.Pointer[func()] // see ApplyEarly; nil if that was not called
	empty   chan struct{}          // capacity 1; signals that it refuses and nothing is pending; sent by finish, received by awaitPending

	_       [64]byte     // keeps pending, which changes all the time, on another cache line
	pending atomic.Int64 // proposals that are not done
}

// Reclaim checks whether a checkpoint would free space. The queues may have been drained while the last checkpoint was being written, or
// before the broker was opened. So whoever finds the disk full calls it, and no timer is needed.
func (l *Log) Reclaim() {
	if l.e.store.Reclaimable() > 0 {
		l.e.store.Poke()
	}
}

func (l *Log) Propose(p logapi.Proposal) error {
	// In this order: Close sets closed and then reads pending, so one of them sees the other.
	l.pending.Add(1)
	if l.closed.Load() {
		l.finish(1)
		return engine.ErrClosed
	}
	if l.e.standby.Load() {
		l.finish(1)
		return backend.ErrStandby
	}
	if _, err := l.append(p, 1); err != nil {
		l.finish(1)
		if errors.Is(err, storage.ErrDiskFull) {
			l.Reclaim()
		}
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return err // the caller gave up, see storage.Impatient
		}
		return StorageError(err)
	}
	return nil
}

// append appends n records of p, and returns how many the log has taken.
func (l *Log) append(p logapi.Proposal, n int) (taken int, err error) {
	durable := p.Durable()
	if durable && l.release.Load() != nil && isEarly(p) {
		taken, err = l.e.store.AppendEarly(l.replica, p, n)
	} else {
		taken, err = l.e.store.AppendMany(l.replica, durable || l.e.trace.isDue(p), p, n)
	}
	l.e.noteFailure(err)
	return taken, err
}

// ApplyEarly lets the log apply an Early proposal before it is durable. The caller takes on the duty to keep the messages from Unsynced on
// away from its users. The log calls release on its commit goroutine whenever some of them have become durable.
//
// This needs the caller's consent because an engine that wraps this one passes on the same proposals, but hides Unsynced from the broker.
func (l *Log) ApplyEarly(release func()) { l.release.Store(&release) }

func (l *Log) releaseDeliveries() {
	if release := l.release.Load(); release != nil {
		(*release)()
	}
}

// Unsynced returns the first command that has been applied, or is about to be, and still waits for its fsync. The messages of all earlier
// commands are durable. If no command waits, the result is AllDurable.
func (l *Log) Unsynced() logapi.Ref { return l.e.unsynced.first() }

// AwaitDurable returns nil when no command up to ref waits for its fsync. The error is that of ctx, or ErrStorage if the fsync has failed.
func (l *Log) AwaitDurable(ctx context.Context, ref logapi.Ref) error {
	return l.e.unsynced.await(ctx, ref)
}

// BeforeWrite has the log's writer call f, and reports whether it will. f may propose with its argument. Close waits for f, and for what it
// proposes. The rules of storage.Log.BeforeWrite hold.
func (l *Log) BeforeWrite(f func(ProposeMany)) bool {
	l.pending.Add(1) // before closed is read, as in Propose
	accepted := !l.refuses() && l.e.store.BeforeWrite(func() {
		defer l.finish(1)
		f(func(p logapi.Proposal, n int) int {
			n, _ = l.append(p, n)   // the rest gets the error when it is proposed alone
			l.pending.Add(int64(n)) // not too late, since this goroutine has yet to write them
			return n
		})
	})
	if !accepted {
		l.finish(1)
	}
	return accepted
}

func (l *Log) Read(ref logapi.Ref, size int, dst []byte) ([]byte, error) {
	return l.e.store.Read(storage.Position(ref), size, dst)
}

// Close waits for pending proposals. The engine keeps the state, so that the replica can be opened again.
func (l *Log) Close() error {
	l.Refuse()
	l.awaitPending()
	l.e.mu.Lock()
	defer l.e.mu.Unlock()
	if l.e.replicas[l.replica] != l {
		return nil // closed before
	}
	state, err := l.m.Snapshot()
	if err != nil {
		return errtext.Errorf("close replica %d: %w", l.replica, err)
	}
	delete(l.e.replicas, l.replica)
	l.e.unopened[l.replica] = &recovered{closed: state}
	return nil
}

// awaitPending needs a log that refuses further proposals.
func (l *Log) awaitPending() {
	for l.pending.Load() > 0 {
		<-l.empty
	}
	l.finish(0) // pass the signal on to a concurrent call
}

func (l *Log) refuses() bool { return l.closed.Load() || l.e.standby.Load() }

// finish records that n proposals are done.
func (l *Log) finish(n int64) {
	if l.pending.Add(-n) == 0 && l.refuses() {
		chans.Notify(l.empty)
	}
}

// ProposeMany proposes p up to n times, and returns how often the log has taken it.
type ProposeMany func(p logapi.Proposal, n int) int

// bodies passes the machine's references to message bodies on to the log. It batches them, because each call takes a lock, so its owner
// must call flush. A message that was just applied can be read before the flush, because it is still where it was written.
type bodies struct {
	store   *storage.Log
	changes []storage.Change
}

func (b *bodies) Keep(ref logapi.Ref, n int) { b.add(storage.Change{Pos: storage.Position(ref), N: n}) }

func (b *bodies) Free(ref logapi.Ref) { b.add(storage.Change{Pos: storage.Position(ref), N: -1}) }

func (b *bodies) add(c storage.Change) {
	b.changes = append(b.changes, c)
	if len(b.changes) >= refBatch {
		b.flush()
	}
}

func (b *bodies) flush() {
	if len(b.changes) > 0 {
		b.store.Refer(b.changes)
		b.changes = b.changes[:0]
	}
}

// refBatch is how many reference changes are passed to the log together.
const refBatch = 256

// Refuse makes further proposals fail with ErrClosed. It is the first step of Close.
func (l *Log) Refuse() { l.closed.Store(true) }

// Store returns the write-ahead log behind l.
func (l *Log) Store() *storage.Log { return l.e.store }

// HeldBytes returns the size of the records that the machine refers to. Only its Apply may call it.
func (l *Log) HeldBytes() int64 {
	l.e.bodies.flush()
	return l.e.store.LiveBytes()
}

// HasReserve reports whether handlers may still publish below the watermark. They leave room for the next checkpoint, and half of the space
// that acks need.
func (l *Log) HasReserve() bool {
	stats := l.e.store.Stats()
	return stats.Low && !stats.Full && stats.Free-l.e.size.Load() >= min(l.e.low.MinFree, defaultMinFree)/2
}

// InMemory reports whether the engine has no directory, so that all its records take heap.
func (l *Log) InMemory() bool { return l.e.inMemory }
