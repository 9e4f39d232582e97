package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// change carries out the CmdChange at ref. The queue's timers that are due fire first.
func (m *Machine) change(ref logapi.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c := model.DecodeChange(r)
	var edited incoming
	switch {
	case !c.What.HasMessage():
		mustDecode(model.CmdChange, r.Done())
	case c.What == model.ChangeEdit:
		if r.Count(1) > 0 { // an edit has no targets
			r.Fail()
		}
		edited.decode(ref, size, *r)
	}
	mustDecode(model.CmdChange, r.Err())
	q := m.queue(c.Queue)
	if q == nil {
		res.Answer.Code = AnswerGone
		return res, out
	}
	c.Position = q.renumbering.position(c.Position)
	out = q.recallWanted(&c, q.fireTimers(out))
	p, e, ok := q.Locate(c.Position)
	waits := p.State == model.StateReady || p.State == model.StateDelayed
	switch {
	case !ok:
		res.Answer.Code = AnswerAbsent
	case c.What == model.ChangeCancel:
		out = q.cancelAt(p, c.Abort, out)
	case c.What == model.ChangeReplayed && p.State != model.StateDying:
		e, out = q.withdraw(p, out)
		out = q.replayed(e, c.Targets(), out)
	case !waits:
		res.Answer.Code = AnswerNotWaiting
	case c.What == model.ChangePromote && q.isSuspended(&e):
		res.Answer = q.promoteSuspended(p, &e)
	case c.What == model.ChangePromote:
		q.promote(p)
	case c.What == model.ChangeReschedule && q.isSuspended(&e):
		res.Answer = errorAnswer(errSuspended)
	case c.What == model.ChangeReschedule:
		q.reschedule(p, c.Due-m.Offset, true)
	case c.What == model.ChangePriority:
		q.move(p, q.level(c.Priority))
	case c.Ref != e.Ref:
		res.Answer.Code = AnswerStale
	case c.What == model.ChangeEdit && !q.fitsEdited(e, &edited):
		res.Answer = refusedAnswer(0, []Refusal{{Queue: c.Queue, Why: RefusedFull, Size: edited.size}})
	case c.What == model.ChangeEdit:
		if err := q.rules.journalLimits(int(edited.size)).CheckCommand(q.journalOf(&e).Journal, 0); err != nil {
			res.Answer = errorAnswer(err)
			break
		}
		res.Kept = 1
		if q.rules.relabelsEdited() {
			q.relabel(&e, &edited)
		}
		out = q.edit(p, &edited, out)
		q.letterEdited(&e)
	case c.What == model.ChangeReplay && !q.carriesJournal(&e, *r):
		res.Answer.Code = AnswerStale
	case c.What == model.ChangeReplay:
		res, out = m.replay(q, p, ref, size, r, out)
	}
	return res, m.advance(q, out)
}

// replay removes the ready or delayed message at p from q, and enqueues the message of the command at ref in its place.
func (m *Machine) replay(q *Queue, p model.Position, ref logapi.Ref, size int, r *wire.Reader, out []Effect) (Applied, []Effect) {
	// The message leaves q first. If q is also the target, it must not be delivered from its old place.
	e := q.takeOut(p)
	var overhead uint32 // it would make the other messages of q look smaller
	if q.rules.replayKeepsStrictLimits() {
		overhead = q.dropOverhead(&e)
	}
	from, where := fromReplay, *r
	if q.isWanted(&e) {
		from = fromFlow
	}
	res, out := m.enqueue(ref, size, r, from, out)
	if res.Kept == 0 {
		if overhead != 0 {
			q.setOverhead(&e, overhead)
		}
		q.putBack(p, e)
		return res, out
	}
	return res, q.replayed(e, where, out)
}

// replayed frees a message that has been replayed to another queue. where is at the id of that queue, or empty.
func (q *Queue) replayed(e Entry, where wire.Reader, out []Effect) []Effect {
	q.Count.Replayed++
	if q.flows != nil {
		q.endStep(&e, flowgraph.EventDead, "") // a step that was replayed here, and is now replayed from here
		q.letterMoved(&e, where)
	}
	return q.free(e, out)
}

// takeOut removes the message at p, which is ready or delayed.
func (q *Queue) takeOut(p model.Position) Entry {
	if p.State == model.StateDelayed {
		d, _ := btree.Delete(q.delayed, delayed{p.At, Entry{Seq: p.Seq}})
		q.removedFromDelayed(&d)
		return d.Entry
	}
	e, _ := q.takeReady(p.Level, p.Seq)
	return e
}

// putBack undoes takeOut. The message may have been changed in between.
func (q *Queue) putBack(p model.Position, e Entry) {
	if p.State == model.StateDelayed {
		q.delay(e, p.At)
		return
	}
	q.insertReady(e)
}

// withdraw removes the message at p, which is ready, delayed or unacked. The consumer of an unacked message is told.
func (q *Queue) withdraw(p model.Position, out []Effect) (Entry, []Effect) {
	if p.State != model.StateUnacked {
		return q.takeOut(p), out
	}
	dv := q.ledger.At(p.Slot)
	holder := dv.Holder()
	holder.NoteWithdrawal(dv.Tag(), model.TagCancelled)
	out = append(out, Effect{Kind: EffectWithdraw, Queue: q.Def.ID, Consumer: holder.ID(), Tag: dv.Tag()})
	e := q.endDelivery(p.Slot)
	q.consumers.Fix(holder)
	return e, out
}

// cancelAt is like cancel, but keeps the message group of an unacked message blocked. With abort, it also asks the handler to stop.
func (q *Queue) cancelAt(p model.Position, abort bool, out []Effect) []Effect {
	var tell []Effect
	q.cancelStep(p, false)
	if p.State == model.StateUnacked {
		tell = q.holdGroup(p.Slot)
		if abort {
			dv := q.ledger.At(p.Slot)
			dv.Holder().NoteWithdrawal(dv.Tag(), model.TagAborted)
			tell = append(tell, Effect{Kind: EffectAbort, Queue: q.Def.ID, Consumer: dv.Holder().ID(), Tag: dv.Tag()})
		}
	}
	return append(q.cancel(p, out), tell...)
}

// cancel removes the message at p. A dying message counts as discarded.
func (q *Queue) cancel(p model.Position, out []Effect) []Effect {
	if p.State == model.StateDying {
		d, _ := btree.Delete(q.dying, dying{Entry: Entry{Seq: p.Seq}})
		q.dyingBytes -= int64(d.Size)
		q.forgetCopies(d.Seq)
		q.forgetRank(d.Seq)
		q.Count.Discarded++
		q.recordDead(d, wire.Reader{})
		return q.finish(d.Entry, &ending{fate: model.FateDead, reason: d.reason, text: model.ClipNote(d.note)}, out)
	}
	how := ending{fate: model.FateCancelled}
	if p.State == model.StateUnacked {
		how.last = q.attemptIn(p.Slot, 0)
	}
	e, out := q.withdraw(p, out)
	q.Count.Cancelled++
	q.recordOutcome(e, status.Outcome{Fate: model.FateCancelled, Attempts: e.Failures + uint32(bit(p.State == model.StateUnacked))})
	return q.finish(e, &how, out)
}

// promote makes the message at p ready. Its TTL, which would have started at the end of its delay, starts now.
func (q *Queue) promote(p model.Position) {
	if p.State != model.StateDelayed {
		return
	}
	e := q.takeOut(p)
	if x := q.optionalOf(e); x.start > q.now {
		x.start = q.now
		q.setOptional(x)
	}
	q.endDelay(e)
}

// move gives the message at p another priority level. Its seq decides its place within that level.
func (q *Queue) move(p model.Position, level uint8) {
	e := q.takeOut(p)
	e.Level = level
	q.putBack(p, e)
}

// edit replaces the content of the message at p.
func (q *Queue) edit(p model.Position, in *incoming, out []Effect) []Effect {
	e := q.takeOut(p)
	out = q.replaceContent(&e, in, out)
	q.putBack(p, e)
	return out
}

// replaceContent points e, which is neither ready, delayed nor unacked, to the record of in, and frees its old record.
func (q *Queue) replaceContent(e *Entry, in *incoming, out []Effect) []Effect {
	out = append(out, Effect{Kind: EffectFree, Ref: e.Ref})
	q.leaveRecord(e)
	q.sawAMQP.note(&in.Attributes)
	q.bytesGone += uint64(e.Size)
	q.bytesIn += uint64(in.size)
	overhead := q.dropOverhead(e)
	if overhead != 0 && q.rules.measuresAllBodies() {
		overhead = in.overhead()
	}
	e.Ref = in.ref
	e.Size = in.size
	e.Part = in.Part
	if overhead != 0 && overhead <= e.Size {
		q.setOverhead(e, overhead)
	}
	return out
}

// errSuspended refuses a new time for a durable job, whose journal has the end of its wait.
var errSuspended = errtext.Errorf("%w: the job is in a Sleep or an Await, whose time its handler has chosen; promote or signal it",
	engine.ErrPrecondition)

// reschedule makes the ready or delayed message at p due at another time, at which its TTL starts too. Until then it does not count against
// its message group. timed says that due stands for a time of day.
func (q *Queue) reschedule(p model.Position, due model.Instant, timed bool) {
	if due <= q.now {
		q.promote(p)
		return
	}
	e := q.takeOut(p)
	if e.Deliveries > 0 && e.Counted { // a snapshot would take its delay for a backoff that holds the group
		x := q.extraOf(&e)
		x.freed = true
		q.setExtra(x)
	}
	q.uncount(&e)
	x := q.optionalOf(e)
	x.start = min(due, q.now+model.Instant(model.MaxDelay))
	x.seq = e.Seq
	x.timed = timed && e.Deliveries == 0 // a correction of the wall clock moves no backoff
	e.HasOptional = true
	q.setOptional(x)
	q.delay(e, x.start)
}

// debounce gives the message at p the due time of its duplicate, which has the attributes a. A message that was delivered before keeps its
// time, because that is a backoff, which a publisher must not cut short.
func (q *Queue) debounce(p model.Position, a *model.Attributes) {
	if e, _ := q.entryAt(p); e.Deliveries == 0 {
		q.reschedule(p, a.ReadyAt, a.Flags&model.FlagTimeOfDay != 0)
	}
}
