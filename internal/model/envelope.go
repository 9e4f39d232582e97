package model

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/bits"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Envelope is an encoded message, split into its fields without copying: the slices point into the command. Use each Envelope for one
// message only.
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

// IDText returns the id of the message as deliveries show it.
func (m *Envelope) IDText() string {
	if m.Flags&FlagGivenID == 0 {
		return hex.EncodeToString(m.ID)
	}
	return string(m.ID)
}

// Decode reads a message into m, which must be the zero value.
func (m *Envelope) Decode(r *wire.Reader) {
	m.Attributes.Decode(r)
	m.DecodeAfterAttributes(r)
}

// DecodeAfterAttributes is Decode for a message whose Attributes are set already. r is behind them.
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

// Find decodes the message of a command that holds a single one: a publish, a blocked publish, a move, an edit, a replay, a run of a
// schedule or a transfer. m must be the zero value.
func (m *Envelope) Find(cmd []byte) error {
	r := readerAtTargets(cmd)
	return m.findBehindTargets(&r)
}

// MessageOf returns the part of cmd that Find would decode.
func MessageOf(cmd []byte) ([]byte, error) {
	r := readerAtTargets(cmd)
	skipTargets(&r)
	return r.Rest(), r.Err()
}

func readerAtTargets(cmd []byte) wire.Reader {
	r := wire.NewReader(cmd)
	kind := CommandKind(r.Byte())
	r.Uint64()
	kind.SkipToTargets(&r)
	return r
}

// FindPlain is a fast Find for the most common case: a message that was published to one queue and has no optional fields. For any other
// command it returns false and leaves m unchanged. Only one queue refers to such a message, so its consumer is the only reader of its
// memory unless the message is requeued.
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

var errCleared = errors.New("the message has left its queue, and its content has been erased")

// FindIn is Find for one message of a transaction, which is what PartOf returns. A reader that is late, or Repair, may still refer to a
// message that ClearParts has overwritten. FindIn fails for it, so that nobody takes the zeros for its content.
func (m *Envelope) FindIn(part []byte) error {
	r := wire.NewReader(part)
	err := m.findBehindTargets(&r)
	if err == nil && m.isCleared() {
		return errCleared
	}
	return err
}

// isCleared reports whether ClearParts has overwritten m. A message names an exchange or else a queue, and no name has a zero byte.
func (m *Envelope) isCleared() bool {
	name := m.Exchange
	if len(name) == 0 {
		name = m.RoutingKey
	}
	return len(name) > 0 && name[0] == 0 && len(bytes.TrimLeft(m.Body, "\x00")) == 0
}

func (m *Envelope) findBehindTargets(r *wire.Reader) error {
	skipTargets(r)
	m.Decode(r)
	return r.Err()
}

// skipTargets moves r behind a list of AppendTargets. Each queue of a fanout reads the whole list for each of its deliveries, so the ids
// are not decoded. Each ends with the only one of its bytes whose high bit is clear, and those are counted a word at a time.
func skipTargets(r *wire.Reader) {
	const highBits = 0x8080808080808080
	ids := r.Count(1)
	ahead := *r
	list := ahead.Rest()
	rest := list
	for ids >= 32 && len(rest) >= 32 {
		high := binary.LittleEndian.Uint64(rest)&highBits | binary.LittleEndian.Uint64(rest[8:])&highBits>>1 |
			binary.LittleEndian.Uint64(rest[16:])&highBits>>2 | binary.LittleEndian.Uint64(rest[24:])&highBits>>3
		ids -= 32 - bits.OnesCount64(high)
		rest = rest[32:]
	}
	for ; ids > 0 && len(rest) > 0; rest = rest[1:] {
		ids -= int(^rest[0] >> 7)
	}
	if ids > 0 {
		r.Fail()
	}
	r.Fixed(len(list) - len(rest))
}

// MessageRoom is how many bytes a caller leaves free after a command: for the id that Envelope.Message writes there, and for what a log may
// read along with the command.
const MessageRoom = 48

// A generated id must fit into that room, together with the attributes of a compressed body, which the size of a message leaves out.
const _ = uint(MessageRoom - 2*GeneratedIDBytes - 8)

// Message fills out with the message. It copies nothing: the strings and the body point into the command in which m was found. The caller
// therefore gives up the command, and nothing may write to it again. Only the receiver may change the body, whose capacity ends with it. A
// generated id is formatted into the spare capacity of room if it fits; room is the command, or other memory of the receiver.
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
		p, _ := DecodeRetryPolicy(retry) // Decode has checked it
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
