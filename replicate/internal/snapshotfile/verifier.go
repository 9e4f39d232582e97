package snapshotfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/boursemq/bourse/storage"
)

// Verifier checks a file that is written to it in pieces of any size. It notices each changed bit, and needs no more memory than a header.
// Its errors are a *storage.CorruptError, and the first one stays. One goroutine uses it.
type Verifier struct {
	path  string
	size  int64
	table *crc32.Table

	at   int64 // how many bytes were written
	part part  // the part that contains at; the zero value behind the last one
	err  error

	wantSum   []byte // what the file has said of the checksum of its blocks, or of the current record
	blocksSum uint32
}

// part is a range of a file that is checked as a whole. It has data, of which only the checksum is kept, and then a field.
type part struct {
	name           string
	start, dataEnd int64
	end            int64
	sum            uint32
	field          []byte

	// check reports whether the part is intact, and if so begins the next one.
	check func(sum uint32, field []byte) bool
}

// VerifyState returns the verifier of Dragonboat's file, which is to have the given size.
func VerifyState(path string, size uint64) *Verifier {
	v := &Verifier{path: path, size: int64(size), table: crc32.IEEETable}
	v.expect("header", 0, HeaderBytes, v.checkHeader)
	return v
}

// VerifyBodies returns the verifier of a file of bodies, which is to have the given size.
func VerifyBodies(path string, size uint64) *Verifier {
	v := &Verifier{path: path, size: int64(size), table: castagnoli}
	v.expect("header", 0, len(BodiesMagic), v.checkMagic)
	return v
}

// Write checks each part of the file that p completes.
func (v *Verifier) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && v.err == nil; {
		rest = rest[v.take(rest):]
	}
	return len(p), v.err
}

// End returns nil if the whole file was written, and is intact.
func (v *Verifier) End() error {
	if v.err == nil && (v.at != v.size || v.part.check != nil) {
		v.fail(v.at, "the end of the file")
	}
	return v.err
}

// take consumes the start of p, at most up to the end of the current part. It returns how much that is.
func (v *Verifier) take(p []byte) int64 {
	now := &v.part
	if now.check == nil {
		v.fail(v.at, "more bytes")
		return 0
	}
	n := min(int64(len(p)), now.end-v.at)
	data := min(n, max(now.dataEnd-v.at, 0))
	now.sum = crc32.Update(now.sum, v.table, p[:data])
	now.field = append(now.field, p[data:n]...)
	v.at += n
	if v.at == now.end {
		done := *now
		v.part = part{}
		if !done.check(done.sum, done.field) {
			v.fail(done.start, "a corrupt "+done.name)
		}
	}
	return n
}

func (v *Verifier) expect(name string, dataBytes int64, fieldBytes int, check func(uint32, []byte) bool) {
	dataEnd := v.at + dataBytes
	v.part = part{name: name, start: v.at, dataEnd: dataEnd, end: dataEnd + int64(fieldBytes), check: check}
}

func (v *Verifier) fail(offset int64, found string) {
	v.err = &storage.CorruptError{File: v.path, Offset: offset, Wanted: fmt.Sprintf("a snapshot of %d bytes", v.size), Found: found}
}

func (v *Verifier) checkHeader(_ uint32, header []byte) (ok bool) {
	v.wantSum, ok = decodeHeader(header)
	v.expectBlock()
	return ok
}

func (v *Verifier) expectBlock() {
	if left := v.size - v.at - crc32.Size - tailBytes; left > 0 {
		v.expect("block", min(left, blockBytes), crc32.Size, v.checkBlock)
	} else {
		v.expect("tail", 0, tailBytes, v.checkTail)
	}
}

func (v *Verifier) checkBlock(sum uint32, stored []byte) bool {
	v.blocksSum = crc32.Update(v.blocksSum, crc32.IEEETable, stored)
	v.expectBlock()
	return sum == binary.BigEndian.Uint32(stored)
}

// checkTail also finds blocks that are intact, but in the wrong place.
func (v *Verifier) checkTail(_ uint32, tail []byte) bool {
	return binary.LittleEndian.Uint64(tail) == uint64(v.size-HeaderBytes-tailBytes) && string(tail[8:]) == tailMagic &&
		bytes.Equal(v.wantSum, binary.BigEndian.AppendUint32(nil, v.blocksSum))
}

func (v *Verifier) checkMagic(_ uint32, magic []byte) bool {
	v.expectRecord()
	return string(magic) == BodiesMagic
}

func (v *Verifier) expectRecord() {
	if v.at < v.size {
		v.expect("record", 0, RecordHeaderBytes, v.checkRecordHeader)
	}
}

func (v *Verifier) checkRecordHeader(_ uint32, header []byte) bool {
	length := int64(binary.LittleEndian.Uint32(header[8:]))
	v.wantSum = header[12:]
	v.expect("record", length, 0, v.checkRecord)
	v.part.sum = crc32.Checksum(header[:12], castagnoli)
	return length > 0 && length <= v.size-v.at
}

func (v *Verifier) checkRecord(sum uint32, _ []byte) bool {
	v.expectRecord()
	return sum == binary.LittleEndian.Uint32(v.wantSum)
}
