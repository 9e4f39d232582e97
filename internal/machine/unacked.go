package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// delivery is an unacked message, with the consumer that holds it.
type delivery struct {
	Entry
	holder   *consumer
	tag      uint64 // identifies the delivery to its holder
	deadline model.Instant
	since    model.Instant // when it began; 0 without Settings.History
	extended bool          // it is in ledger.extended, and not in the list by deadline
	start    startState
	doubt    crashDoubt
	overhead uint32 // of its message, see overheads

	prevOfHolder, nextOfHolder int32 // neighbours in the holder's list by tag, or NoSlot
	older, newer               int32 // neighbours in the list by deadline, unless extended

	next *delivery // the next element of ledger.spare
}

// ledger records the unacked deliveries: which consumer holds which message, and until when. Its operations take constant time, except that
// an extended delivery costs a search in a tree.
//
// Consumers and logs refer to slots, and which slot is used next depends on all earlier deliveries. So slots are never removed or
// renumbered. There are as many as the highest number of unacked messages so far, and a free slot takes about 14 bytes. The deliveries
// themselves are allocated separately, and their memory is released when there are fewer.
//
// Invariants, tested by check:
//  1. A slot is either free and listed once in free, or holds a delivery. The delivery is in its holder's list, and either in the list by
//     deadline or, if it was extended, in the tree.
//  2. A holder's list is in ascending order of tag; its length is holder.outstanding, and its size holder.bytes.
//  3. The list by deadline is in ascending order of deadline.
//  4. n and bytes are the sums over all deliveries.
//  5. spare is a list of unused delivery structs, linked by next, and spares is its length.
type ledger struct {
	slots    []*delivery    // nil: the slot is free
	free     []model.SlotID // a stack
	n        int
	bytes    int64
	measured bodySums     // the sum over all deliveries
	oldest   model.SlotID // ends of the list by deadline
	newest   model.SlotID
	extended *btree.Tree[extension] // nil until a delivery is extended

	spare  *delivery // a free list of the structs of ended deliveries
	spares int

	survivors *survivors // is told of each change while a purge is being prepared; else nil
}

// spareDeliveries is how many structs trim allows in ledger.spare, plus one for every eight unacked deliveries.
const spareDeliveries = 64

type extension struct {
	deadline model.Instant
	slot     model.SlotID
}

func byDeadline(a, b extension) bool {
	return a.deadline < b.deadline || a.deadline == b.deadline && a.slot < b.slot
}

func newLedger() ledger { return ledger{oldest: model.NoSlot, newest: model.NoSlot} }

// allocate returns a free slot with an empty delivery. The caller stores the message there, and then calls grant.
func (l *ledger) allocate() model.SlotID {
	dv := l.spare
	if dv == nil {
		dv = new(delivery)
	} else {
		l.spare = dv.next
		dv.next = nil
		l.spares--
	}
	if n := len(l.free); n > 0 {
		s := l.free[n-1]
		l.free = l.free[:n-1]
		l.slots[s] = dv
		return s
	}
	l.slots = append(l.slots, dv)
	return model.SlotID(len(l.slots) - 1)
}

// trim drops the spare structs if there are far more than the next commands are likely to need. It takes constant time.
func (l *ledger) trim() {
	if l.spares > spareDeliveries+l.n/8 {
		l.spare = nil
		l.spares = 0
	}
}

// grant assigns the message in s, a slot from allocate, to c until deadline, with the next tag of c. The caller has checked the prefetch of
// c.
func (l *ledger) grant(s model.SlotID, c *consumer, deadline model.Instant) {
	c.lastTag++
	dv := l.slots[s]
	dv.holder = c
	dv.tag = c.lastTag
	dv.deadline = deadline
	l.link(s)
	if l.survivors != nil {
		l.survivors.delivered(s, dv.Entry)
	}
}

// link adds the delivery in slot s to the end of its holder's list and to the deadlines, and counts it.
func (l *ledger) link(s model.SlotID) {
	l.linkToHolder(s)
	if dv := l.slots[s]; l.newest != model.NoSlot && l.slots[l.newest].deadline > dv.deadline {
		l.insertExtended(s, dv.deadline)
	} else {
		l.append(s)
	}
}

func (l *ledger) linkToHolder(s model.SlotID) {
	dv := l.slots[s]
	c := dv.holder
	dv.prevOfHolder = c.newest
	dv.nextOfHolder = model.NoSlot
	if c.newest == model.NoSlot {
		c.oldest = s
	} else {
		l.slots[c.newest].nextOfHolder = s
	}
	c.newest = s
	c.outstanding++
	c.bytes += int64(dv.Size)
	l.n++
	l.bytes += int64(dv.Size)
}

// append adds the delivery in s to the end of the list by deadline. No deadline in the list may be later.
func (l *ledger) append(s model.SlotID) {
	dv := l.slots[s]
	dv.extended = false
	dv.older = l.newest
	dv.newer = model.NoSlot
	if l.newest == model.NoSlot {
		l.oldest = s
	} else {
		l.slots[l.newest].newer = s
	}
	l.newest = s
}

// insertExtended puts the delivery in s into the tree of extended deliveries, with a new deadline.
func (l *ledger) insertExtended(s model.SlotID, deadline model.Instant) {
	trees.Make(&l.extended, newExtended)
	dv := l.slots[s]
	dv.deadline = deadline
	dv.extended = true
	dv.older = model.NoSlot
	dv.newer = model.NoSlot
	btree.ReplaceOrInsert(l.extended, extension{deadline, s})
}

func (l *ledger) clearDeadline(s model.SlotID) {
	dv := l.slots[s]
	if dv.extended {
		btree.Delete(l.extended, extension{dv.deadline, s})
		return
	}
	if dv.older == model.NoSlot {
		l.oldest = dv.newer
	} else {
		l.slots[dv.older].newer = dv.newer
	}
	if dv.newer == model.NoSlot {
		l.newest = dv.older
	} else {
		l.slots[dv.newer].older = dv.older
	}
}

// extend gives the delivery in s a new deadline. The delivery moves to the tree, because new deliveries usually have earlier deadlines, and
// could not be appended to the list after it.
func (l *ledger) extend(s model.SlotID, deadline model.Instant) {
	l.clearDeadline(s)
	l.insertExtended(s, deadline)
}

// find returns s if that slot still holds the delivery that the consumer knows by tag, and else NoSlot.
func (l *ledger) find(id model.ConsumerID, tag uint64, s model.SlotID) model.SlotID {
	if s < 0 || int(s) >= len(l.slots) {
		return model.NoSlot
	}
	if dv := l.slots[s]; dv == nil || dv.holder.id != id || dv.tag != tag {
		return model.NoSlot
	}
	return s
}

// end removes the delivery in s and returns its message.
func (l *ledger) end(s model.SlotID) Entry {
	l.clearDeadline(s)
	dv := l.slots[s]
	c := dv.holder
	if dv.prevOfHolder == model.NoSlot {
		c.oldest = dv.nextOfHolder
	} else {
		l.slots[dv.prevOfHolder].nextOfHolder = dv.nextOfHolder
	}
	if dv.nextOfHolder == model.NoSlot {
		c.newest = dv.prevOfHolder
	} else {
		l.slots[dv.nextOfHolder].prevOfHolder = dv.prevOfHolder
	}
	c.outstanding--
	c.bytes -= int64(dv.Size)
	l.n--
	l.bytes -= int64(dv.Size)
	l.measured.add(-1, &dv.Entry, dv.overhead)
	e := dv.Entry
	if l.survivors != nil {
		l.survivors.ended(s, e)
	}
	*dv = delivery{next: l.spare}
	l.spare = dv
	l.spares++
	l.slots[s] = nil
	l.free = append(l.free, s)
	return e
}

// changed must be called after a change of the journal of the delivery in s, which may also have removed its last error.
func (l *ledger) changed(s model.SlotID) {
	if k := l.survivors; k != nil && s < k.slot {
		k.refresh(&l.slots[s].Entry)
	}
}

// nextDeadline returns the slot of the delivery with the earliest deadline, or NoSlot.
func (l *ledger) nextDeadline() model.SlotID {
	first := l.oldest
	if btree.Len(l.extended) > 0 {
		if x, _ := btree.Min(l.extended); first == model.NoSlot || x.deadline < l.slots[first].deadline {
			return x.slot
		}
	}
	return first
}

// missDeadlines fails the deliveries that are past their deadline.
func (q *Queue) missDeadlines(out []Effect) []Effect {
	until := q.horizon()
	for range q.stepSize() {
		s := q.ledger.nextDeadline()
		if s == model.NoSlot || q.ledger.slots[s].deadline > until {
			break
		}
		dv := q.ledger.slots[s]
		holder := dv.holder
		if holder.requeue.why != requeueNone && dv.tag >= holder.requeue.from {
			break // it is already being requeued, so it does not fail
		}
		outlasts := q.outlastsOutages(dv)
		if outlasts && dv.deadline > q.deadlines.upTo {
			break
		}
		q.work++
		if to := q.deadlines.postponeTo; outlasts && to != 0 {
			q.ledger.extend(s, to)
			continue
		}
		if holder.lease.postpones(dv.tag, dv.deadline) {
			q.ledger.extend(s, holder.lease.until)
			continue
		}
		if q.mustAsk(dv) {
			out = q.askConsumer(s, out)
			continue
		}
		holder.lease.noteWithdrawal(dv.tag, model.TagTimedOut)
		missed := Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.id, Tag: dv.tag}
		deadline := dv.deadline
		q.noteAttempt(s, model.AttemptTimedOut, 0, "")
		e := q.ledger.end(s)
		missed.Seq = e.Seq
		missed.Ref = e.Ref
		missed.Part = e.Part
		missed.Size = e.Size
		missed.Failures = e.Failures + 1
		out = append(out, missed)
		q.consumers.fix(holder)
		q.noteFailure(holder, &e)
		q.Count.TimedOut++
		q.trackFailure(&e, model.ErrorDeadline)
		q.noteError(&e, model.ErrorDeadline)
		out = q.missDeadline(e, deadline, out)
	}
	return out
}

// UnackedOf returns how many unacked deliveries a consumer has.
func (q *Queue) UnackedOf(id model.ConsumerID) int {
	if c := q.consumers.find(id); c != nil {
		return int(c.outstanding)
	}
	return 0
}

// AcksDue returns the earliest deadline in the queue if nothing else can come to depend on the acks of a consumer: no delivery, publish or
// caller. Its acks may then be held back and batched. Otherwise it returns 0.
func (q *Queue) AcksDue(id model.ConsumerID) model.Instant {
	c, first := q.consumers.find(id), q.ledger.nextDeadline()
	if c == nil || first == model.NoSlot || c.outstanding > c.prefetch/2 || q.ready.Len() > 0 || !q.groups.isEmpty() || q.status != nil ||
		q.flows != nil || q.Def.Concurrency != 0 || q.Def.Dedup.UntilDone {
		return 0
	}
	return q.ledger.slots[first].deadline
}

// Tags returns the last tag that q gave to a consumer, and the tags of the deliveries that it holds, oldest first. Without such a consumer
// the result is 0 and nil.
func (q *Queue) Tags(id model.ConsumerID) (last uint64, held []uint64) {
	c := q.consumers.find(id)
	if c == nil {
		return 0, nil
	}
	for s := c.oldest; s != model.NoSlot; s = q.ledger.slots[s].nextOfHolder {
		held = append(held, q.ledger.slots[s].tag)
	}
	return c.lastTag, held
}

// UnackedSeq returns the seq of the message that a consumer holds under a tag and a slot, or 0 if that delivery has ended.
func (q *Queue) UnackedSeq(id model.ConsumerID, tag uint64, slot model.SlotID) uint64 {
	if s := q.ledger.find(id, tag, slot); s != model.NoSlot {
		return q.ledger.slots[s].Seq
	}
	return 0
}

// AckStep is how many deliveries one AckUpTo should ack at most.
const AckStep = 2 * paceStep

// StepUpTo returns tag, or a lower one if the consumer holds more than AckStep messages up to tag.
func (m *Machine) StepUpTo(queue model.QueueID, id model.ConsumerID, tag uint64) uint64 {
	if q := m.Queues[queue]; q != nil {
		if c := q.consumers.find(id); c != nil && c.outstanding > AckStep {
			s := c.oldest
			for n := 1; n < AckStep && q.ledger.slots[s].tag < tag; n++ {
				s = q.ledger.slots[s].nextOfHolder
			}
			return min(tag, q.ledger.slots[s].tag)
		}
	}
	return tag
}

// UnackedAfter appends an EffectDeliver for each unacked delivery of a consumer with a tag above after, in the order of tags. It reports
// whether the consumer is attached.
func (q *Queue) UnackedAfter(id model.ConsumerID, after uint64, out []Effect) ([]Effect, bool) {
	c := q.consumers.find(id)
	if c == nil {
		return out, false
	}
	for s := c.oldest; s != model.NoSlot; s = q.ledger.slots[s].nextOfHolder {
		if q.ledger.slots[s].tag > after {
			out = q.appendDelivery(s, out)
		}
	}
	return out, true
}
