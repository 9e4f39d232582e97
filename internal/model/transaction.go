package model

import (
	"slices"

	"github.com/boursemq/bourse/internal/wire"
)

// Transaction is several messages in one command, and so in one record of the log: after a crash, either all of them exist or none. It may
// also ack a delivery. A message in it is addressed by the command and by its part, which is its number there, and needs no extra memory in
// an Entry. Reading one message reads the whole command, because the checksum covers all of it. That is why transactions are limited in
// size.
//
//	ack       1 byte, 1 if a delivery is acked; then queue, consumer, tag, slot. 2 if the acked message is republished: then, after
//	          these, count, and for each the number of its part and the queue. 4 is added if the result of the ack comes last
//	messages  count, then for each: length and bytes, which are as in an enqueue: count, queue ids, message
//	exceeded  count, queue ids; only if there are any
type Transaction struct {
	Acks        bool
	Ack         Settle // the delivery to ack: queue, consumer, tag, slot and result
	Republished []Republished
	Parts       []TransactionPart
	Exceeded    []QueueID // the queues with Block in which the messages need no room
}

// Republished says that a part is the acked message itself, going to a queue in which it was before. It is not a duplicate there, even if
// the queue remembers its id.
type Republished struct {
	Part  uint8 // from 1
	Queue QueueID
}

// TransactionPart is one message of a transaction.
type TransactionPart struct {
	Targets wire.Reader // at the count of the queue ids
	Rest    wire.Reader // behind the attributes
	Attributes
	Size uint32
}

// The values of the first byte of a transaction.
const (
	ackNone byte = iota
	ackPlain
	ackRepublishes
	ackHasResult byte = 4 // added to one of the last two
)

// AppendTransaction appends the content of a transaction after the header. ack is the delivery to ack, or nil. Each part is encoded like a
// CmdEnqueue without the header.
func AppendTransaction(dst []byte, ack *Settle, again []Republished, parts [][]byte) []byte {
	if ack == nil {
		dst = append(dst, ackNone)
	} else {
		kind := ackPlain
		if len(again) > 0 {
			kind = ackRepublishes
		}
		dst = append(dst, kind|ackHasResult*byte(wire.Bit(ack.Result != "")))
		dst = wire.AppendUvarint(dst, uint64(ack.Queue))
		dst = wire.AppendUvarint(dst, uint64(ack.Consumer))
		dst = wire.AppendUvarint(dst, ack.Tag)
		dst = wire.AppendUvarint(dst, uint64(uint32(ack.Slot)))
		if kind == ackRepublishes {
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

// AppendExceeded appends Transaction.Exceeded to what AppendTransaction has written.
func AppendExceeded(dst []byte, queues []QueueID) []byte {
	if len(queues) == 0 {
		return dst
	}
	return AppendTargets(dst, queues)
}

// decodeTransactionHead reads what comes before the messages, and how many messages there are.
func decodeTransactionHead(r *wire.Reader) (x Transaction, n int) {
	first := r.Byte()
	kind := first &^ ackHasResult
	if kind > ackRepublishes || first == ackHasResult {
		r.Fail()
	}
	x.Acks = kind != ackNone
	if x.Acks {
		x.Ack.Queue = QueueID(r.Uvarint())
		x.Ack.Consumer = ConsumerID(r.Uvarint())
		x.Ack.Tag = r.Uvarint()
		slot := r.Uvarint()
		if slot > 1<<31-1 {
			r.Fail()
		}
		x.Ack.Slot = SlotID(slot)
		if kind == ackRepublishes {
			for range r.Count(2) {
				x.Republished = append(x.Republished, Republished{r.Byte(), QueueID(r.Uvarint())})
			}
		}
		if first != kind {
			x.Ack.Result = decodeResult(r)
		}
	}
	n = r.Count(1)
	if n > MaxParts {
		r.Fail()
		n = 0
	}
	return x, n
}

// DecodeTransaction reads what AppendTransaction and AppendExceeded wrote. It fails r if a part has no queue.
func DecodeTransaction(r *wire.Reader) Transaction {
	x, n := decodeTransactionHead(r)
	for range n {
		b := r.Bytes()
		p := TransactionPart{Targets: wire.NewReader(b)}
		p.Rest = p.Targets
		targets := p.Rest.Count(1)
		for range targets {
			p.Rest.Uvarint()
		}
		p.Decode(&p.Rest)
		p.Size = p.UncompressedSize(len(b))
		if targets == 0 || p.Rest.Err() != nil {
			r.Fail()
			return x
		}
		x.Parts = append(x.Parts, p)
	}
	if r.Len() > 0 {
		x.Exceeded = DecodeTargets(r)
		if len(x.Exceeded) == 0 {
			r.Fail()
		}
	}
	return x
}

// ClearParts overwrites with zeros the content of some messages in a command that has parts, and the result of its ack. The command still
// decodes, since Repair may replay it, but FindIn refuses those messages.
func ClearParts(cmd []byte, which func(part uint8) bool) {
	r := wire.NewReader(cmd[CommandHeader:])
	var count int
	if CommandKind(cmd[0]) == CmdTransaction {
		var x Transaction
		x, count = decodeTransactionHead(&r)
		if r.Err() == nil { // The result comes right before the count.
			end := len(cmd) - r.Len() - wire.UvarintLen(uint64(count))
			clear(cmd[end-len(x.Ack.Result) : end])
		}
	} else {
		r.Bytes()
		count = r.Count(1)
	}
	for i := range min(count, MaxParts) {
		part := wire.NewReader(r.Bytes())
		var m Envelope
		if which(uint8(i+1)) && m.findBehindTargets(&part) == nil {
			for _, content := range [...][]byte{m.Exchange, m.RoutingKey, m.Headers, m.properties, m.moreKeys, m.Deaths, m.Body} {
				clear(content)
			}
		}
	}
}

// Republishes reports whether a part is the acked message itself, going to that queue.
func (x *Transaction) Republishes(part uint8, queue QueueID) bool {
	return len(x.Republished) > 0 && slices.Contains(x.Republished, Republished{part, queue})
}
