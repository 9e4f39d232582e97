package machine

import (
	"encoding/hex"
	"fmt"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A message in a command, behind the queue ids:
//
//	flags        uvarint   which of the optional fields are there
//	priority     1 byte
//	ttl          uvarint, nanoseconds; 0: NoWait     if flagTTL
//	ready at     varint, an instant                  if flagReadyAt; a time of day if flagTimeOfDay, else one of the proposer
//	group        length and bytes                    if flagGroup
//	saved        uvarint, by how much the body is shorter if flagCompressed
//	stamp        see Stamp.AppendTo                  if flagStamp
//	job          see appendJob                       if flagJob
//	id           length and bytes if flagGivenID, else the 16 bytes that the broker made
//	exchange     length and bytes
//	routing key  length and bytes
//	timestamp    varint, nanoseconds                 if flagTimestamp
//	headers      length and bytes, see route.AppendHeaders if flagHeaders
//	properties   length and bytes                    if flagProperties
//	more keys    length and bytes, see appendKeys    if flagMoreKeys
//	deaths       length and bytes, see appendDeaths  if flagDeaths
//	body         the rest; if flagCompressed one block of S2, see package payload
const (
	flagGivenID uint64 = 1 << iota
	flagTimestamp
	flagHeaders
	flagDeaths
	flagTTL
	flagReadyAt
	flagGroup
	flagCompressed
	flagTimeOfDay
	flagStamp
	flagJob
	flagProperties
	flagMoreKeys
	FlagsKnown = 1<<iota - 1 // all of them
)

// attributes are the fields of a message that decide what a queue does with it. They come first, so that the rest need not be decoded.
type attributes struct {
	flags    uint64
	priority uint8
	ttl      time.Duration
	readyAt  Instant // 0: at once
	part     uint8   // its number in a transaction, else 0; not decoded
	key      IDKey   // only set where a queue remembers ids, since the id comes behind the attributes
	group    []byte  // a slice of the command
	Saved    int     // by how much compression has made the body shorter; 0: it is not compressed
	stamp    Stamp   // if flagStamp
	job      []byte  // if flagJob, see decodeJob; a slice of the command
}

// decode reads what AppendMessage wrote into a, which is the zero value. It fills in a value of the caller, as Envelope.decode does: each
// message is decoded several times, and to return so much costs more than to read it.
func (a *attributes) decode(r *wire.Reader) {
	a.flags = r.Uvarint()
	if a.flags&^FlagsKnown != 0 {
		r.Fail()
	}
	a.priority = r.Byte()
	if a.flags&flagTTL != 0 {
		ttl := r.Uvarint()
		if ttl > uint64(MaxDelay) {
			r.Fail()
		}
		a.ttl = time.Duration(ttl)
		if ttl == 0 {
			a.ttl = NoWait
		}
	}
	if a.flags&flagReadyAt != 0 {
		a.readyAt = Instant(r.Varint())
		if a.readyAt == 0 {
			r.Fail()
		}
	} else if a.flags&flagTimeOfDay != 0 {
		r.Fail()
	}
	if a.flags&flagGroup != 0 {
		a.group = r.Bytes()
		if len(a.group) == 0 || len(a.group) > route.MaxNameBytes {
			r.Fail()
		}
	}
	if a.flags&flagCompressed != 0 {
		a.Saved = int(min(r.Uvarint(), MaxBodyBytes+1))
		if a.Saved > MaxBodyBytes || a.Saved <= a.compressedCost() {
			r.Fail()
			a.Saved = 0
		}
	}
	if a.flags&flagStamp != 0 {
		a.stamp = DecodeStamp(r)
	}
	if a.flags&flagJob != 0 {
		a.job = r.Bytes()
		if _, _, ok := decodeJob(a.job); !ok {
			r.Fail()
		}
	}
}

// compressedCost is by how much the attributes are longer because the body is compressed.
func (a *attributes) compressedCost() int {
	return wire.UvarintLen(a.flags) - wire.UvarintLen(a.flags&^flagCompressed) + wire.UvarintLen(uint64(a.Saved))
}

// Plain returns what the size of a message with these attributes would be without compression. Queues count by that.
func (a *attributes) Plain(size int) uint32 {
	if a.flags&flagCompressed == 0 {
		return uint32(size)
	}
	return uint32(size + a.Saved - a.compressedCost())
}

// Message is a message to encode or to show, as bourse.Message describes it. Mandatory, Delay and Transient are for the broker: they are
// not stored.
type Message struct {
	Exchange   string         // to publish to; "" is the default exchange
	RoutingKey string         // at most MaxNameBytes
	Mandatory  bool           // it is an error if no queue gets it
	ID         string         // "": the broker makes one
	Priority   uint8          // see Settings.Priorities
	Transient  bool           // a copy in memory will do
	GroupID    string         // messages with one GroupID are processed in order, see groups
	TTL        time.Duration  // how long it may wait in a queue; 0: for ever; or NoWait
	Timeout    time.Duration  // how long a handler may run; stored in TimeoutHeader
	MaxRetries int            // 0: that of the queue, see retryPolicy
	Retry      *Backoff       // nil: that of the queue
	Delay      time.Duration  // it is not ready before so much time has passed
	DeliverAt  time.Time      // likewise, before a time
	Headers    map[string]any // values: string, bool, integers, floats, time.Time, []byte
	Timestamp  time.Time      // the publisher's; carried, not interpreted
	Body       []byte
	Properties []byte   // carried, never read
	MoreKeys   []string // further routing keys
}

// MessageID is an id that the broker made. Instance was drawn at random when the broker was opened, and Number counts.
type MessageID struct {
	Instance, Number uint64
	Stamp            *Stamp // not part of the id, but stored with it; nil unless a client may resend the publish
}

// MadeIDBytes is the length of an encoded MessageID.
const MadeIDBytes = 16

// String returns the id as deliveries show it.
func (id MessageID) String() string {
	return hex.EncodeToString(wire.AppendUint64(wire.AppendUint64(nil, id.Instance), id.Number))
}

// Timed reports whether m waits for a time of day. With a Delay it does not: DeliverAt then only follows from the Delay.
func (m *Message) Timed() bool { return !m.DeliverAt.IsZero() && m.Delay == 0 }

// Compressed is a compressed body as a log keeps it.
type Compressed struct {
	Block  []byte // one block of S2, which begins with the length of the body
	Saved  int    // by how much it is shorter than the body
	Memory []byte // holds Block, and has room for the next
}

// AppendMessage appends m to a command, with the id that the broker made, which counts if m has none, and the history of its deaths.
func AppendMessage(dst []byte, m *Message, made MessageID, deaths []Death) []byte {
	return AppendCompressed(dst, m, nil, made, deaths)
}

// AppendCompressed is AppendMessage for a message whose body is in c. If c is nil, the body is in m.
func AppendCompressed(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death) []byte {
	return AppendResumed(dst, m, c, made, deaths, "")
}

// AppendResumed is AppendCompressed for a message that takes its encoded Progress from one queue to another.
func AppendResumed(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death, progress string) []byte {
	return appendEncoded(dst, m, c, made, deaths, progress, m.EncodedHeaders())
}

// EncodedHeaders returns the valid headers and the timeout of m as they are stored; nil if it has none.
func (m *Message) EncodedHeaders() []byte {
	if len(m.Headers) == 0 && m.Timeout == 0 {
		return nil
	}
	return route.AppendHeaders(nil, m.storedHeaders())
}

// AppendStep is AppendCompressed for a message with an ID. It stores headers, a result of EncodedHeaders, in place of those of m.
func AppendStep(dst []byte, m *Message, c *Compressed, headers []byte) []byte {
	return appendEncoded(dst, m, c, MessageID{}, nil, "", headers)
}

func appendEncoded(dst []byte, m *Message, c *Compressed, made MessageID, deaths []Death, progress string, headers []byte) []byte {
	flags := uint64(0)
	if m.OwnRetries() || progress != "" {
		flags |= flagJob
	}
	if c != nil {
		flags |= flagCompressed
	}
	if made.Stamp != nil {
		flags |= flagStamp
	}
	if m.ID != "" {
		flags |= flagGivenID
	}
	if !m.Timestamp.IsZero() {
		flags |= flagTimestamp
	}
	if headers != nil {
		flags |= flagHeaders
	}
	if len(deaths) > 0 {
		flags |= flagDeaths
	}
	if len(m.Properties) > 0 {
		flags |= flagProperties
	}
	if len(m.MoreKeys) > 0 {
		flags |= flagMoreKeys
	}
	readyAt := Instant(0)
	if !m.DeliverAt.IsZero() {
		readyAt = Instant(m.DeliverAt.UnixNano())
	}
	if readyAt != 0 {
		flags |= flagReadyAt
		if m.Timed() {
			flags |= flagTimeOfDay
		}
	}
	if m.TTL != 0 {
		flags |= flagTTL
	}
	if m.GroupID != "" {
		flags |= flagGroup
	}
	dst = append(wire.AppendUvarint(dst, flags), m.Priority)
	if m.TTL != 0 {
		dst = wire.AppendUvarint(dst, uint64(max(m.TTL, 0)))
	}
	if readyAt != 0 {
		dst = wire.AppendVarint(dst, int64(readyAt))
	}
	if m.GroupID != "" {
		dst = wire.AppendString(dst, m.GroupID)
	}
	if c != nil {
		dst = wire.AppendUvarint(dst, uint64(c.Saved))
	}
	if made.Stamp != nil {
		dst = made.Stamp.AppendTo(dst)
	}
	if flags&flagJob != 0 {
		dst = appendJob(dst, m, progress)
	}
	if m.ID != "" {
		dst = wire.AppendString(dst, m.ID)
	} else {
		dst = wire.AppendUint64(dst, made.Instance)
		dst = wire.AppendUint64(dst, made.Number)
	}
	dst = wire.AppendString(dst, m.Exchange)
	dst = wire.AppendString(dst, m.RoutingKey)
	if flags&flagTimestamp != 0 {
		dst = wire.AppendVarint(dst, m.Timestamp.UnixNano())
	}
	if flags&flagHeaders != 0 {
		dst = wire.AppendBytes(dst, headers)
	}
	if flags&flagProperties != 0 {
		dst = wire.AppendBytes(dst, m.Properties)
	}
	if flags&flagMoreKeys != 0 {
		dst = wire.AppendBytes(dst, appendKeys(nil, m.MoreKeys))
	}
	if flags&flagDeaths != 0 {
		dst = wire.AppendBytes(dst, appendDeaths(nil, deaths))
	}
	if c != nil {
		return append(dst, c.Block...)
	}
	return append(dst, m.Body...)
}

// Envelope is an encoded message, taken apart in place: its slices point into the command. Use each value for one message only.
type Envelope struct {
	attributes
	ID        []byte
	exchange  []byte
	key       []byte
	timestamp int64
	headers   []byte
	carried   []byte // Message.Properties
	moreKeys  []byte
	Deaths    []byte
	Body      []byte
}

// IDText returns the id of the message as deliveries say it.
func (m *Envelope) IDText() string {
	if m.flags&flagGivenID == 0 {
		return hex.EncodeToString(m.ID)
	}
	return string(m.ID)
}

// decode reads a message into m, which is the zero value.
func (m *Envelope) decode(r *wire.Reader) {
	m.attributes.decode(r)
	m.decodeBehindAttributes(r)
}

func (m *Envelope) decodeBehindAttributes(r *wire.Reader) {
	if m.flags&flagGivenID != 0 {
		m.ID = r.Bytes()
	} else {
		m.ID = r.Fixed(MadeIDBytes)
	}
	m.exchange = r.Bytes()
	m.key = r.Bytes()
	if m.flags&flagTimestamp != 0 {
		m.timestamp = r.Varint()
	}
	if m.flags&flagHeaders != 0 {
		m.headers = r.Bytes()
	}
	if m.flags&flagProperties != 0 {
		m.carried = r.Bytes()
	}
	if m.flags&flagMoreKeys != 0 {
		m.moreKeys = r.Bytes()
	}
	if m.flags&flagDeaths != 0 {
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
		if c := decodeChange(&r); !c.What.hasMessage() {
			r.Fail()
		}
	case CmdFire:
		if DecodeFire(&r).Outcome != OutcomeHere {
			r.Fail()
		}
	case CmdEnter:
		r.Uvarint()
		r.Bool()
	case CmdTransfer:
		decodeReceipt(&r)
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
	const fixed = 1 + 1 + 1 + MadeIDBytes + 1 // the end of that id, flags, priority, id, length of the exchange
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
	m.priority = r[2]
	m.ID = r[3 : 3+MadeIDBytes]
	m.exchange = rest[:exchange]
	m.key = rest[exchange+1 : behind]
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
	m.decode(r)
	return r.Err()
}

// MessageRoom is how much room a caller leaves free behind a command: for the id in Envelope.Message, and for what a log may read along
// with the command.
const MessageRoom = 48

// An id that the broker made fits into that room, with the attributes of a compressed body, which do not count.
const _ = uint(MessageRoom - 2*MadeIDBytes - 8)

// Message fills out with the message. It copies nothing: strings and body point into the command in which m was found. So the caller
// gives up the command, and nothing may write to it again, except the receiver to the body, which cannot grow into what lies behind it.
// An id that the broker made is written out behind room, if there is space: that is the command, or other memory of the receiver.
func (m *Envelope) Message(room []byte, out *Message) error {
	if m.flags&flagGivenID == 0 {
		out.ID = text(hex.AppendEncode(room, m.ID)[len(room):])
	} else {
		out.ID = text(m.ID)
	}
	out.Exchange = text(m.exchange)
	out.RoutingKey = text(m.key)
	out.Body = m.Body[:len(m.Body):len(m.Body)]
	out.Priority = m.priority
	out.TTL = m.ttl
	out.GroupID = text(m.group)
	if m.readyAt != 0 {
		out.DeliverAt = time.Unix(0, int64(m.readyAt))
	}
	if m.flags&flagTimestamp != 0 {
		out.Timestamp = time.Unix(0, m.timestamp)
	}
	if m.flags&flagJob != 0 {
		retry, _, _ := decodeJob(m.job)
		p, _ := decodeRetryPolicy(retry) // decode has checked it
		out.MaxRetries = p.limit
		out.Retry = p.backoff
	}
	if m.flags&flagHeaders != 0 {
		h, err := route.DecodeHeaders(m.headers)
		if err != nil {
			return err
		}
		out.setStoredHeaders(h)
	}
	if m.flags&(flagProperties|flagMoreKeys) != 0 {
		return m.propertiesAndKeys(out)
	}
	return nil
}

// text returns b as a string without a copy. Nothing may write to b any more.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// KindHeader is bourse.KindHeader.
const KindHeader = "bourse.kind"

// Kind returns the KindHeader of m as text, or "" if it has none.
func (m *Message) Kind() string {
	switch v := m.Headers[KindHeader].(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte: // as bridges from other brokers write it
		return string(v)
	default:
		return fmt.Sprint(v)
	}
}
