package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// Behind a gap in the log nothing is delivered, so the delivery that a CmdRecord names does not exist. The job is then found by the place
// of its message in the log. Repair delivers such a job again, and its finished steps must not run again.

// storedAt is the place of a message of a queue in the log.
type storedAt struct {
	queue model.QueueID
	ref   engine.Ref
	part  uint8
}

// jobIndex finds messages by their place in the log. It is built when it is first needed. The maps are for lookup only.
type jobIndex struct {
	numbers map[storedAt]uint64
	next    map[model.QueueID]uint64 // the first seq of each queue that is not indexed yet
}

// find returns the message that job refers to, if it is in q.
func (x *jobIndex) find(q *Queue, job model.JobRef) (model.Position, Entry, bool) {
	if x.numbers == nil {
		x.numbers = map[storedAt]uint64{}
		x.next = map[model.QueueID]uint64{}
	}
	id := q.Def.ID
	if x.next[id] == 0 {
		for m := range q.Messages {
			x.numbers[storedAt{id, m.Entry.Ref, m.Entry.Part}] = m.Position.Number()
		}
		x.next[id] = q.NextSeq
	}
	for ; x.next[id] < q.NextSeq; x.next[id]++ {
		if _, e, ok := q.searchIndexed(x.next[id]); ok {
			x.numbers[storedAt{id, e.Ref, e.Part}] = q.number(e)
		}
	}
	number, ok := x.numbers[storedAt{id, job.Ref, job.Part}]
	if !ok {
		return model.Position{}, Entry{}, false
	}
	return q.Locate(model.Position{Seq: number})
}

// salvageRecord applies a CmdRecord that follows a gap. It returns false if the command names a delivery from before the gap, and can be
// applied as it is.
func (s *Salvager) salvageRecord(c *Record, out []Effect) (bool, []Effect) {
	q := s.M.queue(c.Queue)
	if q == nil || q.ledger.Find(c.Consumer, c.Tag, c.Slot) != model.NoSlot {
		return false, out
	}
	out = q.expire(out)
	p, e, ok := s.jobs.find(q, c.Job)
	if ok && p.State != model.StateDying && c.Job.Origin != 0 {
		q.recordAt(p, e, &c.JournalWrite)
	}
	return true, s.M.advance(q, out)
}

// recordAt writes to the journal of the message e at p, whose delivery is not known.
func (q *Queue) recordAt(p model.Position, e Entry, w *model.JournalWrite) {
	q.restoreOrigin(&e, w.Job.Origin)
	if p.State == model.StateUnacked { // its delivery has ended in the gap
		dv := q.ledger.At(p.Slot)
		q.recordUnacked(&Record{Consumer: dv.Holder().ID(), Tag: dv.Tag(), Slot: p.Slot, JournalWrite: *w})
		return
	}
	e = q.takeOutAsDelivered(p)
	if entry, err := q.record(&e, w); err == nil && entry.Kind.Pending() {
		q.suspend(e, w.Wait)
	} else {
		q.insertReady(e)
	}
}

// restoreOrigin gives e the origin that its handler has seen. The message may have another number now.
func (q *Queue) restoreOrigin(e *Entry, origin uint64) {
	j := q.journalOrNew(e)
	j.Journal = j.WithOrigin(origin)
	q.setJournal(j)
}

// takeOutAsDelivered is takeOut for a message that was delivered in the gap, or behind it.
func (q *Queue) takeOutAsDelivered(p model.Position) Entry {
	e := q.takeOut(p)
	if j := q.journalOf(&e); j.Suspended { // what has ended the wait is in the gap, so the handler will wait again
		pending, _ := j.Pending()
		j.Journal = j.Without(pending.Kind, pending.Name)
		j.Suspended = false
		j.StartedHere = j.Started()
		q.setJournal(j)
	}
	if p.State == model.StateDelayed && e.Deliveries == 0 {
		x := q.optionalOf(e)
		x.timed = false
		q.setOptional(x)
	}
	e.Deliveries = max(e.Deliveries, 1)
	return e
}

// salvageContinue applies a CmdContinue that follows a gap. If the job's earlier message was in the gap, the command brings the job back.
func (s *Salvager) salvageContinue(ref engine.Ref, cmd []byte, r wire.Reader, out []Effect) (kept int, _ []Effect) {
	c, content := decodeContinue(ref, len(cmd), r)
	q := s.M.queue(c.Queue)
	if q == nil || c.Queue >= s.known {
		return s.enqueue(content, []model.QueueID{c.Queue}, fromChecked, out)
	}
	out = q.expire(out)
	p, e, ok := s.jobs.find(q, c.Job)
	if !ok || p.State == model.StateDying {
		return s.enqueue(content, []model.QueueID{c.Queue}, fromChecked, out)
	}
	if c.Job.Origin != 0 {
		q.restoreOrigin(&e, c.Job.Origin)
	}
	if p.State == model.StateUnacked {
		e = q.endForProgress(p.Slot)
	} else {
		e = q.takeOutAsDelivered(p)
	}
	s.jobs.numbers[storedAt{queue: c.Queue, ref: ref}] = q.number(e)
	return 1, s.M.advance(q, q.beginAnew(e, &content, out))
}
