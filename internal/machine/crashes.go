package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// After a crash the queue knows which messages were unacked, but not which of them ended the process. So each counts its crashes in a row,
// and from model.SuspectCrashes on it is a suspect. A suspect is delivered like any message, but its consumer must start it with a command
// before the program may see it (suspectstart.go). A crash counts only for the suspects that were started, and a process starts one at a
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

func (q *Queue) exceedsMaxCrashes(e *Entry, crashes int) bool {
	limit := q.Def.MaxCrashes
	return limit > 0 && crashes >= limit && q.maxRetries(e) != model.NoLimit && !q.salvaging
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

func (q *Queue) hasBackoff(e *Entry) bool {
	if own := q.retryPolicyOf(e).Backoff; own != nil {
		return own.Delays()
	}
	return q.Def.Retry.Delays()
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

func (*Machine) decodeCrashes(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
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
