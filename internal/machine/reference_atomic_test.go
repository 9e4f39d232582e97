package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Goal: transactions, by the rule "all or nothing, and all at once", for reference_machine_test.go. Method: what each message needs is
// looked for first; then the messages go in one by one, and the queues come to rest at the end.

// plainPart is a message of a transaction.
type plainPart struct {
	msg     model.Message
	targets []model.QueueID
	size    uint32
	again   []model.QueueID // where it is no repetition, whatever is known there
}

func (p *plainMachine) transaction(ref logapi.Ref, ack *model.Settle, parts []plainPart, r *report) (code uint64, kept int) {
	var unacked *plainMessage
	if ack != nil {
		q := p.queue(ack.Queue)
		if q == nil {
			return AnswerGone, 0
		}
		unacked = q.unacked(ack.Consumer, ack.Tag)
		if unacked == nil || unacked.slot != ack.Slot {
			return AnswerStale, 0
		}
	}
	for _, part := range parts {
		found := false
		for _, id := range part.targets {
			found = found || p.queue(id) != nil
		}
		if !found {
			return AnswerTargetGone, 0
		}
	}
	if p.transactionRefused(ack, parts, r) {
		return AnswerFull, 0
	}
	first := map[model.QueueID]uint64{}
	for _, q := range p.queues {
		first[q.id] = q.nextSeq
	}
	if ack != nil {
		q := p.queue(ack.Queue)
		q.count.Acked++
		q.remove(unacked, r)
	}
	for i, part := range parts {
		for _, id := range part.targets {
			if q := p.queue(id); q != nil {
				q.part = uint8(i + 1)
				if slices.Contains(part.again, id) {
					q.known = slices.DeleteFunc(q.known, func(k plainID) bool { return k.id == part.msg.ID })
				}
				if q.accept(ref, part.size, part.msg, false, r) {
					kept++
				}
				q.part = 0
			}
		}
	}
	for _, q := range p.queues { // in others nothing is due that a transaction makes happen
		if ack != nil && ack.Queue == q.id || plainTargets(parts, q.id) {
			q.settled(r)
			q.makeRoom(first[q.id], r)
		}
	}
	return AnswerOK, kept
}

func plainTargets(parts []plainPart, id model.QueueID) bool {
	for _, part := range parts {
		for _, t := range part.targets {
			if t == id {
				return true
			}
		}
	}
	return false
}

// accept takes a message unless it is a duplicate, and reports whether it has a reference to it now.
func (q *plainQueue) accept(ref logapi.Ref, size uint32, msg model.Message, died bool, r *report) bool {
	dedup := msg.ID != "" && !died && q.def.Dedup.MaxIDs > 0
	if q.def.Dedup.MaxIDs > 0 {
		q.due(r)
	}
	if dedup {
		if again, replaced := q.repeats(ref, size, msg, r); again {
			return replaced
		}
	}
	q.enqueue(ref, size, msg)
	if dedup {
		q.remember(msg.ID)
	}
	return true
}

// transaction proposes several messages in one command, mostly with the ack of a delivery.
func (w *walker) transaction() {
	var ack *model.Settle
	if w.one(2) {
		c := w.unacked()
		ack = &c
	}
	var parts []plainPart
	var encoded [][]byte
	var again []model.Republished
	known := false // to a queue in which it was before
	for i := range w.rng.IntN(5) {
		p := plainPart{msg: w.message(), targets: w.targets()}
		if ack != nil && !w.one(4) {
			if q := w.knowing(); q != nil { // it may be that of the delivery, or one where its message died
				p.msg.ID = q.known[w.rng.IntN(len(q.known))].id
				if !slices.Contains(p.targets, q.id) {
					p.targets = append(p.targets, q.id)
				}
			}
			for _, id := range p.targets {
				if !w.one(4) {
					again = append(again, model.Republished{Part: uint8(i + 1), Queue: id})
					p.again = append(p.again, id)
					q := w.p.queue(id)
					known = known || q != nil && q.remembers(p.msg.ID)
				}
			}
		}
		b, size := w.append(model.AppendTargets(nil, p.targets), p.msg, nil)
		p.size = size
		parts = append(parts, p)
		encoded = append(encoded, b)
	}
	at := w.at()
	res := w.propose(at, model.AppendTransaction(model.AppendHeader(nil, model.CmdTransaction, at), ack, again, encoded))
	code, kept := w.p.transaction(w.ref, ack, parts, &w.want)
	w.same("kept", res.Kept, kept)
	switch {
	case code == AnswerOK && ack != nil:
		w.count.transactionAcks++
		if known {
			w.count.renewed++
		}
		fallthrough
	case code == AnswerOK:
		w.count.transactions++
	default:
		w.count.transactionsRefused++
	}
	w.agree(res.Answer.Code, code)
}
