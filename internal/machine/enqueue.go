package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// enqueue puts a message into the queues that the command names.
func (m *Machine) enqueue(ref engine.Ref, size int, r *wire.Reader, from origin, out []Effect) (Applied, []Effect) {
	// The ids precede the attributes, which are needed first. So a list of several ids is read twice.
	n := r.Count(1)
	var id uint64
	var ids wire.Reader
	if n == 1 {
		id = r.Uvarint()
	} else {
		ids = *r
		for range n {
			r.Uvarint()
		}
	}
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	if from == fromPublish && in.Flags&model.FlagDeaths != 0 {
		from = fromCopy
	}
	var res Applied
	taken := 0 // queues that have stored the message, now or before
	duplicates := uint64(0)
	var refused []Refusal
	var accepted model.Acceptance
	for range n {
		if n > 1 {
			id = ids.Uvarint()
		}
		q := m.queue(model.QueueID(id))
		if q == nil {
			continue
		}
		before := q.Count.Duplicates
		var no Refusal
		var kept int
		if q.Def.Limited() || q.holdsPublishes() || q.limitsGroupOf(&in) || q.keepsUnique(from) {
			kept, no, out = m.acceptLimited(q, &in, from, out)
		} else {
			kept, out = q.accept(&in, from, out)
			out = m.advance(q, out)
		}
		res.Kept += kept
		if no.Why != 0 {
			refused = append(refused, no)
			continue
		}
		taken++
		duplicates += q.Count.Duplicates - before
		if q.Def.Dedup.EndsWithMessage() && q.rules.namesUniqueQueues() && kept > 0 && q.Count.Duplicates == before {
			accepted.AddedTo = append(accepted.AddedTo, q.Def.ID)
		}
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken > 0:
		res.Answer.Code = AnswerOK
		res.Answer.Data = accepted.AppendTo(nil)
		if duplicates == uint64(taken) {
			res.Answer.Data = duplicateData
		}
	default:
		res.Answer.Code = AnswerGone
	}
	return res, out
}

// accept inserts a message, unless it is a duplicate. kept is how many references to its command the queue has taken.
func (q *Queue) accept(in *incoming, from origin, out []Effect) (kept int, _ []Effect) {
	if in.Flags&model.FlagStamp != 0 && !q.senders.Add(q.Def.ID, in.Stamp, q.now) {
		return 0, out
	}
	if q.dedup().Enabled() {
		var again bool
		again, kept, out = q.handleDuplicate(in, out)
		if again {
			return kept, out
		}
	}
	q.insert(in, from)
	return 1, out
}
