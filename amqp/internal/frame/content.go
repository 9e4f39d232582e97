package frame

import (
	"encoding/binary"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// The payload of a content header is:
//
//	class, always 60 (2) | weight, always 0 (2) | body size (8) | properties
//
// The properties are 16 flags, and then a value for each flag that is set, from the highest bit down.
const (
	basicClass  = 60
	headerBytes = 12
)

// ParseHeader splits the payload of a content header. It does not look into the properties.
func ParseHeader(payload []byte) (bodySize uint64, properties []byte, err error) {
	c := cursor{rest: payload}
	class, weight, bodySize := c.number(2), c.number(2), c.number(8)
	switch {
	case c.short || weight != 0:
		return 0, nil, malformed("not a content header")
	case class != basicClass:
		return 0, nil, ErrWrongClass
	}
	return bodySize, c.rest, nil
}

// ErrWrongClass is the error of ParseHeader for a class other than basic.
var ErrWrongClass = malformed("the content header is not of class basic")

// AppendHeader appends a content header frame.
func AppendHeader(dst []byte, channel uint16, bodySize uint64, properties []byte) []byte {
	dst = append(AppendHead(dst, TypeHeader, channel, headerBytes+len(properties)), 0, basicClass, 0, 0)
	return append(append(binary.BigEndian.AppendUint64(dst, bodySize), properties...), End)
}

// HeaderFrameBytes returns the size of the frame that AppendHeader appends.
func HeaderFrameBytes(properties []byte) int { return Overhead + headerBytes + len(properties) }

// Property is a property of class basic.
type Property uint8

// The properties, in their order on the wire. Those without a comment are short strings.
const (
	ContentType Property = iota
	ContentEncoding
	Headers      // a Table
	DeliveryMode // one byte
	Priority     // one byte
	CorrelationID
	ReplyTo
	Expiration
	MessageID
	Timestamp // eight bytes
	MessageType
	UserID
	AppID
	ClusterID
	propertyCount
)

func (p Property) flag() uint64 { return 0x8000 >> p }

// fixedBytes is the size of each property that has no length on the wire.
var fixedBytes = [propertyCount]uint64{DeliveryMode: 1, Priority: 1, Timestamp: 8}

// Properties holds the bytes of each Property, without a length. Nil means absent, which differs from empty.
type Properties [propertyCount][]byte

// ClearUnusedFlags clears the two flags in encoded properties that stand for no property. RabbitMQ ignores them, and Parse does not.
func ClearUnusedFlags(encoded []byte) {
	if len(encoded) >= 2 {
		encoded[1] &^= byte(propertyCount.flag()<<1 - 1)
	}
}

// Parse sets p to the encoded properties in b, and validates the headers.
func (p *Properties) Parse(b []byte) error {
	c := cursor{rest: b}
	flags := c.number(2)
	if flags&(propertyCount.flag()<<1-1) != 0 {
		return malformed("unknown property flags %#04x", flags)
	}
	for i := range propertyCount {
		switch {
		case flags&i.flag() == 0:
			p[i] = nil
		case i == Headers:
			p[i] = c.sized(4)
		case fixedBytes[i] != 0:
			p[i] = c.take(fixedBytes[i])
		default:
			p[i] = c.sized(1)
		}
	}
	if !c.exact() {
		return malformed("the properties do not match their flags")
	}
	return Table(p[Headers]).Validate()
}

// Append appends the encoding of p. For properties from Parse that is the input, byte for byte.
func (p *Properties) Append(dst []byte) []byte {
	start, flags := len(dst), uint64(0)
	dst = append(dst, 0, 0)
	for i := range propertyCount {
		switch {
		case p[i] == nil:
			continue
		case i == Headers:
			dst = appendLong(dst, p[i])
		case fixedBytes[i] != 0:
			dst = appendNumber(dst, p.Number(i), int(fixedBytes[i]))
		default:
			dst = appendShort(dst, p[i])
		}
		flags |= i.flag()
	}
	binary.BigEndian.PutUint16(dst[start:], uint16(flags))
	return dst
}

// Number returns DeliveryMode, Priority or Timestamp, or 0 if it is absent.
func (p *Properties) Number(i Property) uint64 { return amqpprop.Number(p[i]) }

// SetNumber sets DeliveryMode, Priority or Timestamp.
func (p *Properties) SetNumber(i Property, n uint64) { p[i] = appendNumber(nil, n, int(fixedBytes[i])) }
