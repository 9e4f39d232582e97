package machine

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// ack ends a delivery successfully, and frees its message.
func (q *Queue) ack(id model.ConsumerID, tag uint64, slot model.SlotID, result string, ran time.Duration, out []Effect) (uint64, []Effect) {
	s := q.ledger.Find(id, tag, slot)
	if s == model.NoSlot {
		q.handlerReturned(id, tag, model.StepRunFinished, result)
		q.endHolds(id, tag, tag)
		return AnswerStale, out
	}
	holder := q.ledger.At(s).Holder()
	how := ending{fate: model.FateDone, last: q.attemptIn(s, ran), text: result}
	e := q.endDelivery(s)
	q.consumers.NoteSuccess(holder, q.now)
	q.consumers.Fix(holder)
	q.Count.Acked++
	q.recordDone(&e, result)
	return AnswerOK, q.finish(e, &how, out)
}

// ackUpTo acks all deliveries of a consumer with tags up to the given one, and returns how many there were.
func (q *Queue) ackUpTo(id model.ConsumerID, tag uint64, out []Effect) (uint64, []Effect) {
	c := q.consumers.Find(id)
	if c == nil {
		return 0, out
	}
	q.endHolds(id, 0, tag)
	n := uint64(0)
	for c.Oldest() != model.NoSlot && q.ledger.At(c.Oldest()).Tag() <= tag {
		how := ending{fate: model.FateDone, last: q.attemptIn(c.Oldest(), 0)}
		e := q.endDelivery(c.Oldest())
		q.consumers.NoteSuccess(c, q.now)
		q.recordDone(&e, "")
		out = q.finish(e, &how, out)
		n++
	}
	q.Count.Acked += n
	q.consumers.Fix(c)
	return n, out
}

// settle applies a consumer's ack, nack, reject, release or extension to one delivery.
func (q *Queue) settle(c model.Settle, out []Effect) (uint64, []Effect) {
	if c.Kind == model.SettleAck {
		return q.ack(c.Consumer, c.Tag, c.Slot, c.Result, c.Ran, out)
	}
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		if c.Kind == model.SettleDone {
			q.handlerReturned(c.Consumer, c.Tag, model.StepRunFinished, c.Result)
		}
		if c.Kind == model.SettleExtend {
			q.groups.ExtendHold(c.Consumer, c.Tag, q.now+model.Instant(min(c.Pause, model.MaxAckDeadline)))
		} else {
			q.endHolds(c.Consumer, c.Tag, c.Tag)
		}
		return AnswerStale, out
	}
	if c.Kind == model.SettleExtend {
		by := min(c.Pause, model.MaxAckDeadline)
		q.ledger.At(s).Doubt.Overdue = false
		q.ledger.Extend(s, q.now+model.Instant(by))
		return AnswerOK, out
	}
	if c.Kind == model.SettleRelease {
		q.release(s, &c)
		return AnswerOK, out
	}
	holder := q.ledger.At(s).Holder()
	how := ending{fate: model.FateDone, last: q.attemptIn(s, c.Ran), text: c.Result}
	if c.Kind == model.SettleNack {
		q.noteAttempt(s, model.AttemptFailed, c.Ran, cmp.Or(c.Failure, c.Note))
	}
	if c.Kind == model.SettleReject {
		q.noteAttempt(s, model.AttemptRejected, c.Ran, cmp.Or(c.Failure, c.Note))
	}
	e := q.endDelivery(s)
	q.forgetCrashes(&e)
	switch c.Kind {
	case model.SettleDone:
		q.consumers.NoteSuccess(holder, q.now)
		q.Count.Acked++
		q.addToInbox(c.Key)
		q.recordDone(&e, c.Result)
		out = q.finish(e, &how, out)
	case model.SettleNack:
		pause := c.Pause
		if pause < 0 {
			pause = q.retryBackoff(&e)
		}
		q.noteFailure(holder, &e)
		if pause == 0 {
			pause = q.consumers.WaitForPeer(holder, &e)
		}
		q.trackFailure(&e, c.Note)
		q.noteError(&e, c.Note)
		out = q.fail(e, pause, c.Note, out)
	case model.SettleReject:
		q.noteFailure(holder, &e)
		q.trackFailure(&e, c.Note)
		q.noteError(&e, c.Note)
		e.Failures++
		q.Count.Failed++
		out = q.deadLetter(e, model.DeadRejected, c.Note, out)
	case model.SettleAck, model.SettleExtend, model.SettleRelease: // returned above
	}
	q.consumers.Fix(holder)
	return AnswerOK, out
}

// release requeues the delivery in slot s without a failure.
func (q *Queue) release(s model.SlotID, c *model.Settle) {
	holder := q.ledger.At(s).Holder()
	heldBack := q.heldBackCrashes(q.ledger.At(s)) > 0
	e := q.endUnsettled(s)
	q.consumers.Fix(holder)
	if c.Pause != model.NotStarted && c.Note != model.Unsent && !heldBack { // a handler has had it
		q.forgetCrashes(&e)
		q.health.NoteReturn(q.now, q.number(e), &e)
	}
	if c.Pause == model.NotStarted && q.rules.refundsUnstarted() {
		q.refundToken()
		q.groups.Refund(q.groupOf(e), q.now)
	}
	if c.Pause == model.NotStarted && c.Note == model.Unsent && q.rules.undoesUnsent() && !heldBack {
		e.Deliveries--
		q.sawUnsent = true
	}
	if c.Note == model.UnknownKind {
		q.unknownKinds.Add(q.number(e), e.Deliveries)
	}
	q.requeueAfter(e, c.Pause)
}

// AckUpTo acks all deliveries of a consumer up to a tag.
type AckUpTo struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
}

// AppendTo appends the command.
func (c AckUpTo) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdAckUpTo, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	return wire.AppendUvarint(dst, c.Tag)
}

func decodeAckUpTo(r *wire.Reader) AckUpTo {
	return AckUpTo{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint()}
}
