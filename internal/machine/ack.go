package machine

import (
	"cmp"
	"encoding/binary"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A delivery ends here: by an ack, a nack, a reject or a release (settle), or at its deadline (missDeadlines). After a failure, retry.go
// is next.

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
	q.noteSuccess(holder, &e)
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
		q.noteSuccess(c, &e)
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
		q.noteSuccess(holder, &e)
		q.Count.Acked++
		q.addToInbox(c.Key)
		q.recordDone(&e, c.Result)
		out = q.finish(e, &how, out)
	case model.SettleNack:
		pause := c.Pause
		if pause < 0 { // The nack leaves the backoff to the queue.
			pause = q.retryBackoff(&e)
		}
		q.noteFailure(holder, &e)
		if pause == 0 {
			pause = q.consumers.WaitForPeer(holder, &e)
		}
		q.trackFailure(holder, &e, c.Note)
		q.noteError(&e, c.Note)
		out = q.fail(e, pause, c.Note, out)
	case model.SettleReject:
		q.noteFailure(holder, &e)
		q.trackFailure(holder, &e, c.Note)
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
		q.noteRefusal(holder, &e, c.Pause)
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
		q.trackFailure(holder, &e, model.ErrorDeadline)
		q.noteError(&e, model.ErrorDeadline)
		out = q.missDeadline(e, deadline, out)
	}
	return out
}

// missDeadline fails a delivery that has missed its deadline. If the deadline was long ago, a resulting death is dated at the deadline. In
// a queue that may expire, the backoff then also counts from the deadline.
func (q *Queue) missDeadline(e Entry, deadline model.Instant, out []Effect) []Effect {
	pause := q.retryBackoff(&e)
	late := q.rules.ordersLateTimers() && q.now-deadline > LateThreshold
	if late && q.lifetime.begun {
		pause -= time.Duration(q.now - deadline)
	}
	out = q.fail(e, pause, "no verdict before the deadline", out)
	if d, dies := q.dyingMessage(e.Seq); dies && late {
		d.at = deadline
		btree.ReplaceOrInsert(q.dying, d)
		out[len(out)-1] = q.forwardEffect(d)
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

// AppendAcks appends a command that acks the deliveries in list: queue, consumer, two bytes for the length of the list, the list, and zeros
// up to room bytes. The padding makes the length of the command independent of the list.
func AppendAcks(dst []byte, at model.Instant, queue model.QueueID, consumer model.ConsumerID, list []byte, room int) []byte {
	dst = model.AppendHeader(dst, model.CmdAcks, at)
	dst = wire.AppendUvarint(dst, uint64(queue))
	dst = wire.AppendUvarint(dst, uint64(consumer))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(list)))
	dst = append(dst, list...)
	return append(dst, zeros[:room-len(list)]...)
}

// MaxAckListBytes is the highest value for the room of AppendAcks.
const MaxAckListBytes = 1 << 10

var zeros [MaxAckListBytes]byte // the padding of AppendAcks

// AppendAck appends one ack to a list for AppendAcks: the difference between its tag and the previous tag, and its slot.
func AppendAck(dst []byte, tag, before uint64, slot model.SlotID) []byte {
	return wire.AppendUvarint(wire.AppendVarint(dst, int64(tag-before)), uint64(uint32(slot)))
}

// AckList is the decoded form of AppendAcks.
type AckList struct {
	queue    model.QueueID
	consumer model.ConsumerID
	List     []byte // as AppendAck wrote it
}

func decodeAcks(r *wire.Reader) (l AckList) {
	l.queue = model.QueueID(r.Uvarint())
	l.consumer = model.ConsumerID(r.Uvarint())
	rest := r.Rest()
	if len(rest) < 2 {
		r.Fail()
		return l
	}
	n := int(binary.LittleEndian.Uint16(rest))
	rest = rest[2:]
	if n > len(rest) {
		r.Fail()
		return l
	}
	for _, b := range rest[n:] {
		if b != 0 {
			r.Fail()
		}
	}
	list := wire.NewReader(rest[:n])
	for list.Len() > 0 {
		list.Varint()
		if list.Uvarint() > 1<<31-1 {
			list.Fail()
		}
	}
	if list.Err() != nil {
		r.Fail()
	}
	l.List = rest[:n]
	return l
}

// All calls yield with each ack. List must be valid, as it is after decoding.
func (l AckList) All(yield func(tag uint64, slot model.SlotID) bool) {
	tag := uint64(0)
	for rest := l.List; len(rest) > 0; {
		further, n := binary.Varint(rest)
		slot, k := binary.Uvarint(rest[n:])
		tag += uint64(further)
		rest = rest[n+k:]
		if !yield(tag, model.SlotID(slot)) {
			return
		}
	}
}
