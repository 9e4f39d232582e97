package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A job that begins anew stays the same message, as after an edit. So its status, its unique id and its flow do not notice, and no signal
// can fall between its two journals.

// decodeContinue reads the CmdContinue at ref, which has size bytes. r is behind the header.
func decodeContinue(ref engine.Ref, size int, r wire.Reader) (c model.Continue, content incoming) {
	c = model.DecodeContinue(&r)
	if r.Count(1) > 0 { // it has no targets
		r.Fail()
	}
	mustDecode(model.CmdContinue, r.Err())
	content.decode(ref, size, r)
	return c, content
}

// applyContinue carries out a CmdContinue. Only the present delivery may do that, as in saveProgress. No length limit refuses it.
func (m *Machine) applyContinue(ref engine.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c, content := decodeContinue(ref, size, *r)
	q := m.queue(c.Queue)
	if q == nil {
		res.Answer.Code = AnswerGone
		return res, out
	}
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		res.Answer.Code = AnswerStale
		return res, m.advance(q, out)
	}
	res.Kept = 1
	res.Answer = recordedAnswer(model.JournalEntry{Kind: model.EntryContinued})
	return res, m.advance(q, q.beginAnew(q.endForProgress(s), &content, out))
}

// endForProgress ends the delivery in slot s, whose job is neither done nor has failed, and returns its message.
func (q *Queue) endForProgress(s model.SlotID) Entry {
	holder := q.ledger.At(s).Holder()
	e := q.endDelivery(s)
	q.consumers.NoteSuccess(holder, q.now)
	q.consumers.Fix(holder)
	q.Count.Released++
	return e
}

// beginAnew gives e, which is neither ready, delayed nor unacked, a new content and a new journal, and makes it ready.
func (q *Queue) beginAnew(e Entry, content *incoming, out []Effect) []Effect {
	j := q.journalOrNew(&e)
	j.Journal = j.Continued(q.wallTime())
	j.Suspended = false
	q.storeWritten(j)
	q.journals.NoteCommand(content.ref)
	q.resetFailures(&e)
	q.trackSuccess(&e, false)
	q.uncount(&e)
	if x := q.extraOf(&e); x.progress != "" { // it belongs to the old arguments
		x.progress = ""
		q.setExtra(x)
	}
	q.storeValues(j.Number)
	out = q.replaceContent(&e, content, out)
	q.insertReady(e)
	return out
}
