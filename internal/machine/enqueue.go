package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// enqueue puts a message into the queues that the command names.
func (m *Machine) enqueue(ref engine.Ref, size int, r *wire.Reader, how arrival, out []Effect) (Applied, []Effect) {
	// The ids precede the attributes, which are needed first. So a list of several ids is read twice.
	n := r.Count(1)
	var id uint64
	var ids wire.Reader
	if n == 1 {
		id = r.Uvarint()
	} else {
		ids = *r
		for range n {
			r.Uvarint()
		}
	}
	var a model.Attributes
	a.Decode(r)
	mustDecode(model.CmdEnqueue, r.Err())
	if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	plain := a.UncompressedSize(size)
	if how == arrivesNew && a.Flags&model.FlagDeaths != 0 {
		how = arrivesCopied
	}
	var res Applied
	taken := 0 // queues that have stored the message, now or before
	duplicates := uint64(0)
	var refused []Refusal
	for range n {
		if n > 1 {
			id = ids.Uvarint()
		}
		q := m.queue(model.QueueID(id))
		if q == nil {
			continue
		}
		before := q.Count.Duplicates
		if q.Def.Limited() || q.holdsPublishes() || q.limitsGroupOf(&a) {
			var no Refusal
			var kept int
			kept, no, out = m.acceptLimited(q, ref, plain, &a, r, how, out)
			res.Kept = res.Kept + kept
			if no.Why != 0 {
				refused = append(refused, no)
				continue
			}
			taken++
			duplicates = duplicates + q.Count.Duplicates - before
			continue
		}
		taken++
		var kept int
		kept, out = q.accept(ref, plain, &a, r, how, out)
		res.Kept = res.Kept + kept
		duplicates = duplicates + q.Count.Duplicates - before
		out = m.advance(q, out)
	}
	switch {
	case len(refused) > 0:
		res.Answer = refusedAnswer(taken, refused)
	case taken > 0:
		res.Answer.Code = AnswerOK
		if duplicates == uint64(taken) {
			res.Answer.Data = duplicateData
		}
	default:
		res.Answer.Code = AnswerGone
	}
	return res, out
}

// accept enqueues the message at ref, unless it is a duplicate. r is behind the attributes a. kept is how many references to ref the queue
// has taken.
func (q *Queue) accept(ref engine.Ref, size uint32, a *model.Attributes, r *wire.Reader, how arrival, out []Effect) (kept int, _ []Effect) {
	if a.Flags&model.FlagStamp != 0 && !q.senders.add(q.Def.ID, a.Stamp, q.now) {
		return 0, out
	}
	q.sawAMQP.note(a)
	if q.dedup().Enabled() {
		var again bool
		again, kept, out = q.handleDuplicate(ref, size, a, *r, out)
		if again {
			return kept, out
		}
	}
	if q.delays {
		a = q.delayedAttributes(a, *r)
	}
	if a.Flags&model.FlagDeaths != 0 {
		q.enqueueLetter(ref, size, a, *r, how)
	} else {
		q.enqueue(ref, size, a)
	}
	if q.Def.CountsBodies() {
		q.addOverhead(overhead{q.NextSeq - 1, size - q.counted(size, a, r)})
	}
	if q.status != nil {
		q.track(idKey(a, *r))
		if q.Def.Status.List {
			q.setLabel(labelOf(a, *r))
		}
	}
	return 1, out
}

// enqueue adds the message that is stored at ref. It becomes ready at once, or when its delay is over.
func (q *Queue) enqueue(ref engine.Ref, size uint32, a *model.Attributes) {
	e := Entry{
		Seq: q.NextSeq, Ref: ref, Arrived: q.now, Size: size, Part: a.Part,
		Level: q.level(a.Priority),
	}
	q.NextSeq++
	q.Count.Enqueued++
	q.bytesIn += uint64(size)
	q.remember(&e, a)
	if a.Flags&model.FlagJob != 0 {
		q.takeExtra(&e, a)
		q.takeJournal(&e, a)
	}
	x := optional{seq: e.Seq, ttl: a.TTL, group: q.groupName(a.Group)}
	if a.ReadyAt > q.now {
		x.start = min(a.ReadyAt, q.now+model.Instant(model.MaxDelay))
		x.timed = a.Flags&model.FlagTimeOfDay != 0
	}
	e.HasOptional = x != (optional{seq: e.Seq})
	if e.HasOptional {
		q.setOptional(x)
	}
	if x.start != 0 {
		q.delay(e, x.start)
		return
	}
	q.pushReady(&e)
}

// level returns the level for a message of that priority.
func (q *Queue) level(priority uint8) uint8 {
	if q.Def.QuorumPriorities {
		return uint8(bit(priority >= model.QuorumHighPriority))
	}
	return uint8(min(int(priority), q.Def.Priorities-1))
}
