package snapshotfile

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Dragonboat wraps the state of a replica in this file. All its checksums are CRC-32, big endian:
//
//	header    1024 bytes: length, 8; a pb.SnapshotHeader, with a checksum of itself and one of the checksums of all blocks; zeros
//	blocks    each up to 2 MiB, and its checksum. The first 16 bytes say that there are no client sessions.
//	tail      the size of all blocks, 8; tailMagic
const (
	HeaderBytes  = 1024
	blockBytes   = 2 << 20
	sessionBytes = 16
	tailBytes    = 16
	tailMagic    = "\x3f\x5b\xcb\xf1\xfa\xba\x81\x9f"
)

// Between nodes that do not both know incremental catch-up, a snapshot that refers to blocks comes with a file of them.
// Behind BodiesMagic, it has for each block:
//
//	0   8  index of the entry
//	8   4  length of the record
//	12  4  CRC32C of both, and of the record
//	16     the record
const (
	BodiesMagic       = "BOURSB\x00\x01"
	RecordHeaderBytes = 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// decodeHeader returns the checksum that a header has for the blocks. ok is false if any bit of the header has changed. Dragonboat writes
// the header's own checksum, but never compares it.
func decodeHeader(b []byte) (blocksSum []byte, ok bool) {
	length := binary.LittleEndian.Uint64(b)
	var h pb.SnapshotHeader
	if length > HeaderBytes-8 || h.Unmarshal(b[8:8+length]) != nil {
		return nil, false
	}
	h.HeaderChecksum = nil
	h.HeaderChecksum = binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(pb.MustMarshal(&h)))
	want := make([]byte, HeaderBytes)
	binary.LittleEndian.PutUint64(want, uint64(h.Size()))
	copy(want[8:], pb.MustMarshal(&h))
	return h.PayloadChecksum, bytes.Equal(b, want)
}
