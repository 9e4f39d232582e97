package machine

import (
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// MaxCheckpointBytes is the limit of Progress.Checkpoint.
const MaxCheckpointBytes = 4 << 10

// Progress is what a handler has saved of its work on a message, as bourse.Progress describes it. The queue keeps it in the extra of the
// message. A message that moves to another queue carries it in its command, see AppendResumed.
type Progress struct {
	Done, Total int64
	Checkpoint  []byte
}

// Validate checks the fields, as those of bourse.Progress.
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

// Encode returns done, total and the checkpoint. That is never empty, so a message that has had progress keeps an extra. A snapshot
// without extras therefore has no message that an earlier release cannot read.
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

// validProgress reports whether b is empty or an encoded valid Progress.
func validProgress(b []byte) bool {
	r := wire.NewReader(b)
	done, total := r.Uvarint(), r.Uvarint()
	return len(b) == 0 || max(done, total) <= math.MaxInt64 && r.Err() == nil && r.Len() <= MaxCheckpointBytes
}

// SaveProgress replaces the progress of the message that a consumer holds.
type SaveProgress struct {
	Queue    QueueID
	Consumer ConsumerID
	Tag      uint64
	Slot     SlotID
	Progress string // see Progress.Encode
}

// AppendTo appends the command.
func (c SaveProgress) AppendTo(dst []byte, at Instant) []byte {
	dst = wire.AppendUvarint(AppendHeader(dst, CmdProgress, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	return wire.AppendString(wire.AppendUvarint(dst, uint64(uint32(c.Slot))), c.Progress)
}

func decodeSaveProgress(r *wire.Reader) SaveProgress {
	c := SaveProgress{Queue: QueueID(r.Uvarint()), Consumer: ConsumerID(r.Uvarint()), Tag: r.Uvarint(), Slot: SlotID(decodeUint32(r))}
	b := r.Bytes()
	c.Progress = string(b)
	if c.Slot < 0 || len(b) == 0 || !validProgress(b) {
		r.Fail()
	}
	return c
}

// saveProgress carries out a CmdProgress. Only the present delivery may save, so a handler that has outlived its deadline cannot overwrite
// the checkpoint of the next attempt.
func (m *Machine) saveProgress(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := decodeSaveProgress(r)
	mustDecode(CmdProgress, r.Done())
	q := m.at(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	s := q.ledger.find(c.Consumer, c.Tag, c.Slot)
	if s == noSlot {
		return AnswerStale, m.touch(q, out)
	}
	x := q.extraOf(&q.ledger.slots[s].Entry)
	x.progress = c.Progress
	q.setExtra(x)
	if k := q.ledger.survivors; k != nil && s < k.slot {
		k.kept.setExtra(x)
	}
	return AnswerOK, m.touch(q, out)
}

// LentProgress returns the encoded progress of the message that a consumer holds. It returns false if the delivery is over.
func (q *Queue) LentProgress(id ConsumerID, tag uint64, slot SlotID) (string, bool) {
	s := q.ledger.find(id, tag, slot)
	if s == noSlot {
		return "", false
	}
	return q.extraOf(&q.ledger.slots[s].Entry).progress, true
}

// DyingProgress returns the encoded progress of the dying message with a seq.
func (q *Queue) DyingProgress(seq uint64) string {
	if d, ok := q.dyingMessage(seq); ok {
		return q.extraOf(&d.Entry).progress
	}
	return ""
}
