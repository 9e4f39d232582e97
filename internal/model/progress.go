package model

import (
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxCheckpointBytes is the limit of Progress.Checkpoint.
const MaxCheckpointBytes = 4 << 10

// Progress is what a handler has saved of its work on a message, as bourse.Progress describes it. A message that moves to another queue
// carries its progress in its command, see AppendResumed.
type Progress struct {
	Done, Total int64
	Checkpoint  []byte
}

// Validate checks the fields. Errors name them as fields of bourse.Progress.
func (p Progress) Validate() *engine.InvalidError {
	switch {
	case p.Done < 0:
		return engine.Invalid("Progress.Done", "is %d, which is negative", p.Done)
	case p.Total < 0:
		return engine.Invalid("Progress.Total", "is %d, which is negative", p.Total)
	case len(p.Checkpoint) > MaxCheckpointBytes:
		return engine.Invalid("Progress.Checkpoint", "has %d bytes, the limit is %d", len(p.Checkpoint), MaxCheckpointBytes)
	}
	return nil
}

// Encode returns Done, Total and the checkpoint as a string. The result is never empty, so the machine keeps an extra for every message
// that has had progress.
func (p Progress) Encode() string {
	return string(append(wire.AppendUvarint(wire.AppendUvarint(nil, uint64(p.Done)), uint64(p.Total)), p.Checkpoint...))
}

// DecodeProgress is the inverse of Encode. It returns the zero value for "". The caller owns the checkpoint.
func DecodeProgress(encoded string) (p Progress) {
	if encoded == "" {
		return p
	}
	r := wire.NewReader([]byte(encoded))
	p.Done = int64(r.Uvarint())
	p.Total = int64(r.Uvarint())
	if r.Len() > 0 {
		p.Checkpoint = r.Rest()
	}
	return p
}

// ValidProgress reports whether b is empty or an encoded valid Progress.
func ValidProgress(b []byte) bool {
	r := wire.NewReader(b)
	done, total := r.Uvarint(), r.Uvarint()
	return len(b) == 0 || max(done, total) <= math.MaxInt64 && r.Err() == nil && r.Len() <= MaxCheckpointBytes
}
