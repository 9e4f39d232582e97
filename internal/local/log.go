package local

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/storage"
)

// Log is the Log of one shard.
type Log struct {
	e      *Engine
	shard  uint64
	m      engine.Machine
	closed atomic.Bool
	empty  chan struct{} // capacity 1: closed, and no proposal is inside; sent by left, received by Close

	_      [64]byte     // keeps inside, which changes all the time, on another cache line
	inside atomic.Int64 // proposals that are not done
}

// Propose implements Log.
func (s *Log) Propose(p engine.Proposal) error {
	// In this order: Close sets closed and then reads inside, so one of them sees the other.
	s.inside.Add(1)
	if s.closed.Load() {
		s.left(1)
		return engine.ErrClosed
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
		return StorageError(err)
	}
	return nil
}

// BeforeWrite has the log's writer call f, and reports whether it will. f may propose with its argument. Close waits for f, and for what
// it proposes. The rules of storage.Log.BeforeWrite hold.
func (s *Log) BeforeWrite(f func(ProposeMany)) bool {
	s.inside.Add(1) // before closed is read, as in Propose
	accepted := !s.closed.Load() && s.e.store.BeforeWrite(func() {
		defer s.left(1)
		f(func(p engine.Proposal, n int) int {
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
func (s *Log) Read(ref engine.Ref, size int, dst []byte) ([]byte, error) {
	return s.e.store.Read(storage.Position(ref), size, dst)
}

// Close implements Log. The engine keeps the state, so that the shard can be opened again.
func (s *Log) Close() error {
	s.Refuse()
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
		return errtext.Errorf("close shard %d: %w", s.shard, err)
	}
	delete(s.e.shards, s.shard)
	s.e.unopened[s.shard] = &recovered{closed: state}
	return nil
}

// left records that n proposals are done.
func (s *Log) left(n int64) {
	if s.inside.Add(-n) == 0 && s.closed.Load() {
		chans.Notify(s.empty)
	}
}

// ProposeMany proposes p up to n times, and returns how often the log has taken it.
type ProposeMany func(p engine.Proposal, n int) int

// bodies passes references on to the log. It collects changes, because each call takes a lock, so its owner must call
// flush. A message that was just applied can be read before that, because it is still where it was written.
type bodies struct {
	store   *storage.Log
	changes []storage.Change
}

func (b *bodies) Keep(ref engine.Ref, n int) { b.add(storage.Change{Pos: storage.Position(ref), N: n}) }

func (b *bodies) Free(ref engine.Ref) { b.add(storage.Change{Pos: storage.Position(ref), N: -1}) }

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

// bodiesAtOnce is how many changes are passed on together.
const bodiesAtOnce = 256

// Refuse makes further proposals fail with ErrClosed. It is the first step of Close.
func (s *Log) Refuse() { s.closed.Store(true) }

// Store returns the write-ahead log behind s.
func (s *Log) Store() *storage.Log { return s.e.store }
