package wire

import "io"

// streamWindow is the minimum that a Reader reads from a stream at a time.
const streamWindow = 64 << 10

// stream is the part of the input that a Reader has not read from its source yet.
type stream struct {
	from io.Reader
	left int // bytes
	err  error
}

// NewStreamReader returns a Reader over the next size bytes of from, which holds only a window of them in memory. It trusts size like the
// length of a slice: decoded lengths are checked against size, and memory is allocated accordingly. Slices of the input that its methods
// return stay valid. If from fails or ends early, [Reader.Err] and [Reader.Done] return that error instead of ErrMalformed.
func NewStreamReader(from io.Reader, size int) Reader {
	return Reader{stream: &stream{from: from, left: max(size, 0)}}
}

// fill makes sure that the next n bytes are in rest. If it cannot, it fails the Reader and returns false.
func (r *Reader) fill(n int) bool {
	if !r.tryFill(n) {
		r.Fail()
		return false
	}
	return true
}

// tryFill is like fill, but does not fail the Reader.
func (r *Reader) tryFill(n int) bool {
	s := r.stream
	have := len(r.rest)
	if n <= have {
		return true
	}
	if s == nil || s.left < n-have {
		return false
	}
	// The window is never reused, since the caller may still hold slices of it.
	window := make([]byte, min(max(n, streamWindow), have+s.left))
	copy(window, r.rest)
	if _, err := io.ReadFull(s.from, window[have:]); err != nil {
		s.err = err
		if err == io.EOF {
			s.err = io.ErrUnexpectedEOF
		}
		return false
	}
	s.left -= len(window) - have
	r.rest = window
	return true
}

// fillVarint reads on when rest ends inside a varint, and reports whether there was more input.
func (r *Reader) fillVarint() bool {
	return r.stream != nil && r.stream.left > 0 && r.tryFill(len(r.rest)+min(r.stream.left, 10))
}

// unread returns the number of input bytes that are not in rest yet.
func (r *Reader) unread() int {
	if r.stream == nil {
		return 0
	}
	return r.stream.left
}

// ReaderOf reads r as a stream if r reports its length, as a bytes.Reader does, and otherwise into memory.
func ReaderOf(r io.Reader) (Reader, error) {
	if sized, ok := r.(interface{ Len() int }); ok {
		return NewStreamReader(r, sized.Len()), nil
	}
	b, err := io.ReadAll(r)
	return NewReader(b), err
}
