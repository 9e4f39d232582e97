package replicate

import (
	"encoding/binary"
	"fmt"

	"github.com/boursemq/bourse"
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
	// maxCommandBytes is the maximum length of a command.
	maxCommandBytes = 32 << 20

	batchBytes   = 64 << 10 // maximum size of a batch with several commands
	batchEntries = 4096     // maximum number of commands in a batch
	refBits      = 24       // bits of a Ref for the offset in the Raft entry; the others are the index of the entry
)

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

// streamBit is set in the numbers of streams, and not in those of epochs.
const streamBit = 1 << 63

func refAt(index uint64, offset uint32) bourse.Ref {
	return bourse.Ref(index<<refBits | uint64(offset))
}

func splitRef(ref bourse.Ref) (index uint64, offset uint32) {
	return uint64(ref) >> refBits, uint32(ref) & (1<<refBits - 1)
}

// relayable reports whether an entry is one that a guest proposes. Any other could end the process of every replica.
func relayable(entry []byte) bool {
	return len(entry) >= batchHeader && entry[0] == batchVersion &&
		(entry[1] == batchStreamed || entry[1] == batchBegins && len(entry) == batchHeader+8)
}

// forgetting encodes the entry that ends the stream of a removed node.
func forgetting(node uint64) []byte {
	return binary.LittleEndian.AppendUint64(bareBatch(batchForgets), node)
}

// entryBytes is what an entry counts at least when logs are measured, since each entry takes memory.
const entryBytes = 256

// flightBatches is the maximum number of batches of one stream or epoch that are proposed and not applied yet. It is part of the protocol:
// replicas keep the answers to that many batches for the nodes that have no replica.
const flightBatches = 32
