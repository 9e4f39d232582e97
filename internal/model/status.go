package model

import (
	"cmp"
	"math"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a StatusMemory.
const (
	MaxStatusWindow    = 90 * 24 * time.Hour
	MaxResultBytes     = 4 << 10
	MinStatusBytes     = 2 * MaxResultBytes // so that the largest outcome fits
	MaxStatusBytes     = 1 << 32
	DefaultStatusBytes = 32 << 20 // replaying a log applies it, so it is part of the format

	// OutcomeBytes is the size of an outcome without its texts. It decides what is forgotten, so it is part of the format.
	OutcomeBytes = 128
)

// StatusMemory says how long a queue remembers the outcomes of its messages, as bourse.StatusMemory describes it. With the zero value, the
// queue has no index of its messages by id.
type StatusMemory struct {
	Window   time.Duration // counts from when a message leaves the queue
	MaxBytes int64         // the limit for all outcomes; beyond it, the oldest is forgotten early
	List     bool          // outcomes can be listed; encoded in joblimits.go
}

// Validate checks the fields. Errors name them as fields of Queue.Status.
func (d StatusMemory) Validate() *engine.InvalidError {
	switch {
	case d.Window < 0 || d.Window > MaxStatusWindow:
		return engine.Invalid("Queue.Status.Window", "is %v, want 0 to %v", d.Window, MaxStatusWindow)
	case d.MaxBytes != 0 && (d.MaxBytes < MinStatusBytes || d.MaxBytes > MaxStatusBytes):
		return engine.Invalid("Queue.Status.MaxBytes", "is %d, want 0, or %d to %d", d.MaxBytes, MinStatusBytes, int64(MaxStatusBytes))
	case d.MaxBytes != 0 && d.Window == 0:
		return engine.Invalid("Queue.Status.MaxBytes", "is set without Window")
	case d.List && d.Window == 0:
		return engine.Invalid("Queue.Status.List", "is set without Window")
	}
	return nil
}

// WithDefaults returns d with its default for MaxBytes, which is divided among the shards of a queue.
func (d StatusMemory) WithDefaults(shards int) StatusMemory {
	if d.MaxBytes == 0 && d.Window != 0 {
		d.MaxBytes = DefaultStatusBytes / int64(min(max(shards, 1), MaxShards))
	}
	return d
}

// AppendTo appends Window and MaxBytes.
func (d StatusMemory) AppendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(dst, int64(d.Window)), d.MaxBytes)
}

// DecodeStatusMemory reads what StatusMemory.AppendTo wrote.
func DecodeStatusMemory(r *wire.Reader) StatusMemory {
	return StatusMemory{Window: time.Duration(r.Varint()), MaxBytes: r.Varint()}
}

// Fate says how a message has left its queue.
type Fate uint8

const (
	FateDone      Fate = iota + 1 // it was acked
	FateDead                      // it died
	FateCancelled                 // it was cancelled or aborted
)

// Status is what a queue knows about a message id.
type Status struct {
	Position Position // of the message; its State is 0 if it has left
	Fate     Fate     // 0 if it has not
	Place    int      // for a ready message: its place in the queue, from 1
	Attempts uint32   // the failed deliveries, plus the present or the final one
	Arrived  Instant  // 0 if it has left
	At       Instant  // delayed: when it becomes ready; unacked, dying: since when; else when it left
	Reason   DeathReason
	Text     string // the result, or the note of the death
	Where    []QueueID
	Error    string  // of the latest failed delivery, while the message is in the queue
	Progress string  // likewise, see Progress.Encode
	Journal  Journal // likewise
	Shard    string  // see Settings.ShardName
}

// Final reports whether the message has reached a final state: it has left the queue, or is dying.
func (s *Status) Final() bool { return s.Fate != 0 || s.Position.State == StateDying }

// Finished is a listed outcome.
type Finished struct {
	Position ListPosition
	ID, Kind string
	Status   Status
}

// ListPosition is the place of an outcome in the listing. It is the same on all replicas, and stays valid after the outcome is gone.
type ListPosition struct {
	At        Instant
	High, Low uint64 // of the IDKey
}

// ListEnd is the position after all outcomes.
var ListEnd = ListPosition{At: math.MaxInt64}

// Compare orders positions from the oldest.
func (p ListPosition) Compare(o ListPosition) int {
	return cmp.Or(cmp.Compare(p.At, o.At), cmp.Compare(p.High, o.High), cmp.Compare(p.Low, o.Low))
}

// ListFilter selects outcomes. The zero value of a field selects all.
type ListFilter struct {
	Fate Fate
	Kind string
}
