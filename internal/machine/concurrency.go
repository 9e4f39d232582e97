package machine

// saturated reports whether q has as many unacked messages as Settings.Concurrency allows.
func (q *Queue) saturated() bool {
	return q.Def.Concurrency != 0 && q.ledger.Len() >= q.Def.Concurrency
}

// freeGroup stops counting e, whose backoff begins, against its message group if the queue has BackoffFreesGroup. The extra records the
// decision, so that an update of the setting need not visit the messages that are in a backoff.
func (q *Queue) freeGroup(e *Entry) {
	x := q.extraOf(e)
	x.freed = q.Def.BackoffFreesGroup && e.Counted
	if x.freed {
		q.uncount(e)
	}
	q.setExtra(x)
}

// backoffHoldsGroup reports whether e, which is delayed, counts against its message group if it has one.
func (q *Queue) backoffHoldsGroup(e *Entry) bool {
	return e.Deliveries > 0 && !q.extraOf(e).freed && !q.isSuspended(e)
}
