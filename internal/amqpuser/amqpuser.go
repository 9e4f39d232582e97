// Package amqpuser finds the AMQP property user-id in Message.Properties. AMQP consumers trust it to name the publisher, so each server
// through which a message can arrive has to check it. Package amqp has the format, and tests this package against its own decoder.
package amqpuser

import "encoding/binary"

// The markers in sizes for properties of variable length.
const (
	shortString = -1 // preceded by a length of one byte
	table       = -4 // preceded by a length of four bytes
)

// sizes has the size of each property, in wire order.
var sizes = [...]int{
	shortString, shortString, table, 1, 1, shortString, shortString, shortString, shortString, 8, shortString, shortString, shortString,
	shortString,
}

const userID = 11 // the index in sizes

// Of returns the user-id that an AMQP consumer would get with these Message.Properties. It does not validate the headers, so it may find
// one in properties that no consumer gets.
func Of(properties []byte) (user string, found bool) {
	if len(properties) < 3 || properties[0] != 1 && properties[0] != 2 {
		return "", false
	}
	flags := binary.BigEndian.Uint16(properties[1:])
	rest := properties[3:]
	for i, size := range sizes {
		if flags&(0x8000>>i) == 0 {
			continue
		}
		value, after, ok := cut(rest, size)
		if !ok {
			return "", false
		}
		if i == userID {
			user = string(value)
			found = true
		}
		rest = after
	}
	if len(rest) > 0 { // Trailing bytes mean that these are not AMQP properties.
		return "", false
	}
	return user, found
}

// cut splits the value of a property off b.
func cut(b []byte, size int) (value, rest []byte, ok bool) {
	var n uint64
	switch {
	case size > 0:
		n = uint64(size)
	case len(b) < -size:
		return nil, nil, false
	default:
		for _, digit := range b[:-size] {
			n = n<<8 | uint64(digit)
		}
		b = b[-size:]
	}
	if n > uint64(len(b)) {
		return nil, nil, false
	}
	return b[:n], b[n:], true
}
