package machine

import (
	"cmp"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// This file decides what follows a failed delivery. fail either retries the message or hands it to deadletter.go. The wait before a retry
// is its backoff: retryBackoff computes it from Settings.Retry, commands call it Pause, and the message spends it among the delayed
// messages, until a tick (timers.go) calls endDelays, which makes it ready again.

// retryPolicyOf returns the policy of e. It is the zero value for most messages.
func (q *Queue) retryPolicyOf(e *Entry) (p model.RetryPolicy) {
	if btree.Len(q.extras) > 0 {
		p, _ = model.DecodeRetryPolicy([]byte(q.extraOf(e).retry)) // it was checked on arrival
	}
	return p
}

// maxRetries returns the retry limit of e. In the parking queue no message dies of failures, because Replay would then send it back there,
// and not to the queue that it belongs in.
func (q *Queue) maxRetries(e *Entry) int {
	if q.Def.ID == model.ParkingID {
		return q.Def.MaxRetries
	}
	return cmp.Or(q.retryPolicyOf(e).Limit, q.Def.MaxRetries)
}

// fail handles a failed delivery. The message is dead-lettered if it has exceeded its retry limit, and else requeued after pause.
//
// Nacks, missed deadlines and lost consumers all come here. Only a reject (settle) and too many crashes (lose) dead-letter a message
// directly. canWait, nearLimit and Outlook below, Delivery.LastAttempt in the root package, and the simulator's lastAttempt predict the
// result of fail, and must change with it.
func (q *Queue) fail(e Entry, pause time.Duration, note string, out []Effect) []Effect {
	e.Failures++
	q.Count.Failed++
	if !q.salvaging && model.OverLimit(e.Failures, q.maxRetries(&e)) {
		return q.deadLetter(e, model.DeadLimit, note, out)
	}
	q.bumpPriority(&e)
	q.requeueAfter(e, pause)
	return out
}

// retryBackoff returns the delay with which e is retried after its next failure.
func (q *Queue) retryBackoff(e *Entry) time.Duration {
	retry := &q.Def.Retry
	if own := q.retryPolicyOf(e).Backoff; own != nil {
		*own = own.WithDefaults()
		retry = own
	}
	n := e.Failures + 1
	d := retry.Delay(n)
	if retry.Jitter == 0 {
		return d
	}
	return retry.WithJitter(d, scatter(q.Def.ID, e.Seq, n))
}

// scatter returns the pseudo-random number for the jitter of one failure. It is a hash, so every replica computes the same number.
func scatter(id model.QueueID, seq uint64, failures uint32) uint64 {
	return route.Mix64(route.Mix64(route.Mix64(uint64(id))^seq) ^ uint64(failures))
}

// requeueAfter makes e ready again at its old place, after a delay if pause is positive.
func (q *Queue) requeueAfter(e Entry, pause time.Duration) {
	if pause <= 0 {
		q.insertReady(e)
		return
	}
	if q.Def.BackoffFreesGroup || q.extras != nil {
		q.freeGroup(&e)
	}
	q.delay(e, q.now+model.Instant(pause))
}

// canWait reports whether e may wait for a handler, because one more failure would not dead-letter it. A suspect must run when it is
// started, or it would be blamed for the crashes of others.
func (q *Queue) canWait(e *Entry) bool {
	return !model.OverLimit(e.Failures+1, q.maxRetries(e)) && !q.isSuspect(e)
}

// nearLimit reports whether the suspect e should run alone, because it has few attempts left or only such a crash can end it.
func (q *Queue) nearLimit(e *Entry) bool {
	return model.OverLimit(e.Failures+spareAttempts, q.maxRetries(e)) || !q.hasBackoff(e) && q.exceedsMaxCrashes(e, int(q.crashesOf(e))+1)
}

// spareAttempts is how many of its last attempts a suspect need not share with others. One would not allow for a crash by chance.
const spareAttempts = 3

func (q *Queue) exceedsMaxCrashes(e *Entry, crashes int) bool {
	limit := q.Def.MaxCrashes
	return limit > 0 && crashes >= limit && q.maxRetries(e) != model.NoLimit && !q.salvaging
}

func (q *Queue) hasBackoff(e *Entry) bool {
	if own := q.retryPolicyOf(e).Backoff; own != nil {
		return own.Delays()
	}
	return q.Def.Retry.Delays()
}

// Outlook describes the message that Locate or Browse has just found at p, as bourse.JobRecord does.
func (q *Queue) Outlook(p model.Position) (maxAttempts int, unknownKind bool) {
	e, ok := q.entryAt(p)
	if !ok {
		return 0, false
	}
	if limit := q.maxRetries(&e); limit != model.NoLimit {
		maxAttempts = max(limit, int(e.Failures)) + 1 // an update may have lowered the limit, and NoRetry is negative
	}
	return maxAttempts, q.unknownKinds.Has(p.Number(), e.Deliveries) || q.isResting(&e)
}

// isRetrying reports whether the delayed message e counts in Stats.Retrying. It goes by the state alone, so that a restart does not change
// the count. A message that has failed therefore counts even if its latest delivery was released.
func (q *Queue) isRetrying(e *Entry) bool { return e.Failures > 0 && !q.isSuspended(e) }

// countRetrying adds e, which enters or leaves the delayed messages, n times to Stats.Retrying if it belongs there.
func (q *Queue) countRetrying(e *Entry, n int) {
	if q.isRetrying(e) {
		q.retrying += n
	}
}

// noteFailure counts the failed delivery of e against c, before e.Failures counts it.
func (q *Queue) noteFailure(c *ledger.Consumer, e *Entry) {
	if q.rules.ranksFailingConsumers() {
		q.consumers.NoteFailure(c, e, q.Count.Acked, q.now)
	}
}

// delayed is a message that becomes ready at a given time.
type delayed struct {
	at model.Instant
	Entry
}

func byTime(a, b delayed) bool { return a.at < b.at || a.at == b.at && a.Seq < b.Seq }

// backoffEntry is the time until which a message that was delivered before is delayed. It is needed to find the message by its seq. For
// other delayed messages, optional.start has that time.
type backoffEntry struct {
	seq uint64
	at  model.Instant
}

// delay adds e to the delayed messages, to become ready at a given time.
func (q *Queue) delay(e Entry, at model.Instant) {
	trees.Make(&q.delayed, newDelayed)
	btree.ReplaceOrInsert(q.delayed, delayed{at, e})
	q.addedToDelayed(e, at)
}

// addedToDelayed updates the totals and the index after e was added to the delayed messages.
func (q *Queue) addedToDelayed(e Entry, at model.Instant) {
	q.delayedBytes += int64(e.Size)
	q.countSuspended(&e, 1)
	if name := q.delayedGroup(&e); name != "" {
		q.groups.AddDelayed(name, &e)
	}
	q.noteDelay(&e, at)
	if e.Deliveries > 0 {
		q.countRetrying(&e, 1)
		q.forgetDue(&e)
		trees.Make(&q.backoffs, newBackoffs)
		btree.ReplaceOrInsert(q.backoffs, backoffEntry{e.Seq, at})
		q.indexIfResting(&e, at)
		q.trackBackoff(&delayed{at, e})
	}
}

// removedFromDelayed updates the totals and the index after d was removed from the delayed messages.
func (q *Queue) removedFromDelayed(d *delayed) {
	q.delayedBytes -= int64(d.Size)
	q.countSuspended(&d.Entry, -1)
	if name := q.delayedGroup(&d.Entry); name != "" {
		q.groups.RemoveDelayed(name, &d.Entry)
	}
	if d.Deliveries > 0 {
		q.countRetrying(&d.Entry, -1)
		q.noteDue(d)
		btree.Delete(q.backoffs, backoffEntry{seq: d.Seq})
		q.unindexResting(&d.Entry)
		q.untrackBackoff(d)
	}
}

// delayOf returns when the message with a seq becomes ready, provided that it is delayed.
func (q *Queue) delayOf(seq uint64) model.Instant {
	if p, ok := btree.Get(q.backoffs, backoffEntry{seq: seq}); ok {
		return p.at
	}
	return q.optionalOf(Entry{Seq: seq, HasOptional: q.optionals != nil}).start
}

// endDelay makes a message ready whose delay is over. A message with the TTL NoWait gets its one chance of a delivery now, even if the tick
// is late.
func (q *Queue) endDelay(e Entry) {
	if x := q.optionalOf(e); e.Deliveries == 0 && x.start != 0 {
		if late := q.noWait(e); late || x.timed {
			if late {
				x.start = q.now
			}
			x.timed = false
			q.setOptional(x)
		}
	}
	q.insertReady(e)
}

// endDelays makes the delayed messages ready whose time has come. It takes larger steps than other timers, because priorities are respected
// only among the messages of one step.
func (q *Queue) endDelays() {
	until := q.horizon()
	for n := 0; n < min(4*q.stepSize(), stepLimit) && btree.Len(q.delayed) > 0; n++ {
		d, _ := btree.Min(q.delayed)
		if d.at > until {
			break
		}
		btree.DeleteMin(q.delayed)
		q.work++
		q.removedFromDelayed(&d)
		if q.isSuspended(&d.Entry) {
			q.resume(d.Entry)
		} else {
			q.endDelay(q.toTail(d.Entry))
		}
	}
}

// A message has a number and a seq. The number identifies it, to callers and in the ids that the queue remembers. The seq orders it. The
// two are equal until Backoff.AtTail gives the message a new seq, as if it had just arrived; optional.number then keeps the number. Both
// come from the same counter, so the number of one message is never the seq of another.

// toTail moves e, whose delay is over, behind all messages of the queue, if Backoff.AtTail is set. A message that was never delivered keeps
// its place, because its delay was not a backoff. So does a message with a GroupID, because its group must stay in order.
func (q *Queue) toTail(e Entry) Entry {
	if !q.Def.Retry.AtTail || e.Deliveries == 0 || q.optionalOf(e).group != "" {
		return e
	}
	x := q.optionalOf(e)
	q.dropOptional(e)
	x.number = cmp.Or(x.number, e.Seq)
	e.Seq = q.NextSeq
	e.HasOptional = true
	x.seq = e.Seq
	q.NextSeq++
	q.setOptional(x)
	q.noteSeq(x)
	return e
}

// number returns the number of e.
func (q *Queue) number(e Entry) uint64 {
	if q.renumbered == 0 {
		return e.Seq
	}
	return cmp.Or(q.optionalOf(e).number, e.Seq)
}

// renumbered is a message whose seq is not its number.
type renumbered struct{ number, seq uint64 }

// seqOf returns the seq that the message with a number has, if it is in the queue.
func (q *Queue) seqOf(number uint64) uint64 {
	if r, ok := btree.Get(q.numbers, renumbered{number: number}); ok {
		return r.seq
	}
	return number
}

// noteSeqs calls noteSeq for all messages.
func (q *Queue) noteSeqs() {
	if q.renumbered == 0 {
		return
	}
	for x := range btree.All(q.optionals) {
		q.noteSeq(x)
	}
}

// noteSeq records with the id of a message the seq that the message has now. A duplicate needs that seq to find it.
func (q *Queue) noteSeq(x optional) {
	if x.number != 0 && q.dedup().FindsMessages() {
		q.ids.NoteSeq(x.number, x.seq)
	}
}
