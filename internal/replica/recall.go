package replica

import (
	"math"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Prefetched messages that Next does not take return to the queue. While they wait in a buffer no consumer works on
// them, and at their deadline they would count as failed without having been processed. So when the oldest of them has
// waited for two thirds of its deadline all of them are taken back. Taking back only one would put it behind those that
// were delivered after it.
//
// The shard does this for all its subscriptions, with the timer that it has for ticks and in one command, so that the
// order of simultaneous events does not depend on which goroutine runs first. It looks at a subscription only when the
// oldest delivery of the last look would be due, and not at all if there was none. So a message that is taken in time
// costs one comparison.

// alarm is the time at which the shard looks at a subscription.
type alarm struct {
	at       machine.Instant
	consumer *Consumer
}

func byAlarm(a, b alarm) bool { return a.at < b.at || a.at == b.at && a.consumer.id < b.consumer.id }

// recallAt is when a delivery that Next has not taken goes back, if its deadline was length away at first.
func recallAt(deadline, length machine.Instant) machine.Instant { return deadline - length/3 }

// setAlarmLocked makes the shard look at sub at that time.
func (r *Replica) setAlarmLocked(c *Consumer, at machine.Instant) {
	if c.alarm == at {
		return
	}
	if c.alarm != machine.Never {
		r.alarms.Delete(alarm{c.alarm, c})
	}
	if c.alarm = at; at != machine.Never {
		r.alarms.ReplaceOrInsert(alarm{at, c})
	}
	r.setTimerLocked()
}

// overdueLocked returns what goes back at now.
func (r *Replica) overdueLocked(now machine.Instant) (back []machine.Recall) {
	var due []*Consumer
	for a, ok := r.alarms.Min(); ok && a.at <= now; a, ok = r.alarms.Min() {
		r.alarms.DeleteMin()
		a.consumer.alarm = machine.Never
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

// overdue removes from the buffer what goes back at now. If there is nothing, next is when there will be, or never.
func (c *Consumer) overdue(now machine.Instant) (cmd machine.Recall, next machine.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// What putBack has returned to the buffer stays there. It lies before everything that was never taken, and the tags
	// between may belong to messages that the consumer has.
	first := c.first
	for first < len(c.buffer) && c.buffer[first].Recall == machine.Never {
		first++
	}
	next = machine.Never
	for i := first; i < len(c.buffer); i++ {
		next = min(next, c.buffer[i].Recall)
	}
	if next > now {
		return cmd, next
	}
	c.leaving = c.buffer[first].Tag
	c.buffer = c.buffer[:first]
	return machine.Recall{Queue: c.queue.ID, Consumer: c.id, From: c.leaving, Most: c.prefetch}, next
}

// recalled records that the deliveries from a tag on have returned to the queue, and whether the prefetch was reduced
// because of that.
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

// regain asks for the full prefetch again, if it was reduced. Next calls it when it finds nothing, which means that the
// consumer is faster than its deliveries.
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
	all := []machine.Recall{{Queue: c.queue.ID, Consumer: c.id, From: math.MaxUint64, Most: c.prefetch}}
	if c.Replica.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendRecalls(dst, at, all) }) != nil {
		c.cut.Store(true)
	}
}
