package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A strict MaxBytes counts only bodies, but an Entry has the size of the whole message. So a queue with a strict limit measures each
// arriving message, and stores the difference. Doing that in every queue would double the memory of a long backlog.
//
// The body of a message that arrived before the limit is therefore unknown, and the queue errs on the side that loses no confirmed message.
// Such a message counts as empty if the queue evicts, and with its whole size if the queue refuses publishes.

// overhead is the part of the size of a message that is not its body.
type overhead struct {
	number uint64 // of the message
	bytes  uint32 // never 0
}

// overheads has an element for each measured message that is ready, delayed or unacked.
type overheads struct {
	all       *btree.Tree[overhead]
	total     bodySums
	suspended bodySums
}

// bodySums is the sum over some measured messages.
type bodySums struct{ bodies, overheads int64 }

// add adds e n times, unless it is not measured.
func (s *bodySums) add(n int64, e *Entry, overhead uint32) {
	if overhead != 0 {
		s.bodies += n * int64(e.Size-overhead)
		s.overheads += n * int64(overhead)
	}
}

func (s bodySums) minus(other bodySums) bodySums {
	return bodySums{s.bodies - other.bodies, s.overheads - other.overheads}
}

func (s *overheads) len() int {
	if s == nil {
		return 0
	}
	return btree.Len(s.all)
}

func (s *overheads) memory() int64 {
	if s == nil {
		return 0
	}
	return btree.Bytes(s.all)
}

// measuresBodies reports whether q measures arriving messages. A strict MaxMessages is enough, so that a MaxBytes that is added to it is
// exact at once.
func (q *Queue) measuresBodies() bool {
	return q.Def.StrictLimits && (q.Def.CountsBodies() || q.Def.Limited() && q.rules.measuresAllBodies())
}

// counted returns how much of the size of an arriving message counts against the limit.
func (q *Queue) counted(in *incoming) uint32 {
	if !q.Def.CountsBodies() {
		return in.size
	}
	return in.size - in.overhead()
}

// waitingBodies returns what counts against a strict MaxBytes. whole is the size of the ready and delayed messages that are not suspended.
func (q *Queue) waitingBodies(whole int64) int64 {
	var waiting, suspended bodySums
	if s := q.overheads; s != nil {
		waiting = s.total.minus(q.measuredUnacked())
		suspended = s.suspended
	}
	if !q.rules.measuresAllBodies() {
		return max(whole-waiting.overheads, 0)
	}
	waiting = waiting.minus(suspended)
	if q.Def.Evicts() {
		return waiting.bodies
	}
	return whole - waiting.overheads
}

// sparesUnmeasured reports whether q has messages that would count against its limit, and cause evictions, before RulesTaggedState.
func (q *Queue) sparesUnmeasured() bool {
	return q.Def.CountsBodies() && q.Def.Evicts() && q.overheads.len() < q.Size()-btree.Len(q.dying)
}

// overheadOf returns the overhead of e, or 0 if e is not measured.
func (q *Queue) overheadOf(e *Entry) uint32 {
	if q.overheads == nil {
		return 0
	}
	x, _ := btree.Get(q.overheads.all, overhead{number: q.number(*e)})
	return x.bytes
}

// setOverhead and dropOverhead are called while e is neither unacked nor delayed, since those states have sums of their own.
func (q *Queue) setOverhead(e *Entry, bytes uint32) {
	if q.overheads == nil {
		q.overheads = &overheads{all: newOverheads()}
	}
	had, _ := btree.ReplaceOrInsert(q.overheads.all, overhead{q.number(*e), bytes})
	q.overheads.total.add(-1, e, had.bytes)
	q.overheads.total.add(1, e, bytes)
}

// dropOverhead returns the overhead that e had.
func (q *Queue) dropOverhead(e *Entry) uint32 {
	if q.overheads == nil {
		return 0
	}
	had, _ := btree.Delete(q.overheads.all, overhead{number: q.number(*e)})
	q.overheads.total.add(-1, e, had.bytes)
	return had.bytes
}

// noteUnackedOverhead is called when dv is delivered. The end of the delivery undoes it.
func (q *Queue) noteUnackedOverhead(dv *ledger.Delivery) {
	q.ledger.Measure(dv, q.overheadOf(&dv.Entry))
}

func (q *Queue) measuredUnacked() bodySums {
	bodies, overheads := q.ledger.Measured()
	return bodySums{bodies, overheads}
}

func (q *Queue) hasOverheads() bool { return q.overheads.len() > 0 }

// viewOverheads writes the count, and then number and bytes of each.
func (q *Queue) viewOverheads() func(*sectionWriter) {
	all := btree.Clone(q.overheads.all)
	return func(w *sectionWriter) {
		*w.buf = wire.AppendUvarint(*w.buf, uint64(btree.Len(all)))
		btree.Ascend(all, func(x overhead) bool {
			*w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, x.number), uint64(x.bytes))
			return w.room()
		})
	}
}

func (*Machine) decodeOverheads(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	s := &overheads{all: newOverheads()}
	last := uint64(0)
	for range r.Count(2) {
		x := overhead{r.Uvarint(), model.DecodeUint32(r)}
		if x.number <= last || x.number >= q.NextSeq || x.bytes == 0 {
			r.Fail()
			return
		}
		btree.ReplaceOrInsert(s.all, x)
		last = x.number
	}
	q.overheads = s
	s.total, s.suspended, _ = q.sumMeasured()
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			q.noteUnackedOverhead(dv)
		}
	}
}

// sumMeasured visits all messages of q.
func (q *Queue) sumMeasured() (total, suspended, unacked bodySums) {
	q.ready.Each(func(e Entry) bool {
		total.add(1, &e, q.overheadOf(&e))
		return true
	})
	for d := range btree.All(q.delayed) {
		bytes := q.overheadOf(&d.Entry)
		total.add(1, &d.Entry, bytes)
		if q.isSuspended(&d.Entry) {
			suspended.add(1, &d.Entry, bytes)
		}
	}
	for _, dv := range q.ledger.Slots() {
		if dv != nil {
			bytes := q.overheadOf(&dv.Entry)
			total.add(1, &dv.Entry, bytes)
			unacked.add(1, &dv.Entry, bytes)
		}
	}
	return total, suspended, unacked
}

// checkOverheads tests invariant 23 of a queue. alive has the numbers of the messages that are not dying.
func (q *Queue) checkOverheads(alive map[uint64]bool) {
	s := q.overheads
	if s == nil {
		return
	}
	for x := range btree.All(s.all) {
		invariant.Check(alive[x.number], "queue 23: overhead of message %d, which is gone", x.number)
	}
	total, suspended, unacked := q.sumMeasured()
	invariant.Check(total == s.total && suspended == s.suspended && unacked == q.measuredUnacked(),
		"queue 23: measured %+v, suspended %+v, unacked %+v", total, suspended, unacked)
}
