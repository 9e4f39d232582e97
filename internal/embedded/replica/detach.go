package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// What was acked before a consumer ends stays acked. So Close first marks the consumer as ended, which refuses new settlements. It then
// waits until earlier settlements are in the log, and detaches the consumer last.

// settlements counts the acks, nacks and rejects of a consumer that are on their way into the log.
type settlements struct {
	n      atomic.Int64
	ending atomic.Bool
	none   chan struct{} // capacity 1: ending is set and n is 0; sent by leave and wait, received by wait
}

// enter must be called before the check whether the consumer has ended, and leave when the settlement is in the log or was refused.
func (v *settlements) enter() { v.n.Add(1) }

func (v *settlements) leave() {
	if v.n.Add(-1) == 0 && v.ending.Load() {
		chans.Notify(v.none)
	}
}

// wait returns when every settlement that found the consumer open is in the log. The consumer must be marked as ended before. It must not
// be called on the log's goroutine, which these settlements may be waiting for.
func (v *settlements) wait() {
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
	return c.why
}

// endLocked marks the consumer as ended, and drops what Next has not taken.
func (c *Consumer) endLocked(why error) {
	if c.ended == nil {
		c.why = why
		close(c.done)
	}
	c.ended = why
	c.marked.Store(true)
	c.buffer = nil
	c.first = 0
	c.visitor.messages.clear(&c.env.Bodies)
}

// end makes Next return err from now on, unless the consumer has already ended.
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

// Stop makes Next return ErrClosed from now on, and pauses in the background. The channel is closed when that is done.
func (c *Consumer) Stop() <-chan struct{} {
	c.ending.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil && c.stopped == nil {
		return chans.Closed // an attach after the detach would bring the consumer back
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

// Pause stops the deliveries, and requeues those that Next has not taken. It returns when the log has answered.
func (c *Consumer) Pause() {
	c.halted.Store(true)
	c.pauseMerged()
	c.shut()
}

// shut is Pause for the consumer of the queue alone, or for that of its overlay.
func (c *Consumer) shut() {
	c.prefetches.close()
	// After an error nothing is delivered any more either.
	_ = c.awaitPrefetch(0)
	c.GiveBack()
}

func (c *Consumer) Cancel(ctx context.Context) error {
	ctx = c.env.Guard.Shield(ctx)
	if err := cmp.Or(c.Err(), c.env.Mode.Need(ctx, engine.FeatureAMQP, "Subscription.Cancel")); err != nil {
		return err
	}
	if err := c.until(ctx, c.Stop()); err != nil {
		return err
	}
	if c.queue.DeletedWithLastConsumer() {
		c.awaitDeadLetters(ctx)
	}
	how := Passing
	if c.queue.SingleActiveConsumer { // see attachment
		how = Freeing
	}
	_, pending, err := c.Replica.callUnlessStopped(ctx, how, machine.Cancel{Queue: c.queue.ID, Consumer: c.id}.AppendTo)
	switch {
	case pending != nil || errors.Is(err, engine.ErrQueueGone): // a stopped group applies it when it is back
		return nil
	case err != nil:
		return err
	}
	c.Replica.Finish(ctx, c.queue.ID)
	if c.queue.DeletedWithLastConsumer() {
		_ = c.env.On.Retire(ctx, c.queue.ID) // after an error the expirer tries again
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
	if err := c.until(ctx, c.Stop()); err != nil {
		return err
	}
	if err := c.until(ctx, c.Replica.idle(c)); err != nil {
		return err
	}
	if j := c.merged.Load(); j != nil {
		if err := c.until(ctx, j.overlay.Replica.idle(j.overlay)); err != nil {
			return err
		}
	}
	c.drained.Store(true)
	return nil
}

// until waits until ch is closed, or ctx or the consumer ends.
func (c *Consumer) until(ctx context.Context, ch <-chan struct{}) error {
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
		return nil // by another Drain
	}
	return c.Err()
}

// idle returns a channel that is closed when c has no unacked deliveries left. It stays open if c ends first.
func (r *Replica) idle(c *Consumer) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.consumers[c.id] != c:
		return nil
	case !r.hasUnackedLocked(c):
		return chans.Closed
	}
	idle := r.draining[c]
	if idle == nil {
		idle = make(chan struct{})
		r.draining[c] = idle
	}
	return idle
}

func (r *Replica) hasUnackedLocked(c *Consumer) bool {
	if r.IsGuest() {
		return c.visitor.view.unacked > 0
	}
	q := r.m.Queues[c.queue.ID]
	return q != nil && q.UnackedOf(c.id) > 0
}

func (r *Replica) notifyIdleLocked() {
	for c, idle := range r.draining {
		if !r.hasUnackedLocked(c) {
			close(idle)
			delete(r.draining, c)
		}
	}
}

func (c *Consumer) Close() error { return c.closeOnce(false) }

func (c *Consumer) Lose() error { return c.closeOnce(true) }

func (c *Consumer) closeOnce(failed bool) error {
	c.once.Do(func() { c.err = c.close(failed) })
	return c.err
}

func (c *Consumer) close(failed bool) error {
	c.mu.Lock()
	before, stopped := c.ended, c.stopped
	c.endLocked(engine.ErrClosed)
	j := c.merged.Load()
	c.mu.Unlock()
	c.wake()
	c.prefetches.close()
	c.settlements.wait()
	if stopped != nil {
		<-stopped // so that its requeues come before the detach, too
	}
	defer c.Replica.unregister(c)
	if j != nil {
		defer func() { // detach the consumer of the overlay, whose messages are in memory
			c.merging.Lock() // after the attach commands of MergeWith and balance
			defer c.merging.Unlock()
			j.order.Lock()
			defer j.order.Unlock()
			_ = j.overlay.closeOnce(failed)
		}()
	}
	if before != nil {
		return nil // the consumer is already gone, with its queue, its broker or its log
	}
	life := c.env.Mode.Lifetime(c.id)
	if c.queue.AutoDelete {
		c.awaitDeadLetters(life)
	}
	detach := machine.Detach{Queue: c.queue.ID, Consumer: c.id, Failed: failed}
	_, pending, err := c.Replica.callUnlessStopped(life, attachment(&c.queue), detach.AppendTo)
	if pending != nil { // the group applies it when it is back, or removes the consumer with the session
		return nil
	}
	if err != nil && !errors.Is(err, engine.ErrClosed) && !errors.Is(err, engine.ErrQueueGone) && life.Err() == nil {
		return errtext.Errorf("subscription to %.255q: close: %w", c.queue.Name, err)
	}
	c.Replica.Finish(life, c.queue.ID)
	if c.queue.AutoDelete {
		// An error means that the expirer will try again.
		_ = c.env.On.Retire(life, c.queue.ID)
	}
	return nil
}

func (r *Replica) unregister(c *Consumer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(c)
}

// endLocked ends a consumer that the machine has removed, or will remove, without a Detach.
func (r *Replica) endLocked(c *Consumer, err error) {
	c.end(err)
	r.forgetLocked(c)
}

func (r *Replica) forgetLocked(c *Consumer) {
	if r.consumers[c.id] == c {
		r.prefetch -= int(c.prefetch.Load())
	}
	delete(r.consumers, c.id)
	delete(r.draining, c)
	r.setAlarmLocked(c, model.Never)
}

// EndAll ends all consumers and returns them.
func (r *Replica) EndAll(err error) (all []*Consumer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.consumers {
		r.endLocked(c, err)
		all = append(all, c)
	}
	return all
}

// CutOff ends the consumers that belong to this node's session, which is lost.
func (r *Replica) CutOff() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, c := range r.consumers {
		if id.OfNode() {
			r.endLocked(c, backend.ErrCutOff)
		}
	}
}
