package localengine

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
)

// checkpoint is the state of all replicas of a local engine. It is written while the replicas go on working. Its format:
//
//	version   1 byte
//	count     uvarint
//	replicas  for each: id, then the snapshot in length-prefixed chunks, and a length of 0
//
// A snapshot is written in chunks because its length is not known in advance. The log adds a checksum.
type checkpoint struct {
	replicas []savedReplica
	bytes    int64 // written
}

type savedReplica struct {
	id    uint64
	state io.WriterTo
}

const checkpointVersion = 1

// WriteTo may be called again, and then writes everything again.
func (c *checkpoint) WriteTo(w io.Writer) (int64, error) {
	p := chunkWriter{w: w}
	p.plain(wire.AppendUvarint([]byte{checkpointVersion}, uint64(len(c.replicas))))
	for _, s := range c.replicas {
		p.plain(wire.AppendUvarint(nil, s.id))
		if _, err := s.state.WriteTo(&p); err != nil && p.err == nil {
			p.err = err
		}
		p.plain([]byte{0})
	}
	c.bytes = p.n
	return p.n, p.err
}

// chunkWriter prefixes each write with its length.
type chunkWriter struct {
	w   io.Writer
	n   int64
	err error // the first; nothing is written after it
}

func (p *chunkWriter) plain(b []byte) {
	if p.err != nil {
		return
	}
	n, err := p.w.Write(b)
	p.n += int64(n)
	p.err = err
}

func (p *chunkWriter) Write(b []byte) (int, error) {
	if len(b) > 0 {
		p.plain(wire.AppendUvarint(nil, uint64(len(b))))
		p.plain(b)
	}
	if p.err != nil {
		return 0, p.err
	}
	return len(b), nil
}

// ScanCheckpoint calls fn for each snapshot in a checkpoint. fn need not read all of it. An error of fn ends the scan.
func ScanCheckpoint(from io.Reader, fn func(replica uint64, state io.Reader) error) error {
	r := bufio.NewReaderSize(from, machine.PieceBytes)
	malformed := errors.Join(engine.ErrStorage, errtext.Errorf("checkpoint: %w", wire.ErrMalformed))
	bad := func(err error) error {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return malformed
		}
		return err
	}
	version, err := r.ReadByte()
	switch {
	case err != nil:
		return bad(err)
	case version != checkpointVersion:
		return errtext.Errorf("%w: checkpoint of version %d, this binary reads %d", engine.ErrForeignDir, version, checkpointVersion)
	}
	count, err := binary.ReadUvarint(r)
	if err != nil {
		return bad(err)
	}
	seen := make(map[uint64]bool)
	for range count {
		id, err := binary.ReadUvarint(r)
		if err != nil {
			return bad(err)
		}
		if seen[id] {
			return malformed
		}
		seen[id] = true
		state := &chunkReader{r: r}
		if err := fn(id, state); err != nil {
			return bad(err)
		}
		if _, err := io.Copy(io.Discard, state); err != nil {
			return bad(err)
		}
	}
	_, err = r.ReadByte()
	switch {
	case err == nil:
		return malformed
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// chunkReader reads what a chunkWriter wrote, up to the length of 0.
type chunkReader struct {
	r    *bufio.Reader
	left uint64 // unread bytes of the piece
	over bool
}

// Read returns io.ErrUnexpectedEOF if the input ends before the length of 0.
func (c *chunkReader) Read(b []byte) (int, error) {
	for c.left == 0 && !c.over {
		n, err := binary.ReadUvarint(c.r)
		if err != nil {
			return 0, unexpectedEOF(err)
		}
		c.left = n
		c.over = n == 0
	}
	if c.over {
		return 0, io.EOF
	}
	n, err := c.r.Read(b[:min(uint64(len(b)), c.left)])
	c.left -= uint64(n)
	return n, unexpectedEOF(err)
}

// unexpectedEOF converts io.EOF to io.ErrUnexpectedEOF, where the input must not end.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// CheckpointOf returns a checkpoint with the state of one replica.
func CheckpointOf(id uint64, state io.WriterTo) io.WriterTo {
	return &checkpoint{replicas: []savedReplica{{id, state}}}
}
