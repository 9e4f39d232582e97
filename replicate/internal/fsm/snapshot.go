package fsm

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// The format of a snapshot:
//
//	0   8  magic, which ends with the version
//	8   8  epoch
//	16  8  sequence
//	24  8  commands applied
//	32  8  number of kept commands
//	40  4  CRC32C of all before it
//	44     not in version 1: the streams, fixedStreams times NodeID, 8; number, 8; sequence, 8; then 4 CRC32C of them
//	       in versions 4 and 5 instead: length, 4; CRC32C, 4; an extendedState as JSON
//	       each kept command: ref, 8; length, 4; CRC32C of ref, length and bytes, 4; bytes
//	       the machine's snapshot in chunks: length, 4; CRC32C of number, 8, and bytes, 4; bytes
//	       a chunk of length 0
//
// Machine.Restore gets only bytes with a valid checksum, and io.EOF only if the final empty chunk exists. Version 1 is written as long as
// no stream has begun. Version 3 contains no kept commands: they are in the log of the node, or in a file that came with the snapshot
// (see package bodystore). Versions 4 and 5 correspond to 2 and 3, for a cluster whose members change.
const (
	snapshotMagic              = "BOURSR\x00\x01"
	snapshotMagicStreams       = "BOURSR\x00\x02" // with streams
	snapshotMagicByRef         = "BOURSR\x00\x03"
	snapshotMagicExtended      = "BOURSR\x00\x04"
	snapshotMagicExtendedByRef = "BOURSR\x00\x05"
	snapshotHeader             = 44
	snapshotStreams            = fixedStreams*24 + 4
	chunkBytes                 = 256 << 10
)

func writeSnapshot(to io.Writer, m snapshotState, stop <-chan struct{}) error {
	w := bufio.NewWriterSize(to, chunkBytes)
	magic := snapshotMagic
	extended := m.position.members != nil || m.position.layout != nil || m.position.streams[fixedStreams].node != 0
	switch {
	case extended && m.Refer != nil:
		magic = snapshotMagicExtendedByRef
	case extended:
		magic = snapshotMagicExtended
	case m.Refer != nil:
		magic = snapshotMagicByRef
	case m.position.streams != (streams{}):
		magic = snapshotMagicStreams
	}
	b := append(make([]byte, 0, max(snapshotHeader, snapshotStreams)), magic...)
	for _, v := range [...]uint64{m.position.epoch, m.position.seq, m.position.commands, uint64(len(m.Kept))} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	if _, err := w.Write(b); err != nil {
		return err
	}
	b = b[:0]
	if extended {
		b = m.position.appendExtended(b)
	} else if magic != snapshotMagic {
		b = m.position.streams.appendTo(b)
	}
	if _, err := w.Write(b); err != nil {
		return err
	}
	for _, k := range m.Kept {
		if chans.IsClosed(stop) {
			return sm.ErrSnapshotStopped
		}
		b = binary.LittleEndian.AppendUint64(b[:0], uint64(k.Ref))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(k.Data)))
		b = binary.LittleEndian.AppendUint32(b, crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, k.Data))
		if _, err := w.Write(b); err != nil {
			return err
		}
		if _, err := w.Write(k.Data); err != nil {
			return err
		}
	}
	c := &chunkWriter{to: w, stop: stop}
	if _, err := m.Machine.WriteTo(c); err != nil {
		return err
	}
	if err := c.end(); err != nil {
		return err
	}
	return w.Flush()
}

func (s *streams) appendTo(b []byte) []byte {
	from := len(b)
	for _, at := range s[:fixedStreams] {
		b = binary.LittleEndian.AppendUint64(b, at.node)
		b = binary.LittleEndian.AppendUint64(b, at.ID)
		b = binary.LittleEndian.AppendUint64(b, at.Seq)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[from:], castagnoli))
}

// decode reads what appendTo wrote. It returns false if the checksum is wrong.
func (s *streams) decode(b []byte) bool {
	end := len(b) - 4
	for i := range fixedStreams {
		at := b[24*i:]
		s[i] = Stream{binary.LittleEndian.Uint64(at), binary.LittleEndian.Uint64(at[8:]), binary.LittleEndian.Uint64(at[16:])}
	}
	return binary.LittleEndian.Uint32(b[end:]) == crc32.Checksum(b[:end], castagnoli)
}

// extendedState is the part of a position for which the versions before 4 have no room.
type extendedState struct {
	Streams [][3]uint64
	Members *memberState   `json:",omitempty"`
	Layout  *layout.Layout `json:",omitempty"`
}

const maxExtendedBytes = 16 << 20

func (p *position) appendExtended(b []byte) []byte {
	w := extendedState{Members: p.members, Layout: p.layout}
	for _, at := range p.streams {
		if at.node != 0 {
			w.Streams = append(w.Streams, [3]uint64{at.node, at.ID, at.Seq})
		}
	}
	text, _ := json.Marshal(w) // it has only strings and numbers
	b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, uint32(len(text))), crc32.Checksum(text, castagnoli))
	return append(b, text...)
}

func (p *position) readExtended(r io.Reader) error {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(r, int64(min(binary.LittleEndian.Uint32(head[:]), maxExtendedBytes))))
	if err != nil {
		return err
	}
	var w extendedState
	if crc32.Checksum(text, castagnoli) != binary.LittleEndian.Uint32(head[4:]) || json.Unmarshal(text, &w) != nil ||
		len(w.Streams) > maxStreams || w.Members != nil && (w.Members.Table == nil || !w.Members.Table.Valid()) {
		return errors.New("wrong checksum")
	}
	for i, at := range w.Streams {
		p.streams[i] = Stream{at[0], at[1], at[2]}
	}
	p.members = w.Members
	p.layout = w.Layout
	return nil
}

// chunkSum returns the checksum of chunk number n. It covers the number, so swapped chunks are noticed.
func chunkSum(n uint64, b []byte) uint32 {
	var num [8]byte
	binary.LittleEndian.PutUint64(num[:], n)
	return crc32.Update(crc32.Checksum(num[:], castagnoli), castagnoli, b)
}

type chunkWriter struct {
	to   io.Writer
	stop <-chan struct{}
	n    uint64
	buf  []byte
}

func (c *chunkWriter) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		part := p[:min(len(p), chunkBytes-len(c.buf))]
		c.buf = append(c.buf, part...)
		p = p[len(part):]
		if len(c.buf) == chunkBytes {
			if chans.IsClosed(c.stop) {
				return n - len(p), sm.ErrSnapshotStopped
			}
			if err := c.flush(); err != nil {
				return n - len(p), err
			}
		}
	}
	return n, nil
}

// flush writes a chunk. If the buffer is empty that is the end of the snapshot.
func (c *chunkWriter) flush() error {
	var b [8]byte
	binary.LittleEndian.PutUint32(b[:], uint32(len(c.buf)))
	binary.LittleEndian.PutUint32(b[4:], chunkSum(c.n, c.buf))
	if _, err := c.to.Write(b[:]); err != nil {
		return err
	}
	if _, err := c.to.Write(c.buf); err != nil {
		return err
	}
	c.n++
	c.buf = c.buf[:0]
	return nil
}

func (c *chunkWriter) end() error {
	if len(c.buf) > 0 {
		if err := c.flush(); err != nil {
			return err
		}
	}
	return c.flush()
}

// readSnapshot restores m and the commands that it keeps, and returns the position.
func readSnapshot(from io.Reader, files []sm.SnapshotFile, m logapi.Machine, into bodystore.Store, stop <-chan struct{}) (position, error) {
	r := bufio.NewReaderSize(from, chunkBytes)
	fail := func(format string, args ...any) (position, error) {
		return position{}, bodystore.BadSnapshot(format, args...)
	}
	var b [snapshotHeader]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return fail("header: %v", err)
	}
	magic := string(b[:8])
	extended := magic == snapshotMagicExtended || magic == snapshotMagicExtendedByRef
	if magic != snapshotMagic && magic != snapshotMagicStreams && magic != snapshotMagicByRef && !extended {
		return fail("it starts with %q", b[:8])
	}
	if got, want := crc32.Checksum(b[:40], castagnoli), binary.LittleEndian.Uint32(b[40:]); got != want {
		return fail("checksum of the header is %08x, says %08x", got, want)
	}
	p := position{
		epoch:    binary.LittleEndian.Uint64(b[8:]),
		seq:      binary.LittleEndian.Uint64(b[16:]),
		commands: binary.LittleEndian.Uint64(b[24:]),
	}
	kept := binary.LittleEndian.Uint64(b[32:])
	if extended {
		if err := p.readExtended(r); err != nil {
			return fail("members: %v", err)
		}
	} else if magic != snapshotMagic {
		var list [snapshotStreams]byte
		if _, err := io.ReadFull(r, list[:]); err != nil {
			return fail("streams: %v", err)
		}
		if !p.streams.decode(list[:]) {
			return fail("checksum of the streams")
		}
	}
	rest := into.Restoring(stop)
	defer rest.End()
	var err error
	switch {
	case magic != snapshotMagicByRef && magic != snapshotMagicExtendedByRef:
		err = readKept(r, kept, rest, stop)
	case len(files) > 0:
		err = bodystore.ReadFile(files[0].Filepath, rest, stop)
	default:
		err = rest.AddOwn()
	}
	if err != nil {
		return position{}, err
	}
	return p, rest.Restore(func() error {
		c := &chunkReader{from: r, stop: stop}
		err := m.Restore(rest, c)
		if err == nil {
			_, err = io.Copy(io.Discard, c) // this checks that the snapshot is complete
		}
		return err
	})
}

func readKept(r io.Reader, n uint64, into bodystore.Restorer, stop <-chan struct{}) error {
	var b [16]byte
	var data []byte
	for i := range n {
		if chans.IsClosed(stop) {
			return sm.ErrSnapshotStopped
		}
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return bodystore.BadSnapshot("kept command %d of %d: %v", i+1, n, err)
		}
		ref, size := logapi.Ref(binary.LittleEndian.Uint64(b[:])), binary.LittleEndian.Uint32(b[8:])
		if size > raftentry.MaxCommandBytes {
			return bodystore.BadSnapshot("kept command %d of %d has %d bytes", i+1, n, size)
		}
		data = slices.Grow(data[:0], int(size))[:size]
		if _, err := io.ReadFull(r, data); err != nil {
			return bodystore.BadSnapshot("kept command %d of %d: %v", i+1, n, err)
		}
		if crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, data) != binary.LittleEndian.Uint32(b[12:]) {
			return bodystore.BadSnapshot("checksum of kept command %d of %d", i+1, n)
		}
		if err := into.Add(ref, data); err != nil {
			return err
		}
	}
	return nil
}

// chunkReader reads what chunkWriter wrote.
type chunkReader struct {
	from io.Reader
	stop <-chan struct{}
	n    uint64
	buf  []byte // verified and not read yet
	all  []byte
	err  error
}

func (c *chunkReader) Read(p []byte) (int, error) {
	for len(c.buf) == 0 && c.err == nil && len(p) > 0 {
		c.err = c.next()
	}
	if len(c.buf) == 0 {
		return 0, c.err
	}
	n := copy(p, c.buf)
	c.buf = c.buf[n:]
	return n, nil
}

func (c *chunkReader) next() error {
	corrupt := func(err error) error {
		return fmt.Errorf("%w: %w: chunk %d of the machine's state: %w", bourse.ErrStorage, bodystore.ErrSnapshot, c.n+1, err)
	}
	if chans.IsClosed(c.stop) {
		return sm.ErrSnapshotStopped
	}
	var b [8]byte
	if _, err := io.ReadFull(c.from, b[:]); err != nil {
		return corrupt(err)
	}
	size := binary.LittleEndian.Uint32(b[:])
	if size > chunkBytes {
		return corrupt(fmt.Errorf("it has %d bytes", size))
	}
	if c.all == nil {
		c.all = make([]byte, chunkBytes)
	}
	data := c.all[:size]
	if _, err := io.ReadFull(c.from, data); err != nil {
		return corrupt(err)
	}
	if chunkSum(c.n, data) != binary.LittleEndian.Uint32(b[4:]) {
		return corrupt(errors.New("wrong checksum"))
	}
	c.n++
	c.buf = data
	if size == 0 {
		return io.EOF
	}
	return nil
}

// fixedStreams is the number of streams for which the versions 2 and 3 have room.
const fixedStreams = 7

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// WriteFirstSnapshot writes the snapshot of a group that has applied nothing yet, and whose bodies are in the log.
func WriteFirstSnapshot(to io.Writer, state io.WriterTo, stop <-chan struct{}) error {
	return writeSnapshot(to, snapshotState{Captured: bodystore.Captured{Machine: state, Refer: func(<-chan struct{}) {}}}, stop)
}
