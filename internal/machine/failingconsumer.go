package machine

import "github.com/boursemq/bourse/internal/machine/ledger"

// noteFailure counts the failed delivery of e against c, before e.Failures counts it.
func (q *Queue) noteFailure(c *ledger.Consumer, e *Entry) {
	if q.rules.ranksFailingConsumers() {
		q.consumers.NoteFailure(c, e, q.Count.Acked, q.now)
	}
}

// inPlaceOf returns the consumer that gets the next message, if it is the turn of c, which is failing and not busy.
func (q *Queue) inPlaceOf(c *ledger.Consumer) *ledger.Consumer {
	if !q.consumers.HasAlternative(c) {
		return c
	}
	next, ok := q.Head(q.now)
	if !ok {
		return c
	}
	return q.consumers.InPlaceOf(c, &next, q.now)
}
