package machine

// saturated reports whether q has as many unacked messages as Settings.Concurrency allows.
func (q *Queue) saturated() bool { return q.Def.Concurrency != 0 && q.ledger.n >= q.Def.Concurrency }

// freeGroup takes e, which begins a pause, off the count of its message group if the queue asks for that. The extra remembers it, so that
// an update of the setting need not visit the messages that pause.
func (q *Queue) freeGroup(e *Entry) {
	x := q.extraOf(e)
	x.freed = q.Def.BackoffFreesGroup && e.Counted
	if x.freed {
		q.uncount(e)
	}
	q.setExtra(x)
}

// backoffHoldsGroup reports whether e, which is delayed, counts against its message group if it has one.
func (q *Queue) backoffHoldsGroup(e *Entry) bool { return e.Deliveries > 0 && !q.extraOf(e).freed }
