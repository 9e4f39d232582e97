package bourse

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/internal/machine"
)

// Abort stops the job with an ID. It removes the message in any state, as Cancel does, and returns when that is durable.
// So the message is not tried again and not dead-lettered, whatever crashes. One that has just died stays dead, and may
// have reached a dead-letter queue.
//
// If a Handler has the message its ctx ends with the cause ErrAborted, on whichever node it runs, and its result is
// ignored. Abort does not wait for the handler to return. A consumer without Work learns of it when it settles or
// extends the delivery.
//
// A job with a GroupID keeps its place in the group until its handler returns, its consumer settles it, or its deadline
// passes. So the next job of the group does not run beside it. WorkOptions.AutoExtend goes on moving that deadline, up to the
// timeout of the job.
//
// A queue with Queue.Status finds the message at once: the one that Status shows. Other queues are read message by
// message, the unacked ones first, and Abort may miss one that changes its state meanwhile. Of several messages with the
// ID each call removes one.
//
// Errors are those of Cancel. ErrNotFound also means that the job has ended already.
func (b *Broker) Abort(ctx context.Context, queue, id string) error {
	l, err := b.locate(ctx, queue, id)
	if err != nil {
		return errorf("abort %.255q in %.255q: %w", id, queue, err)
	}
	return b.changeMessage(ctx, "abort", l, freeing, machine.Change{What: machine.ChangeCancel, Abort: true})
}

// locate finds a message by its id. It reads messages only if the queue does not know them all.
func (b *node) locate(ctx context.Context, queue, id string) (Locator, error) {
	t, err := b.tracked(ctx, queue, id)
	switch {
	case err != nil:
		return Locator{}, err
	case t.Position.State != 0:
		return Locator{Queue: t.queue.Name, Seq: t.Position.Number(), id: t.queue.ID, position: t.Position}, nil
	case t.knowsAll && b.placement.transientPart(t.queue.ID) == nil:
		return Locator{}, ErrNotFound
	}
	m, err := b.search(ctx, queue, id, BrowseOptions{States: []State{StateUnacked}})
	if errors.Is(err, ErrNotFound) || errors.Is(err, errUnreadable) {
		m, err = b.search(ctx, queue, id, BrowseOptions{})
	}
	if err != nil {
		return Locator{}, err
	}
	return m.Locator, nil
}

// errAbortedDelivery is why the delivery of an aborted message cannot be settled.
var errAbortedDelivery = errorf("%w: %w", ErrStaleDelivery, ErrAborted)

// abortFunc is told of a delivery whose message is aborted after Next has taken it. of is the subscription, or its part for
// transient messages. The function is called under locks and must not block.
type abortFunc func(of *Subscription, tag uint64)

func (s *Subscription) onAbort(abort abortFunc) {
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
func (s *Subscription) removedBy(why withdrawal, tag uint64) (taken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, taken = s.stale[tag]; taken {
		s.stale[tag] = why
	}
	return taken
}

// aborted records that Abort is why a delivery was just withdrawn.
func (s *Subscription) aborted(tag uint64) {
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
func (s *shard) heldLocked(sub *Subscription, tag uint64) {
	if !sub.removedBy(byCancel, tag) { // an EffectAbort comes afterwards
		s.b.clock.AfterFunc(0, func() { sub.endHold(tag) }) // nothing is proposed under the lock, and a TestClock waits for its timers
	}
}

// endUnseenHoldsLocked is heldLocked after a snapshot, which may have skipped the cancellation or the whole delivery.
func (s *shard) endUnseenHoldsLocked(q *machine.Queue, sub *Subscription) {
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
func (s *Subscription) endHold(tag uint64) {
	s.shard.mu.Lock()
	holds := s.shard.m.Holds(s.queue.ID, s.id, tag)
	s.shard.mu.Unlock()
	if holds {
		release := machine.Settle{Queue: s.queue.ID, Consumer: s.id, Tag: tag, Verdict: machine.VerdictRelease}
		_ = s.shard.propose(&posting{b: s.b, how: passing, encode: release.AppendTo})
	}
}

// abort ends the ctx of the handler that has a delivery. It is an abortFunc.
func (w *work) abort(of *Subscription, tag uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, limit := range w.running {
		if limit.loan.sub == of && limit.loan.tag == tag {
			limit.end(ErrAborted)
		}
	}
}
