package model

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse/internal/wire"
)

// State says where in its queue a message is.
type State uint8

const (
	StateReady   State = iota + 1 // waits for a consumer
	StateDelayed                  // waits for a time
	StateUnacked                  // a consumer holds it
	StateDying                    // is dead, and not in its dead-letter queues yet
)

func (s State) String() string {
	if s < StateReady || s > StateDying {
		return "unknown"
	}
	return [...]string{StateReady: "ready", StateDelayed: "delayed", StateUnacked: "unacked", StateDying: "dying"}[s]
}

// Position says where in its queue a message was seen. As long as the message is there, it is found without a search.
type Position struct {
	Seq         uint64
	OriginalSeq uint64  // its number, if that is not Seq; else 0
	At          Instant // delayed: until when
	Slot        SlotID  // unacked
	State       State   // 0: not known
	Level       uint8   // ready
}

// FirstPosition returns the position before all messages of a state.
func FirstPosition(s State) Position {
	return Position{State: s, Level: MaxPriorities - 1, At: math.MinInt64, Slot: NoSlot}
}

// Number returns the number of the message that was seen at p. The number names a message to the outside: it stays the same when
// Backoff.AtTail gives the message another seq.
func (p Position) Number() uint64 { return cmp.Or(p.OriginalSeq, p.Seq) }

// SkipTo returns the position from which Look leaves out the ready messages of the level of p up to seq.
func (p Position) SkipTo(seq uint64) Position {
	if p.State == StateReady && p.Seq < seq {
		p.Seq = seq
		p.OriginalSeq = 0
	}
	return p
}

// AppendTo appends p for DecodePosition. It is not stored, and so no format.
func (p Position) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, p.Seq), p.OriginalSeq)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.At)), uint64(p.Slot))
	return append(dst, byte(p.State), p.Level)
}

// Storable reports whether a Change can hold p.
func (p Position) Storable() bool { return p.State <= StateDying && p.Slot >= 0 }

// MarshalBinary implements encoding.BinaryMarshaler.
func (p Position) MarshalBinary() ([]byte, error) { return p.AppendTo(nil), nil }

// UnmarshalBinary implements encoding.BinaryUnmarshaler. Unlike DecodePosition it also accepts the positions between messages.
func (p *Position) UnmarshalBinary(b []byte) error {
	r := wire.NewReader(b)
	seq, first, at, slot := r.Uvarint(), r.Uvarint(), Instant(r.Uvarint()), int64(r.Uvarint())
	state, level := State(r.Byte()), r.Byte()
	if r.Done() != nil || slot < -1 || slot > math.MaxInt32-BrowseSlots {
		return wire.ErrMalformed
	}
	*p = Position{Seq: seq, OriginalSeq: first, At: at, Slot: SlotID(slot), State: state, Level: level}
	return nil
}

// DecodePosition is the inverse of Position.AppendTo. It returns false for all that is not the position of a message.
func DecodePosition(b []byte) (p Position, ok bool) {
	if p.UnmarshalBinary(b) != nil || p.Seq == 0 || p.Seq > math.MaxInt64 || p.Slot < 0 {
		return Position{}, false
	}
	return p, p.State >= StateReady && p.State <= StateDying
}
