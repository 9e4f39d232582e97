package raftlog

import (
	"bytes"
	"context"
	"errors"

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
	checkpoint := func() error {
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
	return s.log.Shrink(checkpoint)
}
