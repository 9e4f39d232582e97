package raftlog

import (
	"bytes"
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/storage"
)

// marked is the state of the store at a position in the log, from which a checkpoint can be written.
type marked struct {
	mark  storage.Mark
	state *view
}

func (s *Store) mark() marked {
	s.mu.Lock()
	defer s.mu.Unlock()
	return marked{s.log.Mark(), s.viewLocked()}
}

// Shrink frees as much disk space as possible. Its errors are those of storage.Log.Shrink and of ctx. Only one call may run at a time, and
// it must return before Close.
func (s *Store) Shrink(ctx context.Context) error {
	return s.log.Shrink(func() error { return s.checkpointNow(ctx) })
}

// Scrub removes all records without references from the files, and then stores a note; see storage.Log.Scrub. It must not run concurrently
// with itself or with Shrink.
func (s *Store) Scrub(ctx context.Context, note []byte) error {
	if err := s.log.Scrub(ctx, nil, func() error { return s.checkpointNow(ctx) }); err != nil {
		return err
	}
	return s.log.SetScrubNote(note)
}

// ScrubNote returns the note of the last Scrub, or nil.
func (s *Store) ScrubNote() ([]byte, error) { return s.log.ScrubNote() }

// BeginRead records that a backup or the transfer of a snapshot holds blocks, until it calls end.
func (s *Store) BeginRead() (end func()) {
	s.readers.Add(1)
	return sync.OnceFunc(func() { s.readers.Add(-1) })
}

// HasReaders reports whether a BeginRead has not ended.
func (s *Store) HasReaders() bool { return s.readers.Load() > 0 }

func (s *Store) checkpointNow(ctx context.Context) error {
	answer := make(chan marked, 1)
	s.markRequest.Store(&answer) // only commit can take a mark
	s.log.Poke()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case m := <-answer:
		if err := s.log.WriteCheckpoint(m.mark, bytes.NewReader(m.state.encode())); !errors.Is(err, storage.ErrSuperseded) {
			return err
		}
		return nil
	}
}
