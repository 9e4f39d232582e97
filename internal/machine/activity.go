package machine

import (
	"iter"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// This file counts what happens in queues, for monitoring. The counts are not part of the state, and no command depends on them.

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
