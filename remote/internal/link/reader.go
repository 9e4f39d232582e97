package link

import (
	"encoding/binary"
	"io"

	"github.com/boursemq/bourse/internal/wire"
)

// maxBlockBytes is the size of the blocks into which a busy Reader reads. Frames point into a block, so keeping one body keeps the whole
// block in memory.
const maxBlockBytes = 64 << 10

// Reader parses frames. It reads ahead, and never reuses memory, so messages can point into their frames.
type Reader struct {
	From     io.Reader
	MaxFrame int // the limit on a frame's body, checked before memory is allocated

	block []byte // bytes read but not yet returned; its spare capacity takes the next read
	size  int    // of the last block
}

// header returns the kind of the next frame and the size of its body. The frame stays unread until body or bodyInto is called.
func (r *Reader) header() (kind byte, n int, err error) {
	if err := r.fill(HeaderBytes); err != nil {
		return 0, 0, err
	}
	n, err = bodyLength(r.block, r.MaxFrame)
	return r.block[HeaderBytes-1], n, err
}

func (r *Reader) body(n int) ([]byte, error) {
	end := HeaderBytes + n
	if err := r.fill(end); err != nil {
		return nil, err
	}
	body := r.block[HeaderBytes:end:end]
	r.block = r.block[end:]
	return body, nil
}

// bodyInto reads a body of the size of dst. Only what has been read ahead is copied.
func (r *Reader) bodyInto(dst []byte) error {
	n := copy(dst, r.block[HeaderBytes:])
	r.block = r.block[HeaderBytes+n:]
	_, err := io.ReadFull(r.From, dst[n:])
	return err
}

func bodyLength(header []byte, limit int) (int, error) {
	n := binary.LittleEndian.Uint32(header)
	if uint64(n) > uint64(limit) {
		return 0, Violation("a frame has %d bytes, the limit is %d", n, limit)
	}
	return int(n), nil
}

// fill reads until the block has n bytes. A large frame gets its memory as its bytes arrive, so a header alone costs little.
func (r *Reader) fill(n int) error {
	for len(r.block) < n {
		if have := len(r.block); cap(r.block) < n && (n <= maxBlockBytes || have == cap(r.block)) {
			r.size = min(max(2*r.size, idleBytes), maxBlockBytes)
			room := max(r.size, min(n, max(8*have, maxBlockBytes)))
			r.block = append(wire.Unzeroed(room)[:0], r.block...)
		}
		got, err := r.From.Read(r.block[len(r.block):cap(r.block)])
		r.block = r.block[:len(r.block)+got]
		if got == 0 && err != nil {
			return err
		}
	}
	return nil
}

// Shrink frees a large block if it is empty.
func (r *Reader) Shrink() {
	if len(r.block) == 0 && r.size > idleBytes {
		r.block = nil
		r.size = 0
	}
}

// ReadOne reads exactly one frame, for a handshake.
func ReadOne(from io.Reader, limit int) (kind byte, body []byte, err error) {
	var header [HeaderBytes]byte
	if _, err := io.ReadFull(from, header[:]); err != nil {
		return 0, nil, err
	}
	n, err := bodyLength(header[:], limit)
	if err != nil {
		return 0, nil, err
	}
	body = make([]byte, n)
	_, err = io.ReadFull(from, body)
	return header[HeaderBytes-1], body, err
}
