package model

import (
	"encoding/hex"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Envelope is an encoded message, taken apart in place: its slices point into the command. Use each value for one message only.
type Envelope struct {
	Attributes
	ID         []byte
	Exchange   []byte
	RoutingKey []byte
	timestamp  int64
	Headers    []byte
	properties []byte // Message.Properties
	moreKeys   []byte
	Deaths     []byte
	Body       []byte
}

// IDText returns the id of the message as deliveries say it.
func (m *Envelope) IDText() string {
	if m.Flags&FlagGivenID == 0 {
		return hex.EncodeToString(m.ID)
	}
	return string(m.ID)
}

// Decode reads a message into m, which is the zero value.
func (m *Envelope) Decode(r *wire.Reader) {
	m.Attributes.Decode(r)
	m.DecodeAfterAttributes(r)
}

func (m *Envelope) DecodeAfterAttributes(r *wire.Reader) {
	if m.Flags&FlagGivenID != 0 {
		m.ID = r.Bytes()
	} else {
		m.ID = r.Fixed(GeneratedIDBytes)
	}
	m.Exchange = r.Bytes()
	m.RoutingKey = r.Bytes()
	if m.Flags&FlagTimestamp != 0 {
		m.timestamp = r.Varint()
	}
	if m.Flags&FlagHeaders != 0 {
		m.Headers = r.Bytes()
	}
	if m.Flags&FlagProperties != 0 {
		m.properties = r.Bytes()
	}
	if m.Flags&FlagMoreKeys != 0 {
		m.moreKeys = r.Bytes()
	}
	if m.Flags&FlagDeaths != 0 {
		m.Deaths = r.Bytes()
	}
	m.Body = r.Rest()
}

// Find finds the message in a command that holds one: an enqueue, an enter, a move, an edit, a replay, a run of a schedule or a transfer. m
// is the zero value.
func (m *Envelope) Find(cmd []byte) error {
	r := wire.NewReader(cmd)
	kind := CommandKind(r.Byte())
	r.Uint64()
	// The others hold no message.
	//exhaustive:ignore
	switch kind {
	case CmdMove:
		r.Uvarint()
		r.Uvarint()
	case CmdChange:
		if c := DecodeChange(&r); !c.What.HasMessage() {
			r.Fail()
		}
	case CmdScheduleRun:
		if DecodeScheduleRun(&r).Outcome != OutcomeHere {
			r.Fail()
		}
	case CmdBlockedEnqueue:
		r.Uvarint()
		r.Bool()
	case CmdTransfer:
		DecodeReceipt(&r)
	case CmdEnqueue:
	default:
		r.Fail()
	}
	return m.findBehindTargets(&r)
}

// FindPlain is Find for the most frequent kind: a message that was published to one queue and has no optional fields. It returns false for
// any other command, and leaves m unchanged. One queue refers to such a message, so the consumer is the only reader of its memory unless
// the message comes back.
func (m *Envelope) FindPlain(cmd []byte) bool {
	const behindTime = 1 + 8 // kind, time
	if len(cmd) < behindTime+1 || CommandKind(cmd[0]) != CmdEnqueue || cmd[behindTime] != 1 {
		return false
	}
	r := cmd[behindTime+1:]
	for len(r) > 0 && r[0] >= 0x80 { // the id of the queue
		r = r[1:]
	}
	const fixed = 1 + 1 + 1 + GeneratedIDBytes + 1 // the end of that id, flags, priority, id, length of the exchange
	if len(r) < fixed || r[1] != 0 {
		return false
	}
	exchange, rest := int(r[fixed-1]), r[fixed:]
	if exchange >= 0x80 || len(rest) <= exchange {
		return false
	}
	key := int(rest[exchange])
	if key >= 0x80 || len(rest) <= exchange+key {
		return false
	}
	behind := exchange + 1 + key
	m.Priority = r[2]
	m.ID = r[3 : 3+GeneratedIDBytes]
	m.Exchange = rest[:exchange]
	m.RoutingKey = rest[exchange+1 : behind]
	m.Body = rest[behind:]
	return true
}

// FindIn is Find for one message of a transaction, which is what PartOf returns.
func (m *Envelope) FindIn(part []byte) error {
	r := wire.NewReader(part)
	return m.findBehindTargets(&r)
}

func (m *Envelope) findBehindTargets(r *wire.Reader) error {
	for range r.Count(1) {
		r.Uvarint()
	}
	m.Decode(r)
	return r.Err()
}

// MessageRoom is how much room a caller leaves free behind a command: for the id in Envelope.Message, and for what a log may read along
// with the command.
const MessageRoom = 48

// An id that the broker made fits into that room, with the attributes of a compressed body, which do not count.
const _ = uint(MessageRoom - 2*GeneratedIDBytes - 8)

// Message fills out with the message. It copies nothing: strings and body point into the command in which m was found. So the caller
// gives up the command, and nothing may write to it again, except the receiver to the body, which cannot grow into what lies behind it.
// An id that the broker made is written out behind room, if there is space: that is the command, or other memory of the receiver.
func (m *Envelope) Message(room []byte, out *Message) error {
	if m.Flags&FlagGivenID == 0 {
		out.ID = text(hex.AppendEncode(room, m.ID)[len(room):])
	} else {
		out.ID = text(m.ID)
	}
	out.Exchange = text(m.Exchange)
	out.RoutingKey = text(m.RoutingKey)
	out.Body = m.Body[:len(m.Body):len(m.Body)]
	out.Priority = m.Priority
	out.TTL = m.TTL
	out.GroupID = text(m.Group)
	if m.ReadyAt != 0 {
		out.DeliverAt = time.Unix(0, int64(m.ReadyAt))
	}
	if m.Flags&FlagTimestamp != 0 {
		out.Timestamp = time.Unix(0, m.timestamp)
	}
	if m.Flags&FlagJob != 0 {
		retry, _, _ := DecodeJob(m.Job)
		p, _ := DecodeRetryPolicy(retry) // decode has checked it
		out.MaxRetries = p.Limit
		out.Retry = p.Backoff
	}
	if m.Flags&FlagHeaders != 0 {
		h, err := route.DecodeHeaders(m.Headers)
		if err != nil {
			return err
		}
		out.setStoredHeaders(h)
	}
	if m.Flags&(FlagProperties|FlagMoreKeys) != 0 {
		return m.PropertiesAndKeys(out)
	}
	return nil
}

// text returns b as a string without a copy. Nothing may write to b any more.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
