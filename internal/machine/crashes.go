package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// After a crash the queue knows which messages were unacked, but not which of them ended the process. So each counts its crashes in a row,
// and from model.SuspectCrashes on it is a suspect. A suspect is delivered like any message, but its consumer must start it with a command
// before the program may see it (suspectstart.go). A crash counts only for the suspects that were started, and a process starts one at a
// time. In a queue with a backoff a suspect also waits after each crash, which spreads the suspects and lets the process do other work.

// crashCount is the number of crashes of one message.
type crashCount struct {
	number  uint64 // of the message
	crashes uint8
}

// crashTable has the messages whose latest delivery was lost with its consumer. A nil table is empty.
type crashTable struct {
	all      *btree.Tree[crashCount]
	suspects *btree.Tree[crashCount] // an index of those that are suspects
}

func (t *crashTable) memory() int64 {
	if t == nil {
		return 0
	}
	return btree.Bytes(t.all) + btree.Bytes(t.suspects)
}

// crashesOf returns how many crashes in a row e has had.
func (q *Queue) crashesOf(e *Entry) uint8 {
	if q.crashes == nil {
		return 0
	}
	x, _ := btree.Get(q.crashes.all, crashCount{number: q.number(*e)})
	return x.crashes
}

// putCrashes stores x, which has at least as many crashes as the message had.
func (q *Queue) putCrashes(x crashCount) {
	if q.crashes == nil {
		q.crashes = &crashTable{all: newCrashCounts(), suspects: newCrashCounts()}
	}
	btree.ReplaceOrInsert(q.crashes.all, x)
	if x.crashes >= model.SuspectCrashes {
		btree.ReplaceOrInsert(q.crashes.suspects, x)
	}
}

// forgetCrashes clears e of suspicion. It must precede dropOptional, after which the number of e is unknown.
func (q *Queue) forgetCrashes(e *Entry) {
	if q.crashes != nil {
		q.dropCrashes(q.number(*e))
	}
}

func (t *sideTables) dropCrashes(number uint64) {
	btree.Delete(t.crashes.all, crashCount{number: number})
	btree.Delete(t.crashes.suspects, crashCount{number: number})
	if btree.Len(t.crashes.all) == 0 {
		t.crashes = nil
	}
}

// suspects returns how many messages of q are suspects.
func (q *Queue) suspects() int {
	if q.crashes == nil {
		return 0
	}
	return btree.Len(q.crashes.suspects)
}

// firstSuspect returns the oldest suspect. It may have to scan the unacked messages.
func (q *Queue) firstSuspect() (Entry, bool) {
	if q.suspects() == 0 {
		return Entry{}, false
	}
	x, _ := btree.Min(q.crashes.suspects)
	_, e, ok := q.search(q.seqOf(x.number))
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
	q.putCrashes(crashCount{number: q.number(e), crashes: uint8(crashes)})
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

func (q *Queue) hasCrashes() bool { return q.crashes != nil }

// viewCrashes returns the section of a snapshot that has the crashes by number, and then the started suspects by slot.
func (q *Queue) viewCrashes() func(*sectionWriter) {
	all, started := btree.Clone(q.crashes.all), q.ledger.AppendStarted(nil)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		for x := range btree.All(all) {
			*w.buf = append(wire.AppendUvarint(*w.buf, x.number), x.crashes)
			if !w.room() {
				return
			}
		}
		*w.buf = append(*w.buf, started...)
	}
}

func (*Machine) decodeCrashes(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	last := uint64(0)
	for range r.Count(2) {
		x := crashCount{number: r.Uvarint(), crashes: r.Byte()}
		if x.number <= last || x.crashes == 0 {
			r.Fail()
			return
		}
		q.putCrashes(x)
		last = x.number
	}
	if r.Err() != nil || q.crashes == nil || !q.crashesHaveMessages() {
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
	for x := range btree.All(q.crashes.all) {
		p, e, ok := q.searchIndexed(q.seqOf(x.number))
		if ok && p.State != model.StateDying && e.Failures > 0 && q.number(e) == x.number {
			found++
		}
	}
	return found == btree.Len(q.crashes.all)
}

// checkCrashes tests invariant 24 of a queue.
func (q *Queue) checkCrashes() {
	invariant.Check(q.onlySuspectsAreStarted(), "queue 24: a started delivery is no suspect")
	if q.crashes == nil {
		return
	}
	suspects := 0
	for x := range btree.All(q.crashes.all) {
		suspects += int(bit(x.crashes >= model.SuspectCrashes))
	}
	invariant.Check(suspects == q.suspects(), "queue 24: %d suspects, %d are listed", suspects, q.suspects())
	invariant.Check(btree.Len(q.crashes.all) > 0 && q.crashesHaveMessages(), "queue 24: crashes without a message")
}

func (q *Queue) onlySuspectsAreStarted() bool {
	return !slices.ContainsFunc(q.ledger.Slots(), func(dv *ledger.Delivery) bool {
		return dv != nil && dv.Start != ledger.NotStarted && !q.isSuspect(&dv.Entry)
	})
}
