package replica

import (
	"math"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A recall requeues prefetched messages that Next does not take. No handler works on them while they are buffered, and at their deadline
// they would count as failed. So when the oldest has waited for two thirds of its deadline, all are requeued. Requeuing only that one would
// put it behind those that were delivered after it.
//
// The replica does this for all its consumers with its one timer and in one command, so that the order of simultaneous events does not
// depend on goroutine scheduling. It checks a consumer only when the oldest delivery of the previous check would be due, and not at all if
// there was none. So a message that is taken in time costs one comparison.

// alarm is the time at which the replica checks the buffer of a consumer.
type alarm struct {
	at       model.Instant
	consumer *Consumer
}

func afterAlarm(a, b alarm) bool { return a.at > b.at || a.at == b.at && a.consumer.id > b.consumer.id }

// recallAt returns when a buffered delivery is recalled. length is the whole time from its delivery to its deadline.
func recallAt(deadline, length model.Instant) model.Instant { return deadline - length/3 }

// setAlarmLocked replaces the alarm of c. model.Never removes it.
func (r *Replica) setAlarmLocked(c *Consumer, at model.Instant) {
	if c.alarm == at {
		return
	}
	if c.alarm != model.Never {
		btree.Delete(r.alarms, alarm{c.alarm, c})
	}
	c.alarm = at
	if at != model.Never {
		btree.ReplaceOrInsert(r.alarms, alarm{at, c})
	}
	r.setTimerLocked()
}

// overdueLocked returns the recalls that are due at now.
func (r *Replica) overdueLocked(now model.Instant) (back []machine.Recall) {
	var due []*Consumer
	for a, ok := btree.Min(r.alarms); ok && a.at <= now; a, ok = btree.Min(r.alarms) {
		btree.DeleteMin(r.alarms)
		a.consumer.alarm = model.Never
		due = append(due, a.consumer)
	}
	for _, c := range due {
		cmd, next := c.overdue(now)
		if next > now {
			r.setAlarmLocked(c, next)
		} else {
			back = append(back, cmd)
		}
	}
	return back
}

// overdue removes the deliveries from the buffer that are recalled at now. If there are none, next is the time of the next recall, or
// model.Never.
func (c *Consumer) overdue(now model.Instant) (cmd machine.Recall, next model.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Deliveries that putBack has returned stay in the buffer. They precede all that were never taken, and the tags in between may belong
	// to messages that the consumer is processing.
	first := c.first
	for first < len(c.buffer) && c.buffer[first].Recall == model.Never {
		first++
	}
	next = model.Never
	for i := first; i < len(c.buffer); i++ {
		next = min(next, c.buffer[i].Recall)
	}
	if next > now {
		return cmd, next
	}
	c.leaving = c.buffer[first].Tag
	c.buffer = c.buffer[:first]
	return machine.Recall{Queue: c.queue.ID, Consumer: c.id, From: c.leaving, FullPrefetch: c.prefetch.Load()}, next
}

// recalled records that the deliveries from a tag on were requeued, and whether the queue has reduced the prefetch because of that.
func (c *Consumer) recalled(from uint64, cut bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaving == from {
		c.leaving = 0
	}
	if cut {
		c.cut.Store(true)
	}
	c.notify(backend.PrefetchUnknown)
}

// regain restores the full prefetch after a recall has reduced it. Next calls it when the buffer is empty, which means that the consumer
// keeps up again.
func (c *Consumer) regain() {
	if !c.cut.Load() {
		return
	}
	c.mu.Lock()
	slow := c.leaving != 0 || c.first < len(c.buffer) || c.ended != nil
	c.mu.Unlock()
	if slow || !c.cut.CompareAndSwap(true, false) {
		return
	}
	c.prefetches.sending.Lock() // or this could undo a Resize
	defer c.prefetches.sending.Unlock()
	all := []machine.Recall{{Queue: c.queue.ID, Consumer: c.id, From: math.MaxUint64, FullPrefetch: c.prefetch.Load()}}
	if c.Replica.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendRecalls(dst, at, all) }) != nil {
		c.cut.Store(true)
	}
}
