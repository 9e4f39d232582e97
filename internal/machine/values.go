package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
)

// This file leaves the long values of jobs in the log; see values.go in package model.

// storeValues follows a change of the journal or the progress of a message. It replaces the long values that the present command has
// brought by handles, and frees those that are no longer used.
func (q *Queue) storeValues(number uint64) {
	if !q.rules.leavesValuesInLog() {
		return
	}
	pins := q.records.PinsOf(number)
	var j journal.Job
	if q.journals != nil {
		j = q.journals.Of(number)
	}
	x, _ := btree.Get(q.extras, extra{number: number})
	if stored := q.refs.store(x.progress, &pins); stored != x.progress {
		x.progress = stored
		q.setExtra(x)
	}
	if stored := j.ChangeValues(func(value string) string { return q.refs.store(value, &pins) }); stored != j.Journal {
		j.Journal = stored
		q.setJournal(j)
	}
	q.records.SetPins(number, q.usedPins(pins, j.Journal, x.progress))
}

// usedPins returns the pins of a journal and of one more value, and frees the others.
func (q *Queue) usedPins(pins model.Pins, j model.Journal, more string) model.Pins {
	if pins == "" {
		return ""
	}
	used := map[model.PinKey]bool{} // for lookup only
	note := func(value string) string {
		if model.IsHandle(value) {
			used[model.PinKeyOf(value)] = true
		}
		return value
	}
	note(more)
	j.ChangeValues(note)
	return pins.Change(func(key model.PinKey, span model.Span) engine.Ref {
		if used[key] {
			return span.Ref
		}
		q.refs.free(span)
		return 0
	})
}

// ownSize returns the size of e without the values that it has carried into q.
func (q *Queue) ownSize(e *Entry) int {
	size := int(e.Size)
	pins := q.records.PinsOf(q.number(*e))
	if pins == "" {
		return size
	}
	for entry := range q.journalOf(e).All {
		if span, _ := pins.Find(entry.Payload()); span.Ref == e.Ref {
			size -= int(span.Size)
		}
	}
	return max(size, 0)
}

// Pins returns where the log has the values of the message with a number.
func (q *Queue) Pins(number uint64) model.Pins { return q.records.PinsOf(number) }

// Carried returns what the message at p takes along into another queue, and the pins of the handles in that.
func (q *Queue) Carried(p model.Position) (model.Carried, model.Pins) {
	p, e, ok := q.Locate(p)
	if !ok {
		return model.Carried{}, ""
	}
	j := q.journalOf(&e)
	if p.State == model.StateDying && q.RunsDurableJobs() && e.Deliveries > 0 {
		j = q.journalOrNew(&e)
	}
	record := q.records.Of(p.Number())
	if q.ownSize(&e) > model.MaxJobBytes { // with its attempts it might not fit into a command
		record.Attempts = ""
	}
	return model.Carried{Progress: q.extraOf(&e).progress, Journal: j.Journal, Attempts: record.Attempts}, record.Pins
}

// resultStore has the long results in the outcomes of a queue, or in the flows of ParkingQueue. Equal results share a place.
type resultStore struct{ all *btree.Tree[storedResult] }

type storedResult struct {
	handle string // or a signalKey
	span   model.Span
	users  uint64
}

// retain returns what to keep of a result: its handle if it is longer than inline, and else itself. A result that looks like a handle
// gets one too, or it would stand for the result of another job.
func (s *resultStore) retain(l *logRefs, result string, inline int) string {
	if !model.IsHandle(result) && (len(result) <= inline || l.dwarfs(result)) {
		return result
	}
	handle := model.HandleOf(result)
	x, has := btree.Get(s.all, storedResult{handle: handle})
	if !has {
		x.handle = handle
		x.span, has = l.take(result)
	}
	if !has {
		return result
	}
	x.users++
	trees.Make(&s.all, newStoredResults)
	btree.ReplaceOrInsert(s.all, x)
	return handle
}

// release undoes retain, which has returned kept.
func (s *resultStore) release(l *logRefs, kept string) {
	x, has := s.find(kept)
	switch {
	case !has:
	case x.users > 1:
		x.users--
		btree.ReplaceOrInsert(s.all, x)
	default:
		btree.Delete(s.all, x)
		l.free(x.span)
	}
}

func (s *resultStore) find(kept string) (storedResult, bool) {
	if !model.IsHandle(kept) {
		return storedResult{}, false
	}
	return btree.Get(s.all, storedResult{handle: kept})
}

func (s *resultStore) clear(l *logRefs) {
	if btree.Len(s.all) > 0 {
		l.later = append(l.later, freedResults{s.all})
	}
	s.all = nil
}

// ResultAt returns where the log has the result for which the text of an outcome or a step stands. It returns false if that is no handle.
// The span has no ref if Repair has given the result up.
func (q *Queue) ResultAt(text string) (model.Span, bool) {
	x, has := q.archive.results.find(text)
	return x.span, has
}

// flowResults implements flowgraph.Results. Flows have budgets of their own for results of up to model.MaxResultBytes.
type flowResults struct{ q *Queue }

func (f flowResults) Retain(result string) string {
	return f.q.retainResult(result, model.MaxResultBytes)
}

func (f flowResults) Release(kept string) { f.q.archive.results.release(f.q.refs, kept) }

func (q *Queue) retainResult(result string, inline int) string {
	if !q.rules.leavesValuesInLog() {
		return result
	}
	return q.archive.results.retain(q.refs, result, inline)
}
