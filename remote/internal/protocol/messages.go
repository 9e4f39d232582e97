package protocol

import (
	"slices"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A message, at the end of a frame:
//
//	flags     1 byte
//	priority  1 byte
//	exchange, routing key, id, group, headers   length and bytes each; for headers see route.AppendHeaders
//	ttl, timeout, delay, deliver at, timestamp  if hasTimes: three varints, and two times as in the codec
//	retries   if hasRetries: a retries by name. Only in a publish; a delivery has them in its Content
//	properties, more keys   if hasProperties: length and bytes; a count, and length and bytes of each. Likewise
//	body      the rest
const (
	isMandatory = 1 << iota
	isTransient
	hasTimes
	hasRetries
	hasProperties
	messageFlags = 1<<iota - 1
)

// messageOverhead is an upper bound on the size of a publish without its names, headers and body.
const messageOverhead = 160

// retries is the retry limit and the backoff of a message.
type retries struct {
	MaxRetries int
	Retry      *model.Backoff
}

// retriesOverhead is an upper bound on the encoded size of a valid retries value, without its pauses.
const retriesOverhead = 256

// PublishBytes is an upper bound for the size of a publish frame.
func PublishBytes(m *model.Message, headers []byte) int {
	overhead := messageOverhead
	if m.OwnRetries() {
		overhead += retriesOverhead
	}
	return overhead + m.SizeWithoutHeaders() + len(headers)
}

func bitIf(set bool, bit byte) byte {
	if set {
		return bit
	}
	return 0
}

func appendMessage(dst []byte, m *model.Message, headers []byte, publish bool) []byte {
	withRetries, withProperties := publish && m.OwnRetries(), publish && m.NeedsAMQP()
	timed := m.TTL|m.Timeout|m.Delay != 0 || !m.DeliverAt.IsZero() || !m.Timestamp.IsZero()
	flags := bitIf(m.Mandatory, isMandatory) | bitIf(m.Transient, isTransient) | bitIf(timed, hasTimes) | bitIf(withRetries, hasRetries)
	dst = append(dst, flags|bitIf(withProperties, hasProperties), m.Priority)
	for _, s := range [...]string{m.Exchange, m.RoutingKey, m.ID, m.GroupID} {
		dst = wire.AppendString(dst, s)
	}
	dst = wire.AppendBytes(dst, headers)
	if timed {
		for _, d := range [...]time.Duration{m.TTL, m.Timeout, m.Delay} {
			dst = wire.AppendVarint(dst, int64(d))
		}
		dst = codec.AppendTime(codec.AppendTime(dst, m.DeliverAt), m.Timestamp)
	}
	if withRetries {
		dst = wire.AppendBytes(dst, codec.Append(nil, retries{m.MaxRetries, m.Retry}))
	}
	if withProperties {
		dst = wire.AppendUvarint(wire.AppendBytes(dst, m.Properties), uint64(len(m.MoreKeys)))
		for _, key := range m.MoreKeys {
			dst = wire.AppendString(dst, key)
		}
	}
	return append(dst, m.Body...)
}

// decodeMessage fills m, whose strings and body then point into the frame.
func decodeMessage(r *wire.Reader, m *model.Message) {
	flags := r.Byte()
	if flags&^messageFlags != 0 {
		r.Fail()
	}
	m.Priority = r.Byte()
	m.Mandatory = flags&isMandatory != 0
	m.Transient = flags&isTransient != 0
	m.Exchange = text(r)
	m.RoutingKey = text(r)
	m.ID = text(r)
	m.GroupID = text(r)
	m.Headers = codec.DecodeHeaders(r)
	if flags&hasTimes != 0 {
		m.TTL = time.Duration(r.Varint())
		m.Timeout = time.Duration(r.Varint())
		m.Delay = time.Duration(r.Varint())
		m.DeliverAt = codec.DecodeTime(r)
		m.Timestamp = codec.DecodeTime(r)
	}
	if flags&hasRetries != 0 {
		own, err := codec.DecodeArguments[retries](r.Bytes())
		m.MaxRetries = own.MaxRetries
		m.Retry = own.Retry
		if err != nil {
			r.Fail()
		}
	}
	if flags&hasProperties != 0 {
		m.Properties = r.Bytes()
		keys := r.Count(1)
		if keys > model.MaxMoreKeys {
			r.Fail()
			return
		}
		for range keys {
			m.MoreKeys = append(m.MoreKeys, text(r))
		}
	}
	m.Body = r.Rest()
}

func text(r *wire.Reader) string {
	b := r.Bytes()
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// AppendPublish appends the body of a publish frame: request id, generated id, stamp, message.
func AppendPublish(dst []byte, request uint64, id model.MessageID, m *model.Message, headers []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUint64(wire.AppendUvarint(dst, request), id.Instance), id.Number)
	return appendMessage(id.Stamp.AppendTo(dst), m, headers, true)
}

// DecodePublish reads what follows the request id of a publish.
func DecodePublish(r *wire.Reader, m *model.Message) (id model.MessageID, stamp model.Stamp) {
	id.Instance = r.Uint64()
	id.Number = r.Uvarint()
	stamp = model.DecodeStamp(r)
	decodeMessage(r, m)
	return id, stamp
}

func appendTicket(dst []byte, t backend.Ticket) []byte {
	return wire.AppendBool(wire.AppendUvarint(wire.AppendUvarint(dst, t.Tag), uint64(uint32(t.Slot))), t.Overlay)
}

// The flags in the last byte of a ticket.
const (
	ticketOverlay = 1 << iota
	ticketCanWait // only in a delivery, and only for a client that has sent OpSetWindow
	ticketStaleAt // only in a delivery, and only for a client with FeatureStaleAt
)

func decodeTicket(r *wire.Reader) backend.Ticket {
	t, _ := decodeFlaggedTicket(r, ticketOverlay)
	return t
}

func decodeFlaggedTicket(r *wire.Reader, allowed byte) (_ backend.Ticket, flags byte) {
	tag, slot, flags := r.Uvarint(), r.Uvarint(), r.Byte()
	if slot > 1<<31-1 || flags&^allowed != 0 {
		r.Fail()
	}
	return backend.Ticket{Tag: tag, Slot: model.SlotID(slot), Overlay: flags&ticketOverlay != 0}, flags
}

// Content holds the rare parts of a delivery: a dead-letter history, a read error, and the message's own retries. They are encoded by field
// name, and so are its properties.
type Content struct {
	Deaths []model.Death
	Err    error

	MaxRetries int // AppendDelivery copies these three fields from the message, and DecodeContent back to it
	Retry      *model.Backoff
	Properties []byte
}

// AppendDelivery appends a delivery: ticket, StaleAt if it has one, deadline, recall, arrival, size, deliveries, failures, level and public
// tag; whether a Content follows; the message. In a frame the consumer comes first.
func AppendDelivery(dst []byte, d *backend.Delivery, tag uint64, c Content, m *model.Message, headers []byte) []byte {
	dst = appendTicket(dst, d.Ticket)
	if d.CanWait {
		dst[len(dst)-1] |= ticketCanWait
	}
	if d.StaleAt != 0 {
		dst[len(dst)-1] |= ticketStaleAt
		dst = wire.AppendUint64(dst, uint64(d.StaleAt))
	}
	for _, at := range [...]model.Instant{d.Deadline, d.Recall, d.Arrived} {
		dst = wire.AppendUint64(dst, uint64(at))
	}
	for _, n := range [...]uint32{d.Size, d.Deliveries, d.Failures} {
		dst = wire.AppendUvarint(dst, uint64(n))
	}
	rare := len(c.Deaths) > 0 || c.Err != nil || m.OwnRetries() || len(m.Properties) > 0
	dst = wire.AppendBool(wire.AppendUvarint(append(dst, d.Level), tag), rare)
	if rare {
		c.MaxRetries = m.MaxRetries
		c.Retry = m.Retry
		c.Properties = m.Properties
		dst = codec.Append(dst, c)
	}
	return appendMessage(dst, m, headers, false)
}

// DecodeDelivery reads a delivery up to its public tag. The rest is for DecodeContent.
func DecodeDelivery(r *wire.Reader, d *backend.Delivery) {
	ticket, flags := decodeFlaggedTicket(r, ticketOverlay|ticketCanWait|ticketStaleAt)
	d.Ticket = ticket
	d.CanWait = flags&ticketCanWait != 0
	if flags&ticketStaleAt != 0 {
		d.StaleAt = model.Instant(r.Uint64())
	}
	d.Deadline = model.Instant(r.Uint64())
	d.Recall = model.Instant(r.Uint64())
	d.Arrived = model.Instant(r.Uint64())
	d.Size = uint32(r.Uvarint())
	d.Deliveries = uint32(r.Uvarint())
	d.Failures = uint32(r.Uvarint())
	d.Level = r.Byte()
}

// DecodeContent reads the rest of a delivery.
func DecodeContent(b []byte, m *model.Message) (tag uint64, c Content, err error) {
	r := wire.NewReader(b)
	tag = r.Uvarint()
	if r.Bool() {
		rest := r // a copy, so that r does not escape to the heap for every message
		c, _ = codec.Read[Content](&rest)
		r = rest
		m.MaxRetries = c.MaxRetries
		m.Retry = c.Retry
		m.Properties = slices.Clip(c.Properties)
	}
	decodeMessage(&r, m)
	return tag, c, r.Err()
}

// Destination is where a publisher sends a message: an exchange, or a queue through the default exchange.
type Destination struct{ Exchange, Queue string }

// DestinationOf returns the destination of m.
func DestinationOf(m *model.Message) Destination {
	if m.Exchange != "" {
		return Destination{Exchange: m.Exchange}
	}
	return Destination{Queue: m.RoutingKey}
}
