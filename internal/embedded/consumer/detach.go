package consumer

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

// What was acked before a consumer ends stays acked. So Close first marks the consumer as ended, which refuses new settlements. It then
// waits until earlier settlements are in the log, and detaches the consumer last.

// pendingSettlements counts the acks, nacks and rejects of a consumer that are on their way into the log.
type pendingSettlements struct {
	n      atomic.Int64
	ending atomic.Bool
	none   chan struct{} // capacity 1; signals that ending is set and n is 0; sent by leave and wait, received by wait
}

// enter counts a settlement. It must be called before the check whether the consumer has ended. The caller calls leave when the settlement
// is in the log or was refused.
func (v *pendingSettlements) enter() { v.n.Add(1) }

func (v *pendingSettlements) leave() {
	if v.n.Add(-1) == 0 && v.ending.Load() {
		chans.Notify(v.none)
	}
}

// wait returns when every settlement that found the consumer open is in the log. The consumer must be marked as ended before. It must not
// be called on the log's goroutine, which these settlements may be waiting for.
func (v *pendingSettlements) wait() {
	v.ending.Store(true)
	for v.n.Load() > 0 {
		<-v.none
	}
	chans.Notify(v.none) // for another waiting goroutine
}

func (c *Consumer) Done() <-chan struct{} { return c.done }

func (c *Consumer) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.firstErr
}

// endLocked marks the consumer as ended, and drops its buffer.
func (c *Consumer) endLocked(why error) {
	if c.ended == nil {
		c.firstErr = why
		close(c.done)
	}
	c.ended = why
	c.mustCheck.Store(true)
	c.buffer = nil
	c.first = 0
	c.suspect.cancelRetry()
	c.readAhead.clear(&c.env.Bodies)
}

// end makes Take return err from now on, unless the consumer has already ended.
func (c *Consumer) end(err error) {
	c.mu.Lock()
	if c.ended == nil {
		c.endLocked(err)
		if c.attached {
			c.listener.Ended(err)
		}
	}
	c.mu.Unlock()
	c.wake()
}

// Stop makes Take return ErrClosed from now on, and calls Pause in the background. The channel is closed when Pause has returned.
func (c *Consumer) Stop() <-chan struct{} {
	c.stopping.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil && c.stopped == nil {
		return chans.Closed // Pause proposes an attach command, which would bring a detached consumer back
	}
	if c.stopped == nil {
		stopped := make(chan struct{})
		c.stopped = stopped
		c.wake()
		go func() { // ends with the answer of the log, for which Close waits
			c.Pause()
			close(stopped)
		}()
	}
	return c.stopped
}

// Pause stops the deliveries, and requeues those in the buffer. It returns when the log has answered.
func (c *Consumer) Pause() {
	c.paused.Store(true)
	c.pauseMerged()
	c.pauseSelf()
}

// pauseSelf is Pause for c alone, without its consumer in the overlay.
func (c *Consumer) pauseSelf() {
	c.prefetches.close()
	// An error can be ignored, since a log that refuses the command delivers nothing any more.
	_ = c.awaitPrefetch(0)
	c.RequeueBuffered()
}

func (c *Consumer) Cancel(ctx context.Context) error {
	ctx = c.env.Guard.Shield(ctx)
	if err := c.Err(); err != nil {
		return err
	}
	if err := c.await(ctx, c.Stop()); err != nil {
		return err
	}
	if c.queue.DeletedWithLastConsumer() {
		c.awaitDeadLetters(ctx)
	}
	how := commandlog.LazilyEvenIfFull
	if c.queue.SingleActiveConsumer { // see attachDurability
		how = commandlog.DurablyEvenIfFull
	}
	_, pending, err := c.log.CallUnlessStalled(ctx, how, machine.Cancel{Queue: c.queue.ID, Consumer: c.id}.AppendTo)
	switch {
	case pending != nil || errors.Is(err, engine.ErrQueueGone): // a stalled group applies the command when it is back
		return nil
	case err != nil:
		return err
	}
	c.set.replica.FinishSteps(ctx, c.queue.ID)
	if c.queue.DeletedWithLastConsumer() {
		_ = c.set.replica.DeleteEnding(ctx, c.queue.ID) // after an error the expirer tries again
	}
	return nil
}

func (c *Consumer) Drain(ctx context.Context) error {
	if c.drained.Load() {
		return nil
	}
	if err := c.Err(); err != nil {
		return err
	}
	if err := c.await(ctx, c.Stop()); err != nil {
		return err
	}
	if err := c.await(ctx, c.set.whenDrained(c)); err != nil {
		return err
	}
	if m := c.merged.Load(); m != nil {
		if err := c.await(ctx, m.overlay.set.whenDrained(m.overlay)); err != nil {
			return err
		}
	}
	c.drained.Store(true)
	return nil
}

// await waits until ch is closed, or ctx or the consumer ends.
func (c *Consumer) await(ctx context.Context, ch <-chan struct{}) error {
	select {
	case <-ch:
		return nil
	default:
	}
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.done:
	}
	if c.drained.Load() {
		return nil // another Drain has succeeded, and its caller has closed the consumer
	}
	return c.Err()
}

// whenDrained returns a channel that is closed when c has no unacked deliveries left. It stays open if c ends first.
func (s *Set) whenDrained(c *Consumer) <-chan struct{} {
	s.state.Lock()
	defer s.state.Unlock()
	switch {
	case s.byID[c.id] != c:
		return nil
	case !s.hasUnackedLocked(c):
		return chans.Closed
	}
	whenDrained := s.draining[c]
	if whenDrained == nil {
		whenDrained = make(chan struct{})
		s.draining[c] = whenDrained
	}
	return whenDrained
}

func (s *Set) hasUnackedLocked(c *Consumer) bool {
	if c.outage.drainedInLapse() {
		return false
	}
	if s.state.IsProxy() {
		return c.inSet.proxy.view.unacked > 0
	}
	q := s.state.QueueLocked(c.queue.ID)
	return q != nil && q.UnackedOf(c.id) > 0
}

// NotifyDrainedLocked wakes the calls of Drain whose consumers have no unacked deliveries left.
func (s *Set) NotifyDrainedLocked() {
	if len(s.draining) > 0 {
		s.checkDrainingLocked()
	}
}

func (s *Set) checkDrainingLocked() {
	for c, whenDrained := range s.draining {
		if !s.hasUnackedLocked(c) {
			close(whenDrained)
			delete(s.draining, c)
		}
	}
}

func (c *Consumer) Close() error { return c.closeOnce(false) }

func (c *Consumer) CloseAsFailed() error {
	c.gate.Probation.NoteCrash()
	return c.closeOnce(true)
}

func (c *Consumer) closeOnce(failed bool) error {
	c.closing.Do(func() {
		detach := machine.Detach{Queue: c.queue.ID, Consumer: c.id, Failed: failed}
		c.closeErr = c.closeUnlessHung(failed, detach.AppendTo)
	})
	return c.closeErr
}

// closeUnlessHung is close, but does not wait for a disk or a bucket that hangs, or its program could not end. The detach follows later.
func (c *Consumer) closeUnlessHung(failed bool, detach commandlog.Encoder) error {
	if c.log.InMemory() {
		return c.close(failed, detach)
	}
	err := c.env.Disk.UnlessBlocked(func() error { return c.close(failed, detach) })
	<-c.done // close ends the consumer before it waits for anything
	if errors.Is(err, diskhealth.ErrHung) {
		return nil
	}
	return err
}

func (c *Consumer) close(failed bool, detach commandlog.Encoder) error {
	c.mu.Lock()
	before, stopped := c.ended, c.stopped
	c.endLocked(engine.ErrClosed)
	m := c.merged.Load()
	c.mu.Unlock()
	c.wake()
	c.prefetches.close()
	c.settlements.wait()
	if stopped != nil {
		<-stopped // so that its requeues come before the detach, too
	}
	defer c.set.remove(c)
	if m != nil {
		defer func() { // detach the consumer of the overlay, whose messages are in memory
			c.merging.Lock() // so that the detach comes after the attach commands of MergeWith and balance
			defer c.merging.Unlock()
			m.order.Lock()
			defer m.order.Unlock()
			_ = m.overlay.closeOnce(failed)
		}()
	}
	if c.outage.expelled.Load() && c.cluster.SessionContext(c.id).Err() == nil {
		c.leaveExpelled() // a change of the prefetch that was under way may have brought it back
	}
	if before != nil {
		return nil // the consumer is already gone, with its queue, its broker or its log
	}
	life := c.session()
	if c.queue.AutoDelete {
		c.awaitDeadLetters(life)
	}
	_, pending, err := c.log.CallUnlessStalled(life, attachDurability(&c.queue), detach)
	c.postIfLapsed(err != nil && life.Err() != nil, detach)
	if pending != nil { // a stalled group applies the detach when it is back, or removes the consumer with its session
		return nil
	}
	if err != nil && !errors.Is(err, engine.ErrClosed) && !errors.Is(err, engine.ErrQueueGone) && life.Err() == nil {
		return errtext.Errorf("subscription to %.255q: close: %w", c.queue.Name, err)
	}
	c.set.replica.FinishSteps(life, c.queue.ID)
	if c.queue.AutoDelete {
		// An error means that the expirer will try again.
		_ = c.set.replica.DeleteEnding(life, c.queue.ID)
	}
	return nil
}

// deadLetterTimeout limits awaitDeadLetters, since a dead-letter queue may stay full forever.
const deadLetterTimeout = 2 * time.Second

// awaitDeadLetters waits until the dead letters of the queue have been forwarded, because the end of this consumer may delete the queue.
// Otherwise a message that the consumer has just rejected would be deleted with it. Dead letters that cannot be forwarded in time are
// deleted, and that is logged.
func (c *Consumer) awaitDeadLetters(ctx context.Context) {
	if !c.queue.DeadLetter.HasTarget() {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.env.Clock.AfterFunc(deadLetterTimeout, cancel)()
	// Once this tick is applied, so are the rejects before it.
	if _, _, err := c.log.CallUnlessStalled(ctx, commandlog.LazilyEvenIfFull, machine.AppendTick); err != nil {
		return
	}
	c.set.replica.AwaitDeadLetters(ctx, c.queue.ID)
}
