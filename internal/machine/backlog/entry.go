package backlog

import (
	"math"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Entry is a message as its queue holds it: where its content is, and what has happened to it. Body, headers and names stay in the log, so
// that millions of messages fit into memory.
type Entry struct {
	Seq         uint64        // order of arrival in this queue, from 1
	Ref         logapi.Ref    // the command in the log that holds the message
	Arrived     model.Instant // when it entered this queue
	Size        uint32        // uncompressed bytes of the command at Ref, or of its part of that command
	Deliveries  uint32        // times it was delivered
	Failures    uint32        // deliveries that failed
	Level       uint8         // its priority level; the highest is served first
	HasOptional bool          // its queue stores optional attributes for it
	Counted     bool          // it counts against the limit of its message group: it is unacked or in a backoff
	Part        uint8         // which message of the command at Ref, from 1; 0 if it holds a single one
}

// Public returns e without the flags that only its queue needs.
func (e Entry) Public() model.Entry {
	return model.Entry{
		Seq: e.Seq, Ref: e.Ref, Arrived: e.Arrived, Size: e.Size, Deliveries: e.Deliveries, Failures: e.Failures, Level: e.Level,
		Part: e.Part,
	}
}

func byLevel(a, b Entry) bool { return a.Level < b.Level || a.Level == b.Level && a.Seq < b.Seq }

// Pack returns e as a row of a packed tree that is ordered by rank, and then by Seq.
func (e *Entry) Pack(rank uint64) btree.Columns {
	small := uint64(e.Part)<<10 | uint64(e.Level)<<2
	if e.HasOptional {
		small |= 1
	}
	if e.Counted {
		small |= 2
	}
	return btree.Columns{rank, e.Seq, uint64(e.Ref), uint64(e.Arrived), uint64(e.Size), uint64(e.Deliveries), uint64(e.Failures), small}
}

// Unpack undoes Pack.
func Unpack(c *btree.Columns) Entry {
	small := c[7]
	return Entry{
		Seq: c[1], Ref: logapi.Ref(c[2]), Arrived: model.Instant(c[3]), Size: uint32(c[4]), Deliveries: uint32(c[5]), Failures: uint32(c[6]),
		Part: uint8(small >> 10), Level: uint8(small >> 2), HasOptional: small&1 != 0, Counted: small&2 != 0,
	}
}

// AppendEntry encodes e for a snapshot, without Counted, which follows from the state of its queue.
func AppendEntry(dst []byte, e *Entry) []byte {
	dst = wire.AppendUvarint(dst, e.Seq)
	dst = wire.AppendUvarint(dst, uint64(e.Ref))
	dst = wire.AppendVarint(dst, int64(e.Arrived))
	dst = wire.AppendUvarint(dst, uint64(e.Size))
	dst = wire.AppendUvarint(dst, uint64(e.Deliveries)<<2|wire.Bit(e.Part != 0)<<1|wire.Bit(e.HasOptional))
	if e.Part != 0 {
		dst = wire.AppendUvarint(dst, uint64(e.Part))
	}
	dst = wire.AppendUvarint(dst, uint64(e.Failures))
	return append(dst, e.Level)
}

// DecodeEntry reads what AppendEntry wrote, for a queue with that many levels.
func DecodeEntry(r *wire.Reader, levels int) Entry {
	e := Entry{Seq: r.Uvarint(), Ref: logapi.Ref(r.Uvarint()), Arrived: model.Instant(r.Varint()), Size: model.DecodeUint32(r)}
	deliveries := r.Uvarint()
	if deliveries>>2 > math.MaxUint32 {
		r.Fail()
	}
	e.Deliveries = uint32(deliveries >> 2)
	e.HasOptional = deliveries&1 != 0
	if deliveries&2 != 0 {
		part := r.Uvarint()
		if part == 0 || part > model.MaxParts {
			r.Fail()
		}
		e.Part = uint8(part)
	}
	e.Failures = model.DecodeUint32(r)
	e.Level = r.Byte()
	if int(e.Level) >= levels {
		r.Fail()
		e.Level = 0
	}
	return e
}

// SmallestEntry is the least number of bytes of an entry in a snapshot.
const SmallestEntry = 7
