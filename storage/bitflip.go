package storage

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
	"slices"
)

// Repair with the help of checksums: finding a flipped bit, and finding the next valid record after a corrupt range.

// span is a part of a file that is covered by a checksum.
type span struct {
	at int64
	b  []byte
}

// maxRepairBytes limits the length that is searched for a flipped bit. At this length, other corruption looks like a single flipped bit
// with a probability of 1 in 2,000.
const maxRepairBytes = 256 << 10

// repairBit looks for a single flipped bit in the spans or in their checksum, and repairs it. sum is the offset of the checksum, and diff
// is the stored checksum XOR the computed one. A CRC is linear: the effect of a bit depends only on its distance from the end.
func (sv *salvager) repairBit(f File, name string, spans []span, sum int64, diff uint32) bool {
	if diff&(diff-1) == 0 { // The flipped bit is in the checksum itself.
		return diff != 0 && sv.flip(f, name, sum+int64(bits.TrailingZeros32(diff)/8), 1<<(bits.TrailingZeros32(diff)%8))
	}
	var change [8]uint32 // how each bit of the current byte changes the checksum
	for bit := range change {
		change[bit] = castagnoli[1<<bit]
	}
	length := 0
	for _, s := range slices.Backward(spans) {
		for i := len(s.b) - 1; i >= 0; i-- {
			length++
			if length > maxRepairBytes {
				return false
			}
			for bit := range change {
				if change[bit] == diff {
					return sv.flip(f, name, s.at+int64(i), 1<<bit)
				}
				change[bit] = castagnoli[byte(change[bit])] ^ change[bit]>>8
			}
		}
	}
	return false
}

// flip durably inverts a bit of f, and reports the repair. It returns false after an I/O error.
func (sv *salvager) flip(f File, name string, at int64, bit byte) bool {
	b := make([]byte, 1)
	if n, _ := f.ReadAt(b, at); n < 1 {
		return false
	}
	b[0] ^= bit
	if _, err := f.WriteAt(b, at); err != nil || f.Sync() != nil {
		return false
	}
	sv.report(Damage{File: name, Offset: at, Bytes: 1, Mended: true})
	return true
}

// repairRecord repairs a single flipped bit in the corrupt record at the start of b, which was read from offset in s. It returns false if
// no single bit explains the corruption.
func (sv *salvager) repairRecord(s *segment, b []byte, offset uint32) bool {
	if len(b) < recordBytes || allZeros(b[:recordBytes]) {
		return false
	}
	le := binary.LittleEndian
	sum, n := le.Uint32(b), le.Uint32(b[4:])
	repaired := false
	if isPlausibleLength(b, n, s.number) {
		diff := sum ^ crc32.Update(offset, castagnoli, b[4:recordBytes+n])
		covered := []span{{int64(offset) + 4, b[4 : recordBytes+n]}}
		repaired = sv.repairBit(s.file, sv.dir.segmentPath(s.number), covered, int64(offset), diff)
	}
	for bit := 0; bit < 32 && !repaired; bit++ { // Try each bit of the length, which determines what the checksum covers.
		m := n ^ 1<<bit
		if !isPlausibleLength(b, m, s.number) {
			continue
		}
		le.PutUint32(b[4:], m)
		repaired = crc32.Update(offset, castagnoli, b[4:recordBytes+m]) == sum &&
			sv.flip(s.file, sv.dir.segmentPath(s.number), int64(offset)+4+int64(bit/8), 1<<(bit%8))
		le.PutUint32(b[4:], n)
	}
	if repaired {
		readOrZero(s.file, b[:min(len(b), recordBytes+maxRepairBytes+chunkAlign)], int64(offset))
	}
	return repaired
}

// isPlausibleLength reports whether the record at the start of b may have a payload of n bytes. A long payload must seem to be followed by
// another record or by unused space. Otherwise the attempts at many corrupt places would take too long.
func isPlausibleLength(b []byte, n, segment uint32) bool {
	if n > maxRepairBytes || recordSize(int(n)) > len(b) {
		return false
	}
	rest := b[recordSize(int(n)):]
	return n <= 4<<10 || len(rest) < recordBytes || binary.LittleEndian.Uint32(rest[16:]) == segment || allZeros(rest[:recordBytes])
}

func (sv *salvager) repairCheckpointHeader(name string, f File) bool {
	b := make([]byte, 64<<10)
	readOrZero(f, b, 0)
	return sv.repairLengthPrefixed(f, name, b, 12, 0, func(count uint32) (spans []span, sum int64, diff uint32) {
		n := checkpointHeader + 4*int64(count)
		if n+4 > int64(len(b)) {
			return nil, 0, 0
		}
		return []span{{0, b[:n]}}, n, binary.LittleEndian.Uint32(b[n:]) ^ crc32.Checksum(b[:n], castagnoli)
	})
}

func (sv *salvager) repairBlock(r *blockReader) bool {
	b := make([]byte, maxBlock)
	readOrZero(r.file, b, r.offset)
	return sv.repairLengthPrefixed(r.file, r.name, b, 0, r.offset, func(n uint32) (spans []span, sum int64, diff uint32) {
		if n > maxBlock-blockHeader {
			return nil, 0, 0
		}
		b := b[:blockHeader+n]
		return []span{{r.offset, b[:4]}, {r.offset + blockHeader, b[blockHeader:]}}, r.offset + 4,
			binary.LittleEndian.Uint32(b[4:]) ^ blockSum(r.crc, b)
	})
}

// repairLengthPrefixed is like repairBit, for data that contains its own length. b was read from offset, and has the length at index
// lengthAt. For a given length, layout returns the spans that the checksum covers, the offset of the checksum, and the difference as for
// repairBit. It returns no spans for an impossible length.
func (sv *salvager) repairLengthPrefixed(f File, name string, b []byte, lengthAt int, offset int64,
	layout func(uint32) ([]span, int64, uint32),
) bool {
	le := binary.LittleEndian
	n := le.Uint32(b[lengthAt:])
	if spans, sum, diff := layout(n); spans != nil && sv.repairBit(f, name, spans, sum, diff) {
		return true
	}
	for bit := range 32 {
		le.PutUint32(b[lengthAt:], n^1<<bit)
		if spans, _, diff := layout(n ^ 1<<bit); spans != nil && diff == 0 {
			return sv.flip(f, name, offset+int64(lengthAt+bit/8), 1<<(bit%8))
		}
	}
	return false
}

// nextRecord is like findRecord, but never gives up. Some payloads, such as a message that contains a log, are so full of apparent headers
// that checksumming them all would take too long. nextRecord then searches b again, and derives each checksum from the checksums of
// prefixes of b.
func nextRecord(b []byte, segment, base uint32, start int, after uint64) (int, record) {
	budget := 16*len(b) + 1<<20
	i, r := findRecord(b, segment, base, start, after, &budget)
	if budget >= 0 {
		return i, r
	}
	le, sums := binary.LittleEndian, newPrefixSums(b[start:])
	for i := start; i+recordBytes <= len(b); i += chunkAlign {
		n := le.Uint32(b[i+4:])
		if le.Uint32(b[i+16:]) != segment || n > maxPayload || recordSize(int(n)) > len(b)-i ||
			sums.of(base+uint32(i), i+4-start, i+recordBytes+int(n)-start) != le.Uint32(b[i:]) {
			continue
		}
		if r, bad := decodeRecord(b[i:], segment, base+uint32(i)); bad == "" && r.sequence > after {
			return i, r
		}
	}
	return -1, record{}
}

// prefixSums computes CRC32C over any part of b, in a time that hardly depends on the length of the part.
type prefixSums struct {
	b    []byte
	upTo []uint32 // upTo[i] is the CRC register after the first sumEvery*i bytes, starting from 0
}

const sumEvery = 64

func newPrefixSums(b []byte) prefixSums {
	s := prefixSums{b, make([]uint32, 1, len(b)/sumEvery+1)}
	for i := sumEvery; i <= len(b); i += sumEvery {
		s.upTo = append(s.upTo, register(s.upTo[len(s.upTo)-1], b[i-sumEvery:i]))
	}
	return s
}

// register returns the CRC register r after the bytes b.
func register(r uint32, b []byte) uint32 { return ^crc32.Update(^r, castagnoli, b) }

func (s *prefixSums) register(end int) uint32 {
	return register(s.upTo[end/sumEvery], s.b[end/sumEvery*sumEvery:end])
}

// of returns crc32.Update(crc, castagnoli, b[from:to]).
func (s *prefixSums) of(crc uint32, from, to int) uint32 {
	return ^(shiftByZeros(^crc^s.register(from), to-from) ^ s.register(to))
}

// shiftByZeros returns the register r after n zero bytes: r multiplied by x to the power of 8n.
func shiftByZeros(r uint32, n int) uint32 {
	for i := 3; n > 0; i, n = i+1, n>>1 {
		if n&1 != 0 {
			r = multiply(r, powers[i])
		}
	}
	return r
}

// powers[i] is x to the power of 2^i, as a register. The highest bit of a register is the coefficient of x to the power
// of 0.
var powers = func() (p [40]uint32) {
	p[0] = 1 << 30
	for i := 1; i < len(p); i++ {
		p[i] = multiply(p[i-1], p[i-1])
	}
	return p
}()

// multiply multiplies two polynomials modulo the polynomial of the CRC.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		if a&(1<<31) != 0 {
			product ^= b
		}
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}
