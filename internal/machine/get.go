package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Take asks for one message for a consumer, as Get does. The answer holds the delivery, see DecodeDelivery.
type Take struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
}

// AppendTo appends the command.
func (c Take) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdTake, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	return wire.AppendUvarint(dst, uint64(c.Consumer))
}

func decodeTake(r *wire.Reader) Take {
	return Take{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint())}
}

// take delivers one message to a consumer, regardless of its prefetch. The answer holds the delivery.
func (m *Machine) take(c Take, out []Effect) (engine.Answer, []Effect) {
	out = m.deleteExpired(out)
	q := m.queue(c.Queue)
	if q == nil || q.lifetime.deleteReason != DeleteNone {
		return engine.Answer{Code: AnswerGone}, out
	}
	out = q.expire(out)
	holder := q.consumers.Find(c.Consumer)
	if holder == nil || holder.Detaching() || holder.Orphaned() {
		return engine.Answer{Code: AnswerStale}, m.advance(q, out) // messages that became due above go to other consumers
	}
	revived := q.horizon() < q.now
	q.markUsed()
	q.attendance.polled = true
	if q.attendance.since != 0 {
		q.attendance.since = q.now
	}
	if revived {
		out = q.expire(out)
	}
	if q.deliveryBlocked() || q.Def.RefusesGet() {
		return engine.Answer{Code: AnswerHeld}, m.advance(q, out)
	}
	if q.share > 0 && q.deliveryMustWait() {
		return engine.Answer{Code: AnswerLater}, m.advance(q, out)
	}
	if !q.servable() && q.groups.PausedReady() > 0 {
		return engine.Answer{Code: AnswerHeld}, m.advance(q, out)
	}
	if !q.servable() {
		return engine.Answer{Code: AnswerEmpty}, m.advance(q, out)
	}
	out = q.deliverNext(holder, out)
	e := out[len(out)-1] // the delivery goes into the answer instead
	out = m.advance(q, out[:len(out)-1])
	return engine.Answer{Code: AnswerOK, Data: e.appendTo(nil)}, out
}

// appendTo encodes a delivery for the answer to a take.
func (e Effect) appendTo(dst []byte) []byte {
	dst = wire.AppendUint64(dst, uint64(e.Queue))
	dst = wire.AppendUint64(dst, uint64(e.Consumer))
	dst = wire.AppendUint64(dst, e.Tag)
	dst = wire.AppendUint32(dst, uint32(e.Slot))
	dst = wire.AppendUint64(dst, e.Seq)
	dst = wire.AppendUint64(dst, uint64(e.Ref))
	dst = wire.AppendUint32(dst, e.Size)
	dst = append(dst, e.Part)
	dst = wire.AppendUint32(dst, e.Deliveries)
	dst = wire.AppendUint32(dst, e.Failures)
	dst = wire.AppendUint64(dst, uint64(e.At))
	return wire.AppendUint64(dst, uint64(e.Arrived))
}

// DecodeDelivery reads the delivery in the answer to a Take.
func DecodeDelivery(b []byte) (Effect, error) {
	r := wire.NewReader(b)
	e := Effect{
		Kind: EffectDeliver, Queue: model.QueueID(r.Uint64()), Consumer: model.ConsumerID(r.Uint64()), Tag: r.Uint64(),
		Slot: model.SlotID(r.Uint32()), Seq: r.Uint64(), Ref: engine.Ref(r.Uint64()), Size: r.Uint32(), Part: r.Byte(),
		Deliveries: r.Uint32(), Failures: r.Uint32(), At: model.Instant(r.Uint64()), Arrived: model.Instant(r.Uint64()),
	}
	return e, r.Done()
}
