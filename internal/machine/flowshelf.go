package machine

import (
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the steps that are cancelled in their queue: what is known of their effect, their handlers, and their saved jobs.

// outcomeOf returns what is known of the effect of a step that is not unacked, and has not succeeded.
func (q *Queue) outcomeOf(e *Entry) model.StepOutcome {
	switch last, j := q.lastError(e), q.journalOf(e); {
	case j.Has(model.EntryStep) || j.Has(model.EntryContinued): // a part of its work is done, however its last attempt has ended
		return model.StepRunUnknown
	case e.Deliveries == 0:
		return model.StepNotRun
	case e.Deliveries > e.Failures || last == model.ErrorDeadline || last == model.ErrorLost:
		return model.StepRunUnknown
	}
	return model.StepRunFailed
}

// noteCutShort tells the flow of e, if it has one, of an attempt whose error is text, if that may have left its work half done. The flow
// remembers it, since a later attempt replaces the error.
func (q *Queue) noteCutShort(e *Entry, text string) {
	if q.rules.reportsCutShort() && q.isStep(*e) && model.CutShort(text) {
		q.flows.ReportCutShort(q.number(*e))
		q.listFlows()
	}
}

// cancelStep tells the flow of the message at p, if it has one, that cancelAt is about to remove it. With keep, the job is saved.
func (q *Queue) cancelStep(p model.Position, keep bool) {
	if !q.HasSteps() {
		return
	}
	e, _ := q.entryAt(p)
	n := flowgraph.Event{Kind: flowgraph.EventCancelled, Keep: keep, Outcome: q.outcomeOf(&e)}
	var dv *ledger.Delivery
	if p.State == model.StateUnacked {
		dv = q.ledger.At(p.Slot)
		n.Outcome = model.StepRunUnknown
		n.Running = !dv.BeingRequeued()
	}
	if q.endLink(&e, &n) && n.Running {
		q.flows.AddHandler(dv.Holder().ID(), dv.Tag(), &n)
	}
}

// abortStep aborts the step at p for its flow.
func (q *Queue) abortStep(p model.Position, keep bool, out []Effect) []Effect {
	q.cancelStep(p, keep)
	return q.cancelAt(p, true, out)
}

// handlerReturned tells a flow that a cancelled delivery has ended, if it waits for that.
func (q *Queue) handlerReturned(id model.ConsumerID, tag uint64, outcome model.StepOutcome, result string) {
	if q.flows.HasHandler(id, tag) {
		q.flows.HandlerReturned(id, tag, outcome, result)
		q.listFlows()
	}
}

// saveJob keeps the job of e, which is about to be freed. The saved job takes over its reference to the log. A job that is done runs
// anew, without its journal.
func (q *Queue) saveJob(e *Entry, done bool) {
	state := q.stateOf(e)
	if done {
		state.journal = journal.Job{}
	}
	switch {
	case state.journal.Suspended:
		state.optional.start = q.delayOf(e.Seq)
	case e.Deliveries > 0:
		state.optional.start = 0
	}
	if !q.rules.measuresAllBodies() {
		state.overhead = 0
	}
	q.flows.SaveJob(state.saved(q.number(*e), e), state.journal.Journal)
	q.archive.saved.Set(q.number(*e), q.records.Take(q.number(*e)))
}

// saved returns the message e with this per-message state in the form that flowgraph saves. stateOfSaved is the inverse.
func (state *messageState) saved(number uint64, e *Entry) flowgraph.SavedJob {
	return flowgraph.SavedJob{
		Number: number, Ref: e.Ref, Part: e.Part, Size: e.Size, Level: e.Level,
		TTL: state.optional.ttl, ReadyAt: state.optional.start, Group: state.optional.group,
		Retry: state.extra.retry, Progress: state.extra.progress, Label: state.extra.label,
		Overhead: state.overhead,
	}
}

func stateOfSaved(j *flowgraph.SavedJob, own model.Journal, record status.Record) messageState {
	return messageState{
		optional: optional{ttl: j.TTL, start: j.ReadyAt, group: j.Group},
		extra:    extra{retry: j.Retry, progress: j.Progress, label: j.Label},
		journal:  journal.Job{Journal: own},
		overhead: j.Overhead,
		record:   record,
	}
}

// restoreStep applies an EventRestore. As in a replay, the job goes to the tail of its level, and its attempts count from the start.
func (m *Machine) restoreStep(q *Queue, n *flowgraph.Event, out []Effect) []Effect {
	q.flowState()
	q.listFlows()
	own, _, _ := q.flows.SavedJournal(n.Number)
	j, ok := q.flows.TakeSaved(n.Number)
	record := q.archive.saved.Take(n.Number)
	if !ok || j.Ref == 0 {
		q.refs.freeRecord(record)
		q.flows.Restored(n, model.LossUnreplayable)
		return out
	}
	known := stateOfSaved(&j, own, record)
	if !status.ValidLabel(j.Label) { // the queue did not list outcomes when the job was saved
		known.extra.label = status.NewLabel(n.Text, "")
	}
	in := incoming{ref: j.Ref, size: j.Size, key: model.KeyOf([]byte(n.Text)), known: &known}
	in.Part = j.Part
	in.Priority = q.priorityFor(j.Level)
	q.flows.Relink(q.NextSeq, n.Flow, n.Step, 0, true)
	q.flows.Restored(n, model.LossNone)
	return m.admitStep(q, &in, out)
}

// dropSavedJobs frees the saved jobs of a queue that is being deleted.
func (m *Machine) dropSavedJobs(q *Queue) {
	if refs := q.flows.SavedRefs(); len(refs) > 0 {
		m.pendingFrees = append(m.pendingFrees, &pendingFree{ledger: ledger.New(), saved: refs, durable: true, since: m.Now})
	}
}
