package machine

import (
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A cancelled consumer stays attached for the sake of its unacked messages, until it is detached. In every other respect it is gone: it
// gets no messages, is not counted, does not keep its queue alive, excludes no other consumer, and is not the active one.
//
// Only a cancel deletes a queue with Settings.DeleteOnCancel. Its messages therefore survive a shutdown, a crash and the loss of a node.

// Cancel is the command that cancels a consumer. It does nothing if the consumer is unknown or already cancelled.
type Cancel struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
}

// AppendTo appends the command.
func (c Cancel) AppendTo(dst []byte, at model.Instant) []byte {
	return wire.AppendUvarint(wire.AppendUvarint(model.AppendHeader(dst, model.CmdCancel, at), uint64(c.Queue)), uint64(c.Consumer))
}

func (m *Machine) cancelConsumer(r *wire.Reader, out []Effect) []Effect {
	q, id := m.queue(model.QueueID(r.Uvarint())), model.ConsumerID(r.Uvarint())
	mustDecode(model.CmdCancel, r.Done())
	if q == nil {
		return out
	}
	c := q.consumers.Find(id)
	if c == nil || !c.Receives() || c.Detaching() {
		return out
	}
	q.consumers.Cancel(c, q.Def.SingleActiveConsumer)
	out = q.consumerLeft(out)
	switch {
	case !q.Def.DeleteOnCancel || q.consumers.HasSubscribed() || q.lifetime.deleteReason != DeleteNone || q.awaited():
	case m.Role.Declares():
		q.lifetime.deleteReason = DeleteNoConsumers // so that EffectDeleted reports the cause
		return m.deleteQueue(q.Def, out)
	default:
		out = append(out, q.retireEffect())
		q.lifetime.deleteReason = DeleteNoConsumers
	}
	return m.advance(q, out)
}
