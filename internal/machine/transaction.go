package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// each yields those queues of p that exist.
func (m *Machine) each(p *model.TransactionPart, yield func(*Queue)) {
	targets := p.Targets
	for range targets.Count(1) {
		if q := m.queue(model.QueueID(targets.Uvarint())); q != nil {
			yield(q)
		}
	}
}

// Transaction carries out all of a transaction or nothing. The delivery to ack must not be over, each message must have at least one
// queue that exists, and all queues must have room. Its messages are delivered only when all of them are there.
func (m *Machine) transaction(ref engine.Ref, x *model.Transaction, out []Effect) (res Applied, _ []Effect) {
	var touched []*Queue
	var first []uint64 // for each of touched, the number of the first message of this transaction there
	touch := func(q *Queue) {
		if !slices.Contains(touched, q) {
			touched = append(touched, q)
			first = append(first, q.NextSeq)
		}
	}
	if x.Acks {
		q := m.queue(x.Ack.Queue)
		switch {
		case q == nil:
			res.Answer.Code = AnswerGone
			return res, out
		case q.ledger.find(x.Ack.Consumer, x.Ack.Tag, x.Ack.Slot) == model.NoSlot:
			res.Answer.Code = AnswerStale
			if q.endHolds(x.Ack.Consumer, x.Ack.Tag, x.Ack.Tag) {
				out = m.advance(q, out)
			}
			return res, out
		}
	}
	for i := range x.Parts {
		there := 0
		m.each(&x.Parts[i], func(*Queue) { there++ })
		if there == 0 {
			res.Answer.Code = AnswerTargetGone
			return res, out
		}
	}
	var refused []Refusal
	refused, out = m.transactionRefused(x, out)
	if len(refused) > 0 {
		return Applied{Answer: refusedAnswer(0, refused)}, out
	}
	if x.Acks {
		q := m.queue(x.Ack.Queue)
		_, out = q.settle(x.Ack, out)
		touch(q)
	}
	for i := range x.Parts {
		p := &x.Parts[i]
		p.Part = uint8(i + 1)
		if p.ReadyAt != 0 {
			m.onMachineTime(&p.Attributes)
		}
		m.each(p, func(q *Queue) {
			touch(q)
			if x.Republishes(p.Part, q.Def.ID) {
				q.ids.forget(q.keyOf(&p.Attributes, p.Rest))
			}
			var kept int
			kept, out = q.accept(ref, p.Size, &p.Attributes, &p.Rest, out)
			res.Kept += kept
		})
	}
	for i, q := range touched {
		out = m.advance(q, out)
		if messages, bytes := q.Length(); q.Def.Evicts() && q.Def.Exceeds(messages, bytes) {
			out = m.evict(q, messages-q.waitingFrom(first[i]), first[i], out)
		}
	}
	return res, out
}

// accept takes the message at ref, unless it is a duplicate. r is behind the attributes a. kept is how many references to ref the queue
// took.
func (q *Queue) accept(ref engine.Ref, size uint32, a *model.Attributes, r *wire.Reader, out []Effect) (kept int, _ []Effect) {
	if a.Flags&model.FlagStamp != 0 && !q.senders.add(q.Def.ID, a.Stamp, q.now) {
		return 0, out
	}
	q.sawAMQP.note(a)
	if q.dedup().Enabled() {
		var again bool
		again, kept, out = q.handleDuplicate(ref, size, a, *r, out)
		if again {
			return kept, out
		}
	}
	q.enqueue(ref, size, a)
	if q.status != nil {
		q.track(idKey(a, *r))
		if q.Def.Status.List {
			q.setLabel(labelOf(a, *r))
		}
	}
	if a.Flags&model.FlagDeaths != 0 {
		q.relink(a, *r)
	}
	return 1, out
}
