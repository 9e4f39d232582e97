package flowgraph

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// When a flow fails, its steps leave their queues, and each queue puts their jobs on its shelf. The graph later asks it to restore a job
// or to discard it. So a job stays in the log of its queue, with its edits and its progress, and nothing is copied between Raft groups.
// OnEnd is shelved when it is acked, if a retry would run it again.

// ShelvedJob is what a queue needs to enqueue a step again. It holds a reference to its record.
type ShelvedJob struct {
	Number  uint64 // that its message had
	Ref     engine.Ref
	TTL     time.Duration
	ReadyAt model.Instant // the end of its first delay or of its suspension; 0: it has neither

	Group, Retry, Progress, Label string

	Size, Overhead uint32 // as in a StepMessage
	Part, Level    uint8
}

var newShelf = btree.Maker(func(a, b ShelvedJob) bool { return b.Number < a.Number },
	func(j ShelvedJob) int { return len(j.Group) + len(j.Retry) + len(j.Progress) + len(j.Label) })

// Shelve keeps a job for which End has just returned an event with Keep. journal may be "".
func (s *State) Shelve(j ShelvedJob, journal model.Journal) {
	if s.shelf == nil {
		s.shelf = newShelf()
	}
	btree.ReplaceOrInsert(s.shelf, j)
	s.setJournal(shelfID(j.Number), journal)
}

// IsShelved reports whether the shelf has taken over the record of the message with a number.
func (s *State) IsShelved(number uint64) bool {
	return btree.Len(s.shelf) > 0 && btree.Has(s.shelf, ShelvedJob{Number: number})
}

// Unshelve removes a job from the shelf, drops its journal, and returns the job. Its Ref is 0 if Repair has found it corrupt.
func (s *State) Unshelve(number uint64) (ShelvedJob, bool) {
	if s.shelf == nil {
		return ShelvedJob{}, false
	}
	s.takeJournal(shelfID(number))
	return btree.Delete(s.shelf, ShelvedJob{Number: number})
}

// Restored answers an EventRestore. If the job is in the queue again, Relink has reported that before.
func (s *State) Restored(asked *Event, loss model.LetterLoss) {
	s.send(model.ParkingID, Event{Kind: EventLeft, Flow: asked.Flow, Step: asked.Step, Number: asked.Number, Loss: loss})
}

// ShelvedRefs returns the refs of the shelved jobs. s may be nil.
func (s *State) ShelvedRefs() (refs []engine.Ref) {
	if s != nil {
		for j := range btree.All(s.shelf) {
			if j.Ref != 0 {
				refs = append(refs, j.Ref)
			}
		}
	}
	return refs
}
