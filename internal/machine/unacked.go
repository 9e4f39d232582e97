package machine

import "github.com/boursemq/bourse/internal/model"

// missDeadlines fails the deliveries that are past their deadline.
func (q *Queue) missDeadlines(out []Effect) []Effect {
	until := q.horizon()
	for range q.stepSize() {
		s := q.ledger.NextDeadline()
		if s == model.NoSlot || q.ledger.At(s).Deadline() > until {
			break
		}
		dv := q.ledger.At(s)
		holder := dv.Holder()
		if dv.BeingRequeued() {
			break // it is already being requeued, so it does not fail
		}
		outlasts := q.outlastsOutages(dv)
		if outlasts && dv.Deadline() > q.deadlines.upTo {
			break
		}
		q.work++
		if to := q.deadlines.postponeTo; outlasts && to != 0 {
			q.ledger.Extend(s, to)
			continue
		}
		if to, ok := holder.Postpones(dv.Tag(), dv.Deadline()); ok {
			q.ledger.Extend(s, to)
			continue
		}
		if q.mustAsk(dv) {
			out = q.askConsumer(s, out)
			continue
		}
		holder.NoteWithdrawal(dv.Tag(), model.TagTimedOut)
		missed := Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.ID(), Tag: dv.Tag()}
		deadline := dv.Deadline()
		q.noteAttempt(s, model.AttemptTimedOut, 0, "")
		e := q.endDelivery(s)
		missed.Seq = e.Seq
		missed.Ref = e.Ref
		missed.Part = e.Part
		missed.Size = e.Size
		missed.Failures = e.Failures + 1
		out = append(out, missed)
		q.consumers.Fix(holder)
		q.noteFailure(holder, &e)
		q.Count.TimedOut++
		q.trackFailure(&e, model.ErrorDeadline)
		q.noteError(&e, model.ErrorDeadline)
		out = q.missDeadline(e, deadline, out)
	}
	return out
}

// UnackedOf returns how many unacked deliveries a consumer has.
func (q *Queue) UnackedOf(id model.ConsumerID) int {
	if c := q.consumers.Find(id); c != nil {
		return int(c.Unacked())
	}
	return 0
}

// AcksDue returns the earliest deadline in the queue if nothing else can come to depend on the acks of a consumer: no delivery, publish or
// caller. Its acks may then be held back and batched. Otherwise it returns 0.
func (q *Queue) AcksDue(id model.ConsumerID) model.Instant {
	c, first := q.consumers.Find(id), q.ledger.NextDeadline()
	if c == nil || first == model.NoSlot || c.Unacked() > c.Prefetch()/2 || q.ready.Len() > 0 || !q.groups.IsEmpty() || q.status != nil ||
		q.flows != nil || q.Def.Concurrency != 0 || q.Def.Dedup.UntilDone {
		return 0
	}
	return q.ledger.At(first).Deadline()
}

// Tags returns the last tag that q gave to a consumer, and the tags of the deliveries that it holds, oldest first. Without such a consumer
// the result is 0 and nil.
func (q *Queue) Tags(id model.ConsumerID) (last uint64, held []uint64) {
	c := q.consumers.Find(id)
	if c == nil {
		return 0, nil
	}
	return c.LastTag(), q.ledger.Tags(c)
}

// UnackedSeq returns the seq of the message that a consumer holds under a tag and a slot, or 0 if that delivery has ended.
func (q *Queue) UnackedSeq(id model.ConsumerID, tag uint64, slot model.SlotID) uint64 {
	if s := q.ledger.Find(id, tag, slot); s != model.NoSlot {
		return q.ledger.At(s).Seq
	}
	return 0
}

// AckStep is how many deliveries one AckUpTo should ack at most.
const AckStep = 2 * paceStep

// StepUpTo returns tag, or a lower one if the consumer holds more than AckStep messages up to tag.
func (m *Machine) StepUpTo(queue model.QueueID, id model.ConsumerID, tag uint64) uint64 {
	if q := m.Queues[queue]; q != nil {
		if c := q.consumers.Find(id); c != nil {
			return q.ledger.LimitTag(c, tag, AckStep)
		}
	}
	return tag
}

// UnackedAfter appends an EffectDeliver for each unacked delivery of a consumer with a tag above after, in the order of tags. It reports
// whether the consumer is attached.
func (q *Queue) UnackedAfter(id model.ConsumerID, after uint64, out []Effect) ([]Effect, bool) {
	c := q.consumers.Find(id)
	if c == nil {
		return out, false
	}
	for s := c.Oldest(); s != model.NoSlot; s = q.ledger.At(s).NextOfHolder() {
		if q.ledger.At(s).Tag() > after {
			out = q.appendDelivery(s, out)
		}
	}
	return out, true
}

// endDelivery removes the delivery in slot s from the ledger, and returns its message. The caller must call Fix for its consumer.
func (q *Queue) endDelivery(s model.SlotID) Entry {
	e := q.ledger.End(s)
	if k := q.prepared.survivors; k != nil {
		k.ended(s, e)
	}
	return e
}

// deliveryChanged must be called after a change of the journal of the delivery in s, which may also have removed its last error.
func (q *Queue) deliveryChanged(s model.SlotID) {
	if k := q.prepared.survivors; k != nil && s < k.slot {
		k.refresh(&q.ledger.At(s).Entry)
	}
}
