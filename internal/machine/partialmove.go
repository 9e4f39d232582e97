package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A full queue must not keep a dead letter from the other targets. From RulesTaggedState on, a move therefore stores the message in the
// targets that have room. The message stays dying for the sake of the others, and its queue remembers which targets have their copies.

// MoreTargets is no queue. Among the targets of a move it says that the dead letter has further targets, and must stay in its source. It
// refuses the message as a full queue does.
const MoreTargets model.QueueID = 0

// letterCopy records that a target has stored the dying message with a seq.
type letterCopy struct {
	seq    uint64
	target model.QueueID
}

func byCopy(a, b letterCopy) bool { return a.seq < b.seq || a.seq == b.seq && a.target < b.target }

// CopiesOf returns the targets that have stored a dying message, by ascending id.
func (q *Queue) CopiesOf(seq uint64) (targets []model.QueueID) {
	if !q.hasCopies() {
		return nil
	}
	btree.AscendGreaterOrEqual(q.copies, letterCopy{seq: seq}, func(c letterCopy) bool {
		if c.seq == seq {
			targets = append(targets, c.target)
		}
		return c.seq == seq
	})
	return targets
}

func (q *Queue) addCopy(seq uint64, target model.QueueID) {
	trees.Make(&q.copies, newCopies)
	btree.ReplaceOrInsert(q.copies, letterCopy{seq, target})
}

func (q *Queue) forgetCopies(seq uint64) {
	for _, target := range q.CopiesOf(seq) {
		btree.Delete(q.copies, letterCopy{seq, target})
	}
}

// moveToSome is the rest of move, if some targets have refused the message or have it already. r is at the targets.
func (m *Machine) moveToSome(
	source *Queue, seq uint64, refused []Refusal, ref engine.Ref, size int, r *wire.Reader, out []Effect,
) (res Applied, _ []Effect) {
	targets := model.DecodeTargets(r)
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	have := source.CopiesOf(seq)
	refused = slices.DeleteFunc(refused, func(no Refusal) bool { return slices.Contains(have, no.Queue) })
	taken := 0
	for _, id := range targets {
		q := m.queue(id)
		if q == nil || slices.ContainsFunc(refused, func(no Refusal) bool { return no.Queue == id }) {
			continue
		}
		taken++
		if slices.Contains(have, id) {
			continue
		}
		var kept int
		kept, _, out = m.acceptLimited(q, &in, fromChecked, out)
		res.Kept += kept
		source.addCopy(seq, id)
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken == 0: // the message is routed again
		res.Answer.Code = AnswerGone
	default:
		where := wire.NewReader(model.AppendTargets(nil, source.CopiesOf(seq)))
		_, out = source.finishDeadLetter(seq, where, out)
		m.armAfterMove(source)
	}
	return res, out
}

func (q *Queue) hasCopies() bool { return btree.Len(q.copies) > 0 }

func (q *Queue) viewCopies() func(*sectionWriter) {
	all := btree.Clone(q.copies)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(c letterCopy) bool {
			*w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, c.seq), uint64(c.target))
			return w.room()
		})
	}
}

func (*Machine) decodeCopies(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	var last letterCopy
	for range r.Count(2) {
		c := letterCopy{r.Uvarint(), model.QueueID(r.Uvarint())}
		if !byCopy(last, c) || !q.IsDying(c.seq) {
			r.Fail()
			return
		}
		q.addCopy(c.seq, c.target)
		last = c
	}
}

// checkCopies tests invariant 26 of a queue.
func (q *Queue) checkCopies() {
	for c := range btree.All(q.copies) {
		invariant.Check(q.IsDying(c.seq), "queue 26: queue %d has a copy of message %d, which is not dying", c.target, c.seq)
	}
}
