package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// sideState is all that a queue stores about one message beside its Entry. The zero value of a field means that the message has no such
// state. Whatever moves a message takes this value along, so new state of messages belongs here and in the three methods below.
//
// A remembered id is no part of it, because it may outlive its message.
type sideState struct {
	optional  optional
	extra     extra
	journal   journal.Job
	tracked   status.Tracked // its element in the index of Settings.Status
	lastError string
	overhead  uint32 // see bodysizes.go
	crashes   uint8
	record    status.Record // whoever drops it must free it
}

// sideTables stores the side state of the messages of a queue. Each part has a table of its own, which is nil until a message has that
// part, so that other messages pay nothing for it. Only the index of Settings.Status is elsewhere, with the outcomes.
type sideTables struct {
	optionals  *btree.Tree[optional]
	numbers    *btree.Tree[renumbered] // an index of the optionals that have number set
	renumbered int                     // how many optionals have number set
	timed      int                     // how many optionals have timed set
	extras     *btree.Tree[extra]
	journals   *journal.Table
	lastErrors status.LastErrors
	overheads  *overheads
	crashes    health.Crashes
	records    status.Records // recordsMemory counts them
}

func (t *sideTables) memory() int64 {
	return btree.Bytes(t.optionals) + btree.Bytes(t.numbers) + btree.Bytes(t.extras) + t.journals.Memory() + t.lastErrors.Memory() +
		t.overheads.memory() + t.crashes.Memory()
}

// sideOf returns the side state of e.
func (q *Queue) sideOf(e *Entry) sideState {
	side := sideState{
		optional: q.optionalOf(*e), extra: q.extraOf(e), journal: q.journalOf(e), lastError: q.lastError(e), overhead: q.overheadOf(e),
		crashes: q.crashesOf(e), record: q.records.Of(q.number(*e)),
	}
	if q.status != nil {
		side.tracked, _ = q.status.Find(q.number(*e))
	}
	return side
}

// putSide stores the side state of e, and sets e.HasOptional. It overwrites the keys in side with those of e.
func (q *Queue) putSide(e *Entry, side *sideState) {
	side.optional.seq = e.Seq
	e.HasOptional = side.optional != optional{seq: e.Seq}
	if e.HasOptional {
		q.setOptional(side.optional)
	}
	number := q.number(*e)
	if !side.extra.isEmpty() {
		side.extra.number = number
		q.setExtra(side.extra)
	}
	if side.journal.Journal != "" {
		side.journal.Number = number
		q.setJournal(side.journal)
	}
	if side.tracked.Key != (model.IDKey{}) {
		side.tracked.Number = number
		q.status.Add(side.tracked)
	}
	if side.lastError != "" {
		q.lastErrors.Put(number, side.lastError)
	}
	if side.overhead != 0 {
		q.setOverhead(e, side.overhead)
	}
	if side.crashes != 0 {
		q.crashes.Put(number, side.crashes)
	}
	if side.record != (status.Record{}) {
		q.records.Set(number, side.record)
	}
}

// dropSide removes the side state of e.
func (q *Queue) dropSide(e *Entry) {
	if q.extras != nil {
		btree.Delete(q.extras, extra{number: q.number(*e)})
	}
	q.dropJournal(e)
	if q.status != nil {
		q.status.Remove(q.number(*e))
	}
	q.forgetError(e)
	q.forgetCrashes(e)
	q.dropOverhead(e)
	if !q.records.IsEmpty() {
		q.records.Take(q.number(*e))
	}
	q.dropOptional(*e) // it is the last, because it has the number by which the other parts are found
}
