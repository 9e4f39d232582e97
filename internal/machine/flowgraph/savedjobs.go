package flowgraph

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// When a flow fails, its steps leave their queues, and each queue saves their jobs: it keeps them outside the queue, for a retry. The graph
// later asks it to restore a job or to discard it. So a job stays in the log of its queue, with its edits and its progress, and nothing is
// copied between Raft groups. OnEnd is saved when it is acked, if a retry would run it again.

// SavedJob is what a queue needs to enqueue a step again. It holds a reference to its record.
type SavedJob struct {
	Number  uint64 // that its message had
	Ref     logapi.Ref
	TTL     time.Duration
	ReadyAt model.Instant // the end of its first delay or of its suspension; 0: it has neither

	Group, Retry, Progress, Label string

	Size, Overhead uint32 // as in a StepMessage
	Part, Level    uint8
}

var newSavedJobs = btree.Maker(func(a, b SavedJob) bool { return b.Number < a.Number },
	func(j SavedJob) int { return len(j.Group) + len(j.Retry) + len(j.Progress) + len(j.Label) })

// SaveJob keeps a job for which End has just returned an event with Keep. journal may be "".
func (s *State) SaveJob(j SavedJob, journal model.Journal) {
	if s.saved == nil {
		s.saved = newSavedJobs()
	}
	btree.ReplaceOrInsert(s.saved, j)
	s.setJournal(savedID(j.Number), journal)
}

// IsSaved reports whether a saved job has taken over the record of the message with a number.
func (s *State) IsSaved(number uint64) bool {
	return btree.Len(s.saved) > 0 && btree.Has(s.saved, SavedJob{Number: number})
}

// TakeSaved removes a job from the saved, drops its journal, and returns the job. Its Ref is 0 if Repair has found it corrupt.
func (s *State) TakeSaved(number uint64) (SavedJob, bool) {
	if s.saved == nil {
		return SavedJob{}, false
	}
	s.takeJournal(savedID(number))
	return btree.Delete(s.saved, SavedJob{Number: number})
}

// Restored answers an EventRestore. If the job is in the queue again, Relink has reported that before.
func (s *State) Restored(asked *Event, loss model.LetterLoss) {
	s.send(model.ParkingID, Event{Kind: EventLeft, Flow: asked.Flow, Step: asked.Step, Number: asked.Number, Loss: loss})
}

// SavedRefs returns the refs of the saved jobs. s may be nil.
func (s *State) SavedRefs() (refs []logapi.Ref) {
	if s != nil {
		for j := range btree.All(s.saved) {
			if j.Ref != 0 {
				refs = append(refs, j.Ref)
			}
		}
	}
	return refs
}
