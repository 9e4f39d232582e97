package consumer

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// DispatchLocked carries out an effect on a consumer. It returns false if that consumer is not in s. Deliveries are only staged, so
// FlushLocked must follow before the lock is released. A delivery goes from there to the consumer's buffer, and leaves it by Take.
func (s *Set) DispatchLocked(e *machine.Effect) bool {
	c := s.byID[e.Consumer]
	switch {
	case c == nil:
		return false
	case s.state.IsProxy(): // its own replica is still catching up, and the consumer gets its effects from a host
	case e.Kind == machine.EffectDeliver:
		m := s.state.MachineLocked()
		s.stageLocked(c, e, m.Ahead, m.Now)
	default:
		s.notifyLocked(c, e)
	}
	return true
}

// notifyLocked carries out an effect on c that is not a delivery.
func (s *Set) notifyLocked(c *Consumer, e *machine.Effect) {
	switch e.Kind { //nolint:exhaustive // the other kinds are deliveries, or do not concern a consumer
	case machine.EffectActive:
		c.epoch.Store(e.Seq)
		c.wake()
	case machine.EffectWithdraw:
		c.bufferStaged() // the delivery may still be staged
		if e.Ref == 0 {
			c.withdraw(e.Tag, backend.ByCancel)
		} else {
			c.withdraw(e.Tag, backend.ByDeadline)
		}
	case machine.EffectAbort:
		if c.removedBy(backend.ByAbort, e.Tag) {
			c.listener.Notify(backend.Aborted, c.ticket(e.Tag, 0))
		}
	case machine.EffectHold:
		// A withdrawn delivery blocks its message group until the consumer is done with it. If it never left the buffer, no handler will
		// end that hold. An EffectAbort may follow, and then replaces ByCancel.
		if !c.removedBy(backend.ByCancel, e.Tag) {
			c.endHoldLater(e.Tag)
		}
	case machine.EffectOverdue:
		c.confirmMiss(c.ticket(e.Tag, e.Slot))
	case machine.EffectRecall:
		c.bufferStaged() // the staged deliveries were requeued too, and must be dropped before recallFrom is reset
		c.recalled(e.Tag, e.Seq > 0)
	case machine.EffectGone:
		s.endLocked(c, engine.ErrQueueGone)
	}
}

// stageLocked collects a delivery for c without taking the lock of c. FlushLocked later moves it to the buffer. ahead and now are
// from the clock of the machine that has made the delivery.
func (s *Set) stageLocked(c *Consumer, e *machine.Effect, ahead, now model.Instant) {
	side := &c.inSet
	if len(side.staged) == 0 {
		s.staged = append(s.staged, c)
	}
	side.staged = append(side.staged, c.deliveryOf(e, ahead))
	side.lastTag = e.Tag
	if e.Ref >= s.log.Unsynced() {
		s.unsynced.add(c, e.Ref)
	}
	d := &side.staged[len(side.staged)-1]
	d.Recall = recallAt(d.Deadline, e.At-now)
	if len(side.staged) == 1 && c.id.OfNode() { // The later deliveries of a batch are no older.
		s.recallIfOutdatedLocked(c, d)
	}
	if d.Recall < side.recallCheck {
		s.setRecallCheckLocked(c, d.Recall)
	}
}

// FlushLocked moves the staged deliveries to the buffers. So each consumer is locked and woken once for a whole batch of commands.
func (s *Set) FlushLocked() {
	shared := s.state.MachineLocked().Shared
	for i, c := range s.staged {
		if shared {
			c.acksDue.Store(int64(s.acksDueLocked(c)))
		}
		waits := len(c.inSet.staged) > 0 && c.inSet.staged[0].Ref >= s.log.Unsynced() // ReleaseDurable will wake it
		c.bufferStaged()
		if !waits {
			c.wake()
		}
		s.staged[i] = nil
	}
	s.staged = s.staged[:0]
}
