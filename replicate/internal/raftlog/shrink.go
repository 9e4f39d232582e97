package raftlog

import (
	"bytes"
	"context"
	"errors"

	"github.com/boursemq/bourse/storage"
)

// marked is the state at a mark.
type marked struct {
	mark  storage.Mark
	state *view
}

func (s *Store) mark() marked {
	s.mu.Lock()
	defer s.mu.Unlock()
	return marked{s.log.Mark(), s.viewLocked()}
}

// Shrink is storage.Log.Shrink, and has its errors and that of ctx. One call may run at a time, and it must return before Close.
func (s *Store) Shrink(ctx context.Context) error {
	checkpoint := func() error {
		answer := make(chan marked, 1)
		s.asked.Store(&answer) // only commit can take a mark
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
