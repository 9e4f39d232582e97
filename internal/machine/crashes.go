package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// After a crash the queue knows which messages were unacked, but not which of them ended the process. So each counts its crashes in a row,
// and from model.SuspectCrashes on it is a suspect. A suspect is delivered like any message, but its consumer must start it with a command
// before the program may see it (crashes.go). A crash counts only for the suspects that were started, and a process starts one at a
// time. In a queue with a backoff a suspect also waits after each crash, which spreads the suspects and lets the process do other work.

// crashesOf returns how many crashes in a row e has had.
func (q *Queue) crashesOf(e *Entry) uint8 {
	if q.crashes.IsEmpty() {
		return 0
	}
	return q.crashes.Of(q.number(*e))
}

// forgetCrashes clears e of suspicion. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetCrashes(e *Entry) {
	if !q.crashes.IsEmpty() {
		q.crashes.Drop(q.number(*e))
	}
}

// firstSuspect returns the oldest suspect. It may have to scan the unacked messages.
func (q *Queue) firstSuspect() (Entry, bool) {
	if q.crashes.Suspects() == 0 {
		return Entry{}, false
	}
	_, e, ok := q.search(q.seqOf(q.crashes.FirstSuspect()))
	return e, ok
}

// countsCrashes reports whether the loss of c counts as a crash of its messages. An AMQP consumer keeps the behaviour of RabbitMQ. The
// consumer of Get has no buffer in which a suspect could wait, and its callers may be other processes.
func (q *Queue) countsCrashes(c *ledger.Consumer) bool {
	return q.rules.countsCrashes() && !c.Pulls() && !c.ID().OfAMQP()
}

// lose ends the delivery in slot s, whose consumer was lost.
func (q *Queue) lose(s model.SlotID, out []Effect) []Effect {
	dv := q.ledger.At(s)
	holder, start, doubt := dv.Holder(), dv.Start, dv.Doubt
	q.noteAttempt(s, model.AttemptLost, 0, "")
	e := q.endDelivery(s)
	lastError, note := q.lossOf(holder)
	if !q.countsCrashes(holder) {
		q.noteError(&e, lastError)
		return q.fail(e, 0, note, out)
	}
	before := max(int(q.crashesOf(&e)), int(bit(doubt.AfterMiss)))
	crashes := min(before+1, model.MaxMaxCrashes)
	q.crashes.Put(q.number(e), uint8(crashes))
	if start == ledger.StartedAlone {
		note = fmt.Sprintf("it probably ends its process: %d deliveries in a row were lost with their consumer, "+
			"and in the last one it was the only suspect", crashes)
		lastError = note
	}
	q.noteError(&e, lastError)
	if start == ledger.StartedAlone && q.exceedsMaxCrashes(&e, crashes) {
		e.Failures++
		q.Count.Failed++
		return q.deadLetterOrDrop(e, model.DeadLimit, note, false, out)
	}
	return q.fail(e, q.waitAfterCrash(&e, crashes), note, out)
}

// suspectWaits are the mean waits after the second, third, fourth and each later crash. Logs depend on these values.
var suspectWaits = [...]time.Duration{30 * time.Second, 5 * time.Minute, time.Hour, 8 * time.Hour}

// waitAfterCrash returns how long e waits after that many crashes. Without a backoff the order of the queue may matter, so nothing waits.
func (q *Queue) waitAfterCrash(e *Entry, crashes int) time.Duration {
	if crashes < model.SuspectCrashes || !q.hasBackoff(e) {
		return 0
	}
	return q.spread(e, suspectWaits[min(crashes-model.SuspectCrashes, len(suspectWaits)-1)])
}

// spread returns a wait for the suspect e of 0.5 to 1.5 times mean, but at most half of what is left of its TTL.
func (q *Queue) spread(e *Entry, mean time.Duration) time.Duration {
	wait := mean/2 + time.Duration(scatter(q.Def.ID, e.Seq^uint64(q.now), e.Failures)%uint64(mean))
	if at := q.expiry(*e); at != 0 {
		wait = min(wait, time.Duration(at-q.now)/2)
	}
	return wait
}

func (q *Queue) hasCrashes() bool { return !q.crashes.IsEmpty() }

// viewCrashes returns the section of a snapshot that has the crashes by number, and then the started suspects by slot.
func (q *Queue) viewCrashes() func(*sectionWriter) {
	all, started := q.crashes.View(), q.ledger.AppendStarted(nil)
	return func(w *sectionWriter) {
		all.Write(w.buf, w.room)
		*w.buf = append(*w.buf, started...)
	}
}

func (*Machine) decodeCrashes(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	q.crashes.Decode(r)
	if r.Err() != nil || q.crashes.IsEmpty() || !q.crashesHaveMessages() {
		r.Fail()
		return
	}
	q.ledger.DecodeStarted(r)
	if !q.onlySuspectsAreStarted() {
		r.Fail()
	}
}

// crashesHaveMessages reports whether each count of crashes belongs to a message that has failed and is not dying.
func (q *Queue) crashesHaveMessages() bool {
	found := 0
	for _, dv := range q.ledger.Slots() {
		if dv != nil && dv.Failures > 0 && q.crashesOf(&dv.Entry) > 0 {
			found++
		}
	}
	for number := range q.crashes.Numbers {
		p, e, ok := q.searchIndexed(q.seqOf(number))
		if ok && p.State != model.StateDying && e.Failures > 0 && q.number(e) == number {
			found++
		}
	}
	return found == q.crashes.Len()
}

// checkCrashes tests invariant 24 of a queue.
func (q *Queue) checkCrashes() {
	invariant.Check(q.onlySuspectsAreStarted(), "queue 24: a started delivery is no suspect")
	if q.crashes.IsEmpty() {
		return
	}
	q.crashes.Check()
	invariant.Check(q.crashes.Len() > 0 && q.crashesHaveMessages(), "queue 24: crashes without a message")
}

func (q *Queue) onlySuspectsAreStarted() bool {
	return !slices.ContainsFunc(q.ledger.Slots(), func(dv *ledger.Delivery) bool {
		return dv != nil && dv.Start != ledger.NotStarted && !q.isSuspect(&dv.Entry)
	})
}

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

// A queue learns of the death of a client or a node only when its lease ends. If the ack deadline passes first, the crash looks like a slow
// handler, and crashes.go would never see it. The first such deadline passes as any other, so that a single crash delays nothing. At the
// next one the delivery is overdue, and the queue asks its consumer. One that lives answers at once with ConfirmMiss. One that has died is
// lost with the delivery, which counts a crash.

// diesUnnoticed reports whether c counts crashes, and its process can end while the queue goes on.
func (q *Queue) diesUnnoticed(c *ledger.Consumer) bool {
	return q.countsCrashes(c) && (c.HasLease() || c.ID().OfNode())
}

// missMayBeACrash reports whether the last failure of dv's message is a missed deadline that was too short to outlast a lease.
func (q *Queue) missMayBeACrash(dv *ledger.Delivery) bool {
	return q.diesUnnoticed(dv.Holder()) && q.Def.AckDeadline <= dv.Holder().LossTimeout() && q.lastError(&dv.Entry) == model.ErrorDeadline
}

// noteRedelivery is called for a new delivery of a message that has failed. If its consumer has failures, the missed deadline may have been
// its own. A node that has died still gets messages, and that must not make two crashes out of one.
func (q *Queue) noteRedelivery(dv *ledger.Delivery) {
	dv.Doubt.AfterMiss = dv.Holder().Streak() == 0 && q.missMayBeACrash(dv)
}

// mustAsk reports whether dv, whose deadline has passed, becomes overdue instead of failing.
func (q *Queue) mustAsk(dv *ledger.Delivery) bool {
	return !dv.Doubt.Overdue && (q.missMayBeACrash(dv) || q.diesUnnoticed(dv.Holder()) && q.crashesOf(&dv.Entry) > 0)
}

// askConsumer makes the delivery in slot s overdue. If neither the answer nor the loss comes in time, it misses its deadline after all.
func (q *Queue) askConsumer(s model.SlotID, out []Effect) []Effect {
	dv := q.ledger.At(s)
	dv.Doubt.Overdue = true
	q.ledger.Extend(s, q.now+model.Instant(dv.Holder().LossTimeout()))
	return append(out, Effect{Kind: EffectOverdue, Queue: q.Def.ID, Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: s})
}
