package backlog

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The delta encoding holds entries of one level in the order of their seqs. Each entry is encoded as its difference from the previous one:
//
//	what      1 byte, the sum of the constants below for what follows
//	seq       uvarint
//	ref       varint
//	arrived   varint
//	size      uvarint, the value itself
//	history   uvarint deliveries, uvarint failures, the values themselves
//	part      1 byte, the value itself
//
// The first entry of a level is encoded as if an entry of zeros came before it. The same entries always give the same bytes. So a packed
// block can be copied into a snapshot unchanged, wherever blocks begin and end.
const (
	deltaSeq      = 1 << iota // left out if the seq is the previous one plus 1
	deltaArrived              // left out if unchanged
	deltaSize                 // left out if unchanged
	deltaHistory              // left out if the message was never delivered
	deltaPart                 // left out if 0
	deltaOptional             // the entry has optional attributes; a flag without a value
	deltaEnd
)

// smallestDelta is the shortest length of an encoded entry.
const smallestDelta = 2

// appendDelta appends e as its difference from the previous entry, before.
func appendDelta(dst []byte, before, e *Entry) []byte {
	what := byte(0)
	at := len(dst)
	dst = append(dst, 0)
	if e.Seq != before.Seq+1 {
		what |= deltaSeq
		dst = wire.AppendUvarint(dst, e.Seq-before.Seq)
	}
	dst = wire.AppendVarint(dst, int64(e.Ref-before.Ref))
	if e.Arrived != before.Arrived {
		what |= deltaArrived
		dst = wire.AppendVarint(dst, int64(e.Arrived-before.Arrived))
	}
	if e.Size != before.Size {
		what |= deltaSize
		dst = wire.AppendUvarint(dst, uint64(e.Size))
	}
	if e.Deliveries != 0 || e.Failures != 0 {
		what |= deltaHistory
		dst = wire.AppendUvarint(dst, uint64(e.Deliveries))
		dst = wire.AppendUvarint(dst, uint64(e.Failures))
	}
	if e.Part != 0 {
		what |= deltaPart
		dst = append(dst, e.Part)
	}
	if e.HasOptional {
		what |= deltaOptional
	}
	dst[at] = what
	return dst
}

// decodeDelta reads the entry that follows before. It fails on any encoding other than the one that appendDelta writes.
func decodeDelta(r *wire.Reader, before *Entry) Entry {
	what := r.Byte()
	e := Entry{Seq: before.Seq + 1, Arrived: before.Arrived, Size: before.Size, Level: before.Level, HasOptional: what&deltaOptional != 0}
	if what&deltaSeq != 0 {
		e.Seq = before.Seq + r.Uvarint()
	}
	e.Ref = before.Ref + logapi.Ref(r.Varint())
	if what&deltaArrived != 0 {
		e.Arrived += model.Instant(r.Varint())
	}
	if what&deltaSize != 0 {
		e.Size = model.DecodeUint32(r)
	}
	if what&deltaHistory != 0 {
		e.Deliveries = model.DecodeUint32(r)
		e.Failures = model.DecodeUint32(r)
	}
	if what&deltaPart != 0 {
		e.Part = r.Byte()
	}
	if what >= deltaEnd || e.Seq <= before.Seq || what&deltaSeq != 0 && e.Seq == before.Seq+1 ||
		what&deltaArrived != 0 && e.Arrived == before.Arrived || what&deltaSize != 0 && e.Size == before.Size ||
		what&deltaHistory != 0 && e.Deliveries|e.Failures == 0 ||
		what&deltaPart != 0 && e.Part == 0 {
		r.Fail()
		return Entry{Level: before.Level}
	}
	return e
}

// applyDelta turns e into the next entry, whose delta starts at b[at]. It returns the index after that delta. It trusts b, and is faster
// than decodeDelta.
func applyDelta(b []byte, at int, e *Entry) int {
	what, v := b[at], uint64(0)
	at++
	if what&deltaSeq != 0 {
		v, at = uvarintAt(b, at)
		e.Seq += v
	} else {
		e.Seq++
	}
	v, at = uvarintAt(b, at)
	e.Ref += logapi.Ref(unzigzag(v))
	if what&deltaArrived != 0 {
		v, at = uvarintAt(b, at)
		e.Arrived += model.Instant(unzigzag(v))
	}
	if what&deltaSize != 0 {
		v, at = uvarintAt(b, at)
		e.Size = uint32(v)
	}
	e.Deliveries = 0
	e.Failures = 0
	e.Part = 0
	e.HasOptional = what&deltaOptional != 0
	if what&(deltaHistory|deltaPart) == 0 {
		return at
	}
	if what&deltaHistory != 0 {
		v, at = uvarintAt(b, at)
		e.Deliveries = uint32(v)
		v, at = uvarintAt(b, at)
		e.Failures = uint32(v)
	}
	if what&deltaPart != 0 {
		e.Part = b[at]
		at++
	}
	return at
}

// uvarintAt reads a uvarint at b[at], and returns the index after it.
func uvarintAt(b []byte, at int) (v uint64, next int) {
	for shift := 0; ; shift += 7 {
		c := b[at]
		at++
		v |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return v, at
		}
	}
}

// unzigzag returns the number that AppendVarint wrote as the uvarint v.
func unzigzag(v uint64) int64 { return int64(v>>1) ^ -int64(v&1) }
