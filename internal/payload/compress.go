package payload

import (
	"sync"

	"github.com/klauspost/compress/s2"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

const (
	LeastCompressed = 2 << 10 // a shorter body costs more to compress than to keep
	minSavingShare  = 8       // a compressed body must save at least 1/8
	maxPooledBytes  = 2 << 20 // a larger buffer is left to the garbage collector
)

var compressors = sync.Pool{New: func() any { return new(model.Compressed) }}

// Compress returns the compressed body, which must be released, or nil if the body is to be stored as it is.
func Compress(body []byte) *model.Compressed {
	if len(body) < LeastCompressed {
		return nil
	}
	maxLen := s2.MaxEncodedLen(len(body))
	c, _ := compressors.Get().(*model.Compressed) // The pool holds no other type.
	if cap(c.Memory) < maxLen {
		c.Memory = make([]byte, maxLen)
	}
	c.Block = s2.Encode(c.Memory[:cap(c.Memory)], body)
	c.Saved = len(body) - len(c.Block)
	if c.Saved < len(body)/minSavingShare {
		Release(c)
		return nil
	}
	return c
}

// Release returns the memory of c to the pool. c may be nil.
func Release(c *model.Compressed) {
	if c == nil {
		return
	}
	c.Block = nil
	if cap(c.Memory) > maxPooledBytes {
		c.Memory = nil
	}
	compressors.Put(c)
}

// ErrCompressed means that a stored body is corrupt.
var ErrCompressed = errtext.Errorf("%w: a compressed body does not match its message", wire.ErrMalformed)

// Expand restores the body of m as it was published. cmd ends with the body, and is extended if it has the capacity. The memory that is
// allocated is limited by the length that the message states, which was checked when its attributes were decoded.
func Expand(m *model.Envelope, cmd []byte) ([]byte, error) {
	if m.Saved == 0 {
		return cmd, nil
	}
	n := len(m.Body) + m.Saved
	if has, err := s2.DecodedLen(m.Body); err != nil || has != n {
		return nil, ErrCompressed
	}
	c, _ := compressors.Get().(*model.Compressed) // The pool holds no other type.
	defer Release(c)
	c.Memory = append(c.Memory[:0], m.Body...)
	head := len(cmd) - len(m.Body)
	if cap(cmd) < head+n {
		m.Body = make([]byte, n)
	} else {
		cmd = cmd[:head+n]
		m.Body = cmd[head:]
	}
	if _, err := s2.Decode(m.Body[:n:n], c.Memory); err != nil {
		return nil, ErrCompressed
	}
	return cmd, nil
}
