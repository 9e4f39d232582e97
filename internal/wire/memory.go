package wire

import (
	"strings"
	"unsafe"
)

// Unzeroed returns n bytes with arbitrary content, which the caller must write before reading them. n must be at least 1. Zeroing memory
// costs as much as copying data into it, and strings.Builder is the only way to allocate without it.
func Unzeroed(n int) []byte {
	var b strings.Builder
	b.Grow(n)
	b.WriteByte(0)
	return unsafe.Slice(unsafe.StringData(b.String()), n)
}
