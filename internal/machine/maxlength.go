package machine

import (
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This code decides what a queue accepts at its length limits. maxlength.go has the publishes that wait, and evict.go makes room.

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

// mayBeExceeded reports whether q accepts a message without room, if the command asks for that. The proposer knows whether it comes from a
// handler on which q depends.
func (q *Queue) mayBeExceeded() bool {
	return q.Def.Overflow == model.Block && q.rules.letsHandlersExceed()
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
	if q.replayWouldEvict(in, from) {
		return 0, Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: size}, out
	}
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

// replayWouldEvict reports whether a dead letter must stay where it is, because its replay, or the retry of its flow, would cost a message
// its place: another one, or the dead letter itself. Unlike a publisher, it can wait for room without holding anyone up.
func (q *Queue) replayWouldEvict(in *incoming, from origin) bool {
	if !from.isReplay() && from != fromFlow || !q.rules.replayEvictsNothing() {
		return false
	}
	evicts := q.Def.Evicts() || from.isReplay() && q.deadLettersRefused()
	if !evicts || q.fits(q.counted(in)) || q.isDuplicate(in) {
		return false
	}
	messages, _ := q.Length()
	return messages > 0 || q.Def.StrictLimits // other limits spare the last message, whatever its size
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
	if updated || q.sawUnsent || q.mayBeExceeded() || q.flows != nil { // no limit refuses a step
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

// This code has what Settings.StrictLimits and Settings.DeadLetterRefused add to maxlength.go and evict.go.

// excess returns the message to evict if q has strict limits and is above them. Messages that a paced machine has yet to deliver need no
// room.
func (q *Queue) excess() (model.Position, bool) {
	if !q.Def.StrictLimits || !q.Def.Evicts() || q.salvaging || !q.Def.Exceeds(q.lengthForEviction()) || q.share > 0 && q.canDeliver() {
		return model.Position{}, false
	}
	return q.victim()
}

func (q *Queue) hasExcess() bool {
	_, found := q.excess()
	return found
}

// evictExcess brings q within its strict limits, whatever has put it above them. Ticks do what exceeds one step.
func (q *Queue) evictExcess(out []Effect) []Effect {
	for range evictStep {
		p, found := q.excess()
		if !found {
			break
		}
		out = q.evicted(q.takeOut(p), out)
	}
	return out
}

// deadLettersRefused reports whether a message that does not fit is dead-lettered.
func (q *Queue) deadLettersRefused() bool {
	return q.Def.DeadLetterRefused && q.Def.DeadLetter.HasTarget() && !q.sealedForPublish()
}

// deadLetterRefused stores a message that does not fit, as a dead letter. Neither its id nor its stamp is remembered, because its publisher
// is told of the refusal and may try again.
func (m *Machine) deadLetterRefused(q *Queue, in *incoming, from origin, out []Effect) []Effect {
	refused := *in
	refused.anonymous = true
	if p, _, found := q.searchIndexed(q.insert(&refused, from)); found {
		out = q.evicted(q.takeOut(p), out)
	}
	return m.advance(q, out)
}

// blockedPublishes keeps the publishes that wait for room in order. Each gets the next turn, counted from 0. The machine does not learn of
// publishers that give up; their turns end when a later one is admitted.
type blockedPublishes struct {
	given   uint64 // how many turns have been given out
	over    uint64 // all turns below this one have ended; at most given
	stalled bool   // a publish did not fit, so those that were proposed with it must wait too
}

// end ends a turn, if it has been given out, and all turns before it.
func (t *blockedPublishes) end(turn uint64) {
	if turn < t.given {
		t.over = max(t.over, turn+1)
	}
}

// AppendBlockedEnqueue appends the start of a command that retries a blocked publish: its turn, and whether it is the first of the
// publishes that are proposed together. The target, which is a single queue, and the message follow, as in a CmdEnqueue.
func AppendBlockedEnqueue(dst []byte, at model.Instant, turn uint64, first bool) []byte {
	return wire.AppendBool(wire.AppendUvarint(model.AppendHeader(dst, model.CmdBlockedEnqueue, at), turn), first)
}

// The flags of a CmdBlockedEnqueue.
const (
	blockedFirst byte = 1 << iota
	blockedExceeds
)

// NoTurn is the turn of a publish that overtakes others, and so must not end their turns.
const NoTurn = math.MaxUint64

// AppendExceedingEnqueue is AppendBlockedEnqueue for a message that is accepted without room too. It then ends no turn.
func AppendExceedingEnqueue(dst []byte, at model.Instant, turn uint64, first bool) []byte {
	dst = AppendBlockedEnqueue(dst, at, turn, first)
	dst[len(dst)-1] |= blockedExceeds
	return dst
}

// blockedEnqueue retries a blocked publish to one queue. first marks the first of the publishes that are proposed together. If one of them
// does not fit, the later ones must not overtake it.
func (m *Machine) blockedEnqueue(ref logapi.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	turn, flags := r.Uvarint(), r.Byte()
	if flags > blockedFirst|blockedExceeds || r.Count(1) != 1 {
		r.Fail()
	}
	id := model.QueueID(r.Uvarint())
	var in incoming
	in.decode(ref, size, *r)
	if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	q := m.queue(id)
	if q == nil {
		return Applied{Answer: logapi.Answer{Code: AnswerGone}}, out
	}
	out = m.advance(q, out)
	no := Refusal{Queue: id, Why: RefusedWaits, Size: in.size, Turn: turn}
	q.blocked.stalled = q.blocked.stalled && flags&blockedFirst == 0
	switch {
	case q.groupRefuses(&in):
		no = q.groupRefusal(&in)
		q.Count.Rejected++
		if !q.blocked.stalled { // otherwise earlier turns still wait
			q.blocked.end(turn)
		}
	case q.sealedForPublish():
		q.blocked.stalled = q.blocked.given > 0
	case q.isDuplicate(&in) || q.Def.Evicts() && !q.tooLarge(no.Size): // an update has changed the overflow policy
		no.Why = 0
	case q.tooLarge(no.Size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case !q.blocked.stalled && q.fits(q.counted(&in)):
		no.Why = 0
	case flags&blockedExceeds != 0 && q.mayBeExceeded():
		no.Why = 0
		turn = NoTurn
	default:
		q.blocked.stalled = q.blocked.given > 0
	}
	if no.Why == 0 {
		q.blocked.end(turn)
		var res Applied
		before := q.Count.Duplicates
		res.Kept, out = m.admit(q, &in, fromPublish, out)
		if q.Count.Duplicates > before {
			res.Answer.Data = duplicateData
		}
		return res, out
	}
	return Applied{Answer: refusedAnswer(0, []Refusal{no})}, out
}

// appendTo encodes t for a snapshot: given and, unless that is 0, over and stalled.
func (t blockedPublishes) appendTo(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, t.given)
	if t.given == 0 {
		return dst
	}
	return wire.AppendBool(wire.AppendUvarint(dst, t.over), t.stalled)
}

func decodeBlockedPublishes(r *wire.Reader) (t blockedPublishes) {
	t.given = r.Uvarint()
	if t.given > 0 {
		t.over = r.Uvarint()
		t.stalled = r.Bool()
	}
	if t.over > t.given {
		r.Fail()
	}
	return t
}

// Refusal says that a queue did not accept a publish.
type Refusal struct {
	Queue model.QueueID
	Why   RefusalReason
	Size  uint32 // the size of the message as the queue counted it
	Turn  uint64 // with RefusedWaits, its place among the blocked publishes; in a transaction, the message's index
	Group string // only with RefusedGroupFull
}

// turnDeadLettered is the Turn of a RefusedFull whose message has become a dead letter.
const turnDeadLettered = 1

// DeadLettered reports whether the queue has dead-lettered a refused publish that is not in a transaction.
func (no Refusal) DeadLettered() bool { return no.Why == RefusedFull && no.Turn == turnDeadLettered }

// RefusalReason says why a queue did not accept a publish.
type RefusalReason byte

const (
	RefusedFull      RefusalReason = iota + 1 // no room
	RefusedLarge                              // the message would not fit even into the empty queue
	RefusedWaits                              // there is no room, or others are waiting: retry when there is room
	RefusedGroupFull                          // its message group has no room
	RefusedDuplicate                          // it is replayed, and another message holds its unique id
)

// refusedAnswer is the answer to a publish that some queues refused: how many queues accepted it, and for each other queue its id, reason,
// size and turn. RefusedGroupFull has the message group too.
func refusedAnswer(kept int, refused []Refusal) logapi.Answer {
	data := wire.AppendUvarint(nil, uint64(kept))
	data = wire.AppendUvarint(data, uint64(len(refused)))
	for _, no := range refused {
		data = wire.AppendUvarint(data, uint64(no.Queue))
		data = append(data, byte(no.Why))
		data = wire.AppendUvarint(data, uint64(no.Size))
		data = wire.AppendUvarint(data, no.Turn)
		if no.Why == RefusedGroupFull {
			data = wire.AppendString(data, no.Group)
		}
	}
	return logapi.Answer{Code: AnswerFull, Data: data}
}

// DecodeRefused reads the data of an answer with the code AnswerFull: how many queues took the publish, and the refusals of the others.
func DecodeRefused(b []byte) (kept int, refused []Refusal, err error) {
	r := wire.NewReader(b)
	kept = int(model.DecodeUint32(&r))
	for range r.Count(4) {
		no := Refusal{Queue: model.QueueID(r.Uvarint()), Why: RefusalReason(r.Byte()), Size: model.DecodeUint32(&r), Turn: r.Uvarint()}
		if no.Why == RefusedGroupFull {
			no.Group = r.String()
		}
		if no.Why < RefusedFull || no.Why > RefusedDuplicate {
			r.Fail()
		}
		refused = append(refused, no)
	}
	if err := r.Done(); err != nil {
		return 0, nil, errtext.Errorf("decode the list of rejecting queues: %w", err)
	}
	return kept, refused, nil
}

// refusedByDuplicate reports whether the answer to a replay is RefusedDuplicate.
func refusedByDuplicate(a logapi.Answer) bool {
	_, refused, _ := DecodeRefused(a.Data) // other answers have no refusals
	return a.Code == AnswerFull && len(refused) == 1 && refused[0].Why == RefusedDuplicate
}
