package raftentry

import (
	"encoding/binary"
	"fmt"

	"github.com/boursemq/bourse/internal/logapi"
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
	version     = 1
	HeaderBytes = 26
	LengthBytes = 4

	KindOpenEpoch    = 1 // starts an epoch, has no commands, and ends all epochs before it
	KindCommands     = 2 // commands of an epoch
	KindBeginStream  = 3 // begins the stream of a node, and ends the node's previous stream
	KindStreamed     = 4 // commands of a stream
	KindTable        = 5 // the next membership.Table as JSON; only in the metadata group
	KindForgetStream = 6 // ends the stream of a removed node, whose NodeID follows
	KindLayout       = 7 // a layout.Change as JSON; only in the metadata group
	KindRevival      = 8 // ends all streams, skips RevivalCommands, and has the first command of a revived log

	lastKind = KindRevival
)

const (
	// MaxCommandBytes is the maximum length of a command.
	MaxCommandBytes = 32 << 20

	MaxBatchBytes    = 64 << 10 // maximum size of a batch with several commands
	MaxBatchCommands = 4096     // maximum number of commands in a batch
	refBits          = 24       // bits of a Ref for the offset in the Raft entry; the others are the index of the entry
)

// Header is the start of every entry. Epoch is the number of a stream in the entries of streams.
type Header struct {
	Kind       byte
	Epoch, Seq uint64
	Attempt    uint32
	Commands   uint32
}

// PutHeader encodes a header into the first HeaderBytes of b.
func PutHeader(b []byte, h Header) {
	b[0] = version
	b[1] = h.Kind
	binary.LittleEndian.PutUint64(b[2:], h.Epoch)
	binary.LittleEndian.PutUint64(b[10:], h.Seq)
	binary.LittleEndian.PutUint32(b[18:], h.Attempt)
	binary.LittleEndian.PutUint32(b[22:], h.Commands)
}

// OpenEpoch encodes the batch that opens an epoch.
func OpenEpoch(epoch uint64) []byte {
	b := make([]byte, HeaderBytes)
	PutHeader(b, Header{Kind: KindOpenEpoch, Epoch: epoch})
	return b
}

// Bare returns the header of a batch that belongs to no epoch or stream.
func Bare(kind byte) []byte {
	b := make([]byte, HeaderBytes)
	PutHeader(b, Header{Kind: kind})
	return b
}

// BeginStream encodes the batch that begins a stream of a node. before is the number of the node's previous stream, or 0 if it had none.
func BeginStream(stream, before, node uint64) []byte {
	b := make([]byte, HeaderBytes, HeaderBytes+8)
	PutHeader(b, Header{Kind: KindBeginStream, Epoch: stream, Seq: before})
	return binary.LittleEndian.AppendUint64(b, node)
}

// NodeOf reads the NodeID behind the header of a batch that begins a stream.
func NodeOf(b []byte) uint64 {
	if len(b) != HeaderBytes+8 {
		panic(fmt.Sprintf("replicate: the beginning of a stream has %d bytes", len(b)))
	}
	return binary.LittleEndian.Uint64(b[HeaderBytes:])
}

// ParseHeader decodes the header of a batch. It panics if this release does not know the format. In that case an old binary is reading a
// newer log, and must stop rather than guess.
func ParseHeader(b []byte) Header {
	if len(b) < HeaderBytes || b[0] != version || b[1] == 0 || b[1] > lastKind {
		panic(fmt.Sprintf("replicate: a log entry of %d bytes that this release does not know: % x", len(b), b[:min(len(b), 8)]))
	}
	return Header{
		Kind:     b[1],
		Epoch:    binary.LittleEndian.Uint64(b[2:]),
		Seq:      binary.LittleEndian.Uint64(b[10:]),
		Attempt:  binary.LittleEndian.Uint32(b[18:]),
		Commands: binary.LittleEndian.Uint32(b[22:]),
	}
}

// Commands appends the commands in payload to dst. payload is the Raft entry at index, and first is the Index of its
// first command. The commands are slices of payload.
func Commands(dst []logapi.Entry, payload []byte, h Header, index, first uint64) []logapi.Entry {
	at := HeaderBytes
	for i := range h.Commands {
		n := -1
		if len(payload)-at >= LengthBytes {
			n = int(binary.LittleEndian.Uint32(payload[at:]))
		}
		at += LengthBytes
		if n < 0 || n > len(payload)-at {
			panic(fmt.Sprintf("replicate: entry %d: command %d of %d runs past its end", index, i+1, h.Commands))
		}
		dst = append(dst, logapi.Entry{
			Index: first + uint64(i),
			Ref:   logapi.Ref(index<<refBits | uint64(at)),
			Cmd:   payload[at : at+n : at+n],
		})
		at += n
	}
	if at != len(payload) {
		panic(fmt.Sprintf("replicate: entry %d: %d bytes after the last command", index, len(payload)-at))
	}
	return dst
}

// StreamBit is set in the numbers of streams, and not in those of epochs.
const StreamBit = 1 << 63

// RefAt returns the Ref of the command at an offset in the Raft entry with an index.
func RefAt(index uint64, offset uint32) logapi.Ref {
	return logapi.Ref(index<<refBits | uint64(offset))
}

// SplitRef undoes RefAt.
func SplitRef(ref logapi.Ref) (index uint64, offset uint32) {
	return uint64(ref) >> refBits, uint32(ref) & (1<<refBits - 1)
}

// Relayable reports whether a host may propose an entry for a proxy. An entry of any other form could end the process of every replica.
func Relayable(entry []byte) bool {
	return len(entry) >= HeaderBytes && entry[0] == version &&
		(entry[1] == KindStreamed || entry[1] == KindBeginStream && len(entry) == HeaderBytes+8)
}

// ForgetStream encodes the entry that ends the stream of a removed node.
func ForgetStream(node uint64) []byte {
	return binary.LittleEndian.AppendUint64(Bare(KindForgetStream), node)
}

// MinCountedBytes is the minimum size with which an entry is counted when a log is measured, since even an empty entry takes memory.
const MinCountedBytes = 256

// MaxInFlight is the maximum number of batches of one stream or epoch that are proposed and not applied yet. It is part of the protocol:
// replicas keep the answers to that many batches for the nodes that have no replica.
const MaxInFlight = 32
