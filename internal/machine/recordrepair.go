package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/model"
)

// DiscardRecords gives up the values, errors and finished jobs whose commands are not intact, and passes their refs to free. No live job
// is removed: it repeats a step whose value is lost, as it does one that was in a gap.
func (s *Salvager) DiscardRecords(intact func(engine.Ref) bool, free func(engine.Ref)) {
	unlessLost := func(ref engine.Ref) engine.Ref {
		if ref == 0 || intact(ref) {
			return ref
		}
		free(ref)
		return 0
	}
	for _, q := range s.M.Order {
		s.M.markMemoryStale(q)
		q.discardValues(unlessLost)
		q.discardHistory(unlessLost, intact, free)
		results := q.archive.results.all
		for x := range btree.All(btree.Clone(results)) {
			x.span.Ref = unlessLost(x.span.Ref)
			btree.ReplaceOrInsert(results, x)
		}
	}
}

func (q *Queue) discardHistory(unlessLost relocation, intact func(engine.Ref) bool, free func(engine.Ref)) {
	for _, t := range q.recordTables() {
		for number, x := range t.Attempts().All {
			t.SetAttempts(number, x.Attempts.Moved(unlessLost))
		}
	}
	q.archive.finished.Change(func(j *history.Job) {
		j.Attempts = j.Attempts.Moved(unlessLost)
		had := j.Pins
		j.Pins = had.Moved(unlessLost)
		j.Text = lostValues(had, j.Pins)(j.Text)
		j.Journal = j.Journal.ChangeValues(lostValues(had, j.Pins))
		if intact(j.Ref) {
			return
		}
		for _, ref := range j.AppendRefs(nil) {
			free(ref)
		}
		*j = history.Job{}
	})
}

// lostValues returns a function that maps a handle to "" if it has lost its pin, and any other value to itself.
func lostValues(had, has model.Pins) func(string) string {
	return func(value string) string {
		_, before := had.Find(value)
		if _, after := has.Find(value); before && !after {
			return ""
		}
		return value
	}
}

func (q *Queue) discardValues(unlessLost func(engine.Ref) engine.Ref) {
	for number, x := range q.records.Pins().All {
		left := x.Pins.Moved(unlessLost)
		if left == x.Pins {
			continue
		}
		q.records.SetPins(number, left)
		_, e, _ := q.Locate(model.Position{Seq: number})
		own := q.extraOf(&e)
		own.progress = lostValues(x.Pins, left)(own.progress)
		q.setExtra(own)
		if j := q.journalOf(&e); j.Journal != "" {
			j.Journal = j.ChangeValues(lostValues(x.Pins, left))
			j.StartedHere = j.StartedHere && j.Started()
			q.setJournal(j)
		}
	}
	saved := &q.archive.saved
	for number, x := range saved.Pins().All {
		left := x.Pins.Moved(unlessLost)
		saved.SetPins(number, left)
		q.flows.ChangeSavedValues(number, lostValues(x.Pins, left))
	}
}
