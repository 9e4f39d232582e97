package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A job of an unknown kind rests once every consumer of its queue has refused it: its short backoff becomes a long one. A new consumer may
// know the kind, so it wakes the resting jobs.
//
// Who has refused a job is not part of the state, so the queue only asks for a rest or a wake, and its leader proposes the command. That a
// job rests must outlast a restart, so the low bits of its due time say so, see restMark. Logs depend on restLength, restMarkBits and the
// spacing of a wake.

const (
	// restRound is the delivery without a failure from which a job may rest. Its backoffs have then taken about ten minutes.
	restRound = 32
	// restLength bounds the wait where no wake comes, as when a running consumer learns the kind.
	restLength = model.Instant(time.Hour)
	// restMarkBits spans about 69 seconds. One in 2³⁶ other backoffs of a job beyond restRound looks like a rest.
	restMarkBits = 36
	// wakeSpacing leaves a consumer time for other jobs, if it does not know the kind either.
	wakeSpacing = 20 * time.Millisecond
)

// restingJobs is not part of the state.
type restingJobs struct {
	index *btree.Tree[backoffEntry] // the delayed messages that have their restMark; nil if there are none
	asked []Effect                  // the present command has yet to return these
}

// restMark returns the first time from at on which says that e rests. It differs between jobs, so they do not come back together.
func (q *Queue) restMark(e *Entry, at model.Instant) model.Instant {
	mark := model.Instant(scatter(q.Def.ID, e.Seq, e.Deliveries))
	return at + (mark-at)&(1<<restMarkBits-1)
}

func hasReachedRestRound(e *Entry) bool { return e.Deliveries >= e.Failures+restRound }

// indexIfResting is called for a message that has been delayed until at, and unindexResting for one that no longer is.
func (q *Queue) indexIfResting(e *Entry, at model.Instant) {
	if hasReachedRestRound(e) && q.restMark(e, at) == at {
		trees.Make(&q.resting.index, newBackoffs)
		btree.ReplaceOrInsert(q.resting.index, backoffEntry{e.Seq, at})
	}
}

func (q *Queue) unindexResting(e *Entry) {
	if q.resting.index == nil {
		return
	}
	btree.Delete(q.resting.index, backoffEntry{seq: e.Seq})
	if btree.Len(q.resting.index) == 0 {
		q.resting.index = nil
	}
}

func (q *Queue) isResting(e *Entry) bool {
	_, ok := btree.Get(q.resting.index, backoffEntry{seq: e.Seq})
	return ok
}

// noteRefusal records that c has released e because it has no handler for its kind, and asks for a rest if that is due.
func (q *Queue) noteRefusal(c *ledger.Consumer, e *Entry, pause time.Duration) {
	q.unknownKinds.Add(q.number(*e), e.Deliveries, c.ID())
	staysAttached := c.LastTag() > 1 // each WorkOne would wake the job again
	if pause > 0 && staysAttached && hasReachedRestRound(e) && q.allHaveRefused(e) {
		q.resting.asked = append(q.resting.asked, Effect{Kind: EffectRest, Queue: q.Def.ID, Seq: e.Seq, Deliveries: e.Deliveries})
	}
}

// allHaveRefused reports whether each consumer that could get e is known to have refused it.
func (q *Queue) allHaveRefused(e *Entry) bool {
	number := q.number(*e)
	if active := q.consumers.Active(); active != nil {
		return q.unknownKinds.RefusedBy(number, active.ID())
	}
	for _, c := range q.consumers.All() {
		if c.Receives() && !q.unknownKinds.RefusedBy(number, c.ID()) {
			return false
		}
	}
	return true
}

// askForWake asks for the wake of the resting jobs, if there are any. woken is the number that earlier steps of this wake have covered.
func (q *Queue) askForWake(woken uint32) {
	if q.resting.index != nil {
		q.resting.asked = append(q.resting.asked, Effect{Kind: EffectRest, Queue: q.Def.ID, Size: woken})
	}
}

// appendRests appends the effects that q has asked for.
func (m *Machine) appendRests(q *Queue, out []Effect) []Effect {
	if m.rules.letsJobsRest(m.Shared) {
		out = append(out, q.resting.asked...)
	}
	q.resting.asked = nil
	return out
}

// Rest is the command that puts one job to rest, or wakes the resting jobs of a queue. It may be late or repeated.
type Rest struct {
	Queue      model.QueueID
	Seq        uint64 // of the job; 0: wake
	Deliveries uint32 // of the job, which must not have been delivered since
	Woken      uint32 // see askForWake
}

// Rest returns the command for an EffectRest.
func (e *Effect) Rest() Rest {
	return Rest{Queue: e.Queue, Seq: e.Seq, Deliveries: e.Deliveries, Woken: e.Size}
}

// AppendTo appends the command.
func (c Rest) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdRest, at), uint64(c.Queue))
	dst = wire.AppendUvarint(dst, c.Seq)
	dst = wire.AppendUvarint(dst, uint64(c.Deliveries))
	return wire.AppendUvarint(dst, uint64(c.Woken))
}

func decodeRest(r *wire.Reader) Rest {
	return Rest{Queue: model.QueueID(r.Uvarint()), Seq: r.Uvarint(), Deliveries: model.DecodeUint32(r), Woken: model.DecodeUint32(r)}
}

// applyRest carries out a CmdRest. r is behind the header.
func (m *Machine) applyRest(r *wire.Reader, out []Effect) []Effect {
	c := decodeRest(r)
	mustDecode(model.CmdRest, r.Done())
	q := m.queue(c.Queue)
	if q == nil {
		return out
	}
	if c.Seq == 0 {
		q.wakeResting(c.Woken)
	} else {
		q.putToRest(c.Seq, c.Deliveries)
	}
	return m.advance(q, out)
}

// putToRest lengthens the backoff of a job, but hardly beyond its TTL.
func (q *Queue) putToRest(seq uint64, deliveries uint32) {
	p := model.Position{Seq: seq, State: model.StateDelayed, At: q.delayOf(seq)}
	e, ok := q.entryAt(p)
	if !ok || e.Deliveries != deliveries {
		return
	}
	until := model.Earlier(q.now+restLength, q.expiry(e))
	q.delay(q.takeOut(p), q.restMark(&e, max(until, p.At)))
	if !q.allHaveRefused(&e) { // a consumer has come since the queue has asked
		q.askForWake(0)
	}
}

// wakeResting ends the rests of up to stepLimit jobs, one after the other. They use at most a third of the queue's Rate.
func (q *Queue) wakeResting(woken uint32) {
	spacing := wakeSpacing
	if r := q.Def.Rate; r.Deliveries > 0 {
		spacing = max(spacing, 3*min(r.Per/time.Duration(r.Deliveries), time.Duration(restLength)))
	}
	for n := 0; n < stepLimit && q.resting.index != nil; n++ {
		b, _ := btree.Min(q.resting.index)
		wait := spacing * min(time.Duration(woken), time.Duration(restLength)/spacing)
		e := q.takeOut(model.Position{Seq: b.seq, State: model.StateDelayed, At: b.at})
		q.delay(e, min(q.now+model.Instant(wait), b.at-1))
		woken++
	}
	q.askForWake(woken)
}

// restingProblem returns the problem of a queue with resting jobs. No worker reports it, since none gets those jobs.
func (q *Queue) restingProblem(now model.Instant) Problem {
	p := Problem{JobProblem: model.JobProblem{Reason: model.ProblemUnknownKind}}
	btree.Ascend(q.resting.index, func(b backoffEntry) bool {
		d, _ := btree.Get(q.delayed, delayed{b.at, Entry{Seq: b.seq}})
		p.Age = max(p.Age, time.Duration(now-d.Arrived))
		p.Resting = append(p.Resting, d.Entry)
		return len(p.Resting) < problemScanLimit
	})
	return p
}
