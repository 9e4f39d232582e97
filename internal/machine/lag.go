package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// dueTimes remembers when the backoff, snooze or suspension of a message has ended, which its Entry has no room for. It is not part of the
// state. Where it does not know, it errs towards a later time, so that it raises no false alarm.
type dueTimes struct {
	byNumber     map[uint64]model.Instant // for lookup only, never walked
	unknownUntil model.Instant            // a delay that has ended by then may be missing
}

const (
	maxDueTimes  = 1024 // bounds the memory of a queue's dueTimes, which the memory limit does not count
	lagScanLimit = 64
)

// noteDue records that the delay of d, which was delivered before, is over.
func (q *Queue) noteDue(d *delayed) {
	t := &q.dueTimes
	due := min(d.at, q.now)
	if len(t.byNumber) >= maxDueTimes {
		t.unknownUntil = max(t.unknownUntil, due)
		return
	}
	if t.byNumber == nil {
		t.byNumber = make(map[uint64]model.Instant)
	}
	t.byNumber[q.number(d.Entry)] = due
}

// forgetDue is called when e leaves the queue, or is delayed again.
func (q *Queue) forgetDue(e *Entry) {
	if len(q.dueTimes.byNumber) > 0 {
		delete(q.dueTimes.byNumber, q.number(*e))
	}
}

// dueAt returns since when the ready message e could have been delivered.
func (q *Queue) dueAt(e *Entry) model.Instant {
	due := max(e.Arrived, q.optionalOf(*e).start)
	if e.Deliveries == 0 {
		return due
	}
	if at, ok := q.dueTimes.byNumber[q.number(*e)]; ok {
		return at
	}
	return max(due, q.dueTimes.unknownUntil)
}

// Lag is like Oldest, but leaves out the time for which a message was delayed. It covers all levels, so that it shows one that starves.
func (q *Queue) Lag(now model.Instant) time.Duration {
	next, ok := q.nextUnpaused(now)
	if !ok {
		return 0
	}
	due := q.earliestDueFrom(&next)
	for level := range q.ready.Levels() {
		if level == int(next.Level) {
			continue
		}
		if first, ok := q.firstUnpausedAt(level); ok {
			due = min(due, q.earliestDueFrom(&first))
		}
	}
	return max(0, time.Duration(now-due))
}

// earliestDueFrom returns since when the ready message first has been due, or one close behind it. A delayed message returns to its old
// place, ahead of others that may have been due for longer. So the search goes on to the first message that was never delayed.
func (q *Queue) earliestDueFrom(first *Entry) model.Instant {
	due := q.dueAt(first)
	if due == first.Arrived {
		return due
	}
	left := lagScanLimit
	q.ready.From(int(first.Level), first.Seq+1, func(e Entry) bool {
		left--
		if g := q.groupOf(e); g != nil && g.IsBlocked() { // it does not wait for a consumer
			return left > 0
		}
		its := q.dueAt(&e)
		due = min(due, its)
		return its != e.Arrived && left > 0
	})
	return due
}
