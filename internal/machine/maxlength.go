package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file decides what a queue accepts at its length limits. blockedpublish.go has the publishes that wait, and evict.go makes room.

// Length returns what counts against the length limits: the ready, delayed and dying messages. In a queue that evicts, dying messages do
// not count, because an eviction would otherwise make no room. Suspended jobs have begun, and count no more than unacked messages do.
func (q *Queue) Length() (messages, bytes int64) {
	suspended, suspendedBytes := q.suspendedTotals()
	messages = int64(q.ready.Len() + btree.Len(q.delayed) - suspended)
	bytes = q.ready.Bytes() + q.delayedBytes - suspendedBytes
	if q.countsDying() {
		messages += int64(btree.Len(q.dying))
		bytes += q.dyingBytes
	}
	if q.Def.CountsBodies() {
		bytes = q.waitingBodies(bytes)
	}
	return messages, bytes
}

func (q *Queue) countsDying() bool { return !q.Def.Evicts() && !q.Def.StrictLimits }

// fits reports whether there is room for one more message of that size.
func (q *Queue) fits(size uint32) bool {
	messages, bytes := q.Length()
	return !q.Def.Exceeds(messages+1, bytes+int64(size))
}

// HasRoom reports whether q can accept that many more messages and bytes. A queue that evicts has room unless it is sealed.
func (q *Queue) HasRoom(messages, bytes int64) bool {
	waiting, waitingBytes := q.Length()
	return !q.sealedForPublish() && (q.Def.Evicts() || !q.Def.Exceeds(waiting+messages, waitingBytes+bytes))
}

// WouldBlock reports whether a publish with a body of n bytes would have to wait for room. It is an estimate, made before the message is
// encoded.
func (q *Queue) WouldBlock(n int64) bool {
	size := uint32(n)
	return q.Def.Overflow == model.Block && !q.fits(size) && !q.tooLarge(size)
}

// tooLarge reports whether a message is refused because it does not fit even into the empty queue. Under strict limits, the overflow policy
// applies to such a message as to any other.
func (q *Queue) tooLarge(size uint32) bool {
	return !q.Def.StrictLimits && q.Def.Exceeds(1, int64(size))
}

// acceptLimited is accept and advance for a queue that may refuse. Timers that are due fire first, because they may free room or use it
// up. A duplicate needs no room. If the message is refused, no.Why is set. A message that comes from another queue is not a publish: it is
// never blocked, and is not counted as rejected.
func (m *Machine) acceptLimited(q *Queue, in *incoming, from origin, out []Effect) (kept int, no Refusal, _ []Effect) {
	out = m.advance(q, out)
	size := in.size
	if q.hasDuplicate(in, from) {
		return 0, Refusal{Queue: q.Def.ID, Why: RefusedDuplicate, Size: size}, out
	}
	if (from == fromPublish || from == fromSchedule) && q.groupRefuses(in) {
		q.Count.Rejected += uint64(bit(from == fromPublish))
		return 0, q.groupRefusal(in), out
	}
	counted := q.counted(in)
	if q.deadLettersRefused() && from != fromFlow && !q.fits(counted) && !q.isDuplicate(in) {
		if from == fromPublish {
			no = Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: size, Turn: turnDeadLettered}
			q.Count.Rejected++
		}
		return 1, no, m.deadLetterRefused(q, in, from, out)
	}
	if (from == fromFlow || q.isDuplicate(in)) && !q.sealedForPublish() || from == fromChecked {
		kept, out = m.admit(q, in, from, out)
		return kept, no, out
	}
	no = Refusal{Queue: q.Def.ID, Size: size}
	switch {
	case from != fromPublish:
		if !q.acceptsDeadLetter(in, 0, 0) {
			no.Why = RefusedFull
		}
	case q.tooLarge(size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case q.Def.Overflow == model.RejectPublish && !q.fits(counted):
		no.Why = RefusedFull
		q.Count.Rejected++
	case q.holdsPublishes(), q.Def.Overflow == model.Block && (q.blocked.over < q.blocked.given || !q.fits(size)):
		no.Why = RefusedWaits
		no.Turn = q.blocked.given
		q.blocked.given++
	}
	if no.Why == 0 {
		kept, out = m.admit(q, in, from, out)
	}
	return kept, no, out
}

// acceptsDeadLetter reports whether the dead letter in fits, if lessMessages and lessBytes leave the queue in the same step. An
// empty queue accepts a dead letter of any size, because the message has to be stored somewhere.
func (q *Queue) acceptsDeadLetter(in *incoming, lessMessages, lessBytes int64) bool {
	if q.ignoresDyingFor(in) {
		lessMessages = int64(btree.Len(q.dying))
		lessBytes = q.dyingBytes
	}
	size := q.counted(in)
	messages, bytes := q.Length()
	messages = messages - lessMessages
	bytes = bytes - lessBytes
	switch {
	case q.sealedForPublish():
		return false
	case messages == 0, q.deadLettersRefused():
		return true
	case q.Def.Evicts():
		return !q.tooLarge(size)
	}
	return !q.Def.Exceeds(messages+1, bytes+int64(size))
}

// ignoresDyingFor reports whether the dying messages of q leave their room to the dead letter in. They may be waiting for its place in a
// full dead-letter queue, so counting them would deadlock both queues. That is likely if it has died in q before, or if q is stuck.
func (q *Queue) ignoresDyingFor(in *incoming) bool {
	if !q.rules.avoidsDeadLetterDeadlock() || !q.countsDying() || !q.HasDying() || in.Flags&model.FlagDeaths == 0 {
		return false
	}
	deaths, _ := model.DecodeDeaths(in.envelope().Deaths) // on an error, it has not died here
	return q.occursIn(deaths) || q.isStuck()
}

// stuckAfter is how long a queue that holds only dying messages refuses new dead letters. The other queues may be in other logs, so it
// cannot tell a deadlock from a dead-letter queue that nobody drains. In the second case it grows by at most one message in this time.
const stuckAfter = time.Minute

// isStuck reports whether q holds only dying messages, and the newest of them has waited for stuckAfter.
func (q *Queue) isStuck() bool {
	messages, _ := q.Length()
	if messages > int64(btree.Len(q.dying)) || q.ledger.Len() > 0 {
		return false
	}
	newest, _ := btree.Max(q.dying)
	return q.now-newest.at >= model.Instant(stuckAfter)
}

// fitsEdited reports whether e, which is ready or delayed, may be replaced by another message.
func (q *Queue) fitsEdited(e Entry, in *incoming) bool {
	growth := int64(in.size) - int64(e.Size)
	if had := q.overheadOf(&e); had != 0 && q.Def.CountsBodies() && q.rules.measuresAllBodies() {
		growth -= int64(in.overhead()) - int64(had)
	}
	messages, bytes := q.Length()
	return growth <= 0 || !q.Def.Exceeds(min(messages, q.Def.MaxMessages), bytes+growth)
}

// fullTargets returns the targets that have no room for the dying message d of source or, if source is nil, for the message of a schedule.
// The message of a schedule must not go to any of its queues until all have room.
func (m *Machine) fullTargets(source *Queue, d dying, length int, ids wire.Reader, out []Effect) ([]Refusal, []Effect) {
	message := ids
	for range message.Count(1) {
		message.Uvarint()
	}
	var in incoming
	in.decode(0, length, message)
	var refused []Refusal
	for range ids.Count(1) {
		id := model.QueueID(ids.Uvarint())
		if id == MoreTargets && source != nil {
			refused = append(refused, Refusal{Queue: id, Why: RefusedFull})
		}
		q := m.queue(id)
		if q == nil || !q.Def.Limited() && !q.sealedForPublish() && (source != nil || !q.limitsGroupOf(&in)) {
			continue
		}
		out = m.advance(q, out)
		if source == nil && q.groupRefuses(&in) {
			refused = append(refused, q.groupRefusal(&in))
			continue
		}
		lessMessages, lessBytes := int64(0), int64(0)
		if q == source && q.countsDying() {
			lessMessages = 1
			lessBytes = int64(d.Size)
		}
		if !q.acceptsDeadLetter(&in, lessMessages, lessBytes) {
			refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: in.size})
		}
	}
	return refused, out
}

// admit accepts a message, and evicts others if the queue's overflow policy says so.
func (m *Machine) admit(q *Queue, in *incoming, from origin, out []Effect) (kept int, _ []Effect) {
	before, _ := q.Length()
	first := q.NextSeq
	kept, out = q.accept(in, from, out)
	out = m.advance(q, out)
	if q.Def.Evicts() && first < q.NextSeq {
		out = m.evict(q, before, first, out)
	}
	return kept, out
}

// checkLimits tests invariants 12 and 13 of a queue. fresh counts the ready and delayed messages that were never delivered.
func (q *Queue) checkLimits(fresh, freshBytes int64, updated bool) {
	invariant.Check(q.Count.Evicted <= q.Count.Dead, "queue 12: %d evicted, %d dead", q.Count.Evicted, q.Count.Dead)
	invariant.Check(q.blocked.over <= q.blocked.given, "queue 13: turn %d is over, %d were given", q.blocked.over, q.blocked.given)
	invariant.Check(q.blocked.given > 0 || q.blocked == blockedPublishes{}, "queue 13: turns %+v", q.blocked)
	if updated || q.sawUnsent || q.flows != nil { // no limit refuses a step
		return
	}
	if q.Def.StrictLimits && q.Def.Evicts() { // its excess may wait for a tick
		return
	}
	if q.Def.Dedup.OnDuplicate.Replaces() || q.Def.StrictLimits {
		freshBytes = 0
	}
	invariant.Check(fresh <= 1 || !q.Def.Exceeds(fresh, freshBytes), "queue 12: %d messages of %d bytes arrived and wait, limits %d and %d",
		fresh, freshBytes, q.Def.MaxMessages, q.Def.MaxBytes)
	invariant.Check(fresh == 0 || q.Def.MaxMessages == 0 || fresh <= q.Def.MaxMessages, "queue 12: %d messages wait", fresh)
}
