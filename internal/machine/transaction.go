package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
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

// transaction carries out all of a transaction or nothing. The delivery to ack must still be unacked, each message must have at least one
// existing queue, and all queues must have room. No message is delivered before all have been enqueued.
func (m *Machine) transaction(ref logapi.Ref, x *model.Transaction, out []Effect) (res Applied, _ []Effect) {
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
		case q.ledger.Find(x.Ack.Consumer, x.Ack.Tag, x.Ack.Slot) == model.NoSlot:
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
		p := incomingPart(ref, x, i)
		if p.ReadyAt != 0 {
			m.onMachineTime(&p.Attributes)
		}
		m.each(&x.Parts[i], func(q *Queue) {
			touch(q)
			if x.Republishes(p.Part, q.Def.ID) {
				q.ids.Forget(q.keyOf(&p))
			}
			var kept int
			kept, out = q.accept(&p, fromChecked, out)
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

// transactionRefused returns why a transaction does not fit. A transaction is accepted as a whole or not at all, and is never blocked.
// Refusal.Turn is the index of the first message that does not fit.
func (m *Machine) transactionRefused(x *model.Transaction, out []Effect) ([]Refusal, []Effect) {
	type sum struct {
		q               *Queue
		messages, bytes int64
		groups          groupDemand
	}
	var sums []sum
	var refused []Refusal
	for i := range x.Parts {
		p := incomingPart(0, x, i)
		m.each(&x.Parts[i], func(q *Queue) {
			if q.sealedForPublish() && len(refused) == 0 {
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedWaits, Size: p.size, Turn: uint64(i)})
			}
			if !q.Def.Limited() && !q.limitsGroupOf(&p) || len(refused) > 0 {
				return
			}
			at := slices.IndexFunc(sums, func(s sum) bool { return s.q == q })
			if at < 0 {
				if !x.Acks || x.Ack.Queue != q.Def.ID { // otherwise the delivery could time out before its ack
					out = m.advance(q, out)
				}
				at = len(sums)
				sums = append(sums, sum{q: q})
			}
			s := &sums[at]
			// A duplicate needs no room, unless this transaction may make the queue forget its id.
			mayForget := x.Acks && x.Ack.Queue == q.Def.ID || s.messages > 0 || x.Republishes(uint8(i+1), q.Def.ID)
			if p.Flags&model.FlagStamp != 0 && q.senders.Has(q.Def.ID, p.Stamp) || !mayForget && q.isDuplicate(&p) {
				return
			}
			s.messages = s.messages + 1
			s.bytes = s.bytes + int64(q.counted(&p))
			messages, bytes := q.Length()
			switch {
			case !q.continuesGroup(x, &p) && !s.groups.add(q, &p, x.Republishes(uint8(i+1), q.Def.ID)):
				no := q.groupRefusal(&p)
				no.Turn = uint64(i)
				refused = append(refused, no)
			case q.tooLarge(p.size):
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedLarge, Size: p.size, Turn: uint64(i)})
			case slices.Contains(x.Exceeded, q.Def.ID) && q.mayBeExceeded():
			case !q.Def.Evicts() && q.Def.Exceeds(messages+s.messages, bytes+s.bytes):
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: p.size, Turn: uint64(i)})
			}
			if len(refused) > 0 {
				q.Count.Rejected++
			}
		})
	}
	return refused, out
}

// waitingFrom counts the ready and delayed messages with numbers from first on. Its cost grows with the number of messages that have
// arrived since. Comparing lengths would not work after a transaction: messages that became due with it, or were delivered after its ack,
// would hide how many new ones are left.
func (q *Queue) waitingFrom(first uint64) int64 {
	n := int64(0)
	count := func(e Entry) bool {
		if q.number(e) >= first {
			n++
		}
		return true
	}
	for level := range q.ready.Levels() {
		if q.ready.LenAt(level) > 0 {
			q.ready.From(level, first, count)
		}
	}
	// a delayed message that was never delivered has its due time in optional.start
	if btree.Len(q.delayed) > 0 && btree.Len(q.optionals) > 0 {
		btree.AscendGreaterOrEqual(q.optionals, optional{seq: first}, func(x optional) bool {
			if d, ok := btree.Get(q.delayed, delayed{x.start, Entry{Seq: x.seq}}); ok {
				count(d.Entry)
			}
			return true
		})
	}
	invariant.Check(!invariant.Costly || n == q.walkFrom(first), "queue %q counts %d new messages", q.Def.Name, n)
	return n
}
