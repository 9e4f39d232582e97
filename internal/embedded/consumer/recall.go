package consumer

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A recall requeues prefetched deliveries that nobody takes from the buffer. No handler works on them there, and at their ack deadline they
// would count as failed. So when the oldest has waited for two thirds of its deadline, all of them are requeued. Requeuing only the oldest
// would put it behind those that were delivered after it.
//
// The recalls of all consumers of a replica share its timer and one command, so that the order of simultaneous events does not depend on
// goroutine scheduling. A buffer is checked only when the delivery that was the oldest at the previous check would be due, and not at all
// if it was empty. So a delivery that is taken in time costs one comparison.

// recallCheck is the time at which the replica checks the buffer of a consumer.
type recallCheck struct {
	at       model.Instant
	consumer *Consumer
}

func laterCheck(a, b recallCheck) bool {
	return a.at > b.at || a.at == b.at && a.consumer.id > b.consumer.id
}

// recallAt returns when a buffered delivery is recalled. length is the whole time from its delivery to its deadline.
func recallAt(deadline, length model.Instant) model.Instant { return deadline - length/3 }

// setRecallCheckLocked sets when the buffer of c is next checked. model.Never removes the check.
func (s *Set) setRecallCheckLocked(c *Consumer, at model.Instant) {
	if c.inSet.recallCheck == at {
		return
	}
	if c.inSet.recallCheck != model.Never {
		btree.Delete(s.recalls, recallCheck{c.inSet.recallCheck, c})
	}
	c.inSet.recallCheck = at
	if at != model.Never {
		btree.ReplaceOrInsert(s.recalls, recallCheck{at, c})
	}
	s.replica.ResetTimerLocked()
}

// NextRecallLocked returns when DueRecallsLocked must next be called. ok is false if there is no such time.
func (s *Set) NextRecallLocked() (at model.Instant, ok bool) {
	first, ok := btree.Min(s.recalls)
	return first.at, ok
}

// DueRecallsLocked removes the deliveries that must be recalled at now from their buffers. The caller must propose the result.
func (s *Set) DueRecallsLocked(now model.Instant) (recalls []machine.Recall) {
	var due []*Consumer
	for a, ok := btree.Min(s.recalls); ok && a.at <= now; a, ok = btree.Min(s.recalls) {
		btree.DeleteMin(s.recalls)
		a.consumer.inSet.recallCheck = model.Never
		due = append(due, a.consumer)
	}
	for _, c := range due {
		cmd, next := c.takeOverdue(now)
		if next > now {
			s.setRecallCheckLocked(c, next)
		} else {
			recalls = append(recalls, cmd)
		}
	}
	return recalls
}

// recallIfOutdatedLocked begins a recall if the staged delivery d comes with less than a third of its deadline left. That happens when the
// command that has caused it has waited through an outage, since a command has the time at which it was proposed. The recall begins at
// once, because the program must not take d before the timer has run.
func (s *Set) recallIfOutdatedLocked(c *Consumer, d *backend.Delivery) {
	now := s.env.Now()
	left := d.Deadline - now
	isOutdated := func(deadline time.Duration) bool {
		whole := model.Instant(deadline)
		return left < whole/3 && whole-left > machine.OutageGap // A slow commit alone must not recall each delivery.
	}
	// The queue may get an update of its deadline before or after this broker, so the old one counts too.
	if !isOutdated(c.queue.AckDeadline) || !isOutdated(c.AckDeadline()) {
		return
	}
	c.mu.Lock()
	begins := c.recallFrom == 0
	if begins {
		c.recallFrom = d.Tag
		c.dropRecallableLocked()
		c.recallIsDue = true
	}
	c.mu.Unlock()
	if begins {
		s.setRecallCheckLocked(c, now)
	}
}

// UnconfirmedRecallsLocked returns those of some recalls whose effect has not reached their consumer.
func (s *Set) UnconfirmedRecallsLocked(recalls []machine.Recall) (missed []machine.Recall) {
	for _, cmd := range recalls {
		c := s.byID[cmd.Consumer]
		if c == nil {
			continue
		}
		c.mu.Lock()
		if c.ended == nil && c.recallFrom == cmd.From {
			missed = append(missed, cmd)
		}
		c.mu.Unlock()
	}
	return missed
}

// takeOverdue removes the deliveries from the buffer that are recalled at now. If there are none, next is the time of the next recall, or
// model.Never.
func (c *Consumer) takeOverdue(now model.Instant) (cmd machine.Recall, next model.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next = model.Never
	if c.recallIsDue && c.recallFrom != 0 {
		next = now
	}
	c.recallIsDue = false
	for i := c.firstRecallableLocked(); i < len(c.buffer); i++ {
		next = min(next, c.buffer[i].Recall)
	}
	if next > now {
		return cmd, next
	}
	c.dropRecallableLocked()
	return machine.Recall{Queue: c.queue.ID, Consumer: c.id, From: c.recallFrom, FullPrefetch: c.prefetch.Load()}, next
}

// firstRecallableLocked returns the index in the buffer from which on a recall drops it. Deliveries that putBack has returned stay. They
// precede all that were never taken, and the tags in between may belong to messages that the consumer is processing.
func (c *Consumer) firstRecallableLocked() int {
	first := c.first
	for first < len(c.buffer) && c.buffer[first].Recall == model.Never {
		first++
	}
	return first
}

// dropRecallableLocked lets the recall begin with the deliveries in the buffer, if there are any.
func (c *Consumer) dropRecallableLocked() {
	if first := c.firstRecallableLocked(); first < len(c.buffer) {
		c.recallFrom = c.buffer[first].Tag
		c.buffer = c.buffer[:first]
	}
}

// recalled records that the queue has requeued the deliveries from a tag on. throttled says that it has also reduced the prefetch.
func (c *Consumer) recalled(from uint64, throttled bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recallFrom == from {
		c.recallFrom = 0
	}
	if throttled {
		c.throttled.Store(true)
	}
	c.notify(backend.PrefetchUnknown)
}

// restorePrefetch restores the full prefetch after a recall has reduced it. Take calls it when the buffer is empty, which means that the
// consumer keeps up again.
func (c *Consumer) restorePrefetch() {
	if !c.throttled.Load() {
		return
	}
	c.mu.Lock()
	slow := c.recallFrom != 0 || c.first < len(c.buffer) || c.ended != nil
	c.mu.Unlock()
	if slow || !c.throttled.CompareAndSwap(true, false) {
		return
	}
	c.prefetches.sending.Lock() // otherwise this command could undo a Resize
	defer c.prefetches.sending.Unlock()
	all := []machine.Recall{{Queue: c.queue.ID, Consumer: c.id, From: math.MaxUint64, FullPrefetch: c.prefetch.Load()}}
	if c.log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendRecalls(dst, at, all) }) != nil {
		c.throttled.Store(true)
	}
}
