package bourse

import (
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/machine"
)

// errAbortedDelivery is why the delivery of an aborted message cannot be settled.
var errAbortedDelivery = errorf("%w: %w", ErrStaleDelivery, ErrAborted)

// abortFunc is told of a delivery whose message is aborted after Next has taken it. of is the subscription, or its part for
// transient messages. The function is called under locks and must not block.
type abortFunc func(of *consumer, tag uint64)

func (s *consumer) onAbort(abort abortFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abort = abort
}

// withdrawal says why a queue has ended a delivery that its consumer had taken.
type withdrawal byte

const (
	notWithdrawn withdrawal = iota
	byDeadline
	byCancel
	byAbort
)

// removed reports whether the message is gone, so that no other consumer gets it.
func (w withdrawal) removed() bool { return w >= byCancel }

// removedBy records why a delivery was just withdrawn, and reports whether Next had taken it.
func (s *consumer) removedBy(why withdrawal, tag uint64) (taken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, taken = s.stale[tag]; taken {
		s.stale[tag] = why
	}
	return taken
}

// aborted records that Abort is why a delivery was just withdrawn.
func (s *consumer) aborted(tag uint64) {
	taken := s.removedBy(byAbort, tag)
	whole, _ := s.whole()
	whole.mu.Lock()
	defer whole.mu.Unlock()
	if taken && whole.abort != nil {
		whole.abort(s, tag)
	}
}

// heldLocked is called for a delivery that was just withdrawn and still holds its group. If Next had not taken it, no consumer will
// ever settle it.
func (s *shard) heldLocked(sub *consumer, tag uint64) {
	if !sub.removedBy(byCancel, tag) { // an EffectAbort comes afterwards
		s.b.clock.AfterFunc(0, func() { sub.endHold(tag) }) // nothing is proposed under the lock, and a TestClock waits for its timers
	}
}

// endUnseenHoldsLocked is heldLocked after a snapshot, which may have skipped the cancellation or the whole delivery.
func (s *shard) endUnseenHoldsLocked(q *machine.Queue, sub *consumer) {
	for _, tag := range q.HoldsOf(sub.id) {
		sub.mu.Lock()
		_, buffered := slices.BinarySearchFunc(sub.buffer[sub.first:], tag, lent.compareTag)
		sub.mu.Unlock()
		if buffered || tag > sub.lastTag {
			s.b.clock.AfterFunc(0, func() { sub.endHold(tag) })
		}
	}
}

// tooLate returns err, the result of known for a delivery that its consumer wants to settle. If the delivery was withdrawn, this is the
// moment at which its group is free.
func (l *settlement) tooLate(err error) error {
	if errors.Is(err, ErrStaleDelivery) {
		l.sub.endHold(l.tag)
	}
	return err
}

// endHold tells the queue that the consumer is done with a withdrawn delivery, if that still holds its group. After an error the hold
// ends with the consumer, or at the deadline.
func (s *consumer) endHold(tag uint64) {
	s.shard.mu.Lock()
	holds := s.shard.m.Holds(s.queue.ID, s.id, tag)
	s.shard.mu.Unlock()
	if holds {
		release := machine.Settle{Queue: s.queue.ID, Consumer: s.id, Tag: tag, Verdict: machine.VerdictRelease}
		_ = s.shard.propose(&posting{b: s.b, how: passing, encode: release.AppendTo})
	}
}
