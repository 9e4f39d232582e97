package machine

import (
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
)

// noteError records why the delivery of e has just failed. A failure without a text removes the previous error, which would otherwise be
// mistaken for its reason.
func (q *Queue) noteError(e *Entry, text string) {
	q.noteCutShort(e, text)
	if text == "" || !q.rules.keepsLastErrors() {
		q.forgetError(e)
		return
	}
	q.lastErrors.Put(q.number(*e), model.ClipNote(text))
}

// forgetError removes the last error of e. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetError(e *Entry) {
	if e.Failures > 0 && q.lastErrors.Len() > 0 {
		q.lastErrors.Drop(q.number(*e))
	}
}

// lastError returns the last error of e, or "".
func (q *Queue) lastError(e *Entry) string {
	if e.Failures == 0 {
		return ""
	}
	return q.lastErrors.Of(q.number(*e))
}

// checkErrors tests invariant 20 of a queue. found is how many of its messages have a last error.
func (q *Queue) checkErrors(found int) {
	invariant.Check(found == q.lastErrors.Len(), "queue 20: %d last errors, %d messages have one", q.lastErrors.Len(), found)
}
