package machine

import (
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// dispatch delivers ready messages until none is left, no consumer has room, or deliveries are blocked.
func (q *Queue) dispatch(out []Effect) []Effect {
	for !q.deliveryBlocked() && q.servable() {
		c := q.nextConsumer()
		if c == nil {
			break
		}
		out = q.deliverNext(c, out)
	}
	return out
}

// deliverNext delivers the next ready message to c. The caller has checked the prefetch of c.
func (q *Queue) deliverNext(c *ledger.Consumer, out []Effect) []Effect {
	s := q.ledger.Allocate()
	dv := q.ledger.At(s)
	q.popReady(&dv.Entry)
	q.noteWait(&dv.Entry)
	dv.Deliveries++
	if q.status != nil {
		q.status.NoteDelivery(q.number(dv.Entry), s, q.now)
	}
	if q.Def.KeepsHistory() {
		dv.Since = q.now
	}
	if q.overheads != nil {
		q.noteUnackedOverhead(dv)
	}
	ackDeadline := c.AckDeadline(q.Def.AckDeadline)
	q.ledger.Grant(s, c, q.now+model.Instant(ackDeadline))
	if k := q.prepared.survivors; k != nil {
		k.delivered(s, dv.Entry)
	}
	if dv.Failures > 0 {
		q.noteRedelivery(dv)
	}
	q.Count.Delivered++
	if dv.Deliveries > 1 {
		q.redeliveries++
	}
	q.takeToken()
	turns := uint64(1)
	if dv.Deliveries > 1 && q.Def.QuorumPriorities {
		// A redelivery counts as a whole round. If it took a turn, that could always be the turn of the lower level.
		turns = quorumRound
	}
	q.consumers.Served(c, turns, q.now)
	return q.appendDelivery(s, out)
}

// appendDelivery appends the effect for the delivery in slot s. This runs for every message, so the effect is filled in directly in out,
// without a copy.
func (q *Queue) appendDelivery(s model.SlotID, out []Effect) []Effect {
	dv := q.ledger.At(s)
	out = append(out, Effect{})
	e := &out[len(out)-1]
	e.Kind = EffectDeliver
	e.Queue = q.Def.ID
	e.Consumer = dv.Holder().ID()
	e.Tag = dv.Tag()
	e.Slot = s
	e.Seq = dv.Seq
	e.Ref = dv.Ref
	e.Part = dv.Part
	e.Level = dv.Level
	e.CanWait = dv.Holder().Window() > 0 && q.canWait(&dv.Entry)
	if !q.crashes.IsEmpty() {
		e.Crashes = q.heldBackCrashes(dv)
		e.NearLimit = e.Crashes > 0 && q.nearLimit(&dv.Entry)
	}
	e.Size = dv.Size
	e.Deliveries = dv.Deliveries
	e.Failures = dv.Failures
	e.At = dv.Deadline()
	e.Arrived = dv.Arrived
	return out
}
