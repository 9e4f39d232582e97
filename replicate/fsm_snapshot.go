package replicate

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
	"github.com/boursemq/bourse/replicate/internal/layout"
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
//	       in versions 4 and 5 instead: length, 4; CRC32C, 4; a wideState as JSON
//	       each kept command: ref, 8; length, 4; CRC32C of ref, length and bytes, 4; bytes
//	       the machine's snapshot in chunks: length, 4; CRC32C of number, 8, and bytes, 4; bytes
//	       a chunk of length 0
//
// Restore gets only bytes with a valid checksum, and io.EOF only if the empty chunk exists. Version 1 is written where no
// stream has begun, so that earlier releases can read it. Version 3 has no kept commands: they are in the log of the node, or
// in a file that came with the snapshot, see bodyblock.go. Versions 4 and 5 are 2 and 3 for a cluster whose members change.
const (
	snapshotMagic      = "BOURSR\x00\x01"
	snapshotShared     = "BOURSR\x00\x02" // with streams
	snapshotRefers     = "BOURSR\x00\x03"
	snapshotWide       = "BOURSR\x00\x04"
	snapshotWideRefers = "BOURSR\x00\x05"
	snapshotHeader     = 44
	snapshotStreams    = fixedStreams*24 + 4
	chunkBytes         = 256 << 10
)

func writeSnapshot(to io.Writer, m moment, stop <-chan struct{}) error {
	w := bufio.NewWriterSize(to, chunkBytes)
	magic := snapshotMagic
	wide := m.position.members != nil || m.position.layout != nil || m.position.streams[fixedStreams].node != 0
	switch {
	case wide && m.refer != nil:
		magic = snapshotWideRefers
	case wide:
		magic = snapshotWide
	case m.refer != nil:
		magic = snapshotRefers
	case m.position.streams != (streams{}):
		magic = snapshotShared
	}
	b := append(make([]byte, 0, max(snapshotHeader, snapshotStreams)), magic...)
	for _, v := range [...]uint64{m.position.epoch, m.position.seq, m.position.commands, uint64(len(m.kept))} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoliFSM))
	if _, err := w.Write(b); err != nil {
		return err
	}
	b = b[:0]
	if wide {
		b = m.position.appendWide(b)
	} else if magic != snapshotMagic {
		b = m.position.streams.appendTo(b)
	}
	if _, err := w.Write(b); err != nil {
		return err
	}
	for _, k := range m.kept {
		if stopped(stop) {
			return sm.ErrSnapshotStopped
		}
		b = binary.LittleEndian.AppendUint64(b[:0], uint64(k.ref))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(k.data)))
		b = binary.LittleEndian.AppendUint32(b, crc32.Update(crc32.Checksum(b, castagnoliFSM), castagnoliFSM, k.data))
		if _, err := w.Write(b); err != nil {
			return err
		}
		if _, err := w.Write(k.data); err != nil {
			return err
		}
	}
	c := &chunkWriter{to: w, stop: stop}
	if _, err := m.machine.WriteTo(c); err != nil {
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
		b = binary.LittleEndian.AppendUint64(b, at.id)
		b = binary.LittleEndian.AppendUint64(b, at.seq)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[from:], castagnoliFSM))
}

// decode reads what appendTo wrote. It returns false if the checksum is wrong.
func (s *streams) decode(b []byte) bool {
	end := len(b) - 4
	for i := range fixedStreams {
		at := b[24*i:]
		s[i] = nodeStream{binary.LittleEndian.Uint64(at), binary.LittleEndian.Uint64(at[8:]), binary.LittleEndian.Uint64(at[16:])}
	}
	return binary.LittleEndian.Uint32(b[end:]) == crc32.Checksum(b[:end], castagnoliFSM)
}

// wideState is the part of a position that the versions before 4 have no room for.
type wideState struct {
	Streams [][3]uint64
	Members *logged        `json:",omitempty"`
	Layout  *layout.Layout `json:",omitempty"`
}

const mostWideBytes = 16 << 20

func (p *position) appendWide(b []byte) []byte {
	w := wideState{Members: p.members, Layout: p.layout}
	for _, at := range p.streams {
		if at.node != 0 {
			w.Streams = append(w.Streams, [3]uint64{at.node, at.id, at.seq})
		}
	}
	text, _ := json.Marshal(w) // it has only strings and numbers
	b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, uint32(len(text))), crc32.Checksum(text, castagnoliFSM))
	return append(b, text...)
}

func (p *position) readWide(r io.Reader) error {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(r, int64(min(binary.LittleEndian.Uint32(head[:]), mostWideBytes))))
	if err != nil {
		return err
	}
	var w wideState
	if crc32.Checksum(text, castagnoliFSM) != binary.LittleEndian.Uint32(head[4:]) || json.Unmarshal(text, &w) != nil ||
		len(w.Streams) > mostStreams || w.Members != nil && (w.Members.Table == nil || !w.Members.Table.Valid()) {
		return errors.New("wrong checksum")
	}
	for i, at := range w.Streams {
		p.streams[i] = nodeStream{at[0], at[1], at[2]}
	}
	p.members = w.Members
	p.layout = w.Layout
	return nil
}

// chunkSum returns the checksum of chunk number n. It covers the number, so swapped chunks are noticed.
func chunkSum(n uint64, b []byte) uint32 {
	var num [8]byte
	binary.LittleEndian.PutUint64(num[:], n)
	return crc32.Update(crc32.Checksum(num[:], castagnoliFSM), castagnoliFSM, b)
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
			if stopped(c.stop) {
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
func readSnapshot(from io.Reader, files []sm.SnapshotFile, m bourse.Machine, into bodies, stop <-chan struct{}) (position, error) {
	r := bufio.NewReaderSize(from, chunkBytes)
	fail := func(format string, args ...any) (position, error) { return position{}, badSnapshot(format, args...) }
	var b [snapshotHeader]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return fail("header: %v", err)
	}
	magic := string(b[:8])
	wide := magic == snapshotWide || magic == snapshotWideRefers
	if magic != snapshotMagic && magic != snapshotShared && magic != snapshotRefers && !wide {
		return fail("it starts with %q", b[:8])
	}
	if got, want := crc32.Checksum(b[:40], castagnoliFSM), binary.LittleEndian.Uint32(b[40:]); got != want {
		return fail("checksum of the header is %08x, says %08x", got, want)
	}
	p := position{
		epoch:    binary.LittleEndian.Uint64(b[8:]),
		seq:      binary.LittleEndian.Uint64(b[16:]),
		commands: binary.LittleEndian.Uint64(b[24:]),
	}
	kept := binary.LittleEndian.Uint64(b[32:])
	if wide {
		if err := p.readWide(r); err != nil {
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
	rest := into.restoring(stop)
	defer rest.end()
	var err error
	switch {
	case magic != snapshotRefers && magic != snapshotWideRefers:
		err = readKept(r, kept, rest, stop)
	case len(files) > 0:
		err = readBodies(files[0].Filepath, rest, stop)
	default:
		err = rest.addOwn()
	}
	if err != nil {
		return position{}, err
	}
	return p, rest.restore(func() error {
		c := &chunkReader{from: r, stop: stop}
		err := m.Restore(rest, c)
		if err == nil {
			_, err = io.Copy(io.Discard, c) // the end must exist
		}
		return err
	})
}

func readKept(r io.Reader, n uint64, into restorer, stop <-chan struct{}) error {
	var b [16]byte
	var data []byte
	for i := range n {
		if stopped(stop) {
			return sm.ErrSnapshotStopped
		}
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return badSnapshot("kept command %d of %d: %v", i+1, n, err)
		}
		ref, size := bourse.Ref(binary.LittleEndian.Uint64(b[:])), binary.LittleEndian.Uint32(b[8:])
		if size > maxCommandBytes {
			return badSnapshot("kept command %d of %d has %d bytes", i+1, n, size)
		}
		data = slices.Grow(data[:0], int(size))[:size]
		if _, err := io.ReadFull(r, data); err != nil {
			return badSnapshot("kept command %d of %d: %v", i+1, n, err)
		}
		if crc32.Update(crc32.Checksum(b[:12], castagnoliFSM), castagnoliFSM, data) != binary.LittleEndian.Uint32(b[12:]) {
			return badSnapshot("checksum of kept command %d of %d", i+1, n)
		}
		if err := into.add(ref, data); err != nil {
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
	damaged := func(err error) error {
		return fmt.Errorf("%w: %w: chunk %d of the machine's state: %w", bourse.ErrStorage, errSnapshot, c.n+1, err)
	}
	if stopped(c.stop) {
		return sm.ErrSnapshotStopped
	}
	var b [8]byte
	if _, err := io.ReadFull(c.from, b[:]); err != nil {
		return damaged(err)
	}
	size := binary.LittleEndian.Uint32(b[:])
	if size > chunkBytes {
		return damaged(fmt.Errorf("it has %d bytes", size))
	}
	if c.all == nil {
		c.all = make([]byte, chunkBytes)
	}
	data := c.all[:size]
	if _, err := io.ReadFull(c.from, data); err != nil {
		return damaged(err)
	}
	if chunkSum(c.n, data) != binary.LittleEndian.Uint32(b[4:]) {
		return damaged(errors.New("wrong checksum"))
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

var castagnoliFSM = crc32.MakeTable(crc32.Castagnoli)

// writeFirstSnapshot writes the snapshot of a group that has applied nothing yet, and whose bodies are in the log.
func writeFirstSnapshot(to io.Writer, state io.WriterTo, stop <-chan struct{}) error {
	return writeSnapshot(to, moment{captured: captured{machine: state, refer: func(<-chan struct{}) {}}}, stop)
}
