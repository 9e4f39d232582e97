package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has what Settings.StrictLimits and Settings.DeadLetterRefused add to maxlength.go and evict.go.

// excess returns the message to evict if q has strict limits and is above them. Messages that a paced machine has yet to deliver need no
// room.
func (q *Queue) excess() (model.Position, bool) {
	if !q.Def.StrictLimits || !q.Def.Evicts() || q.salvaging || !q.Def.Exceeds(q.Length()) || q.share > 0 && q.canDeliver() {
		return model.Position{}, false
	}
	return q.victim()
}

func (q *Queue) hasExcess() bool {
	_, found := q.excess()
	return found
}

// evictExcess brings q within its strict limits, whatever has put it above them. Ticks do what exceeds one step.
func (q *Queue) evictExcess(out []Effect) []Effect {
	for range evictStep {
		p, found := q.excess()
		if !found {
			break
		}
		out = q.evicted(q.takeOut(p), out)
	}
	return out
}

// deadLettersRefused reports whether a message that does not fit is dead-lettered.
func (q *Queue) deadLettersRefused() bool {
	return q.Def.DeadLetterRefused && q.Def.DeadLetter.HasTarget() && !q.sealedForPublish()
}

// deadLetterRefused stores a message that does not fit, as a dead letter. Neither its id nor its stamp is remembered, because its publisher
// is told of the refusal and may try again.
func (m *Machine) deadLetterRefused(
	q *Queue, ref engine.Ref, size uint32, a model.Attributes, r wire.Reader, how arrival, out []Effect,
) []Effect {
	a.IDKey = model.IDKey{}
	q.sawAMQP.note(&a)
	seq := q.NextSeq
	if a.Flags&model.FlagDeaths != 0 {
		q.enqueueLetter(ref, size, &a, r, how)
	} else {
		q.enqueue(ref, size, &a)
	}
	if p, _, found := q.searchIndexed(seq); found {
		out = q.evicted(q.takeOut(p), out)
	}
	return m.advance(q, out)
}

// overhead is the part of the size of a message that is not its body.
type overhead struct {
	number uint64 // of the message
	bytes  uint32
}

// overheads has an element for each ready, delayed or unacked message that arrived while its queue counted only bodies. Other messages
// count with their whole size.
type overheads struct {
	all   *btree.Tree[overhead]
	bytes int64
}

func (s *overheads) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.all)
}

// counted returns how much of the size of an arriving message counts against the limit. r is behind a.
func (q *Queue) counted(size uint32, a *model.Attributes, r *wire.Reader) uint32 {
	if !q.Def.CountsBodies() {
		return size
	}
	e, rest := model.Envelope{Attributes: *a}, *r
	e.DecodeAfterAttributes(&rest)
	return min(size, uint32(len(e.Body)+a.Saved))
}

func (q *Queue) addOverhead(x overhead) {
	if q.overheads == nil {
		q.overheads = &overheads{all: newOverheads()}
	}
	btree.ReplaceOrInsert(q.overheads.all, x)
	q.overheads.bytes += int64(x.bytes)
}

func (q *Queue) overheadOf(e *Entry) uint32 {
	if q.overheads == nil {
		return 0
	}
	x, _ := btree.Get(q.overheads.all, overhead{number: q.number(*e)})
	return x.bytes
}

// dropOverhead is called for a message that is not unacked.
func (q *Queue) dropOverhead(e *Entry) {
	if q.overheads != nil {
		x, _ := btree.Delete(q.overheads.all, overhead{number: q.number(*e)})
		q.overheads.bytes -= int64(x.bytes)
	}
}

// noteUnackedOverhead is called when dv is delivered. ledger.end undoes it.
func (q *Queue) noteUnackedOverhead(dv *delivery) {
	dv.overhead = q.overheadOf(&dv.Entry)
	q.ledger.overhead += int64(dv.overhead)
}

// waitingOverhead returns how many bytes of the ready and delayed messages do not count against the limit.
func (q *Queue) waitingOverhead() int64 {
	if q.overheads == nil || !q.Def.CountsBodies() {
		return 0
	}
	return q.overheads.bytes - q.ledger.overhead
}

// purgeOverheads keeps only the overheads of the unacked messages.
func (q *Queue) purgeOverheads() {
	if q.overheads == nil {
		return
	}
	q.overheads = nil
	for _, dv := range q.ledger.slots {
		if dv != nil && dv.overhead != 0 {
			q.addOverhead(overhead{q.number(dv.Entry), dv.overhead})
		}
	}
}

func (q *Queue) hasOverheads() bool { return q.overheads != nil && btree.Len(q.overheads.all) > 0 }

// viewOverheads writes the count, and then number and bytes of each.
func (q *Queue) viewOverheads() func(*sectionWriter) {
	all := btree.Clone(q.overheads.all)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(x overhead) bool {
			*w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, x.number), uint64(x.bytes))
			return w.room()
		})
	}
}

func (*Machine) decodeOverheads(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	last := uint64(0)
	for range r.Count(2) {
		x := overhead{r.Uvarint(), model.DecodeUint32(r)}
		if x.number <= last || x.number >= q.NextSeq || x.bytes == 0 {
			r.Fail()
			return
		}
		q.addOverhead(x)
		last = x.number
	}
	for _, dv := range q.ledger.slots {
		if dv != nil {
			q.noteUnackedOverhead(dv)
		}
	}
}

// checkOverheads tests invariant 23 of a queue. alive has the numbers of the messages that are not dying.
func (q *Queue) checkOverheads(alive map[uint64]bool) {
	if q.overheads == nil {
		return
	}
	all, unacked := int64(0), int64(0)
	for x := range btree.All(q.overheads.all) {
		invariant.Check(alive[x.number], "queue 23: overhead of message %d, which is gone", x.number)
		all += int64(x.bytes)
	}
	for _, dv := range q.ledger.slots {
		if dv != nil {
			unacked += int64(q.overheadOf(&dv.Entry))
		}
	}
	invariant.Check(all == q.overheads.bytes && unacked == q.ledger.overhead, "queue 23: overheads of %d bytes, %d unacked", all, unacked)
}
