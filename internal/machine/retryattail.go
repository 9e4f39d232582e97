package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/btree"
)

// A message has a number and a seq. The number identifies it, to callers and in the ids that the queue remembers. The seq orders it. The
// two are equal until Backoff.AtTail gives the message a new seq, as if it had just arrived; optional.number then keeps the number. Both
// come from the same counter, so the number of one message is never the seq of another.

// toTail moves e, whose delay is over, behind all messages of the queue, if Backoff.AtTail is set. A message that was never delivered keeps
// its place, because its delay was not a backoff. So does a message with a GroupID, because its group must stay in order.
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

// seqOf returns the seq that the message with a number has, if it is in the queue.
func (q *Queue) seqOf(number uint64) uint64 {
	if r, ok := btree.Get(q.numbers, renumbered{number: number}); ok {
		return r.seq
	}
	return number
}

// noteSeqs calls noteSeq for all messages.
func (q *Queue) noteSeqs() {
	if q.renumbered == 0 {
		return
	}
	for x := range btree.All(q.optionals) {
		q.noteSeq(x)
	}
}

// noteSeq records with the id of a message the seq that the message has now. A duplicate needs that seq to find it.
func (q *Queue) noteSeq(x optional) {
	if x.number != 0 && q.dedup().FindsMessages() {
		q.ids.NoteSeq(x.number, x.seq)
	}
}
