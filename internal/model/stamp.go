package model

import (
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// Stamp identifies a publish that its sender may resend.
type Stamp struct {
	Sender uint64
	Seq    uint64 // counts the publishes of the sender, to all queues
	// Floor is at most Seq. The sender no longer waits for any publish below it, so a queue forgets those and drops their late copies.
	Floor uint64
}

const (
	// SenderMemory is how long a queue remembers a sender after its last publish. A client must not resend for that long.
	SenderMemory = 24 * time.Hour
	// MaxStampSpan bounds Seq - Floor. A client whose oldest publish is blocked continues as a new sender.
	MaxStampSpan = 1 << 17
	// MaxStampSeq keeps the arithmetic on sequence numbers from overflowing.
	MaxStampSeq = 1 << 62
)

// rowFloor is the floor of the stamps of an outbox's rows. No client counts that far.
const rowFloor = 1 << 48

// RowStamp returns the stamp of a row of an outbox. Any relay may resend any row, so the floor never rises.
func RowStamp(sender uint64, number uint16) Stamp {
	return Stamp{Sender: sender, Seq: rowFloor + uint64(number), Floor: rowFloor}
}

// IsOfRow reports whether s has the floor of a RowStamp.
func (s Stamp) IsOfRow() bool { return s.Floor == rowFloor }

// Valid reports whether s can be stored.
func (s Stamp) Valid() bool {
	return s.Floor <= s.Seq && s.Seq-s.Floor <= MaxStampSpan && s.Seq < MaxStampSeq
}

// AppendTo appends the sender, the sequence number and its distance from the floor.
func (s Stamp) AppendTo(dst []byte) []byte {
	return wire.AppendUvarint(wire.AppendUvarint(wire.AppendUint64(dst, s.Sender), s.Seq), s.Seq-s.Floor)
}

// DecodeStamp reads what Stamp.AppendTo wrote, and fails r unless it is valid.
func DecodeStamp(r *wire.Reader) Stamp {
	s := Stamp{Sender: r.Uint64(), Seq: r.Uvarint()}
	s.Floor = s.Seq - r.Uvarint()
	if !s.Valid() {
		r.Fail()
	}
	return s
}
