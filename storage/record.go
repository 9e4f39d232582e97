package storage

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// The format of records and segments: encoding, and checks of what is read.

// Position is the address of a record. The upper 32 bits are the number of its segment, and the lower 32 bits are the
// offset of its header. Segments number from 1, so zero is no position.
type Position uint64

func at(segment, offset uint32) Position { return Position(segment)<<32 | Position(offset) }

func (p Position) segment() uint32 { return uint32(p >> 32) }
func (p Position) offset() uint32  { return uint32(p) }

// A record is a header, the payload, and zeros up to a multiple of 8. Numbers are
// little endian.
//
//	 0      4        8          16        20    21     22     24      32      40
//	┌──────┬────────┬──────────┬─────────┬─────┬──────┬──────┬───────┬───────┬─────────
//	│ crc  │ length │ sequence │ segment │kind │flags │ zero │stream │fsynced│ payload…
//	└──────┴────────┴──────────┴─────────┴─────┴──────┴──────┴───────┴───────┴─────────
//	        └────────────────────────── covered by crc ──────────────────────────────┘
//
// crc is a CRC32C that is seeded with the record's offset in the file. A record is therefore valid only in the segment and at the offset
// for which it was written. Old records in a reused file are never mistaken for valid ones. Nor is a record inside a payload, unless it was
// crafted for exactly that position.
//
// fsynced is the last sequence number that was known to be durable when the record was written. An invalid record that a later record
// declares durable is corrupt, and not a torn write.
const (
	recordBytes = 40
	maxPayload  = 1 << 30
	chunkAlign  = 8
)

type kind uint8

const (
	kindData kind = 1
	// kindEnd closes a segment. Its payload is the number of the next segment (4 bytes; zero if none was ready), 4
	// bytes of zero, and the first sequence there (8 bytes). Every segment but the newest has one.
	kindEnd kind = 2
	// kindCopy is a copy of an earlier record. Its payload is the home position of that record (8 bytes), at which the record was first
	// written, and then the record's payload. It is valid once a later kindMove names it. In a backup, one with a payload of zeros
	// takes the place of each record without references.
	kindCopy kind = 3
	// kindMove states the new locations of records. Its payload is a list of pairs: the home position of a record and the position of its
	// copy (8 bytes each). A pair of zeros moves nothing.
	kindMove kind = 4
)

const (
	homeBytes = 8
	moveBytes = 16
)

const flagSync = 1 // the record was appended with sync

const endBytes = recordBytes + 16

// A segment starts with this header; records follow.
//
//	 0        8         12        16      24     32     60    64
//	┌────────┬─────────┬─────────┬───────┬──────┬──────┬─────┬──────────
//	│ magic  │ version │ segment │ first │ size │ zero │ crc │ records…
//	└────────┴─────────┴─────────┴───────┴──────┴──────┴─────┴──────────
//
// first is the sequence number of the first record. size is the size of the file, which was durable before the header was written. It
// reveals that the newest segment has been truncated. Old segments have 0 there. crc is the CRC32C of all bytes before it. If the header's
// segment number differs from that in the file name, the file is a spare and holds no records.
const (
	headerBytes   = 64
	segmentMagic  = "bourseg1"
	formatVersion = 1
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func recordSize(payload int) int { return (recordBytes + payload + chunkAlign - 1) &^ (chunkAlign - 1) }

func sequenceOf(b []byte) uint64 { return binary.LittleEndian.Uint64(b[8:]) }
func streamOf(b []byte) uint64   { return binary.LittleEndian.Uint64(b[24:]) }

// putRecord writes the header for a payload of n bytes at b[recordBytes:] and clears the padding. checksumRecord adds
// fsynced and crc.
func putRecord(b []byte, n int, seq uint64, segment uint32, k kind, flags byte, stream uint64) {
	le := binary.LittleEndian
	le.PutUint32(b[4:], uint32(n))
	le.PutUint64(b[8:], seq)
	le.PutUint32(b[16:], segment)
	b[20] = byte(k)
	b[21] = flags
	b[22] = 0
	b[23] = 0
	le.PutUint64(b[24:], stream)
	clear(b[recordBytes+n : recordSize(n)])
}

// putEnd writes an end record without fsynced and crc.
func putEnd(b []byte, seq uint64, segment, next uint32, first uint64) {
	binary.LittleEndian.PutUint32(b[recordBytes:], next)
	binary.LittleEndian.PutUint32(b[recordBytes+4:], 0)
	binary.LittleEndian.PutUint64(b[recordBytes+8:], first)
	putRecord(b, endBytes-recordBytes, seq, segment, kindEnd, 0, 0)
}

// checksumRecord fills in fsynced and crc for the record at the start of b, which will be written at offset. It returns the size of the
// record.
func checksumRecord(b []byte, offset uint32, fsynced uint64) int {
	le := binary.LittleEndian
	n := int(le.Uint32(b[4:]))
	le.PutUint64(b[32:], fsynced)
	le.PutUint32(b, crc32.Update(offset, castagnoli, b[4:recordBytes+n]))
	return recordSize(n)
}

// record is a decoded record. payload is a slice of the memory that it was decoded from.
type record struct {
	sequence, stream, fsynced uint64
	kind                      kind
	flags                     byte
	payload                   []byte
	size                      int // with header and padding

	next  uint32 // kindEnd only
	first uint64
}

// decodeRecord decodes the record at the start of b, which was read from offset of segment. bad says what is wrong with
// it, and is empty if the record is valid.
func decodeRecord(b []byte, segment, offset uint32) (r record, bad string) {
	if len(b) < recordBytes {
		return r, "the end of the file"
	}
	le := binary.LittleEndian
	n := le.Uint32(b[4:])
	if s := le.Uint32(b[16:]); s != segment {
		return r, fmt.Sprintf("a header for segment %d", s)
	}
	if n > maxPayload || recordSize(int(n)) > len(b) {
		return r, fmt.Sprintf("a length of %d, past the end of the file", n)
	}
	if sum := crc32.Update(offset, castagnoli, b[4:recordBytes+n]); sum != le.Uint32(b) {
		return r, fmt.Sprintf("stored checksum %08x, computed %08x", le.Uint32(b), sum)
	}
	r = record{
		sequence: le.Uint64(b[8:]), kind: kind(b[20]), flags: b[21], stream: le.Uint64(b[24:]),
		fsynced: le.Uint64(b[32:]), payload: b[recordBytes : recordBytes+n : recordBytes+n],
		size: recordSize(int(n)),
	}
	switch {
	case r.kind == kindData:
	case r.kind == kindCopy && n >= homeBytes:
	case r.kind == kindMove && n > 0 && n%moveBytes == 0:
	case r.kind == kindEnd && n == endBytes-recordBytes:
		r.next = le.Uint32(r.payload)
		r.first = le.Uint64(r.payload[8:])
	default:
		return r, fmt.Sprintf("a record of kind %d and length %d", r.kind, n)
	}
	return r, ""
}

// isDurabilityMarker reports whether a kindMove moves nothing.
func isDurabilityMarker(payload []byte) bool {
	return len(payload) == moveBytes && binary.LittleEndian.Uint64(payload) == 0
}

// body returns the payload that the owner appended. It returns false if r, which was read from pos, is not the record with the given home
// position.
func (r *record) body(pos, home Position) ([]byte, bool) {
	switch {
	case r.kind == kindData && pos == home:
		return r.payload, true
	case r.kind == kindCopy && Position(binary.LittleEndian.Uint64(r.payload)) == home:
		return r.payload[homeBytes:], true
	}
	return nil, false
}

// payloadIn returns the payload of the record at the start of b, if that record has the given home position. b is the part of a chunk that
// mirrors pos in segment. No checksum is verified, since this memory never left the process.
func payloadIn(b []byte, segment uint32, pos, home Position) (payload []byte, ok bool) {
	n := binary.LittleEndian.Uint32(b[4:])
	if binary.LittleEndian.Uint32(b[16:]) != segment || int64(n) > int64(len(b)-recordBytes) {
		return nil, false
	}
	r := record{kind: kind(b[20]), payload: b[recordBytes : recordBytes+n]}
	if r.kind == kindCopy && n < homeBytes {
		return nil, false
	}
	return r.body(pos, home)
}

// findRecord looks for a valid record of segment in b, which was read from offset base. It tries each multiple of 8 from start on, and
// skips sequence numbers up to after. It returns the index in b, or -1. budget limits how many bytes are checksummed, since a payload can
// be full of apparent headers. It is set to -1 once it is used up.
func findRecord(b []byte, segment, base uint32, start int, after uint64, budget *int) (int, record) {
	le := binary.LittleEndian
	for i := start; i+recordBytes <= len(b); i += chunkAlign {
		if le.Uint32(b[i+16:]) != segment || le.Uint64(b[i+8:]) <= after ||
			b[i+20] == 0 || b[i+20] > byte(kindMove) {
			continue
		}
		n := le.Uint32(b[i+4:])
		if n > maxPayload || recordSize(int(n)) > len(b)-i {
			continue
		}
		*budget -= recordSize(int(n))
		if *budget < 0 {
			*budget = -1
			return -1, record{}
		}
		if r, bad := decodeRecord(b[i:], segment, base+uint32(i)); bad == "" {
			return i, r
		}
	}
	return -1, record{}
}

type segmentHeader struct {
	segment uint32
	first   uint64
	size    int64
}

func putSegmentHeader(b []byte, h segmentHeader) {
	clear(b[:headerBytes])
	copy(b, segmentMagic)
	binary.LittleEndian.PutUint32(b[8:], formatVersion)
	binary.LittleEndian.PutUint32(b[12:], h.segment)
	binary.LittleEndian.PutUint64(b[16:], h.first)
	binary.LittleEndian.PutUint64(b[24:], uint64(h.size))
	binary.LittleEndian.PutUint32(b[60:], crc32.Checksum(b[:60], castagnoli))
}

// decodeSegmentHeader decodes a segment header. bad says what is wrong with it, and is empty if it is valid.
func decodeSegmentHeader(b []byte) (h segmentHeader, bad string) {
	if len(b) < headerBytes {
		return h, "the end of the file"
	}
	le := binary.LittleEndian
	if sum := crc32.Checksum(b[:60], castagnoli); string(b[:8]) != segmentMagic || sum != le.Uint32(b[60:]) {
		return h, fmt.Sprintf("% x…", b[:16])
	}
	if v := le.Uint32(b[8:]); v != formatVersion {
		return h, fmt.Sprintf("format version %d", v)
	}
	return segmentHeader{le.Uint32(b[12:]), le.Uint64(b[16:]), int64(le.Uint64(b[24:]))}, ""
}
