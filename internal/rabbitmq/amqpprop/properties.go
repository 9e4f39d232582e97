// Package amqpprop reads the AMQP properties in Message.Properties, for routing and for servers that check them. Package amqp has the
// format, and tests this package against its own decoder. Any other content has no properties.
package amqpprop

import "encoding/binary"

// Property is the position of a property on the wire.
type Property int

// The properties that are read outside package amqp.
const (
	Headers       Property = 2
	priority      Property = 4
	CorrelationID Property = 5
	MessageID     Property = 8
	Timestamp     Property = 9
	UserID        Property = 11
)

// The markers for values of variable length.
const (
	shortString = -1 // preceded by a length of one byte
	longString  = -4 // preceded by a length of four bytes
)

// sizes has the size of each property, in wire order.
var sizes = [...]int{
	shortString, shortString, longString, 1, 1, shortString, shortString, shortString, shortString, 8, shortString, shortString,
	shortString, shortString,
}

// The first byte of stored properties.
const (
	fromClient = 1
	fromGo     = 2
)

// FromClient reports whether an AMQP client has published the message with these properties.
func FromClient(stored []byte) bool { return len(stored) >= 3 && stored[0] == fromClient }

// HasPriority reports whether an AMQP client has set the property priority. It reads only the flags.
func HasPriority(stored []byte) bool {
	return FromClient(stored) && binary.BigEndian.Uint16(stored[1:])&(0x8000>>priority) != 0
}

// Get returns one property. It does not validate the headers, so it may find one in properties that no consumer gets.
func Get(stored []byte, p Property) (value []byte, found bool) {
	if len(stored) < 3 || stored[0] != fromClient && stored[0] != fromGo {
		return nil, false
	}
	flags := binary.BigEndian.Uint16(stored[1:])
	rest := stored[3:]
	for i, size := range sizes {
		if flags&(0x8000>>i) == 0 {
			continue
		}
		next, after, ok := cut(rest, size)
		if !ok {
			return nil, false
		}
		if Property(i) == p {
			value = next
			found = true
		}
		rest = after
	}
	if len(rest) > 0 { // Trailing bytes mean that these are not AMQP properties.
		return nil, false
	}
	return value, found
}

// cut splits a value off b.
func cut(b []byte, size int) (value, rest []byte, ok bool) {
	var n uint64
	switch {
	case size >= 0:
		n = uint64(size)
	case len(b) < -size:
		return nil, nil, false
	default:
		n = Number(b[:-size])
		b = b[-size:]
	}
	if n > uint64(len(b)) {
		return nil, nil, false
	}
	return b[:n], b[n:], true
}

// Number decodes an unsigned number of up to eight bytes.
func Number(b []byte) (n uint64) {
	for _, digit := range b {
		n = n<<8 | uint64(digit)
	}
	return n
}

// User returns the user-id that an AMQP consumer would get with these Message.Properties. Consumers trust it to name the publisher, so each
// server through which a message can arrive has to check it. User does not validate the headers, so it may find a user-id in properties
// that no consumer gets. Package amqp tests it against its own decoder.
func User(properties []byte) (user string, found bool) {
	value, found := Get(properties, UserID)
	return string(value), found
}
