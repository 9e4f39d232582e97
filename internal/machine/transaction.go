package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// transaction is several messages in one command, so in one record of a log: after a crash either all of them are there or none. It may
// also ack a delivery. A message in it is found by the command and its number there, its part, which takes no memory of its own in an
// Entry. To read one message the whole command is read, since the checksum covers all of it. So transactions are bounded.
//
//	loan      1 byte, 1 if a delivery is acked; then queue, consumer, tag, slot. 2 if the message that is acked comes back: then, behind
//	          these, count, and for each the number of its part and the queue. 4 is added if the result of the ack comes last
//	messages  count, then for each: length and bytes, which are as in an enqueue: count, queue ids, message
type transaction struct {
	ack   bool
	loan  Settle // the delivery to ack: queue, consumer, tag, slot and result
	again []ComesBack
	parts []transactionPart
}

// ComesBack says that a part is the acked message again, in a queue where it was before. So it is no duplicate there, whatever ids the
// queue remembers.
type ComesBack struct {
	Part  uint8 // from 1
	Queue QueueID
}

// transactionPart is one message of a transaction.
type transactionPart struct {
	targets wire.Reader // at the count of the queue ids
	rest    wire.Reader // behind the attributes
	attributes
	size uint32
}

// What a transaction says of a delivery.
const (
	loanNone byte = iota
	loanAcked
	loanComesBack
	loanResult byte = 4 // added to one of the last two
)

// MaxParts is the highest number of messages in a transaction: Entry.Part has one byte.
const MaxParts = 1<<8 - 1

// AppendTransaction appends the content of a transaction behind the header. ack is the delivery to ack, or nil. Each part is encoded as
// an enqueue without header.
func AppendTransaction(dst []byte, ack *Settle, again []ComesBack, parts [][]byte) []byte {
	if ack == nil {
		dst = append(dst, loanNone)
	} else {
		kind := loanAcked
		if len(again) > 0 {
			kind = loanComesBack
		}
		dst = append(dst, kind|loanResult*byte(bit(ack.Result != "")))
		dst = wire.AppendUvarint(dst, uint64(ack.Queue))
		dst = wire.AppendUvarint(dst, uint64(ack.Consumer))
		dst = wire.AppendUvarint(dst, ack.Tag)
		dst = wire.AppendUvarint(dst, uint64(uint32(ack.Slot)))
		if kind == loanComesBack {
			dst = wire.AppendUvarint(dst, uint64(len(again)))
			for _, c := range again {
				dst = wire.AppendUvarint(append(dst, c.Part), uint64(c.Queue))
			}
		}
		dst = appendResult(dst, ack.Result)
	}
	dst = wire.AppendUvarint(dst, uint64(len(parts)))
	for _, p := range parts {
		dst = wire.AppendBytes(dst, p)
	}
	return dst
}

// decodeTransactionHead reads what comes before the messages, and how many messages there are.
func decodeTransactionHead(r *wire.Reader) (x transaction, n int) {
	first := r.Byte()
	kind := first &^ loanResult
	if kind > loanComesBack || first == loanResult {
		r.Fail()
	}
	x.ack = kind != loanNone
	if x.ack {
		x.loan.Queue = QueueID(r.Uvarint())
		x.loan.Consumer = ConsumerID(r.Uvarint())
		x.loan.Tag = r.Uvarint()
		slot := r.Uvarint()
		if slot > 1<<31-1 {
			r.Fail()
		}
		x.loan.Slot = SlotID(slot)
		if kind == loanComesBack {
			for range r.Count(2) {
				x.again = append(x.again, ComesBack{r.Byte(), QueueID(r.Uvarint())})
			}
		}
		if first != kind {
			x.loan.Result = decodeResult(r)
		}
	}
	n = r.Count(1)
	if n > MaxParts {
		r.Fail()
		n = 0
	}
	return x, n
}

func decodeTransaction(r *wire.Reader) transaction {
	x, n := decodeTransactionHead(r)
	for range n {
		b := r.Bytes()
		p := transactionPart{targets: wire.NewReader(b)}
		p.rest = p.targets
		targets := p.rest.Count(1)
		for range targets {
			p.rest.Uvarint()
		}
		p.decode(&p.rest)
		p.size = p.Plain(len(b))
		if targets == 0 || p.rest.Err() != nil {
			r.Fail()
			return x
		}
		x.parts = append(x.parts, p)
	}
	return x
}

// HasParts reports whether a command holds several messages, which PartOf finds.
func (k CommandKind) HasParts() bool { return k == CmdTransaction || k == CmdFlowAdd || k == CmdParcel }

// PartOf returns message number n, from 1, of a command that has parts. It is encoded as an enqueue without header.
func PartOf(cmd []byte, n uint8) ([]byte, error) {
	r := wire.NewReader(cmd)
	kind := CommandKind(r.Byte())
	r.Uint64()
	var count int
	if kind == CmdTransaction {
		_, count = decodeTransactionHead(&r)
	} else {
		r.Bytes()
		count = r.Count(1)
	}
	if !kind.HasParts() || n == 0 || int(n) > count {
		r.Fail()
	}
	for range n - 1 {
		r.Bytes()
	}
	return r.Bytes(), r.Err()
}

// comesBack reports whether a part is the acked message again, in that queue.
func (x *transaction) comesBack(part uint8, queue QueueID) bool {
	return len(x.again) > 0 && slices.Contains(x.again, ComesBack{part, queue})
}

// each yields those queues of p that exist.
func (m *Machine) each(p *transactionPart, yield func(*Queue)) {
	targets := p.targets
	for range targets.Count(1) {
		if q := m.at(QueueID(targets.Uvarint())); q != nil {
			yield(q)
		}
	}
}

// transaction carries out all of a transaction or nothing. The delivery to ack must not be over, each message must have at least one
// queue that exists, and all queues must have room. Its messages are delivered only when all of them are there.
func (m *Machine) transaction(ref engine.Ref, x *transaction, out []Effect) (res Applied, _ []Effect) {
	var touched []*Queue
	var first []uint64 // for each of touched, the number of the first message of this transaction there
	touch := func(q *Queue) {
		if !slices.Contains(touched, q) {
			touched = append(touched, q)
			first = append(first, q.NextSeq)
		}
	}
	if x.ack {
		q := m.at(x.loan.Queue)
		switch {
		case q == nil:
			res.Answer.Code = AnswerGone
			return res, out
		case q.ledger.find(x.loan.Consumer, x.loan.Tag, x.loan.Slot) == noSlot:
			res.Answer.Code = AnswerStale
			if q.endHolds(x.loan.Consumer, x.loan.Tag, x.loan.Tag) {
				out = m.touch(q, out)
			}
			return res, out
		}
	}
	for i := range x.parts {
		there := 0
		m.each(&x.parts[i], func(*Queue) { there++ })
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
	if x.ack {
		q := m.at(x.loan.Queue)
		_, out = q.settle(x.loan, out)
		touch(q)
	}
	for i := range x.parts {
		p := &x.parts[i]
		p.part = uint8(i + 1)
		if p.readyAt != 0 {
			m.onMachineTime(&p.attributes)
		}
		m.each(p, func(q *Queue) {
			touch(q)
			if x.comesBack(p.part, q.Def.ID) {
				q.ids.forget(q.keyOf(&p.attributes, p.rest))
			}
			var kept int
			kept, out = q.accept(ref, p.size, &p.attributes, &p.rest, out)
			res.Kept += kept
		})
	}
	for i, q := range touched {
		out = m.touch(q, out)
		if messages, bytes := q.Length(); q.Def.evicts() && q.Def.exceeds(messages, bytes) {
			out = m.evict(q, messages-q.waitingFrom(first[i]), first[i], out)
		}
	}
	return res, out
}

// accept takes the message at ref, unless it is a duplicate. r is behind the attributes a. kept is how many references to ref the queue
// took.
func (q *Queue) accept(ref engine.Ref, size uint32, a *attributes, r *wire.Reader, out []Effect) (kept int, _ []Effect) {
	if a.flags&flagStamp != 0 && !q.senders.add(q.Def.ID, a.stamp, q.now) {
		return 0, out
	}
	q.carried.note(a)
	if q.dedup().on() {
		var again bool
		again, kept, out = q.repeated(ref, size, a, *r, out)
		if again {
			return kept, out
		}
	}
	q.enqueue(ref, size, a)
	if q.status != nil {
		q.track(a.idKey(*r))
		if q.Def.Status.List {
			q.setLabel(labelOf(a, *r))
		}
	}
	if a.flags&flagDeaths != 0 {
		q.relink(a, *r)
	}
	return 1, out
}
