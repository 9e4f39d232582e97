package replicate

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/wire"
)

// One Raft entry holds one batch:
//
//	0   1  version, 1
//	1   1  kind
//	2   8  epoch: the Raft term in which the proposer became leader; or the number of a stream
//	10  8  sequence in the epoch or stream, from 1; 0 in an opening; where a stream begins, the one before it
//	18  4  attempt: how often the proposer has sent its batches again; it does not affect the order
//	22  4  number of commands
//	26     each command: length, 4, and the bytes; where a stream begins, the NodeID, 8
//
// Numbers are little endian. There is no checksum here, since the log and the transport have theirs.
const (
	batchVersion = 1
	batchHeader  = 26
	lengthBytes  = 4

	batchOpens    = 1 // starts an epoch, has no commands, and ends all epochs before it
	batchCommands = 2 // of an epoch
	batchBegins   = 3 // begins the stream of a node, and ends its stream before
	batchStreamed = 4 // commands of a stream
	batchTable    = 5 // the next membership.Table as JSON; only in the metadata group
	batchForgets  = 6 // ends the stream of a removed node, whose NodeID follows
	batchLayout   = 7 // a layout.Change as JSON; only in the metadata group

	lastBatchKind = batchLayout
)

const (
	// MaxCommandBytes is the maximum length of a command.
	MaxCommandBytes = 32 << 20

	batchBytes   = 64 << 10           // maximum size of a batch with several commands
	batchRoom    = batchBytes + 4<<10 // so that the command which does not fit any more seldom needs a copy of all
	batchEntries = 4096               // maximum number of commands in a batch
	refBits      = 24                 // bits of a Ref for the offset in the Raft entry; the others are the index of the entry
)

// batch is a batch of commands on its way into the log.
type batch struct {
	payload []byte
	props   []bourse.Proposal // one for each command

	urgent bool      // it has a command that cannot wait, see linger.go; guarded by shardLog.mu, like sendAt
	sendAt time.Time // the end of its linger; zero: that has not begun

	epoch, seq uint64 // set when first sent
	copies     int    // further attempts that may be on their way into the log too; guarded by shardLog.mu

	// owned by the log's goroutine
	result *dragonboat.RequestState // the running attempt to send it; nil: there is none
}

func newBatch(room int) *batch {
	return &batch{payload: wire.Unzeroed(batchHeader + room)[:batchHeader]}
}

// add appends p's command and returns its length.
func (b *batch) add(p bourse.Proposal) int {
	at := len(b.payload)
	if at > batchBytes/16 && cap(b.payload) < batchRoom { // one copy in the place of ten
		b.payload = append(wire.Unzeroed(batchRoom)[:0], b.payload...)
	}
	b.payload = p.AppendTo(append(b.payload, 0, 0, 0, 0))
	n := len(b.payload) - at - lengthBytes
	binary.LittleEndian.PutUint32(b.payload[at:], uint32(n))
	b.props = append(b.props, p)
	return n
}

// drop removes the last command, which has n bytes, and returns it.
func (b *batch) drop(n int) (bourse.Proposal, []byte) {
	last := len(b.props) - 1
	p, end := b.props[last], len(b.payload)
	b.props[last] = nil
	b.props = b.props[:last]
	b.payload = b.payload[:end-n-lengthBytes]
	return p, b.payload[end-n : end]
}

// full reports whether the batch takes no further command.
func (b *batch) full() bool { return len(b.payload) >= batchBytes || len(b.props) >= batchEntries }

// seal fills in the header. epoch may be the number of a stream.
func (b *batch) seal(epoch, seq uint64, attempt uint32) {
	kind := byte(batchCommands)
	if epoch&streamBit != 0 {
		kind = batchStreamed
	}
	putHeader(b.payload, header{kind, epoch, seq, attempt, uint32(len(b.props))})
}

type header struct {
	kind       byte
	epoch, seq uint64
	attempt    uint32
	commands   uint32
}

func putHeader(b []byte, h header) {
	b[0] = batchVersion
	b[1] = h.kind
	binary.LittleEndian.PutUint64(b[2:], h.epoch)
	binary.LittleEndian.PutUint64(b[10:], h.seq)
	binary.LittleEndian.PutUint32(b[18:], h.attempt)
	binary.LittleEndian.PutUint32(b[22:], h.commands)
}

// opening encodes the batch that opens an epoch.
func opening(epoch uint64) []byte {
	b := make([]byte, batchHeader)
	putHeader(b, header{kind: batchOpens, epoch: epoch})
	return b
}

// bareBatch returns the header of a batch that belongs to no epoch or stream.
func bareBatch(kind byte) []byte {
	b := make([]byte, batchHeader)
	putHeader(b, header{kind: kind})
	return b
}

// beginning encodes the batch that begins a stream of a node. before is the number of its last stream; 0: there was none.
func beginning(stream, before, node uint64) []byte {
	b := make([]byte, batchHeader, batchHeader+8)
	putHeader(b, header{kind: batchBegins, epoch: stream, seq: before})
	return binary.LittleEndian.AppendUint64(b, node)
}

// note is what nodes tell each other about a handover. In the log it is the opening of epoch 0, which every release passes over as stale.
// The sequence is the term. Behind the header come the verb, 1, the call, 8, and the node, 8.
type note struct {
	verb byte
	term uint64 // of the leader that is to go
	call uint64 // a random number, which the answers repeat
	node uint64 // in a call the successor, or 0 for any; in an answer its sender
}

const (
	noteWants     = 1 // a call of the successor
	noteOffers    = 2 // a call of the leader
	noteWilling   = 3 // an answer of a node that would lead
	noteUnwilling = 4 // an answer of any other

	noteBytes = batchHeader + 17
)

func (n note) encode() []byte {
	b := make([]byte, batchHeader, noteBytes)
	putHeader(b, header{kind: batchOpens, seq: n.term})
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(append(b, n.verb), n.call), n.node)
}

// noteOf decodes the entry b with the header h, if it is a note.
func noteOf(h header, b []byte) (note, bool) {
	if h.kind != batchOpens || h.epoch != 0 || len(b) < noteBytes {
		return note{}, false
	}
	b = b[batchHeader:]
	return note{b[0], h.seq, binary.LittleEndian.Uint64(b[1:]), binary.LittleEndian.Uint64(b[9:])}, true
}

// nodeOf reads the NodeID behind the header of a batch that begins a stream.
func nodeOf(b []byte) uint64 {
	if len(b) != batchHeader+8 {
		panic(fmt.Sprintf("replicate: the beginning of a stream has %d bytes", len(b)))
	}
	return binary.LittleEndian.Uint64(b[batchHeader:])
}

// parseHeader decodes the header of a batch. It panics if this release does not know the format. Then an old binary
// reads a newer log, and must stop rather than guess.
func parseHeader(b []byte) header {
	if len(b) < batchHeader || b[0] != batchVersion || b[1] == 0 || b[1] > lastBatchKind {
		panic(fmt.Sprintf("replicate: a log entry of %d bytes that this release does not know: % x", len(b), b[:min(len(b), 8)]))
	}
	return header{
		kind:     b[1],
		epoch:    binary.LittleEndian.Uint64(b[2:]),
		seq:      binary.LittleEndian.Uint64(b[10:]),
		attempt:  binary.LittleEndian.Uint32(b[18:]),
		commands: binary.LittleEndian.Uint32(b[22:]),
	}
}

// commands appends the commands in payload to dst. payload is the Raft entry at index, and first is the Index of its
// first command. The commands are slices of payload.
func commands(dst []bourse.Entry, payload []byte, h header, index, first uint64) []bourse.Entry {
	at := batchHeader
	for i := range h.commands {
		n := -1
		if len(payload)-at >= lengthBytes {
			n = int(binary.LittleEndian.Uint32(payload[at:]))
		}
		at += lengthBytes
		if n < 0 || n > len(payload)-at {
			panic(fmt.Sprintf("replicate: entry %d: command %d of %d runs past its end", index, i+1, h.commands))
		}
		dst = append(dst, bourse.Entry{
			Index: first + uint64(i),
			Ref:   bourse.Ref(index<<refBits | uint64(at)),
			Cmd:   payload[at : at+n : at+n],
		})
		at += n
	}
	if at != len(payload) {
		panic(fmt.Sprintf("replicate: entry %d: %d bytes after the last command", index, len(payload)-at))
	}
	return dst
}

// take is add for a command that is already encoded.
func (b *batch) take(p bourse.Proposal, cmd []byte) {
	b.payload = binary.LittleEndian.AppendUint32(b.payload, uint32(len(cmd)))
	b.payload = append(b.payload, cmd...)
	b.props = append(b.props, p)
}
