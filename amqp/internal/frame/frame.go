// Package frame encodes and decodes AMQP 0-9-1: frames, methods, content headers and field tables, with RabbitMQ's field types.
//
// It does no I/O. Decoding works in place: a Table, a Value and the fields of Properties point into the input. The only allocations are the
// strings of a Method, and none is sized by a length that the peer has merely claimed.
//
// A frame is, in big-endian order:
//
//	type (1) | channel (2) | payload size (4) | payload | End (1)
package frame

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpprop"
)

// Protocol is what a client sends first, and what a server answers to any other greeting.
const Protocol = "AMQP\x00\x00\x09\x01"

// OldProtocol is the greeting of AMQP 0-9, whose clients can talk to a server of 0-9-1.
const OldProtocol = "AMQP\x01\x01\x00\x09"

// Type is the type of a frame.
type Type uint8

// The types of frames.
const (
	TypeMethod    Type = 1
	TypeHeader    Type = 2 // a content header
	TypeBody      Type = 3
	TypeHeartbeat Type = 8
)

// The layout of a frame.
const (
	HeadBytes = 7             // before the payload
	Overhead  = HeadBytes + 1 // counts against frame-max, together with the payload
	End       = 0xCE          // after the payload
	MinMax    = 4096          // the lowest frame-max that a peer may ask for
)

// ErrMalformed matches every error of decoding.
var ErrMalformed = errors.New("malformed frame")

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}

// Head is the part of a frame before its payload.
type Head struct {
	Type    Type
	Channel uint16
	Size    int // of the payload
}

// ParseHead decodes the first HeadBytes of b. It refuses a payload of more than frameMax bytes, so the caller may allocate Size bytes.
// The Overhead should count too, but some clients forget it, and RabbitMQ allows that.
func ParseHead(b []byte, frameMax int) (Head, error) {
	if len(b) < HeadBytes {
		return Head{}, malformed("%d bytes are too few", len(b))
	}
	t, channel, size := Type(b[0]), binary.BigEndian.Uint16(b[1:]), int64(binary.BigEndian.Uint32(b[3:]))
	switch {
	case t != TypeMethod && t != TypeHeader && t != TypeBody && t != TypeHeartbeat:
		return Head{}, malformed("unknown type %d", t)
	case size > int64(frameMax):
		return Head{}, malformed("size %d is larger than frame_max %d", size, frameMax)
	case t == TypeHeartbeat && size != 0:
		return Head{}, malformed("heartbeat with %d bytes", size)
	}
	return Head{Type: t, Channel: channel, Size: int(size)}, nil
}

// Payload returns the payload in rest, which holds the Size+1 bytes that follow the head.
func (h Head) Payload(rest []byte) ([]byte, error) {
	if len(rest) != h.Size+1 || rest[h.Size] != End {
		return nil, malformed("no end marker")
	}
	return rest[:h.Size:h.Size], nil
}

// AppendHead appends the head of a frame. The caller adds size bytes and End.
func AppendHead(dst []byte, t Type, channel uint16, size int) []byte {
	return append(dst, byte(t), byte(channel>>8), byte(channel), byte(size>>24), byte(size>>16), byte(size>>8), byte(size))
}

// Append appends a whole frame.
func Append(dst []byte, t Type, channel uint16, payload []byte) []byte {
	return append(append(AppendHead(dst, t, channel, len(payload)), payload...), End)
}

// cursor reads from a payload. After a read past the end, short is set and all reads return zero.
type cursor struct {
	rest  []byte
	short bool
}

func (c *cursor) take(n uint64) []byte {
	if n > uint64(len(c.rest)) {
		c.rest = nil
		c.short = true
		return nil
	}
	b := c.rest[:n:n]
	c.rest = c.rest[n:]
	return b
}

// number reads an unsigned integer of that many bytes.
func (c *cursor) number(bytes uint64) uint64 { return amqpprop.Number(c.take(bytes)) }

// sized reads a length prefix of lengthBytes, and then that many bytes.
func (c *cursor) sized(lengthBytes uint64) []byte { return c.take(c.number(lengthBytes)) }

// exact reports whether the reads have consumed the whole payload and no more.
func (c *cursor) exact() bool { return !c.short && len(c.rest) == 0 }

func appendNumber(dst []byte, n uint64, bytes int) []byte {
	for i := bytes - 1; i >= 0; i-- {
		dst = append(dst, byte(n>>(8*i)))
	}
	return dst
}

// MaxShort is the length limit of a short string. The encoders cut a longer one.
const MaxShort = 255

func appendShort[T string | []byte](dst []byte, s T) []byte {
	s = s[:min(len(s), MaxShort)]
	return append(append(dst, byte(len(s))), s...)
}

func appendLong[T string | []byte](dst []byte, s T) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(s))), s...)
}
