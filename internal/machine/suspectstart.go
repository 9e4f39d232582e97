package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// SuspectAction is what a consumer does with the delivery of a suspect. The values are part of the data format.
type SuspectAction byte

const (
	// StartAlone starts the only suspect of a process.
	StartAlone SuspectAction = iota + 1
	// StartShared starts a suspect beside another one. For a suspect that has been started, it says that another one joins it.
	StartShared
	// Postpone requeues a suspect that has to wait for another one, so that the messages behind it need not. The answer is AnswerHeld if
	// the message has no backoff: it then keeps its place, and its delivery goes on.
	Postpone
	// ConfirmMiss answers an EffectOverdue, and lets the delivery miss its deadline. The message need not be a suspect.
	ConfirmMiss
	// StepAside is Postpone, also without a backoff. The message still holds up its message group.
	StepAside
)

// postponement is the mean wait of a postponed suspect. Logs depend on this value.
const postponement = 10 * time.Second

// Suspect is the command with which a consumer starts or postpones a delivery that has Effect.Crashes, or answers for an overdue one.
type Suspect struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
	Slot     model.SlotID
	Action   SuspectAction
}

// AppendTo appends the command.
func (c Suspect) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdSuspect, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	return append(wire.AppendUvarint(dst, uint64(uint32(c.Slot))), byte(c.Action))
}

func decodeSuspect(r *wire.Reader) Suspect {
	c := Suspect{
		Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(),
		Slot: model.SlotID(model.DecodeUint32(r)), Action: SuspectAction(r.Byte()),
	}
	if c.Action < StartAlone || c.Action > StepAside {
		r.Fail()
	}
	return c
}

// applySuspect carries out a CmdSuspect. r is behind the header.
func (m *Machine) applySuspect(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := decodeSuspect(r)
	mustDecode(model.CmdSuspect, r.Done())
	m.NeedsCheckpoint = true
	q := m.queue(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	answer := q.actOnSuspect(&c)
	return answer, m.advance(q, out)
}

func (q *Queue) actOnSuspect(c *Suspect) uint64 {
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		return AnswerStale
	}
	dv := q.ledger.At(s)
	postpones := c.Action == Postpone || c.Action == StepAside
	switch {
	case c.Action == ConfirmMiss && dv.Doubt.Overdue:
		q.ledger.Extend(s, q.now)
	case postpones && q.heldBackCrashes(dv) == 0, c.Action == Postpone && !q.hasBackoff(&dv.Entry):
		return AnswerHeld
	case postpones:
		holder := dv.Holder()
		e := q.endUnsettled(s)
		q.consumers.Fix(holder)
		q.refundToken()
		q.groups.Refund(q.groupOf(e), q.now)
		q.requeueAfter(e, q.spread(&e, postponement))
	case !q.isSuspect(&dv.Entry): // it has committed a step since it was started
	case c.Action == StartAlone && dv.Start == ledger.NotStarted:
		dv.Start = ledger.StartedAlone
	case c.Action == StartShared:
		dv.Start = ledger.StartedShared
	}
	return AnswerOK
}

func (q *Queue) isSuspect(e *Entry) bool { return q.crashesOf(e) >= model.SuspectCrashes }

// heldBackCrashes returns the crashes of a suspect that its consumer has yet to start, and 0 for any other delivery.
func (q *Queue) heldBackCrashes(dv *ledger.Delivery) uint8 {
	if q.crashes.IsEmpty() || dv.Start != ledger.NotStarted || !q.countsCrashes(dv.Holder()) || !q.isSuspect(&dv.Entry) {
		return 0
	}
	return q.crashesOf(&dv.Entry)
}

// spareAttempts is how many of its last attempts a suspect need not share with others. One would not allow for a crash by chance.
const spareAttempts = 3

// nearLimit reports whether the suspect e should run alone, because it has few attempts left or only such a crash can end it.
func (q *Queue) nearLimit(e *Entry) bool {
	return model.OverLimit(e.Failures+spareAttempts, q.maxRetries(e)) || !q.hasBackoff(e) && q.exceedsMaxCrashes(e, int(q.crashesOf(e))+1)
}

// endUnsettled ends the delivery in slot s without a failure, and returns its message. The delivery of a suspect that was never started
// does not count, because no program has seen it.
func (q *Queue) endUnsettled(s model.SlotID) Entry {
	unseen := q.heldBackCrashes(q.ledger.At(s)) > 0
	e := q.endDelivery(s)
	if unseen {
		e.Deliveries--
	}
	q.Count.Released++
	return e
}
