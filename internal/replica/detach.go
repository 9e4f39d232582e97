package replica

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// How a subscription ends. What was acked before its end stays acked. So Close first marks the subscription as ended,
// which refuses new verdicts. It then waits until earlier verdicts are in the log, and detaches the consumer last.

// verdicts counts the verdicts of a subscription that are on their way into the log.
type verdicts struct {
	n      atomic.Int64
	ending atomic.Bool
	none   chan struct{} // capacity 1: ending is set and n is 0; sent by leave and wait, received by wait
}

// enter must be called before the check whether the subscription has ended, and leave when the verdict is in the log or
// was refused.
func (v *verdicts) enter() { v.n.Add(1) }

func (v *verdicts) leave() {
	if v.n.Add(-1) == 0 && v.ending.Load() {
		chans.Notify(v.none)
	}
}

// wait returns when every verdict that found the subscription open is in the log. The subscription must be marked as
// ended before. It must not be called on the log's goroutine, which these verdicts may be waiting for.
func (v *verdicts) wait() {
	v.ending.Store(true)
	for v.n.Load() > 0 {
		<-v.none
	}
	chans.Notify(v.none) // for another waiting goroutine
}

// Done implements backend.Consumer.
func (s *Consumer) Done() <-chan struct{} { return s.done }

// Err implements backend.Consumer.
func (s *Consumer) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.why
}

// endLocked marks the subscription as ended, and drops what Next has not taken.
func (s *Consumer) endLocked(why error) {
	if s.ended == nil {
		s.why = why
		close(s.done)
	}
	s.ended = why
	s.marked.Store(true)
	s.buffer, s.first = nil, 0
}

// end makes Next return err from now on, unless the subscription has already ended.
func (s *Consumer) end(err error) {
	s.mu.Lock()
	if s.ended == nil {
		s.endLocked(err)
		if s.attached {
			s.listener.Ended(err)
		}
	}
	s.mu.Unlock()
	s.wake()
}

// Stop makes Next return ErrClosed from now on, and begins to pause. The channel is closed when that is done.
func (s *Consumer) Stop() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil && s.stopped == nil {
		return chans.Closed // an attach after the detach would bring the consumer back
	}
	if s.stopped == nil {
		stopped := make(chan struct{})
		s.stopped = stopped
		s.wake()
		go func() { // ends with the answer of the log, for which Close waits
			s.Pause()
			close(stopped)
		}()
	}
	return s.stopped
}

// Pause stops the queue from sending more, and releases what Next has not taken. It returns when the log has answered.
func (s *Consumer) Pause() {
	s.halted.Store(true)
	s.pauseMerged()
	s.shut()
}

// shut is pause for one consumer: that of the queue, or that of its overlay.
func (s *Consumer) shut() {
	s.prefetches.close()
	// An error means that nothing is sent any more in any case.
	_ = s.awaitPrefetch(0)
	s.GiveBack()
}

// Drain implements backend.Consumer.
func (s *Consumer) Drain(ctx context.Context) error {
	if s.drained.Load() {
		return nil // it was drained before
	}
	if err := s.Err(); err != nil {
		return err
	}
	if err := s.until(ctx, s.Stop()); err != nil {
		return err
	}
	if err := s.until(ctx, s.Replica.idle(s)); err != nil {
		return err
	}
	if j := s.merged.Load(); j != nil {
		if err := s.until(ctx, j.overlay.Replica.idle(j.overlay)); err != nil {
			return err
		}
	}
	s.drained.Store(true)
	return nil
}

// until waits for c, or until ctx or the subscription ends.
func (s *Consumer) until(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
		return nil
	default:
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-s.done:
	}
	if s.drained.Load() {
		return nil // by another Drain
	}
	return s.Err()
}

// idle returns a channel that is closed when sub has no unacked deliveries left. It stays open if sub ends before.
func (s *Replica) idle(sub *Consumer) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.subs[sub.id] != sub:
		return nil
	case !s.lendsLocked(sub):
		return chans.Closed
	}
	idle := s.draining[sub]
	if idle == nil {
		idle = make(chan struct{})
		s.draining[sub] = idle
	}
	return idle
}

func (s *Replica) lendsLocked(sub *Consumer) bool {
	q := s.m.Queues[sub.queue.ID]
	return q != nil && q.UnackedOf(sub.id) > 0
}

// tellIdleLocked closes the channels of idle for the subscriptions that have no unacked deliveries left.
func (s *Replica) tellIdleLocked() {
	for sub, idle := range s.draining {
		if !s.lendsLocked(sub) {
			close(idle)
			delete(s.draining, sub)
		}
	}
}

// Close implements backend.Consumer.
func (s *Consumer) Close() error {
	s.once.Do(func() { s.err = s.close() })
	return s.err
}

func (s *Consumer) close() error {
	s.mu.Lock()
	before, stopped := s.ended, s.stopped
	s.endLocked(engine.ErrClosed)
	j := s.merged.Load()
	s.mu.Unlock()
	s.wake()
	s.prefetches.close()
	s.verdicts.wait()
	if stopped != nil {
		<-stopped // as there
	}
	defer s.Replica.unregister(s)
	if j != nil {
		defer func() { // detach the consumer of the overlay, whose messages are in memory
			s.merging.Lock() // after the attach of mergeWith, and after those of balance
			defer s.merging.Unlock()
			j.order.Lock()
			defer j.order.Unlock()
			_ = j.overlay.Close()
		}()
	}
	if before != nil {
		return nil // the consumer is already gone, with its queue, its broker or its log
	}
	life := s.env.Mode.Lifetime(s.id)
	_, err := s.Replica.Call(life, attachment(&s.queue), machine.Detach{Queue: s.queue.ID, Consumer: s.id}.AppendTo)
	if err != nil && !errors.Is(err, engine.ErrClosed) && life.Err() == nil {
		return errtext.Errorf("subscription to %.255q: close: %w", s.queue.Name, err)
	}
	s.Replica.Finish(life, s.queue.ID)
	if s.queue.AutoDelete {
		// An error means that the expirer will try again.
		_ = s.env.On.Retire(life, s.queue.ID)
	}
	return nil
}

func (s *Replica) unregister(sub *Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(sub)
}

// endLocked ends a subscription whose consumer the machine has removed, or will remove, without a Detach.
func (s *Replica) endLocked(sub *Consumer, err error) {
	sub.end(err)
	s.forgetLocked(sub)
}

func (s *Replica) forgetLocked(sub *Consumer) {
	if s.subs[sub.id] == sub {
		s.prefetch -= int(sub.prefetch)
	}
	delete(s.subs, sub.id)
	delete(s.draining, sub)
	s.setAlarmLocked(sub, machine.Never)
}

// EndAll ends all subscriptions and returns them.
func (s *Replica) EndAll(err error) (all []*Consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		s.endLocked(sub, err)
		all = append(all, sub)
	}
	return all
}

// CutOff ends the consumers that belong to this node's session, which is lost.
func (s *Replica) CutOff() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, sub := range s.subs {
		if id.OfNode() {
			s.endLocked(sub, backend.ErrCutOff)
		}
	}
}
