package randid

import (
	"crypto/rand"
	"encoding/binary"
)

// New returns a random number whose highest bit is set. It is therefore never 0, and is valid as the number of a stream.
func New() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return binary.LittleEndian.Uint64(b[:]) | 1<<63
}
