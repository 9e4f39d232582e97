package replica

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// errAbortedDelivery is why the delivery of an aborted message cannot be settled.
var errAbortedDelivery = errtext.Errorf("%w: %w", backend.ErrStaleDelivery, backend.ErrAborted)

// withdraw records that a delivery was taken back.
func (s *Consumer) withdraw(tag uint64) {
	if !s.unbuffer(tag) {
		s.returned(tag)
		s.notify(backend.Withdrew)
	}
}

// unbuffer removes a delivery that was taken back, and reports whether Next had not taken it.
func (s *Consumer) unbuffer(tag uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := s.findLocked(tag); found {
		s.buffer = slices.Delete(s.buffer, i, i+1)
		return true
	}
	s.marked.Store(true)
	if s.stale == nil {
		s.stale = make(map[uint64]backend.Withdrawal)
	}
	s.stale[tag] = backend.ByDeadline
	return false
}

// removedBy records why a delivery was just withdrawn, and reports whether Next had taken it.
func (s *Consumer) removedBy(why backend.Withdrawal, tag uint64) (taken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, taken = s.stale[tag]; taken {
		s.stale[tag] = why
	}
	return taken
}

// Withdrawn implements backend.Settler.
func (s *Consumer) Withdrawn(t backend.Ticket) backend.Withdrawal {
	from := s.of(t.Overlay)
	if !from.marked.Load() {
		return backend.NotWithdrawn
	}
	from.mu.Lock()
	defer from.mu.Unlock()
	return from.stale[t.Tag]
}

// Abandon implements backend.Settler.
func (s *Consumer) Abandon(t backend.Ticket) { s.of(t.Overlay).endHold(t.Tag) }

// endHold tells the queue that the consumer is done with a withdrawn delivery, if that still holds its group. After an error the hold
// ends with the consumer, or at the deadline.
func (s *Consumer) endHold(tag uint64) {
	s.Replica.mu.Lock()
	holds := s.Replica.m.Holds(s.queue.ID, s.id, tag)
	s.Replica.mu.Unlock()
	if holds {
		release := machine.Settle{Queue: s.queue.ID, Consumer: s.id, Tag: tag, Verdict: machine.VerdictRelease}
		_ = s.Replica.Propose(&posting{env: s.env, how: Passing, encode: release.AppendTo})
	}
}

// endHoldLater is endHold for callers that hold Replica.mu. It uses a timer, not a goroutine, because a TestClock waits for its timers.
func (s *Consumer) endHoldLater(tag uint64) { s.env.Clock.AfterFunc(0, func() { s.endHold(tag) }) }
