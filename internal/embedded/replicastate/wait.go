package replicastate

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/machine"
)

// There are two ways to wait. ChangedLocked is for rare events and costs nothing in between. Await can wait for anything, and costs a check
// after each batch of commands.

// ChangedLocked returns a channel that the next AnnounceLocked closes. That happens when the leader, the sessions, the rules or the set of
// placed queues change, when a draft ends, when the machine is replaced, and when the replica begins to close.
func (s *State) ChangedLocked() <-chan struct{} { return s.changed }

// AnnounceLocked wakes the goroutines that wait for the channel of ChangedLocked.
func (s *State) AnnounceLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// condition is one call of Await.
type condition struct {
	holds func(*machine.Machine) bool
	met   chan struct{}
}

// Await returns nil when holds has returned true, when the replica has become a proxy, or when it begins to close. holds runs under the
// lock: once at the start, and then after each batch of commands.
func (s *State) Await(ctx context.Context, holds func(*machine.Machine) bool) error {
	c := &condition{holds, make(chan struct{})}
	s.mu.Lock()
	s.conditions = append(s.conditions, c)
	s.CheckConditionsLocked()
	s.mu.Unlock()
	select {
	case <-c.met:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conditions = slices.DeleteFunc(s.conditions, func(other *condition) bool { return other == c })
	return ctx.Err()
}

// CheckConditionsLocked ends the calls of Await that need not wait any longer. The replica calls it after each change of the state.
func (s *State) CheckConditionsLocked() {
	if len(s.conditions) > 0 {
		s.endMetConditionsLocked()
	}
}

func (s *State) endMetConditionsLocked() {
	s.conditions = slices.DeleteFunc(s.conditions, func(c *condition) bool {
		met := s.ClosingLocked() || s.IsProxy() || c.holds(s.machine)
		if met {
			close(c.met)
		}
		return met
	})
}
