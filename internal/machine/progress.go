package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// SaveProgress is the command that replaces the progress of an unacked message.
type SaveProgress struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
	Slot     model.SlotID
	Progress string // see Progress.Encode
}

// AppendTo appends the command.
func (c SaveProgress) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdProgress, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	return wire.AppendString(wire.AppendUvarint(dst, uint64(uint32(c.Slot))), c.Progress)
}

func decodeSaveProgress(r *wire.Reader) SaveProgress {
	c := SaveProgress{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(),
		Slot: model.SlotID(model.DecodeUint32(r))}
	b := r.Bytes()
	c.Progress = string(b)
	if c.Slot < 0 || len(b) == 0 || !model.ValidProgress(b) {
		r.Fail()
	}
	return c
}

// saveProgress carries out a CmdProgress. Only the present delivery may save, so a handler that has outlived its deadline cannot overwrite
// the checkpoint of the next attempt.
func (m *Machine) saveProgress(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := decodeSaveProgress(r)
	mustDecode(model.CmdProgress, r.Done())
	q := m.queue(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		return AnswerStale, m.advance(q, out)
	}
	x := q.extraOf(&q.ledger.At(s).Entry)
	x.progress = c.Progress
	q.setExtra(x)
	q.storeValues(x.number)
	q.deliveryChanged(s)
	return AnswerOK, m.advance(q, out)
}

// UnackedProgress returns the encoded progress of an unacked message. It returns false if the delivery has ended.
func (q *Queue) UnackedProgress(id model.ConsumerID, tag uint64, slot model.SlotID) (string, bool) {
	s := q.ledger.Find(id, tag, slot)
	if s == model.NoSlot {
		return "", false
	}
	return q.extraOf(&q.ledger.At(s).Entry).progress, true
}
