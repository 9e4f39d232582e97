package link

import "github.com/boursemq/bourse/internal/wire"

// maxPieceBytes is the limit on the body of a piece.
const maxPieceBytes = 256 << 10

// assembly puts a frame together from its pieces. It outlasts a connection, and holds only pieces that have arrived whole. A piece has no
// field that names its frame, so a peer cannot have more than one frame in progress.
type assembly struct {
	frame []byte // the bytes so far, with the header
	total int
}

// read reads a piece whose body has n bytes, and whose header in has just parsed. It returns the frame if that is complete, or else nil.
// The frame gets its memory as its pieces arrive, so announcing a large one costs little.
func (a *assembly) read(in *Reader, n int) (frame []byte, err error) {
	if n > maxPieceBytes {
		return nil, Violation("a piece has %d bytes, the limit is %d", n, maxPieceBytes)
	}
	have := len(a.frame)
	if have == 0 {
		a.total, err = announcedBytes(in, n)
		if err != nil {
			return nil, err
		}
	}
	if n > a.total-have {
		return nil, Violation("a piece has %d bytes, but its frame lacks only %d", n, a.total-have)
	}
	if have+n > cap(a.frame) {
		room := max(have+n, maxBlockBytes, 8*min(have, a.total/8+1))
		a.frame = append(wire.Unzeroed(min(room, a.total))[:0], a.frame...)
	}
	if err := in.bodyInto(a.frame[have : have+n]); err != nil {
		return nil, err
	}
	a.frame = a.frame[:have+n]
	if len(a.frame) < a.total {
		return nil, nil
	}
	frame = a.frame[:a.total:a.total]
	a.frame = nil
	return frame, nil
}

// announcedBytes returns the size of the frame that begins in a piece of n bytes.
func announcedBytes(in *Reader, n int) (int, error) {
	if n < HeaderBytes {
		return 0, Violation("the first piece of a frame has no header")
	}
	if err := in.fill(2 * HeaderBytes); err != nil {
		return 0, err
	}
	header := in.block[HeaderBytes:]
	if kind := header[HeaderBytes-1]; kind == kindAck || kind == kindMark || kind == kindPiece {
		return 0, Violation("a frame of kind %d is sent in pieces", kind)
	}
	size, err := bodyLength(header, in.MaxFrame)
	return HeaderBytes + size, err
}
