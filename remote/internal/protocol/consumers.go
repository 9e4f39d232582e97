package protocol

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Op is the operation of a Command. Unless a comment says otherwise, it is the method of backend.Consumer with that name.
type Op byte

// The values of Op.
const (
	OpAck           Op = 1
	OpSettle        Op = 2
	OpAckUpTo       Op = 3 // Tag is a public tag
	OpRequeue       Op = 4 // the server reports Requeued
	OpExtend        Op = 5 // by Pause
	OpExtendWaiting Op = 6 // by Pause; Number is the limit
	OpAbandon       Op = 7
	OpSetPrefetch   Op = 8 // to Number; Sync stands for resend
	OpGiveBack      Op = 9
	OpTaken         Op = 10 // Number more bytes of deliveries have left the client's buffer, see ConsumerWindow
	OpSetWindow     Op = 11 // OpSetPrefetch with the window in Tag
)

// Command is a consumer's operation that gets no answer. A server carries out commands in order, and before any later request.
type Command struct {
	Op       Op
	Consumer uint64
	backend.Settlement
	Number int64
}

// AppendTo appends op, consumer and ticket, and except for an ack all other fields.
func (c *Command) AppendTo(dst []byte) []byte {
	dst = appendTicket(wire.AppendUvarint(append(dst, byte(c.Op)), c.Consumer), c.Ticket)
	if c.Op == OpAck {
		return dst
	}
	for _, n := range [...]int64{int64(c.Pause), int64(c.Spacing), c.Number} {
		dst = wire.AppendVarint(dst, n)
	}
	dst = wire.AppendBool(wire.AppendString(append(dst, byte(c.Verdict)), c.Note), c.Sync)
	dst = wire.AppendBool(dst, c.Result != nil)
	if c.Result != nil {
		dst = wire.AppendString(dst, *c.Result)
	}
	if c.Ran != 0 || c.Failure != "" { // only for a queue with a history
		dst = wire.AppendString(wire.AppendVarint(dst, int64(c.Ran)), c.Failure)
	}
	return dst
}

// Decode reads what AppendTo wrote.
func (c *Command) Decode(body []byte) error {
	r := wire.NewReader(body)
	c.Op = Op(r.Byte())
	c.Consumer = r.Uvarint()
	c.Ticket = decodeTicket(&r)
	if c.Op != OpAck {
		c.Pause = time.Duration(r.Varint())
		c.Spacing = time.Duration(r.Varint())
		c.Number = r.Varint()
		c.Verdict = model.SettleKind(r.Byte())
		c.Note = r.String()
		c.Sync = r.Bool()
		if r.Bool() {
			c.Result = new(r.String())
		}
		if r.Len() > 0 {
			c.Ran = time.Duration(r.Varint())
			c.Failure = r.String()
		}
	}
	return r.Done()
}

// Requeued is the event that answers an OpRequeue.
const Requeued backend.Event = 128

// Event is a call of backend.Listener.Notify.
type Event struct {
	Consumer uint64
	What     backend.Event
	Ticket   backend.Ticket
	Why      backend.Withdrawal // for Withdrew
}

// AppendTo appends all fields in order.
func (e Event) AppendTo(dst []byte) []byte {
	return append(appendTicket(append(wire.AppendUvarint(dst, e.Consumer), byte(e.What)), e.Ticket), byte(e.Why))
}

// DecodeEvent reads what Event.AppendTo wrote.
func DecodeEvent(r *wire.Reader) Event {
	return Event{Consumer: r.Uvarint(), What: backend.Event(r.Byte()), Ticket: decodeTicket(r), Why: backend.Withdrawal(r.Byte())}
}

// State is a snapshot of a consumer's queue, which a pool of handlers reads without a round trip. A client keeps the latest.
type State struct {
	Epoch    uint64
	Backlogs [2]backend.Backlog // of the queue and of its overlay
	Answered bool               // the queue has applied a command of the consumer since the last State
}

// AppendTo appends epoch, Answered and both backlogs. In a frame the consumer comes first. Each backlog has three unused fields,
// since a fixed layout never changes.
func (s *State) AppendTo(dst []byte) []byte {
	dst = wire.AppendBool(wire.AppendUvarint(dst, s.Epoch), s.Answered)
	for i := range s.Backlogs {
		b := &s.Backlogs[i]
		for _, n := range [...]int64{int64(b.Deliverable), int64(b.Buffered), int64(b.Unacked), 0, 0, int64(b.Next.Arrived)} {
			dst = wire.AppendVarint(dst, n)
		}
		dst = wire.AppendBool(wire.AppendBool(wire.AppendBool(append(dst, b.Next.Level), b.Grouped), b.NoWait), false)
	}
	return dst
}

// DecodeState reads what State.AppendTo wrote.
func DecodeState(r *wire.Reader) (s State) {
	s.Epoch = r.Uvarint()
	s.Answered = r.Bool()
	for i := range s.Backlogs {
		b := &s.Backlogs[i]
		b.Deliverable = int(r.Varint())
		b.Buffered = int(r.Varint())
		b.Unacked = int(r.Varint())
		r.Varint()
		r.Varint()
		b.Next.Arrived = model.Instant(r.Varint())
		b.Next.Level = r.Byte()
		b.Grouped = r.Bool()
		b.NoWait = r.Bool()
		r.Bool()
	}
	return s
}
