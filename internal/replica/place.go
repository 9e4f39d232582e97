package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/machine"
)

// Place proposes what a group lacks until this replica has it, by whichever command. It returns false if ctx ends or the log is closed.
func (s *Replica) Place(ctx context.Context, plan machine.Plan) bool {
	var answered chan struct{} // of the command under way; nil: none is
	for ready := false; ; {
		s.mu.Lock()
		step, turned := s.m.Toward(plan), s.changed
		s.mu.Unlock()
		switch {
		case step == nil:
			return true
		case !ready:
			if ready = ctx.Err() == nil && s.Serves(ctx) == nil; !ready {
				return false
			}
			continue
		case answered == nil:
			answered = make(chan struct{})
			if s.Propose(&Calling{posting: posting{env: s.env, how: Freeing, encode: step.AppendTo}, ctx: ctx, done: answered}) != nil {
				return false
			}
		}
		select {
		case <-turned:
		case <-answered:
			answered = nil
		case <-ctx.Done():
			return false
		}
	}
}
