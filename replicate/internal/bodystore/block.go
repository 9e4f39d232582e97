package bodystore

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sort"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
	"github.com/boursemq/bourse/storage"
)

// content is what a block of the log holds: a whole batch, or a pack. A pack has only those commands of a batch that are still needed:
//
//	0  4  number of commands
//	4     for each, by offset: the offset that it had in the batch, 4; where it ends in the pack, 4
//	      the commands
type content struct {
	b      []byte
	packed bool
}

func contentOf(record []byte) (c content) {
	c.b, c.packed = raftlog.Content(record)
	return c
}

func (c content) number(at int) int { return int(binary.LittleEndian.Uint32(c.b[at:])) }

// command returns the command that had the given offset in its batch. The content must have that command.
func (c content) command(offset uint32) []byte {
	at := int(offset)
	if !c.packed {
		return c.b[at : at+c.number(at-raftentry.LengthBytes)]
	}
	n := c.number(0)
	i, from := sort.Search(n, func(i int) bool { return c.number(4+8*i) >= at }), 4+8*n
	if i > 0 {
		from = c.number(8 * i)
	}
	return c.b[from:c.number(8+8*i)]
}

// offsets yields the offsets of all commands.
func (c content) offsets(yield func(uint32) bool) {
	for i := 0; c.packed && i < c.number(0); i++ {
		if !yield(uint32(c.number(4 + 8*i))) {
			return
		}
	}
	for at := raftentry.HeaderBytes; !c.packed && at < len(c.b); at += raftentry.LengthBytes + c.number(at) {
		if !yield(uint32(at + raftentry.LengthBytes)) {
			return
		}
	}
}

// count returns the number of commands.
func (c content) count() (n int) {
	for range c.offsets {
		n++
	}
	return n
}

// Packer collects commands of one batch, in their order.
type Packer struct {
	table    [][2]uint32
	commands []byte
}

// Add copies a command that has the given offset in its batch.
func (p *Packer) Add(offset uint32, cmd []byte) {
	p.commands = append(p.commands, cmd...)
	p.table = append(p.table, [2]uint32{offset, uint32(len(p.commands))})
}

// Count returns how many commands were added since the last pack.
func (p *Packer) Count() int { return len(p.table) }

// Size returns the bytes of those commands.
func (p *Packer) Size() int { return len(p.commands) }

// Pack returns the pack in new memory, and empties p.
func (p *Packer) Pack() []byte {
	le, head := binary.LittleEndian, 4+8*len(p.table)
	b := le.AppendUint32(make([]byte, 0, head+len(p.commands)), uint32(len(p.table)))
	for _, at := range p.table {
		b = le.AppendUint32(le.AppendUint32(b, at[0]), uint32(head)+at[1])
	}
	b = append(b, p.commands...)
	p.table = p.table[:0]
	p.commands = p.commands[:0]
	return b
}

// wellFormed reports whether offsets and command stay within the bytes.
func (c content) wellFormed() bool {
	at, size := raftentry.HeaderBytes, len(c.b)
	if !c.packed {
		for at+raftentry.LengthBytes <= size && uint(c.number(at)) <= uint(size-at-raftentry.LengthBytes) {
			at += raftentry.LengthBytes + c.number(at)
		}
		return at == size
	}
	if size < 4 || uint(c.number(0)) > uint(size-4)/8 {
		return false
	}
	at = 4 + 8*c.number(0)
	for i, offset := 0, -1; i < c.number(0); i++ {
		if c.number(4+8*i) <= offset || c.number(8+8*i) < at {
			return false
		}
		offset, at = c.number(4+8*i), c.number(8+8*i)
	}
	return at == size
}

// PackOf returns the commands in a record from another node as a pack, which may share the record's memory. It returns false if the record
// is not a well-formed block.
func PackOf(record []byte) ([]byte, bool) {
	c := contentOf(record)
	if ok := c.wellFormed(); !ok || c.packed {
		return c.b, ok
	}
	p := Packer{commands: make([]byte, 0, len(c.b))}
	for offset := range c.offsets {
		p.Add(offset, c.command(offset))
	}
	return p.Pack(), true
}

// Between nodes that do not both know incremental catch-up, a snapshot that refers to blocks comes with a file of them. Package
// snapshotfile has its format.
const (
	FileMagic   = snapshotfile.BodiesMagic
	blockHeader = snapshotfile.RecordHeaderBytes
)

// FileBytes returns the size of the file that holds the blocks.
func FileBytes(blocks []raftlog.Block) uint64 {
	n := uint64(len(FileMagic))
	for _, b := range blocks {
		n += blockHeader + uint64(b.Size)
	}
	return n
}

func blockSum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[blockHeader:])
}

// AppendBlock reads a block from the log, and appends it to dst as it appears in a file of blocks.
func AppendBlock(dst []byte, store *raftlog.Store, b raftlog.Block) ([]byte, error) {
	le, at := binary.LittleEndian, len(dst)
	dst, err := store.Read(b, le.AppendUint32(le.AppendUint32(le.AppendUint64(dst, b.Index), b.Size), 0))
	le.PutUint32(dst[at+12:], blockSum(dst[at:]))
	return dst, err
}

// ReadFile adds the commands in a file of blocks to a Restorer.
func ReadFile(path string, into Restorer, stop <-chan struct{}) error {
	open := os.Open
	if r, ok := into.(*logRestorer); ok {
		open = r.of.store.OpenFile
	}
	f, err := open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	r, b, at := bufio.NewReaderSize(f, readBufferBytes), []byte(nil), int64(0)
	more := func(n int) bool {
		b = slices.Grow(b, n)[:len(b)+n]
		_, err = io.ReadFull(r, b[len(b)-n:])
		return err == nil
	}
	for ok := more(len(FileMagic)) && string(b) == FileMagic; ok; {
		if chans.IsClosed(stop) {
			return sm.ErrSnapshotStopped
		}
		at += int64(len(b))
		b = b[:0]
		ok = more(blockHeader)
		if errors.Is(err, io.EOF) {
			return nil
		}
		index, size := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint32(b[8:])
		if !ok || size > 2*raftentry.MaxCommandBytes || !more(int(size)) || blockSum(b) != binary.LittleEndian.Uint32(b[12:]) {
			break
		}
		c := contentOf(b[blockHeader:])
		for offset := range c.offsets {
			if err := into.Add(raftentry.RefAt(index, offset), c.command(offset)); err != nil {
				return err
			}
		}
	}
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	return &storage.CorruptError{File: path, Offset: at, Wanted: "bodies of a snapshot", Found: "a wrong length or checksum"}
}

// readBufferBytes is the size of the buffer through which a file of blocks is read.
const readBufferBytes = 256 << 10
