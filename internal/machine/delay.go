package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// delayed is a message that becomes ready at a given time.
type delayed struct {
	at model.Instant
	Entry
}

func byTime(a, b delayed) bool { return a.at < b.at || a.at == b.at && a.Seq < b.Seq }

// backoffEntry is the time until which a message that was delivered before is delayed. It is needed to find the message by its seq. For
// other delayed messages, optional.start has that time.
type backoffEntry struct {
	seq uint64
	at  model.Instant
}

// delay adds e to the delayed messages, to become ready at a given time.
func (q *Queue) delay(e Entry, at model.Instant) {
	trees.Make(&q.delayed, newDelayed)
	btree.ReplaceOrInsert(q.delayed, delayed{at, e})
	q.addedToDelayed(e, at)
}

// addedToDelayed updates the totals and the index after e was added to the delayed messages.
func (q *Queue) addedToDelayed(e Entry, at model.Instant) {
	q.delayedBytes += int64(e.Size)
	q.countSuspended(&e, 1)
	if name := q.delayedGroup(&e); name != "" {
		q.groups.AddDelayed(name, &e)
	}
	q.noteDelay(&e, at)
	if e.Deliveries > 0 {
		q.countRetrying(&e, 1)
		q.forgetDue(&e)
		trees.Make(&q.backoffs, newBackoffs)
		btree.ReplaceOrInsert(q.backoffs, backoffEntry{e.Seq, at})
	}
}

// removedFromDelayed updates the totals and the index after d was removed from the delayed messages.
func (q *Queue) removedFromDelayed(d *delayed) {
	q.delayedBytes -= int64(d.Size)
	q.countSuspended(&d.Entry, -1)
	if name := q.delayedGroup(&d.Entry); name != "" {
		q.groups.RemoveDelayed(name, &d.Entry)
	}
	if d.Deliveries > 0 {
		q.countRetrying(&d.Entry, -1)
		q.noteDue(d)
		btree.Delete(q.backoffs, backoffEntry{seq: d.Seq})
	}
}

// delayOf returns when the message with a seq becomes ready, provided that it is delayed.
func (q *Queue) delayOf(seq uint64) model.Instant {
	if p, ok := btree.Get(q.backoffs, backoffEntry{seq: seq}); ok {
		return p.at
	}
	return q.optionalOf(Entry{Seq: seq, HasOptional: q.optionals != nil}).start
}

// endDelay makes a message ready whose delay is over. A message with the TTL NoWait gets its one chance of a delivery now, even if the tick
// is late.
func (q *Queue) endDelay(e Entry) {
	if x := q.optionalOf(e); e.Deliveries == 0 && x.start != 0 {
		if late := q.noWait(e); late || x.timed {
			if late {
				x.start = q.now
			}
			x.timed = false
			q.setOptional(x)
		}
	}
	q.insertReady(e)
}

// endDelays makes the delayed messages ready whose time has come. It takes larger steps than other timers, because priorities are respected
// only among the messages of one step.
func (q *Queue) endDelays() {
	until := q.horizon()
	for n := 0; n < min(4*q.stepSize(), stepLimit) && btree.Len(q.delayed) > 0; n++ {
		d, _ := btree.Min(q.delayed)
		if d.at > until {
			break
		}
		btree.DeleteMin(q.delayed)
		q.work++
		q.removedFromDelayed(&d)
		if q.isSuspended(&d.Entry) {
			q.resume(d.Entry)
		} else {
			q.endDelay(q.toTail(d.Entry))
		}
	}
}
