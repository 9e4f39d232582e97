package transport

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// A connection between two nodes carries frames from the node that has dialed. Except in a tunnel or a relay, only answers and
// keep-alives go the other way. The format is Dragonboat's:
//
//	0   2  0xAE7D
//	2   2  kind
//	4   8  length of the body
//	12  4  CRC-32 of the bytes 2 to 19, with these four as zeros
//	16  4  CRC-32 of the body; 0 with TLS
//	20     body
//
// Numbers are big endian. The last chunk of a snapshot is followed by a close frame, which the receiver echoes.
const (
	frameMark        = 0xAE7D
	FrameHeaderBytes = 20

	frameMessages = 100 // a pb.MessageBatch
	frameChunk    = 200 // a pb.Chunk of a snapshot
	frameReplace  = 300 // a request of Replace, or its answer; Dragonboat has none
	frameElided   = 400 // a pb.MessageBatch with elided entries, see elide.go; Dragonboat has none
	frameHello    = 500 // a ping, or the answer to a hello; see handshake.go
	frameWorking  = 501 // empty: a keep-alive while an answer is being prepared, and see keepalive.go
	framePing     = 502 // empty: a ping without a hello, or its answer; only in a placed cluster
	frameOffer    = 600 // announces a snapshot whose blocks come first; see package transfer
	frameBlocks   = 601 // some of these blocks
	frameCall     = 700 // a call or its reply; see call.go
	frameTunnel   = 800 // messages between a proxy and a host; see tunnel.go
	frameRelay    = 900 // asks for a relay to the member with an id, or answers that; see relay.go
	frameRelayed  = 901 // says that the rest of the connection comes from the member with an id

	maxFrameBytes = 128 << 20 // bytes of a body; Dragonboat sends up to 64 MiB of entries at once
	PieceBytes    = 1 << 20   // bytes that are read or written at once
	MaxKeptBuffer = 4 << 20   // a larger buffer is not kept for the next frame
)

var (
	closeFrame = []byte{0, 0}

	errCloseFrame = errors.New("the sender is done")
	ErrBadFrame   = errors.New("a frame is corrupt")
)

// frames encodes or reads the frames of one connection. A result is valid until the next call.
type frames struct {
	checksummed bool   // bodies have a checksum
	maxBody     uint64 // the longest body that read accepts; 0 means maxFrameBytes
	head        [FrameHeaderBytes]byte
	buffer      []byte
}

func (f *frames) keep(b []byte) []byte {
	if cap(b) <= MaxKeptBuffer {
		f.buffer = b[:0]
	}
	return b
}

// encode returns the frame for m, whose encoding has at most maxBytes.
func (f *frames) encode(kind uint16, m pb.Marshaler, maxBytes int) []byte {
	b := slices.Grow(f.buffer, FrameHeaderBytes+maxBytes)[:FrameHeaderBytes+maxBytes]
	body := pb.MustMarshalTo(m, b[FrameHeaderBytes:])
	return f.putHeader(kind, b[:FrameHeaderBytes+len(body)])
}

func (f *frames) encodeBytes(kind uint16, first, second []byte) []byte {
	return f.putHeader(kind, slices.Concat(make([]byte, FrameHeaderBytes), first, second))
}

// putHeader fills in the header of b.
func (f *frames) putHeader(kind uint16, b []byte) []byte {
	body := b[FrameHeaderBytes:]
	clear(b[:FrameHeaderBytes])
	binary.BigEndian.PutUint16(b, frameMark)
	binary.BigEndian.PutUint16(b[2:], kind)
	binary.BigEndian.PutUint64(b[4:], uint64(len(body)))
	if f.checksummed {
		binary.BigEndian.PutUint32(b[16:], crc32.ChecksumIEEE(body))
	}
	binary.BigEndian.PutUint32(b[12:], crc32.ChecksumIEEE(b[2:FrameHeaderBytes]))
	return f.keep(b)
}

// read returns the next frame. Memory grows with the bytes that come, not with the length that a header claims.
func (f *frames) read(r io.Reader) (kind uint16, body []byte, err error) {
	h := f.head[:]
	if _, err := io.ReadFull(r, h[:2]); err != nil {
		return 0, nil, err
	}
	if bytes.Equal(h[:2], closeFrame) {
		return 0, nil, errCloseFrame
	}
	if _, err := io.ReadFull(r, h[2:]); err != nil {
		return 0, nil, err
	}
	sum := binary.BigEndian.Uint32(h[12:])
	clear(h[12:16])
	size := binary.BigEndian.Uint64(h[4:])
	if binary.BigEndian.Uint16(h) != frameMark || sum != crc32.ChecksumIEEE(h[2:]) || size > cmp.Or(f.maxBody, maxFrameBytes) {
		return 0, nil, ErrBadFrame
	}
	body = f.buffer
	for left := size; left > 0; {
		at := len(body)
		n := int(min(left, uint64(max(at, PieceBytes))))
		body = slices.Grow(body, n)[:at+n]
		if _, err := io.ReadFull(r, body[at:]); err != nil {
			return 0, nil, err
		}
		left -= uint64(n)
	}
	if f.checksummed && binary.BigEndian.Uint32(h[16:]) != crc32.ChecksumIEEE(body) {
		return 0, nil, ErrBadFrame
	}
	return binary.BigEndian.Uint16(h[2:]), f.keep(body), nil
}

func write(conn net.Conn, b []byte) error { return writeWithin(conn, b, netTimeout) }

// writeWithin writes b in pieces of PieceBytes, each with limit as its timeout.
func writeWithin(conn net.Conn, b []byte, limit time.Duration) error {
	if watched, ok := conn.(*watchedConn); ok {
		watched.turn <- struct{}{}
		defer func() { <-watched.turn }()
	}
	for piece := range slices.Chunk(b, PieceBytes) {
		if err := conn.SetWriteDeadline(time.Now().Add(limit)); err != nil {
			return err
		}
		if _, err := conn.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// writeUnbuffered sends a frame whose first FrameHeaderBytes bytes are room for its header. It keeps no reference to the frame.
func writeUnbuffered(conn net.Conn, checksummed bool, kind uint16, frame []byte, limit time.Duration) error {
	out := frames{checksummed: checksummed}
	return writeWithin(conn, out.putHeader(kind, frame), limit)
}
