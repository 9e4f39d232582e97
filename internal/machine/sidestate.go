package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/health"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// messageState is all that a queue stores about one message beside its Entry. The zero value of a field means that the message has no such
// state. Whatever moves a message takes this value along, so new state of messages belongs here and in the three methods below.
//
// A remembered id is no part of it, because it may outlive its message.
type messageState struct {
	optional  optional
	extra     extra
	journal   journal.Job
	tracked   status.Tracked // its element in the index of Settings.Status
	lastError string
	overhead  uint32 // see bodysizes.go
	crashes   uint8
	record    status.Record // whoever drops it must free it
}

// messageTables stores the per-message state of the messages of a queue. Each part has a table of its own, which is nil until a message has that
// part, so that other messages pay nothing for it. Only the index of Settings.Status is elsewhere, with the outcomes.
type messageTables struct {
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

func (t *messageTables) memory() int64 {
	return btree.Bytes(t.optionals) + btree.Bytes(t.numbers) + btree.Bytes(t.extras) + t.journals.Memory() + t.lastErrors.Memory() +
		t.overheads.memory() + t.crashes.Memory()
}

// stateOf returns the per-message state of e.
func (q *Queue) stateOf(e *Entry) messageState {
	state := messageState{
		optional: q.optionalOf(*e), extra: q.extraOf(e), journal: q.journalOf(e), lastError: q.lastError(e), overhead: q.overheadOf(e),
		crashes: q.crashesOf(e), record: q.records.Of(q.number(*e)),
	}
	if q.status != nil {
		state.tracked, _ = q.status.Find(q.number(*e))
	}
	return state
}

// putState stores the per-message state of e, and sets e.HasOptional. It overwrites the keys in state with those of e.
func (q *Queue) putState(e *Entry, state *messageState) {
	state.optional.seq = e.Seq
	e.HasOptional = state.optional != optional{seq: e.Seq}
	if e.HasOptional {
		q.setOptional(state.optional)
	}
	number := q.number(*e)
	if !state.extra.isEmpty() {
		state.extra.number = number
		q.setExtra(state.extra)
	}
	if state.journal.Journal != "" {
		state.journal.Number = number
		q.setJournal(state.journal)
	}
	if state.tracked.Key != (model.IDKey{}) {
		state.tracked.Number = number
		q.status.Add(state.tracked)
	}
	if state.lastError != "" {
		q.lastErrors.Put(number, state.lastError)
	}
	if state.overhead != 0 {
		q.setOverhead(e, state.overhead)
	}
	if state.crashes != 0 {
		q.crashes.Put(number, state.crashes)
	}
	if state.record != (status.Record{}) {
		q.records.Set(number, state.record)
	}
}

// dropState removes the per-message state of e.
func (q *Queue) dropState(e *Entry) {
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
