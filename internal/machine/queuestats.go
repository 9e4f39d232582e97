package machine

import (
	"iter"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This code has the statistics that the broker reads from a queue between two commands. Nothing here changes the state of the queue.

// Stats returns what q holds now. The totals are in Count.
func (q *Queue) Stats() model.Stats {
	suspended, _ := q.suspendedTotals()
	return model.Stats{
		Ready: q.ready.Len(), Unacked: q.ledger.Len(), Delayed: btree.Len(q.delayed), Suspended: suspended, Dying: btree.Len(q.dying),
		Bytes:     q.ready.Bytes() + q.ledger.Bytes() + q.delayedBytes + q.dyingBytes,
		Consumers: q.consumers.Subscribed(), IDs: q.ids.Len(), InboxIDs: q.inbox.Len(),
		PausedGroups: q.groups.PausedGroups(), PausedReady: q.groups.PausedReady(), Retrying: q.retrying,
	}
}

// Deliverable returns an upper bound for the messages that a consumer with room would get at the time now. It is 0 only if there are none:
// the queue is empty, paused or at a limit, or all ready messages belong to blocked message groups.
func (q *Queue) Deliverable(now model.Instant) int {
	most := q.ready.Len() - q.groups.PausedReady()
	if q.Def.Concurrency != 0 {
		most = min(most, q.Def.Concurrency-q.ledger.Len())
	}
	switch {
	case most <= 0 || q.throttle.paused || !q.servable() || q.RateLimitedUntil(now) != 0:
		return 0
	case q.Def.Rate.Deliveries != 0:
		return min(most, max(q.Def.Rate.Tokens(q.throttle.bucket, now), 1))
	}
	return most
}

// Levels returns the state of each level at the time now, from level 0. It returns nil for a queue with one level.
func (q *Queue) Levels(now model.Instant) []model.LevelStats {
	if q.Def.Priorities < 2 {
		return nil
	}
	all := make([]model.LevelStats, q.Def.Priorities)
	for i := range q.ready.Levels() {
		all[i].Ready = q.ready.LenAt(i)
		if e, ok := q.firstUnpausedAt(i); ok {
			all[i].Oldest = max(0, time.Duration(now-e.Arrived))
		}
	}
	return all
}

// Oldest returns how long the next message to be served has waited, or 0 if no message is ready. It leaves out paused groups.
func (q *Queue) Oldest(now model.Instant) time.Duration {
	next, ok := q.nextUnpaused(now)
	if !ok {
		return 0
	}
	return max(0, time.Duration(now-next.Arrived))
}

// nextUnpaused is Head without the messages of paused groups.
func (q *Queue) nextUnpaused(now model.Instant) (Entry, bool) {
	next, ok := q.Head(now)
	if ok && q.inPausedGroup(next) { // then all groups are blocked
		return q.firstAtLimit()
	}
	return next, ok
}

// This code counts what happens in queues, for monitoring. The counts are not part of the state, and no command depends on them.

// pendingActivity is what a queue has counted since the last Collect.
type pendingActivity struct {
	waited    *model.Histogram // since the last Collect; nil until the first delivery
	starts    bool             // some message has had a delay, so noteWait must look for one
	untimed   bool             // see Untimed
	deaths    [model.LastDeathReason + 1]uint64
	collected *model.Flow // the totals at the last Collect; nil: all were 0
}

// noteWait records how long e waited for its first delivery. It uses the times in commands, and reads no clock.
func (q *Queue) noteWait(e *Entry) {
	n := &q.activity
	if e.Deliveries > 0 || n.untimed {
		return
	}
	ready := e.Arrived
	if n.starts {
		ready = max(ready, q.optionalOf(*e).start)
	}
	if n.waited == nil {
		n.waited = new(model.Histogram)
	}
	n.waited.Add(time.Duration(q.now-ready), 1)
}

// Untimed switches the measurement of Activity.Waited off or on. A benchmark uses it to find out what the measurement costs.
func (q *Queue) Untimed(off bool) { q.activity.untimed = off }

// Collect adds to a what has happened in q since the last call, and reports whether there was anything.
func (q *Queue) Collect(a *model.Activity) bool {
	c, n := q.Counters(), &q.activity
	is := model.Flow{Enqueued: c.Enqueued, Delivered: c.Delivered, Acked: c.Acked, Failed: c.Failed, Released: c.Released,
		TimedOut: c.TimedOut, Rejected: c.Rejected, Duplicates: c.Duplicates, Discarded: c.Discarded, Deaths: n.deaths}
	var was model.Flow
	if n.collected != nil {
		was = *n.collected
	}
	if is == was {
		return false
	}
	if n.collected == nil {
		n.collected = new(model.Flow)
	}
	a.AddChange(&is, &was)
	*n.collected = is
	if n.waited != nil {
		a.Waited.Merge(n.waited)
		*n.waited = model.Histogram{}
	}
	return true
}

// ForgetActivity resets Collect and Deleted. Activity that came from a snapshot or from replaying the log did not happen in this process,
// and must not be reported.
func (m *Machine) ForgetActivity() {
	for _, q := range m.Order {
		q.Collect(&m.Deleted)
		if !q.rules.storesRedeliveries() {
			q.redeliveries = 0
		}
	}
	m.Deleted = model.Activity{}
}

// CollectAll calls Collect for each of the queues, and yields those in which something has happened. The yielded Activity is valid only
// during that step of the loop.
func CollectAll(queues []*Queue) iter.Seq2[model.QueueID, *model.Activity] {
	return func(yield func(model.QueueID, *model.Activity) bool) {
		var a model.Activity
		for _, q := range queues {
			if !q.Collect(&a) {
				continue
			}
			if !yield(q.Def.ID, &a) {
				return
			}
			a = model.Activity{}
		}
	}
}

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

// redeliveries counts the deliveries of messages that have been delivered before. No command depends on it.
//
// Under RulesOutages it is part of the state, so all nodes of a cluster report the same number. Under earlier rules it is in no snapshot,
// and it starts at 0 with the process.
type redeliveries uint64

const redeliveriesSection = 19

// Redelivered returns how many deliveries of q were not the first of their message.
func (q *Queue) Redelivered() uint64 { return uint64(q.redeliveries) }

func (q *Queue) hasRedeliveries() bool { return q.rules.storesRedeliveries() && q.redeliveries > 0 }

func (q *Queue) viewRedeliveries() func(*sectionWriter) {
	n := q.Redelivered()
	return func(w *sectionWriter) { *w.buf = wire.AppendUvarint(*w.buf, n) }
}

func (*Machine) decodeRedeliveries(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	q.redeliveries = redeliveries(r.Uvarint())
}
