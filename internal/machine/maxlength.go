package machine

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file is what a queue does at its length limits: which messages come in, and which publishers wait.

// blockedPublishes is the order of the publishes that were told to wait. Each has the next turn, from 0. The machine does not hear of
// publishers that gave up; their turns are over when a later one comes in.
type blockedPublishes struct {
	given   uint64 // turns given
	over    uint64 // turns below are over; at most given
	stalled bool   // a publish did not fit, so those that were proposed together with it wait too
}

// end says that a turn is over, if it was given, and with it all turns before it.
func (t *blockedPublishes) end(turn uint64) {
	if turn < t.given {
		t.over = max(t.over, turn+1)
	}
}

// Length returns what counts against the limits: messages that are ready or delayed, and dead ones that are not in their dead-letter
// queues yet. Where messages are evicted the dead do not count, since evicting would make no room then.
func (q *Queue) Length() (messages, bytes int64) {
	messages = int64(q.ready.Len() + btree.Len(q.delayed))
	bytes = q.ready.Bytes() + q.delayedBytes
	if !q.Def.Evicts() {
		messages += int64(btree.Len(q.dying))
		bytes += q.dyingBytes
	}
	return messages, bytes
}

// fits reports whether there is room for one more message of that size.
func (q *Queue) fits(size uint32) bool {
	messages, bytes := q.Length()
	return !q.Def.Exceeds(messages+1, bytes+int64(size))
}

// HasRoom reports whether so many messages of so many bytes together may come in. A queue that evicts has room unless it is sealed.
func (q *Queue) HasRoom(messages, bytes int64) bool {
	waiting, waitingBytes := q.Length()
	return !q.sealedForPublish() && (q.Def.Evicts() || !q.Def.Exceeds(waiting+messages, waitingBytes+bytes))
}

// WouldBlock reports whether a publish with a body of n bytes has to wait for room. It is an estimate, from before the message is encoded.
func (q *Queue) WouldBlock(n int64) bool {
	size := uint32(n)
	return q.Def.Overflow == model.Block && !q.fits(size) && !q.tooLarge(size)
}

// tooLarge reports whether a message does not fit even into the empty queue.
func (q *Queue) tooLarge(size uint32) bool { return q.Def.Exceeds(1, int64(size)) }

// Refusal says that a queue did not take a publish.
type Refusal struct {
	Queue model.QueueID
	Why   RefusalReason
	Size  uint32 // of the command, by which the queue decided
	Turn  uint64 // with RefusedWaits: the publish comes in after those with lower turns; in a transaction: the number of the message
}

// RefusalReason says why a queue did not take a publish.
type RefusalReason byte

const (
	RefusedFull  RefusalReason = iota + 1 // no room
	RefusedLarge                          // the message is larger than the queue may ever be
	RefusedWaits                          // there is no room, or others wait: propose it again when there is
)

// arrival says where a message comes from, which decides how limits apply.
type arrival byte

const (
	arrivesNew     arrival = iota // it was published
	arrivesAgain                  // it was in another queue: it died there, or is replayed
	arrivesDecided                // it was checked before that all its queues have room
)

// acceptLimited is accept and touch for a queue with limits. What is due happens first, since it may make room, or take it. A duplicate
// needs no room. If the message is not taken, the refusal has a reason. A message that comes from another queue is not a publish: it does
// not wait, and is not counted as rejected.
func (m *Machine) acceptLimited(q *Queue, ref engine.Ref, size uint32, a *model.Attributes, r *wire.Reader, how arrival, out []Effect) (
	kept int, no Refusal, _ []Effect) {
	out = m.advance(q, out)
	if q.isDuplicate(a, r) && !q.sealedForPublish() || how == arrivesDecided {
		kept, out = m.admit(q, ref, size, a, r, out)
		return kept, no, out
	}
	no = Refusal{Queue: q.Def.ID, Size: size}
	switch {
	case how == arrivesAgain:
		if !q.acceptsDeadLetter(size, 0, 0) {
			no.Why = RefusedFull
		}
	case q.tooLarge(size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case q.Def.Overflow == model.RejectPublish && !q.fits(size):
		no.Why = RefusedFull
		q.Count.Rejected++
	case q.holdsPublishes(), q.Def.Overflow == model.Block && (q.blocked.over < q.blocked.given || !q.fits(size)):
		no.Why = RefusedWaits
		no.Turn = q.blocked.given
		q.blocked.given++
	}
	if no.Why == 0 {
		kept, out = m.admit(q, ref, size, a, r, out)
	}
	return kept, no, out
}

// isDuplicate reports whether the message with the attributes a is a duplicate. r is behind the attributes.
func (q *Queue) isDuplicate(a *model.Attributes, r *wire.Reader) bool {
	if a.Flags&model.FlagStamp != 0 && q.senders.has(q.Def.ID, a.Stamp) {
		return true
	}
	if !q.Def.Dedup.Enabled() {
		return false
	}
	key := q.keyOf(a, *r)
	id, ok := q.ids.find(key)
	return ok && key != (model.IDKey{}) && q.stillCounts(id)
}

// acceptsDeadLetter reports whether a dead letter of that size may come in, when so many messages and bytes leave the queue in the same
// step. Into an empty queue it always may, however large it is: it has to be somewhere.
func (q *Queue) acceptsDeadLetter(size uint32, lessMessages, lessBytes int64) bool {
	messages, bytes := q.Length()
	messages = messages - lessMessages
	bytes = bytes - lessBytes
	switch {
	case q.sealedForPublish():
		return false
	case messages == 0:
		return true
	case q.Def.Evicts():
		return !q.tooLarge(size)
	}
	return !q.Def.Exceeds(messages+1, bytes+int64(size))
}

// fitsEdited reports whether e, which waits, may be replaced by a message of that size.
func (q *Queue) fitsEdited(e Entry, size uint32) bool {
	messages, bytes := q.Length()
	return size <= e.Size || !q.Def.Exceeds(min(messages, q.Def.MaxMessages), bytes-int64(e.Size)+int64(size))
}

// fullTargets returns the targets that have no room for the dying message d of source, or, without a source, for the message of a schedule.
// A message must not go to some of its queues before all have room.
func (m *Machine) fullTargets(source *Queue, d dying, length int, ids wire.Reader, out []Effect) ([]Refusal, []Effect) {
	message := ids
	for range message.Count(1) {
		message.Uvarint()
	}
	var a model.Attributes
	a.Decode(&message)
	size := a.UncompressedSize(length)
	var refused []Refusal
	for range ids.Count(1) {
		q := m.queue(model.QueueID(ids.Uvarint()))
		if q == nil || !q.Def.Limited() && !q.sealedForPublish() {
			continue
		}
		out = m.advance(q, out)
		lessMessages, lessBytes := int64(0), int64(0)
		if q == source && !q.Def.Evicts() {
			lessMessages = 1
			lessBytes = int64(d.Size)
		}
		if !q.acceptsDeadLetter(size, lessMessages, lessBytes) {
			refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: size})
		}
	}
	return refused, out
}

// admit takes a message in, and evicts others if the queue does that.
func (m *Machine) admit(q *Queue, ref engine.Ref, size uint32, a *model.Attributes, r *wire.Reader, out []Effect) (kept int, _ []Effect) {
	before, _ := q.Length()
	first := q.NextSeq
	kept, out = q.accept(ref, size, a, r, out)
	out = m.advance(q, out)
	if q.Def.Evicts() && first < q.NextSeq {
		out = m.evict(q, before, first, out)
	}
	return kept, out
}

// waitingFrom counts the messages with numbers from first on that are ready or delayed. It costs by the number of messages that arrived
// since then. A difference of lengths would not do after a transaction: messages that came due with it, or that went to a consumer after
// its ack, hide how many new ones are left.
func (q *Queue) waitingFrom(first uint64) int64 {
	n := int64(0)
	count := func(e Entry) bool {
		if q.number(e) >= first {
			n++
		}
		return true
	}
	for level := range q.ready.Levels() {
		if q.ready.LenAt(level) > 0 {
			q.ready.From(level, first, count)
		}
	}
	if btree.Len(q.delayed) > 0 && btree.Len(q.optionals) > 0 { // each of them that was never delivered says when it is due
		btree.AscendGreaterOrEqual(q.optionals, optional{seq: first}, func(x optional) bool {
			if d, ok := btree.Get(q.delayed, delayed{x.start, Entry{Seq: x.seq}}); ok {
				count(d.Entry)
			}
			return true
		})
	}
	invariant.Check(!invariant.Costly || n == q.walkFrom(first), "queue %q counts %d new messages", q.Def.Name, n)
	return n
}

// transactionRefused returns why a transaction does not fit. It is taken as a whole or not at all, and does not wait. Refusal.Turn is the
// number of the first message that does not fit.
func (m *Machine) transactionRefused(x *model.Transaction, out []Effect) ([]Refusal, []Effect) {
	type sum struct {
		q               *Queue
		messages, bytes int64
	}
	var sums []sum
	var refused []Refusal
	for i := range x.Parts {
		p := &x.Parts[i]
		m.each(p, func(q *Queue) {
			if q.sealedForPublish() && len(refused) == 0 {
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedWaits, Size: p.Size, Turn: uint64(i)})
			}
			if !q.Def.Limited() || len(refused) > 0 {
				return
			}
			at := slices.IndexFunc(sums, func(s sum) bool { return s.q == q })
			if at < 0 {
				if !x.Acks || x.Ack.Queue != q.Def.ID { // else the delivery could expire before its ack
					out = m.advance(q, out)
				}
				at = len(sums)
				sums = append(sums, sum{q: q})
			}
			s := &sums[at]
			// A duplicate needs no room, unless this transaction may make the queue forget its id.
			mayForget := x.Acks && x.Ack.Queue == q.Def.ID || s.messages > 0 || x.Republishes(uint8(i+1), q.Def.ID)
			if p.Flags&model.FlagStamp != 0 && q.senders.has(q.Def.ID, p.Stamp) || !mayForget && q.isDuplicate(&p.Attributes, &p.Rest) {
				return
			}
			s.messages = s.messages + 1
			s.bytes = s.bytes + int64(p.Size)
			messages, bytes := q.Length()
			switch {
			case q.tooLarge(p.Size):
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedLarge, Size: p.Size, Turn: uint64(i)})
			case !q.Def.Evicts() && q.Def.Exceeds(messages+s.messages, bytes+s.bytes):
				refused = append(refused, Refusal{Queue: q.Def.ID, Why: RefusedFull, Size: p.Size, Turn: uint64(i)})
			}
			if len(refused) > 0 {
				q.Count.Rejected++
			}
		})
	}
	return refused, out
}

// blockedEnqueue is an enqueue to one queue, of a publish that was told to wait there. first marks the first of the publishes that are
// proposed together: if one of them does not fit, those behind it must not overtake it.
func (m *Machine) blockedEnqueue(ref engine.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	turn, first := r.Uvarint(), r.Bool()
	if r.Count(1) != 1 {
		r.Fail()
	}
	id := model.QueueID(r.Uvarint())
	var a model.Attributes
	a.Decode(r)
	mustDecode(model.CmdBlockedEnqueue, r.Err())
	if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	q := m.queue(id)
	if q == nil {
		return Applied{Answer: engine.Answer{Code: AnswerGone}}, out
	}
	out = m.advance(q, out)
	no := Refusal{Queue: id, Why: RefusedWaits, Size: a.UncompressedSize(size), Turn: turn}
	q.blocked.stalled = q.blocked.stalled && !first
	switch {
	case q.sealedForPublish():
		q.blocked.stalled = q.blocked.given > 0
	case q.isDuplicate(&a, r) || q.Def.Evicts() && !q.tooLarge(no.Size): // an update has made it evict
		no.Why = 0
	case q.tooLarge(no.Size):
		no.Why = RefusedLarge
		q.Count.Rejected++
	case q.blocked.stalled:
	case !q.fits(no.Size):
		q.blocked.stalled = q.blocked.given > 0
	default:
		no.Why = 0
	}
	if no.Why == 0 {
		q.blocked.end(turn)
		var res Applied
		before := q.Count.Duplicates
		res.Kept, out = m.admit(q, ref, no.Size, &a, r, out)
		if q.Count.Duplicates > before {
			res.Answer.Data = duplicateData
		}
		return res, out
	}
	return Applied{Answer: refusedAnswer(0, []Refusal{no})}, out
}

// refusedAnswer is the answer to a publish that not all queues took: how many took it, and for each other queue its id, reason, size and
// turn.
func refusedAnswer(kept int, refused []Refusal) engine.Answer {
	data := wire.AppendUvarint(nil, uint64(kept))
	data = wire.AppendUvarint(data, uint64(len(refused)))
	for _, no := range refused {
		data = wire.AppendUvarint(data, uint64(no.Queue))
		data = append(data, byte(no.Why))
		data = wire.AppendUvarint(data, uint64(no.Size))
		data = wire.AppendUvarint(data, no.Turn)
	}
	return engine.Answer{Code: AnswerFull, Data: data}
}

// DecodeRefused reads the data of an answer with the code AnswerFull: how many queues took the publish, and the refusals of the others.
func DecodeRefused(b []byte) (kept int, refused []Refusal, err error) {
	r := wire.NewReader(b)
	kept = int(model.DecodeUint32(&r))
	for range r.Count(4) {
		no := Refusal{Queue: model.QueueID(r.Uvarint()), Why: RefusalReason(r.Byte()), Size: model.DecodeUint32(&r), Turn: r.Uvarint()}
		if no.Why < RefusedFull || no.Why > RefusedWaits {
			r.Fail()
		}
		refused = append(refused, no)
	}
	if err := r.Done(); err != nil {
		return 0, nil, errtext.Errorf("decode the list of rejecting queues: %w", err)
	}
	return kept, refused, nil
}

// AppendTo encodes the turns for a snapshot: how many were given and, if any was, how many are over, and stalled.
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

// checkLimits tests invariants 12 and 13 of a queue. fresh counts the messages that wait and were never delivered.
func (q *Queue) checkLimits(fresh, freshBytes int64, updated bool) {
	invariant.Check(q.Count.Evicted <= q.Count.Dead, "queue 12: %d evicted, %d dead", q.Count.Evicted, q.Count.Dead)
	invariant.Check(q.blocked.over <= q.blocked.given, "queue 13: turn %d is over, %d were given", q.blocked.over, q.blocked.given)
	invariant.Check(q.blocked.given > 0 || q.blocked == blockedPublishes{}, "queue 13: turns %+v", q.blocked)
	if updated || q.flows != nil { // no limit refuses a step
		return
	}
	if q.Def.Dedup.OnDuplicate.Replaces() {
		freshBytes = 0
	}
	invariant.Check(fresh <= 1 || !q.Def.Exceeds(fresh, freshBytes), "queue 12: %d messages of %d bytes arrived and wait, limits %d and %d",
		fresh, freshBytes, q.Def.MaxMessages, q.Def.MaxBytes)
	invariant.Check(fresh == 0 || q.Def.MaxMessages == 0 || fresh <= q.Def.MaxMessages, "queue 12: %d messages wait", fresh)
}
