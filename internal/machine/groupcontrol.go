package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// ControlGroup pauses or resumes a message group of a queue, or sets its limits. The change must be valid.
type ControlGroup struct {
	Queue model.QueueID
	model.GroupChange
}

// AppendTo appends the command: queue, group, action, and for GroupSetLimits the limits.
func (c ControlGroup) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdControlGroup, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = append(wire.AppendString(dst, c.Group), byte(c.Action))
	if c.Action == model.GroupSetLimits {
		dst = c.Limits.AppendTo(dst)
	}
	return dst
}

func decodeControlGroup(r *wire.Reader) (c ControlGroup) {
	c.Queue = model.QueueID(r.Uvarint())
	c.Group = r.String()
	c.Action = model.GroupAction(r.Byte())
	if c.Action == model.GroupSetLimits {
		c.Limits = model.DecodeGroupLimits(r)
	}
	if c.Validate() != nil {
		r.Fail()
	}
	return c
}

// controlGroup carries out a CmdControlGroup. Consumers keep their unacked messages.
func (m *Machine) controlGroup(r *wire.Reader, out []Effect) (uint64, []Effect) {
	change := decodeControlGroup(r)
	mustDecode(model.CmdControlGroup, r.Done())
	m.NeedsCheckpoint = true
	q := m.queue(change.Queue)
	if q == nil {
		return AnswerGone, out
	}
	if !q.groups.Control(change.GroupChange) {
		return AnswerTooMany, m.advance(q, out)
	}
	return AnswerOK, m.advance(q, out)
}
