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
	at  machine.Instant
	sub *Consumer
}

func byAlarm(a, b alarm) bool { return a.at < b.at || a.at == b.at && a.sub.id < b.sub.id }

// recallAt is when a delivery that Next has not taken goes back, if its deadline was length away at first.
func recallAt(deadline, length machine.Instant) machine.Instant { return deadline - length/3 }

// setAlarmLocked makes the shard look at sub at that time.
func (s *Replica) setAlarmLocked(sub *Consumer, at machine.Instant) {
	if sub.alarm == at {
		return
	}
	if sub.alarm != machine.Never {
		s.alarms.Delete(alarm{sub.alarm, sub})
	}
	if sub.alarm = at; at != machine.Never {
		s.alarms.ReplaceOrInsert(alarm{at, sub})
	}
	s.setTimerLocked()
}

// overdueLocked returns what goes back at now.
func (s *Replica) overdueLocked(now machine.Instant) (back []machine.Recall) {
	var due []*Consumer
	for a, ok := s.alarms.Min(); ok && a.at <= now; a, ok = s.alarms.Min() {
		s.alarms.DeleteMin()
		a.sub.alarm = machine.Never
		due = append(due, a.sub)
	}
	for _, sub := range due {
		c, next := sub.overdue(now)
		if next > now {
			s.setAlarmLocked(sub, next)
		} else {
			back = append(back, c)
		}
	}
	return back
}

// overdue removes from the buffer what goes back at now. If there is nothing, next is when there will be, or never.
func (s *Consumer) overdue(now machine.Instant) (c machine.Recall, next machine.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// What putBack has returned to the buffer stays there. It lies before everything that was never taken, and the tags
	// between may belong to messages that the consumer has.
	first := s.first
	for first < len(s.buffer) && s.buffer[first].Recall == machine.Never {
		first++
	}
	next = machine.Never
	for i := first; i < len(s.buffer); i++ {
		next = min(next, s.buffer[i].Recall)
	}
	if next > now {
		return c, next
	}
	s.leaving = s.buffer[first].Tag
	s.buffer = s.buffer[:first]
	return machine.Recall{Queue: s.queue.ID, Consumer: s.id, From: s.leaving, Most: s.prefetch}, next
}

// recalled records that the deliveries from a tag on have returned to the queue, and whether the prefetch was reduced
// because of that.
func (s *Consumer) recalled(from uint64, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaving == from {
		s.leaving = 0
	}
	if cut {
		s.cut.Store(true)
	}
	s.notify(backend.PrefetchUnknown)
}

// regain asks for the full prefetch again, if it was reduced. Next calls it when it finds nothing, which means that the
// consumer is faster than its deliveries.
func (s *Consumer) regain() {
	if !s.cut.Load() {
		return
	}
	s.mu.Lock()
	slow := s.leaving != 0 || s.first < len(s.buffer) || s.ended != nil
	s.mu.Unlock()
	if slow || !s.cut.CompareAndSwap(true, false) {
		return
	}
	all := []machine.Recall{{Queue: s.queue.ID, Consumer: s.id, From: math.MaxUint64, Most: s.prefetch}}
	if s.Replica.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendRecalls(dst, at, all) }) != nil {
		s.cut.Store(true)
	}
}
