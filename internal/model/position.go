package model

import (
	"cmp"
	"math"

	"github.com/boursemq/bourse/internal/wire"
)

// State is the state of a message in its queue.
type State uint8

const (
	StateReady   State = iota + 1 // waits for a consumer
	StateDelayed                  // waits for a time
	StateUnacked                  // was delivered, and is not settled yet
	StateDying                    // is dead, and has not reached its dead-letter queues yet
)

func (s State) String() string {
	if s < StateReady || s > StateDying {
		return "unknown"
	}
	return [...]string{StateReady: "ready", StateDelayed: "delayed", StateUnacked: "unacked", StateDying: "dying"}[s]
}

// Position says where in its queue a message was last seen. While the message is still there, it is found without a search.
type Position struct {
	Seq         uint64
	OriginalSeq uint64  // the message's number if that differs from Seq, and else 0
	At          Instant // for a delayed message: when it becomes ready
	Slot        SlotID  // for an unacked message: its slot in the ledger
	State       State   // 0: not known
	Level       uint8   // for a ready message: its priority level
}

// FirstPosition returns the position before all messages of a state.
func FirstPosition(s State) Position {
	return Position{State: s, Level: MaxPriorities - 1, At: math.MinInt64, Slot: NoSlot}
}

// Number returns the number of the message that was seen at p. Callers identify a message by its number, which stays the same when
// Backoff.AtTail gives the message a new seq.
func (p Position) Number() uint64 { return cmp.Or(p.OriginalSeq, p.Seq) }

// SkipTo returns a position from which Browse skips the ready messages at the level of p with seqs up to seq.
func (p Position) SkipTo(seq uint64) Position {
	if p.State == StateReady && p.Seq < seq {
		p.Seq = seq
		p.OriginalSeq = 0
	}
	return p
}

// AppendTo appends p for DecodePosition. The encoding is not stored in the log, but clients get it in locators and cursors.
func (p Position) AppendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, p.Seq), p.OriginalSeq)
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(p.At)), uint64(p.Slot))
	return append(dst, byte(p.State), p.Level)
}

// Storable reports whether p can be encoded in a Change.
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

// DecodePosition is the inverse of Position.AppendTo. It returns false unless b is the position of a message.
func DecodePosition(b []byte) (p Position, ok bool) {
	if p.UnmarshalBinary(b) != nil || p.Seq == 0 || p.Seq > math.MaxInt64 || p.Slot < 0 {
		return Position{}, false
	}
	return p, p.State >= StateReady && p.State <= StateDying
}
