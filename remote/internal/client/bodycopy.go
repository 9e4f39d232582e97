package client

import (
	"bytes"
	"math/bits"
	"sync"
	"unsafe"
)

// bodyCopies[i] holds free buffers of 1<<i bytes, up to 1 MiB. Each is a pointer to its first byte, since a pool would allocate for a
// slice.
var bodyCopies [21]sync.Pool

// poolFor returns the pool for a body of that length, and the size of its buffers. It returns nil for a body that is empty or too large.
func poolFor(bodyBytes int) (pool *sync.Pool, size int) {
	class := bits.Len(uint(bodyBytes - 1))
	if class >= len(bodyCopies) {
		return nil, 0
	}
	return &bodyCopies[class], 1 << class
}

// copyBody returns a copy of body, usually without an allocation.
func copyBody(body []byte) []byte {
	pool, size := poolFor(len(body))
	if pool == nil {
		return bytes.Clone(body)
	}
	if first, ok := pool.Get().(*byte); ok {
		return append(unsafe.Slice(first, size)[:0], body...)
	}
	return append(make([]byte, 0, size), body...)
}

// releaseBody frees an unchanged result of copyBody, which must not be used afterwards.
func releaseBody(body []byte) {
	if pool, _ := poolFor(len(body)); pool != nil {
		pool.Put(unsafe.SliceData(body))
	}
}
