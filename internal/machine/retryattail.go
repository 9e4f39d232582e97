package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/btree"
)

// A message has a number and a seq. The number, by arrival, names it to the outside and in the ids that the queue remembers. The seq
// orders it. Both are the same until Backoff.AtTail gives the message a new seq, as if it had just arrived; optional.number then keeps the
// number. Seqs and numbers come from one row, so the number of a message is never the seq of another.

// toTail gives e, whose pause is over, a place behind all messages that are here, if Backoff.AtTail is set. A message that was never
// delivered keeps its place by arrival: it was waiting for its time of delivery. So does a message with a GroupID, since its message group
// goes in order.
func (q *Queue) toTail(e Entry) Entry {
	if !q.Def.Retry.AtTail || e.Deliveries == 0 || q.optionalOf(e).group != "" {
		return e
	}
	x := q.optionalOf(e)
	q.dropOptional(e)
	x.number = cmp.Or(x.number, e.Seq)
	e.Seq = q.NextSeq
	e.HasOptional = true
	x.seq = e.Seq
	q.NextSeq++
	q.setOptional(x)
	q.noteSeq(x)
	return e
}

// number returns the number of e.
func (q *Queue) number(e Entry) uint64 {
	if q.renumbered == 0 {
		return e.Seq
	}
	return cmp.Or(q.optionalOf(e).number, e.Seq)
}

// renumbered is a message whose seq is not its number.
type renumbered struct{ number, seq uint64 }

// seqOf returns the seq that a message with a number would have.
func (q *Queue) seqOf(number uint64) uint64 {
	if r, ok := btree.Get(q.numbers, renumbered{number: number}); ok {
		return r.seq
	}
	return number
}

// noteSeqs calls names for all messages.
func (q *Queue) noteSeqs() {
	if q.renumbered == 0 {
		return
	}
	for x := range btree.All(q.optionals) {
		q.noteSeq(x)
	}
}

// noteSeq notes, with the id of a message, the seq that the message has now. A duplicate finds the message by that.
func (q *Queue) noteSeq(x optional) {
	if q.dedup().FindsMessages() {
		q.ids.noteSeq(x)
	}
}
