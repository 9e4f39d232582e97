package model

import (
	"cmp"
	"math"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits of a StatusMemory.
const (
	MaxStatusWindow    = 90 * 24 * time.Hour
	MaxResultBytes     = 4 << 10
	MinStatusBytes     = 2 * MaxResultBytes // so that the largest outcome fits
	MaxStatusBytes     = 1 << 32
	DefaultStatusBytes = 32 << 20 // a replay applies it, so it is part of the format

	// OutcomeBytes is what an outcome counts without its texts. It decides what is forgotten, so it is part of the format.
	OutcomeBytes = 128
)

// StatusMemory says how long a queue remembers how its messages have ended, as bourse.StatusMemory describes it. With the zero value it
// does not know its messages by id.
type StatusMemory struct {
	Window   time.Duration // from when a message has left the queue
	MaxBytes int64         // of all outcomes; then the oldest is forgotten early
	List     bool          // outcomes are listed, see finishedjobs.go; it is encoded with the job limits
}

// Validate checks the fields, as those of Queue.Status.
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

// WithDefaults divides the default among the partitions of a queue.
func (d StatusMemory) WithDefaults(partitions int) StatusMemory {
	if d.MaxBytes == 0 && d.Window != 0 {
		d.MaxBytes = DefaultStatusBytes / int64(min(max(partitions, 1), MaxShards))
	}
	return d
}

// compare adds the fields in which have is not as d; both have their defaults.
func (d StatusMemory) compare(have StatusMemory, f *route.Differences) {
	f.Add("Status.Window", have.Window.String(), d.Window.String())
	f.Add("Status.MaxBytes", strconv.FormatInt(have.MaxBytes, 10), strconv.FormatInt(d.MaxBytes, 10))
	f.Add("Status.List", strconv.FormatBool(have.List), strconv.FormatBool(d.List))
}

func (d StatusMemory) AppendTo(dst []byte) []byte {
	return wire.AppendVarint(wire.AppendVarint(dst, int64(d.Window)), d.MaxBytes)
}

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

// Status is what a queue knows of an id.
type Status struct {
	Position Position // of the message; its State is 0 if it has left
	Fate     Fate     // 0 if it has not
	Place    int      // ready: 1 and the number of ready messages before it
	Attempts uint32   // deliveries that failed, and the one that it is in or that ended it
	Arrived  Instant  // 0 if it has left
	At       Instant  // delayed: until when; unacked, dying: since when; else when it left
	Reason   DeathReason
	Text     string // the result, or the note of the death
	Where    []QueueID
	Error    string // of the latest failed delivery, while the message is in the queue
	Progress string // likewise, see Progress.Encode
	Shard    string // see Settings.ShardName
}

// Final reports whether the message has come to its end: it has left the queue, or is dying.
func (s *Status) Final() bool { return s.Fate != 0 || s.Position.State == StateDying }

// Finished is a listed outcome.
type Finished struct {
	Position ListPosition
	ID, Kind string
	Status   Status
}

// ListPosition is the place of an outcome in the listing. It is the same on all replicas, and stays valid when the outcome is gone.
type ListPosition struct {
	At        Instant
	High, Low uint64 // of the IDKey
}

// ListEnd is behind all outcomes.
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
