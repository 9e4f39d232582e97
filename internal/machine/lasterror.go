package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// lastError is why the latest failed delivery of a message failed. Errors are in a tree of their own, which is searched only for messages
// with failures. Other messages pay neither memory nor time for them.
type lastError struct {
	number uint64 // of the message
	text   string // 1 to MaxNoteBytes
}

// noteError records why the delivery of e has just failed. A failure without a text removes the previous error, which would otherwise be
// mistaken for its reason.
func (q *Queue) noteError(e *Entry, text string) {
	q.noteCutShort(e, text)
	if text == "" || q.rules < RulesJobs {
		q.forgetError(e)
		return
	}
	q.putError(lastError{q.number(*e), model.ClipNote(text)})
}

func (q *Queue) putError(x lastError) {
	makeTree(&q.lastErrors, newLastErrors)
	btree.ReplaceOrInsert(q.lastErrors, x)
}

// forgetError removes the last error of e. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetError(e *Entry) {
	if e.Failures > 0 && q.lastErrors != nil {
		btree.Delete(q.lastErrors, lastError{number: q.number(*e)})
	}
}

// lastError returns the last error of e, or "".
func (q *Queue) lastError(e *Entry) string {
	if e.Failures == 0 {
		return ""
	}
	x, _ := btree.Get(q.lastErrors, lastError{number: q.number(*e)})
	return x.text
}

func (x lastError) appendTo(dst []byte) []byte {
	return wire.AppendString(wire.AppendUvarint(dst, x.number), x.text)
}

func (q *Queue) decodeErrors(r *wire.Reader, source *btree.Tree[lastError]) {
	last := uint64(0)
	for range r.Count(3) {
		x := lastError{r.Uvarint(), r.String()}
		if x.number <= last || x.text == "" || len(x.text) > model.MaxNoteBytes {
			r.Fail()
			return
		}
		restoreItem(&q.lastErrors, newLastErrors, source, x)
		last = x.number
	}
}

// checkErrors tests invariant 20 of a queue. found is how many of its messages have a last error.
func (q *Queue) checkErrors(found int) {
	invariant.Check(found == btree.Len(q.lastErrors), "queue 20: %d last errors, %d messages have one", btree.Len(q.lastErrors), found)
}
