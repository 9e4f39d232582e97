package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/wire"
)

// ChangeKind is what an operator does to one message of a queue.
type ChangeKind byte

const (
	ChangeCancel   ChangeKind = iota + 1 // remove it, whatever its state
	ChangePromote                        // make it ready now, if it is delayed
	ChangePriority                       // move it to another level
	ChangeReplayed                       // remove it, since a command in another log has put it back into the queue where it died
	ChangeEdit                           // replace it by the message that follows
	ChangeReplay                         // put the message that follows into the targets that follow, and remove this one
)

// Change names a message and says what to do with it. The message is looked for at Position first.
type Change struct {
	Queue    QueueID
	Position Position
	What     ChangeKind
	Priority uint8      // the new level, for ChangePriority
	Abort    bool       // for ChangeCancel: a handler that has the message is to stop
	Ref      engine.Ref // what was read, for ChangeEdit and ChangeReplay: if the message is another by now, nothing is done
}

// hasMessage reports whether targets and a message follow, as in an enqueue.
func (k ChangeKind) hasMessage() bool { return k == ChangeEdit || k == ChangeReplay }

// AppendTo appends the command. For a kind that has a message, the caller appends targets and message, as in an enqueue.
func (c Change) AppendTo(dst []byte, at Instant) []byte {
	dst = append(AppendHeader(dst, CmdChange, at), byte(c.What))
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, c.Position.Seq)
	dst = wire.AppendUvarint(dst, c.Position.first)
	dst = append(dst, byte(c.Position.State), c.Position.level)
	dst = wire.AppendVarint(dst, int64(c.Position.at))
	dst = wire.AppendUvarint(dst, uint64(uint32(c.Position.slot)))
	dst = append(dst, c.Priority|byte(bit(c.Abort))) // releases that do not know Abort come to the same state
	return wire.AppendUvarint(dst, uint64(c.Ref))
}

func decodeChange(r *wire.Reader) (c Change) {
	c.What = ChangeKind(r.Byte())
	c.Queue = QueueID(r.Uvarint())
	c.Position.Seq = r.Uvarint()
	c.Position.first = r.Uvarint()
	c.Position.State = State(r.Byte())
	c.Position.level = r.Byte()
	c.Position.at = Instant(r.Varint())
	slot := r.Uvarint()
	c.Position.slot = SlotID(slot)
	c.Priority = r.Byte()
	if c.What == ChangeCancel && c.Priority == 1 {
		c.Priority = 0
		c.Abort = true
	}
	c.Ref = engine.Ref(r.Uvarint())
	if c.What < ChangeCancel || c.What > ChangeReplay || c.Position.State > StateDying || slot > 1<<31-1 {
		r.Fail()
		return Change{}
	}
	return c
}

// change carries out the command at ref. What is due in the queue happens first.
func (m *Machine) change(ref engine.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c := decodeChange(r)
	plain := uint32(size)
	switch {
	case !c.What.hasMessage():
		mustDecode(CmdChange, r.Done())
	case c.What == ChangeEdit:
		if r.Count(1) > 0 { // it has no targets
			r.Fail()
		}
		var a attributes
		a.decode(r)
		m.carried.note(&a)
		plain = a.Plain(size)
	}
	mustDecode(CmdChange, r.Err())
	q := m.at(c.Queue)
	if q == nil {
		res.Answer.Code = AnswerGone
		return res, out
	}
	out = q.expire(out)
	p, e, ok := q.Locate(c.Position)
	waits := p.State == StateReady || p.State == StateDelayed
	switch {
	case !ok:
		res.Answer.Code = AnswerAbsent
	case c.What == ChangeCancel:
		out = q.cancelAt(p, c.Abort, out)
	case c.What == ChangeReplayed && p.State != StateDying:
		e, out = q.withdraw(p, out)
		out = q.replayed(e, out)
	case !waits:
		res.Answer.Code = AnswerNotWaiting
	case c.What == ChangePromote:
		q.promote(p)
	case c.What == ChangePriority:
		q.move(p, min(c.Priority, uint8(q.Def.Priorities-1)))
	case c.Ref != e.Ref:
		res.Answer.Code = AnswerStale
	case c.What == ChangeEdit && !q.fitsEdited(e, plain):
		res.Answer = refusedAnswer(0, []Refusal{{Queue: c.Queue, Why: RefusedFull, Size: plain}})
	case c.What == ChangeEdit:
		res.Kept = 1
		out = q.edit(p, ref, 0, plain, out)
	case c.What == ChangeReplay:
		res, out = m.replay(q, p, ref, size, r, out)
	}
	return res, m.touch(q, out)
}

// replay moves the message at p, which waits in q, to the end of another queue, as the message of the command at ref.
func (m *Machine) replay(q *Queue, p Position, ref engine.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	// It leaves q first. If q is also the target, it must not be delivered from its old place.
	e := q.takeOut(p)
	res, out := m.enqueue(ref, size, r, arrivesAgain, out)
	if res.Kept == 0 {
		q.putBack(p, e)
		return res, out
	}
	return res, q.replayed(e, out)
}

// replayed ends a message that another queue has again.
func (q *Queue) replayed(e Entry, out []Effect) []Effect {
	q.Count.Replayed++
	if q.flows != nil {
		q.endStep(&e, noticeDead, "") // a replayed step that is replayed again from its own queue
	}
	return q.gone(e, out)
}

// takeOut removes the message at p, which waits there.
func (q *Queue) takeOut(p Position) Entry {
	if p.State == StateDelayed {
		d, _ := btree.Delete(q.delayed, delayed{p.at, Entry{Seq: p.Seq}})
		q.undelayed(&d)
		return d.Entry
	}
	e, _ := q.takeReady(p.level, p.Seq)
	return e
}

// putBack undoes takeOut. The message may have been changed in between.
func (q *Queue) putBack(p Position, e Entry) {
	if p.State == StateDelayed {
		q.delay(e, p.at)
		return
	}
	q.insertReady(e)
}

// withdraw removes the message at p, which is ready, delayed or unacked. Its consumer is told.
func (q *Queue) withdraw(p Position, out []Effect) (Entry, []Effect) {
	if p.State != StateUnacked {
		return q.takeOut(p), out
	}
	ln := q.ledger.slots[p.slot]
	holder := ln.holder
	out = append(out, Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.id, Tag: ln.tag})
	e := q.ledger.end(p.slot)
	q.roster.fix(holder)
	return e, out
}

// cancelAt is cancel for a message that may be unacked. With abort its handler is to stop.
func (q *Queue) cancelAt(p Position, abort bool, out []Effect) []Effect {
	var tell []Effect
	if p.State == StateUnacked {
		tell = q.holdGroup(p.slot)
		if abort {
			ln := q.ledger.slots[p.slot]
			tell = append(tell, Effect{Kind: EffectAbort, Queue: q.Def.ID, Consumer: ln.holder.id, Tag: ln.tag})
		}
	}
	return append(q.cancel(p, out), tell...)
}

// cancel removes the message at p. One that is dying is discarded.
func (q *Queue) cancel(p Position, out []Effect) []Effect {
	if p.State == StateDying {
		d, _ := btree.Delete(q.dying, dying{Entry: Entry{Seq: p.Seq}})
		q.dyingBytes -= int64(d.Size)
		q.Count.Discarded++
		q.concludeDead(d, wire.Reader{})
		return q.gone(d.Entry, out)
	}
	e, out := q.withdraw(p, out)
	q.Count.Cancelled++
	q.conclude(e, outcome{fate: FateCancelled, attempts: e.Failures + uint32(bit(p.State == StateUnacked))})
	return q.gone(e, out)
}

// promote makes the message at p ready. Its TTL, which would have started at the end of its delay, starts now.
func (q *Queue) promote(p Position) {
	if p.State != StateDelayed {
		return
	}
	e := q.takeOut(p)
	if x := q.optionalOf(e); x.start > q.now {
		x.start = q.now
		q.setOptional(x)
	}
	q.rested(e)
}

// move gives the message at p another level. Within that level its seq decides its place.
func (q *Queue) move(p Position, level uint8) {
	e := q.takeOut(p)
	e.Level = level
	q.putBack(p, e)
}

// edit replaces the content of the message at p by that of the command at ref, or of a part of it.
func (q *Queue) edit(p Position, ref engine.Ref, part uint8, size uint32, out []Effect) []Effect {
	e := q.takeOut(p)
	out = append(out, Effect{Kind: EffectFree, Ref: e.Ref})
	q.Count.bytesGone += uint64(e.Size)
	q.Count.bytesIn += uint64(size)
	e.Ref = ref
	e.Size = size
	e.Part = part
	q.putBack(p, e)
	return out
}
