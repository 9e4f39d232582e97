package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/groups"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file keeps the ready messages, and hands the next one to a consumer. priority.go says which message that is, and package ledger
// which consumer. ack.go is next.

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
	e.StaleAt = q.staleAt(&dv.Entry)
	return out
}

// pushReady makes a message that has just arrived ready.
func (q *Queue) pushReady(e *Entry) {
	if e.HasOptional || q.Def.TTL == model.NoWait || q.started(e) {
		q.insertReady(*e)
		return
	}
	q.ready.Grow(e.Level)
	q.ready.Push(e)
}

// insertReady makes a message ready, at its place in the order of seqs.
func (q *Queue) insertReady(e Entry) {
	q.ready.Grow(e.Level)
	if name := q.optionalOf(e).group; name != "" {
		q.insertGrouped(e, name)
	} else {
		q.ready.Insert(e)
	}
	q.trackExpiry(e)
}

// popReady removes the next message to serve. There must be one, see servable.
func (q *Queue) popReady(e *Entry) {
	switch {
	case !q.groups.IsEmpty():
		q.popNext(e)
	case q.Def.Fairness == (model.Fairness{}) && (!q.Def.QuorumPriorities || q.ready.Top() == 0):
		q.ready.PopOf(q.ready.Top(), e)
	default:
		level, _ := q.next(q.now)
		q.ready.PopOf(level, e)
	}
	q.untrackExpiry(e)
}

// takeReady removes a ready message without delivering it. The caller frees it or puts it back, and until then it counts against the limit
// of its message group. The result is false if there is no such message.
func (q *Queue) takeReady(level uint8, seq uint64) (Entry, bool) {
	e, ok := q.ready.Remove(level, seq)
	if !ok {
		return e, false
	}
	if g := q.groupOf(e); g != nil {
		q.groups.Take(g, &e)
	}
	q.untrackExpiry(&e)
	return e, true
}

// nextConsumer returns the consumer that would get the next message, or nil if none may have it.
func (q *Queue) nextConsumer() *ledger.Consumer {
	c := q.consumers.Next()
	switch {
	case c == nil || c.Busy() && !q.fitsWindow(c) || q.consumers.Active() != nil && q.challenger() != nil:
		return nil
	case c.Streak() > 0 && !c.Busy():
		return q.inPlaceOf(c)
	}
	return c
}

// inPlaceOf returns the consumer that gets the next message, if it is the turn of c, which is failing and not busy.
func (q *Queue) inPlaceOf(c *ledger.Consumer) *ledger.Consumer {
	if !q.consumers.HasAlternative(c) {
		return c
	}
	next, ok := q.Head(q.now)
	if !ok {
		return c
	}
	return q.consumers.InPlaceOf(c, &next, q.now)
}

// deliveryBlocked reports whether q cannot deliver to any consumer now: it is paused, or has reached its Rate or its Concurrency.
func (q *Queue) deliveryBlocked() bool {
	return q.throttle.paused || q.saturated() || q.RateLimitedUntil(q.now) != 0
}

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
func (m *Machine) take(c Take, out []Effect) (logapi.Answer, []Effect) {
	out = m.deleteExpired(out)
	q := m.queue(c.Queue)
	if q == nil || q.lifetime.deleteReason != DeleteNone {
		return logapi.Answer{Code: AnswerGone}, out
	}
	out = q.fireTimers(out)
	holder := q.consumers.Find(c.Consumer)
	if holder == nil || holder.Detaching() || holder.Unclaimed() {
		return logapi.Answer{Code: AnswerStale}, m.advance(q, out) // messages that became due above go to other consumers
	}
	revived := q.horizon() < q.now
	q.markUsed()
	q.attendance.polled = true
	if q.attendance.since != 0 {
		q.attendance.since = q.now
	}
	if revived {
		out = q.fireTimers(out)
	}
	if q.deliveryBlocked() || q.Def.RefusesGet() {
		return logapi.Answer{Code: AnswerHeld}, m.advance(q, out)
	}
	if q.share > 0 && q.deliveryMustWait() {
		return logapi.Answer{Code: AnswerLater}, m.advance(q, out)
	}
	if !q.servable() && q.groups.PausedReady() > 0 {
		return logapi.Answer{Code: AnswerHeld}, m.advance(q, out)
	}
	if !q.servable() {
		return logapi.Answer{Code: AnswerEmpty}, m.advance(q, out)
	}
	out = q.deliverNext(holder, out)
	e := out[len(out)-1] // the delivery goes into the answer instead
	out = m.advance(q, out[:len(out)-1])
	return logapi.Answer{Code: AnswerOK, Data: e.appendTo(nil)}, out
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
		Slot: model.SlotID(r.Uint32()), Seq: r.Uint64(), Ref: logapi.Ref(r.Uint64()), Size: r.Uint32(), Part: r.Byte(),
		Deliveries: r.Uint32(), Failures: r.Uint32(), At: model.Instant(r.Uint64()), Arrived: model.Instant(r.Uint64()),
	}
	return e, r.Done()
}

// A consumer with a lookahead has two limits on its unacked messages. Up to its prefetch it has free handlers, and gets any message. Beyond
// that, up to its window, a message has to wait for a handler. A crash counts a failure for each unacked message, so the window takes no
// message on its last attempt: it would be dead-lettered without having started.
//
// Such a message is not skipped. It holds up the lookahead of all consumers until one of them is below its prefetch, which takes no longer
// than it would without any lookahead. Consumers below their prefetch are always served first, whatever their priority.

// Lookahead sets both limits of an attached consumer. An Attach sets the window back to 0.
type Lookahead struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Prefetch int32
	Window   int32
}

// AppendTo appends the command.
func (c Lookahead) AppendTo(dst []byte, at model.Instant) []byte {
	dst = model.AppendHeader(dst, model.CmdLookahead, at)
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	dst = wire.AppendUvarint(dst, uint64(c.Prefetch))
	return wire.AppendUvarint(dst, uint64(c.Window))
}

func decodeLookahead(r *wire.Reader) Lookahead {
	return Lookahead{
		Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()),
		Prefetch: ledger.DecodePrefetch(r),
		Window:   ledger.DecodePrefetch(r),
	}
}

func (m *Machine) setLookahead(l Lookahead, out []Effect) (uint64, []Effect) {
	q := m.queue(l.Queue)
	if q == nil {
		return AnswerGone, out
	}
	c := q.consumers.Find(l.Consumer)
	if c == nil || !c.Receives() || c.Detaching() || c.Unclaimed() {
		return AnswerStale, m.advance(q, out)
	}
	q.consumers.SetLookahead(c, l.Prefetch, l.Window)
	return AnswerOK, m.advance(q, out)
}

// fitsWindow reports whether the next message may go to c, where it has to wait.
//
// The answer decides whether a tick is due, so it must not change between commands. With aging, time decides which level is served next,
// and the next message of every level has to fit.
func (q *Queue) fitsWindow(c *ledger.Consumer) bool {
	if !q.servable() {
		return false
	}
	fits := func(e Entry) bool { return q.canWait(&e) && c.Bytes()+int64(e.Size) <= model.MaxLookaheadBytes }
	if q.Def.Fairness.Aging == 0 {
		return fits(q.firstAt(q.next(q.now)))
	}
	for level, g := q.nextFrom(model.MaxPriorities - 1); level != groups.NoLevel; level, g = q.nextFrom(level - 1) {
		if !fits(q.firstAt(level, g)) {
			return false
		}
	}
	return true
}

// hasLookahead reports whether the snapshot needs lookaheadLayout.
func (m *Machine) hasLookahead() bool {
	return slices.ContainsFunc(m.Order, func(q *Queue) bool { return q.consumers.HasWindows() })
}
