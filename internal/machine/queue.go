package machine

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
)

// Instant is a time in nanoseconds since 1970: of a machine, of a broker, or on the clock on the wall, see Clock. It comes into the
// machine by command only.
type Instant int64

// Queue is the state of one queue. Only the machine changes it, for each command in the order of the log. What the broker must do is
// appended to out as effects.
//
// Invariants, tested by check:
//  1. Each message that was accepted is in exactly one state: ready, unacked, delayed, dying or gone. The numbers add up, in messages and
//     in bytes.
//  2. A consumer has at most its prefetch unacked.
//  3. After a command, no message is ready while a consumer has room and may be served, unless its group is held, the queue is paused
//     or at its rate limit, or the wait for the rate limit has ended since the command.
//  4. now never decreases, and is not ahead of the machine.
//  5. The failures of a message are at most its deliveries, and at most the retry limit unless it is dying or the queue was updated.
//  6. optionals holds exactly the optional attributes of the messages that say they have some.
//  7. expiring lists exactly those of the ready messages that expire and have optional attributes or came back.
//  8. After a command, no message is ready that should have expired, except for what stepLimit left.
//  9. There are at most Dedup.MaxIDs ids, and Inbox.MaxIDs in the inbox.
//  10. If ids last until their messages are done, each belongs to a message that is ready, unacked or delayed.
//  11. If duplicates change what waits, the id of each delayed message says when that is ready.
//  12. What waits and was never delivered is within the limits, except for a dead letter that is too large even alone, for duplicates
//     that took the place of smaller messages, and for limits that were changed.
//  13. Turns are over only if they were given.
//  14. With a single active consumer, only that one has unacked messages and may be served; it is attached, not for Get, and has an
//     epoch. No consumer is active only if none could be. Without the setting, singleActive is the zero value.
//  15. The rate holds messages back for at most the time of one delivery. Without a rate the bucket is the zero value.
//  16. A queue has a lifetime if it expires, except for one with a shard of its own before its first session.
//  17. Only a queue with a shard of its own is ending, and then only consumers of Get are left.
//  18. No message has the number or the seq of another as its number. A number that is not the seq is lower; tailed counts those.
//  19. numbers lists these messages, and pausing the delayed ones that were delivered before.
type Queue struct {
	Def     QueueDef
	now     Instant
	NextSeq uint64 // of the next message that arrives; the first is 1

	ready     readySet
	ledger    ledger
	roster    roster
	throttle  throttle
	delayed   *btree.BTreeG[delayed]    // nil until a message waits for a time
	dying     *btree.BTreeG[dying]      // nil until a message dies
	optionals *btree.BTreeG[optional]   // nil until a message has one
	tailed    int                       // of optionals, how many have first set
	pausing   *btree.BTreeG[pausing]    // of delayed, those that were delivered before; nil until there is one
	numbers   *btree.BTreeG[renumbered] // of optionals, those that have first set; nil until there is one
	timed     int                       // of optionals, how many have timed set
	expiring  *btree.BTreeG[expiring]   // of the ready messages; nil until one must be listed
	groups    *groups                   // nil until a message has a group
	lapsing   []expiring                // messages that came with this command and must not wait; empty between commands

	delayedBytes, dyingBytes int64
	ids                      idIndex // remembered for Settings.Dedup
	inbox                    idIndex // of messages that consumers have ended with Inbox.Done
	timer                    Instant // when the machine looks at this queue; 0: not set
	turns                    turns
	singleActive             singleActive
	lifetime                 lifetime
	Count                    Counters
	spares                   bool // no message dies of time, failures or limits, see Salvager
	scaled                   scaled
	eviction                 eviction
	prepared                 preparations // no part of the state
}

// Counters are totals since the queue was declared. They are part of the state.
type Counters struct {
	Enqueued  uint64 // messages that arrived
	Delivered uint64 // deliveries
	Acked     uint64 // messages done
	Failed    uint64 // deliveries that failed: nack, reject, deadline, lost consumer
	Released  uint64 // deliveries that came back without a failure
	TimedOut  uint64 // those of Failed whose deadline passed
	Dead      uint64 // messages that died
	Expired   uint64 // those of Dead that waited too long
	Discarded uint64 // those of Dead that were dropped: by DeadLetter.Discard or Cancel, or expired or evicted without a DeadLetter
	Moved     uint64 // those of Dead that are in their dead-letter queues
	Purged    uint64 // messages removed by Purge
	Cancelled uint64 // messages removed by Cancel, without those that were dying
	Replayed  uint64 // messages that went back to the queue they had died in
	Rejected  uint64 // publishes refused at a limit
	Evicted   uint64 // those of Dead that were evicted at a limit

	Duplicates uint64 // publishes that were duplicates
	Forgotten  uint64 // ids forgotten early
	Done       uint64 // those of Acked that went into the inbox

	bytesIn   uint64 // size of all messages that arrived
	bytesGone uint64 // size of all messages that are gone
}

// dying is a dead message that stays here until its dead-letter queues have it.
type dying struct {
	Entry
	at     Instant
	reason DeathReason
	note   string
}

func bySeqDying(a, b dying) bool { return a.Seq < b.Seq }

// DeathReason is the reason of a death, in the state and in effects. Its String is Death.Reason.
type DeathReason uint8

const (
	DeadRejected DeathReason = iota + 1
	DeadLimit
	DeadExpired
	DeadLength
	deadLast = DeadLength
)

func (r DeathReason) String() string {
	switch r {
	case DeadRejected:
		return ReasonRejected
	case DeadLimit:
		return ReasonDeliveryLimit
	case DeadExpired:
		return ReasonExpired
	case DeadLength:
		return ReasonMaxLength
	}
	return "unknown"
}

// drops reports whether a message that dies for this reason is dropped if the queue has no dead-letter exchange or key.
func (r DeathReason) drops() bool { return r == DeadExpired || r == DeadLength }

// stepLimit bounds how much one command does of what is due. If more is due, the queue asks for the next tick at once.
const stepLimit = 4096

func newQueue(def QueueDef) *Queue {
	return &Queue{Def: def, NextSeq: 1, ready: newReadySet(1), ledger: newLedger()}
}

// enqueue accepts the message that is stored at ref. It is ready at once, or when its delay is over.
func (q *Queue) enqueue(ref engine.Ref, size uint32, a *attributes) {
	e := Entry{
		Seq: q.NextSeq, Ref: ref, Arrived: q.now, Size: size, Part: a.part,
		Level: q.level(a.priority),
	}
	q.NextSeq++
	q.Count.Enqueued++
	q.Count.bytesIn += uint64(size)
	q.remember(&e, a.key)
	x := optional{seq: e.Seq, ttl: a.ttl, group: q.groupName(a.group)}
	if a.readyAt > q.now {
		x.start = min(a.readyAt, q.now+Instant(MaxDelay))
		x.timed = a.flags&flagTimeOfDay != 0
	}
	if e.hasOptional = x != (optional{seq: e.Seq}); e.hasOptional {
		q.setOptional(x)
	}
	if x.start != 0 {
		q.delay(e, x.start)
		return
	}
	q.pushReady(&e)
}

// level returns the level for a message of that priority.
func (q *Queue) level(priority uint8) uint8 { return uint8(min(int(priority), q.Def.Priorities-1)) }

// dispatch lends ready messages to consumers, until there are no more of the one or the other, or the queue is held back.
func (q *Queue) dispatch(out []Effect) []Effect {
	for !q.heldBack() && q.servable() {
		c := q.roster.next()
		if c == nil {
			break
		}
		out = q.lend(c, out)
	}
	return out
}

// lend gives the next ready message to c. The caller has checked the prefetch of c.
func (q *Queue) lend(c *consumer, out []Effect) []Effect {
	s := q.ledger.fresh()
	ln := q.ledger.slots[s]
	q.popReady(&ln.Entry)
	ln.Deliveries++
	q.ledger.grant(s, c, q.now+Instant(q.Def.AckDeadline))
	q.Count.Delivered++
	q.spend()
	q.roster.turn++
	c.turn = q.roster.turn
	q.roster.fix(c)
	return q.deliver(s, out)
}

// deliver appends the effect for the delivery in s. There is one for each message, so it is written directly to out.
func (q *Queue) deliver(s SlotID, out []Effect) []Effect {
	ln := q.ledger.slots[s]
	out = append(out, Effect{})
	e := &out[len(out)-1]
	e.Kind, e.Queue, e.Consumer, e.Tag, e.Slot, e.Seq = EffectDeliver, q.Def.ID, ln.holder.id, ln.tag, s, ln.Seq
	e.Ref, e.Part, e.Level, e.Size, e.Deliveries, e.Failures = ln.Ref, ln.Part, ln.Level, ln.Size, ln.Deliveries, ln.Failures
	e.At, e.Arrived = ln.deadline, ln.Arrived
	return out
}

// attach adds a consumer. If it is there already, only its prefetch changes. A consumer without a prefetch only gets what it takes.
func (q *Queue) attach(id ConsumerID, prefetch, priority int32) {
	if c := q.roster.find(id); c != nil {
		c.prefetch = prefetch
		q.roster.fix(c)
		return
	}
	q.roster.attach(&consumer{
		id: id, prefetch: prefetch, priority: priority, pull: prefetch == 0, standby: q.Def.SingleActiveConsumer,
	})
}

// detach removes a consumer. The messages that it held go back to their old places, with one more failure each if failed is set. It
// reports whether the consumer was there.
func (q *Queue) detach(id ConsumerID, failed bool, out []Effect) (bool, []Effect) {
	c := q.roster.find(id)
	if c == nil {
		return false, out
	}
	// The consumer gets nothing more while its messages come back.
	c.prefetch = 0
	q.roster.fix(c)
	for c.oldest != noSlot {
		e := q.ledger.end(c.oldest)
		if failed {
			out = q.fail(e, 0, "", out)
		} else {
			q.Count.Released++
			q.insertReady(e)
		}
	}
	q.roster.detach(c)
	q.retire(c)
	if !c.pull {
		out = q.left(out)
	}
	return true, out
}

// recall takes back, without a failure, the deliveries that a consumer has not taken from its buffer. It was sent more than it can use.
// So its new prefetch is the number of messages that it works on, and half the number that came back, at least one. If nothing came back,
// the consumer has taken everything, and has its full prefetch again. A consumer without a prefetch stays so.
func (q *Queue) recall(c Recall, out []Effect) []Effect {
	have := q.roster.find(c.Consumer)
	if have == nil {
		return out
	}
	first := noSlot
	for s := have.newest; s != noSlot && q.ledger.slots[s].tag >= c.From; s = q.ledger.slots[s].olderOf {
		first = s
	}
	n := int32(0)
	for s := first; s != noSlot; n++ {
		next := q.ledger.slots[s].newerOf
		q.Count.Released++
		q.insertReady(q.ledger.end(s))
		s = next
	}
	less := int32(0)
	switch {
	case have.prefetch == 0:
	case n == 0:
		have.prefetch = c.Most
	default:
		less = max(have.prefetch-have.outstanding-(n+1)/2, 0)
		have.prefetch -= less
	}
	q.roster.fix(have)
	return append(out, Effect{Kind: EffectRecall, Queue: q.Def.ID, Consumer: c.Consumer, Tag: c.From, Seq: uint64(less)})
}

// fail takes back a message whose delivery has failed. It is dead if that was one failure too many, and else ready again after pause.
func (q *Queue) fail(e Entry, pause time.Duration, note string, out []Effect) []Effect {
	e.Failures++
	q.Count.Failed++
	if limit := q.Def.MaxRetries; !q.spares && limit != NoLimit && (limit == NoRetry || e.Failures > uint32(limit)) {
		return q.kill(e, DeadLimit, note, out)
	}
	q.bump(&e)
	q.rest(e, pause)
	return out
}

// rest makes e ready after a pause, at its old place.
func (q *Queue) rest(e Entry, pause time.Duration) {
	if pause <= 0 {
		q.insertReady(e)
		return
	}
	q.delay(e, q.now+Instant(pause))
}

// kill ends the life of e in this queue. Unless the queue drops dead messages, e stays as dying until it has been moved.
func (q *Queue) kill(e Entry, reason DeathReason, note string, out []Effect) []Effect {
	q.uncount(&e)
	q.Count.Dead++
	q.done(&e)
	if q.Def.DeadLetter.Discard || reason.drops() && !q.Def.DeadLetter.Leads() {
		q.Count.Discarded++
		out = q.gone(e, out)
		if !reason.drops() {
			lost := &out[len(out)-1]
			lost.Queue, lost.Reason, lost.Failures, lost.Note, lost.At = q.Def.ID, reason, e.Failures, note, q.now
		}
		return out
	}
	if q.dying == nil {
		q.dying = newDying()
	}
	d := dying{Entry: e, at: q.now, reason: reason, note: note}
	q.dying.ReplaceOrInsert(d)
	q.dyingBytes += int64(e.Size)
	return append(out, q.forwardEffect(d))
}

func (q *Queue) forwardEffect(d dying) Effect {
	return Effect{
		Kind: EffectForward, Queue: q.Def.ID, Seq: d.Seq, Ref: d.Ref, Part: d.Part, Size: d.Size,
		Failures: d.Failures, Reason: d.reason, Note: d.note, At: d.at,
	}
}

// moved ends a dying message, since its dead-letter queues have it. It reports whether the message was still dying: an effect may repeat,
// but only the first command counts.
func (q *Queue) moved(seq uint64, out []Effect) (bool, []Effect) {
	if q.dying == nil {
		return false, out
	}
	d, ok := q.dying.Delete(dying{Entry: Entry{Seq: seq}})
	if !ok {
		return false, out
	}
	q.dyingBytes -= int64(d.Size)
	q.Count.Moved++
	return true, q.gone(d.Entry, out)
}

// IsDying reports whether the message with a seq is dead and still here.
func (q *Queue) IsDying(seq uint64) bool {
	_, dies := q.dyingMessage(seq)
	return dies
}

func (q *Queue) dyingMessage(seq uint64) (dying, bool) {
	if q == nil || q.dying == nil {
		return dying{}, false
	}
	return q.dying.Get(dying{Entry: Entry{Seq: seq}})
}

// gone orders that e is freed, since this queue does not refer to it any more.
func (q *Queue) gone(e Entry, out []Effect) []Effect {
	q.uncount(&e)
	q.Count.bytesGone += uint64(e.Size)
	q.done(&e)
	q.forget(e)
	out = append(out, Effect{})
	free := &out[len(out)-1]
	free.Kind, free.Ref = EffectFree, e.Ref
	return out
}

// ack settles a message that is done.
func (q *Queue) ack(id ConsumerID, tag uint64, slot SlotID, out []Effect) (uint64, []Effect) {
	s := q.ledger.find(id, tag, slot)
	if s == noSlot {
		return AnswerStale, out
	}
	holder := q.ledger.slots[s].holder
	e := q.ledger.end(s)
	q.roster.fix(holder)
	q.Count.Acked++
	return AnswerOK, q.gone(e, out)
}

// settle carries out a consumer's verdict on one delivery.
func (q *Queue) settle(c Settle, out []Effect) (uint64, []Effect) {
	if c.Verdict == VerdictAck {
		return q.ack(c.Consumer, c.Tag, c.Slot, out)
	}
	s := q.ledger.find(c.Consumer, c.Tag, c.Slot)
	if s == noSlot {
		return AnswerStale, out
	}
	if c.Verdict == VerdictExtend {
		by := min(c.Pause, MaxAckDeadline)
		q.ledger.extend(s, q.now+Instant(by))
		return AnswerOK, out
	}
	holder := q.ledger.slots[s].holder
	e := q.ledger.end(s)
	q.roster.fix(holder)
	switch c.Verdict {
	case VerdictDone:
		q.Count.Acked++
		q.record(c.Key)
		out = q.gone(e, out)
	case VerdictNack:
		pause := c.Pause
		if pause < 0 {
			pause = q.retryPause(&e)
		}
		out = q.fail(e, pause, c.Note, out)
	case VerdictReject:
		e.Failures++
		q.Count.Failed++
		out = q.kill(e, DeadRejected, c.Note, out)
	case VerdictRelease:
		q.Count.Released++
		q.rest(e, c.Pause)
	case VerdictAck, VerdictExtend: // returned above
	}
	return AnswerOK, out
}

// ackUpTo acks all messages that a consumer holds under tags up to the given one. It returns how many there were.
func (q *Queue) ackUpTo(id ConsumerID, tag uint64, out []Effect) (uint64, []Effect) {
	c := q.roster.find(id)
	if c == nil {
		return 0, out
	}
	n := uint64(0)
	for c.oldest != noSlot && q.ledger.slots[c.oldest].tag <= tag {
		out = q.gone(q.ledger.end(c.oldest), out)
		n++
	}
	q.Count.Acked += n
	q.roster.fix(c)
	return n, out
}

// expire does what is due: deliveries past their deadline fail, delayed messages become ready, and messages that have waited too long
// die.
func (q *Queue) expire(out []Effect) []Effect {
	for range stepLimit {
		s := q.ledger.nextDeadline()
		if s == noSlot || q.ledger.slots[s].deadline > q.now {
			break
		}
		ln := q.ledger.slots[s]
		holder := ln.holder
		missed := Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.id, Tag: ln.tag}
		e := q.ledger.end(s)
		missed.Seq, missed.Ref, missed.Part, missed.Size, missed.Failures = e.Seq, e.Ref, e.Part, e.Size, e.Failures+1
		out = append(out, missed)
		q.roster.fix(holder)
		q.Count.TimedOut++
		out = q.fail(e, q.retryPause(&e), "no verdict before the deadline", out)
	}
	for n := 0; n < stepLimit && q.delayed != nil && q.delayed.Len() > 0; n++ {
		d, _ := q.delayed.Min()
		if d.at > q.now {
			break
		}
		q.delayed.DeleteMin()
		q.undelayed(&d)
		q.rested(q.toTail(d.Entry))
	}
	q.expireIDs()
	return q.expireReady(out)
}

// due returns when a tick next has something to do; 0: never.
func (q *Queue) due() Instant {
	if q.eviction == evictUnderWay {
		return q.now
	}
	at := Instant(0)
	if s := q.ledger.nextDeadline(); s != noSlot {
		at = q.ledger.slots[s].deadline
	}
	if q.delayed != nil && q.delayed.Len() > 0 {
		if d, _ := q.delayed.Min(); at == 0 || d.at < at {
			at = d.at
		}
	}
	if x, _, ok := q.nextExpiry(); ok && (at == 0 || x.at < at) {
		at = x.at
	}
	if opens := q.refills(); opens != 0 && (at == 0 || opens < at) {
		at = opens
	}
	return q.lifetimeDue(q.idsDue(at))
}

// purge removes what is ready or delayed, and returns how many messages that was. Unacked messages stay, and may come back.
func (q *Queue) purge(out []Effect) (uint64, []Effect) {
	n := uint64(0)
	for q.ready.n > 0 {
		e := q.ready.any()
		e, _ = q.takeReady(e.Level, e.Seq)
		out = q.gone(e, out)
		n++
	}
	for q.delayed != nil && q.delayed.Len() > 0 {
		d, _ := q.delayed.DeleteMin()
		q.undelayed(&d)
		out = q.gone(d.Entry, out)
		n++
	}
	q.Count.Purged += n
	return n, out
}

// drop frees all messages of a queue that is deleted, and tells its consumers.
func (q *Queue) drop(out []Effect) []Effect {
	for _, c := range q.roster.all {
		for c.oldest != noSlot {
			out = append(out, Effect{Kind: EffectFree, Ref: q.ledger.end(c.oldest).Ref})
		}
		out = append(out, Effect{Kind: EffectGone, Queue: q.Def.ID, Consumer: c.id})
	}
	_, out = q.purge(out)
	for q.dying != nil && q.dying.Len() > 0 {
		d, _ := q.dying.DeleteMin()
		out = append(out, Effect{Kind: EffectFree, Ref: d.Ref})
	}
	return out
}

// lead appends the effects that a broker must carry out again when it begins to lead this queue.
func (q *Queue) lead(out []Effect) []Effect {
	if q.dying != nil {
		q.dying.Ascend(func(d dying) bool {
			out = append(out, q.forwardEffect(d))
			return true
		})
	}
	if q.lifetime.ending != EndsNot {
		out = append(out, q.retireEffect())
	}
	return out
}

// consumers returns the number of consumers that are sent messages. Those of Get are not.
func (q *Queue) consumers() int {
	n := 0
	for _, c := range q.roster.all {
		if !c.pull {
			n++
		}
	}
	return n
}

// Size returns the number of messages in the queue, whatever their state.
func (q *Queue) Size() int { return q.ready.n + q.ledger.n + q.delayedLen() + q.dyingLen() }

func (q *Queue) delayedLen() int {
	if q.delayed == nil {
		return 0
	}
	return q.delayed.Len()
}

func (q *Queue) dyingLen() int {
	if q.dying == nil {
		return 0
	}
	return q.dying.Len()
}
