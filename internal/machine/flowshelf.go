package machine

import (
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the steps that are cancelled in their queue: what is known of their effect, their handlers, and their jobs on the shelf.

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

// cancelStep tells the flow of the message at p, if it has one, that cancelAt is about to remove it. With keep, the job is shelved.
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

// withdrawStep aborts the step at p for its flow.
func (q *Queue) withdrawStep(p model.Position, keep bool, out []Effect) []Effect {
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

// shelve keeps the job of e, which is about to be freed. The shelf takes over its reference to the log. A job that is done runs
// anew, without its journal.
func (q *Queue) shelve(e *Entry, done bool) {
	side := q.sideOf(e)
	if done {
		side.journal = journal.Job{}
	}
	switch {
	case side.journal.Suspended:
		side.optional.start = q.delayOf(e.Seq)
	case e.Deliveries > 0:
		side.optional.start = 0
	}
	if !q.rules.measuresAllBodies() {
		side.overhead = 0
	}
	q.flows.Shelve(side.shelved(q.number(*e), e), side.journal.Journal)
	q.archive.shelved.Set(q.number(*e), q.records.Take(q.number(*e)))
}

// shelved returns the message e with this side state in the form that the shelf and its snapshots have. unshelved is the inverse.
func (side *sideState) shelved(number uint64, e *Entry) flowgraph.ShelvedJob {
	return flowgraph.ShelvedJob{
		Number: number, Ref: e.Ref, Part: e.Part, Size: e.Size, Level: e.Level,
		TTL: side.optional.ttl, ReadyAt: side.optional.start, Group: side.optional.group,
		Retry: side.extra.retry, Progress: side.extra.progress, Label: side.extra.label,
		Overhead: side.overhead,
	}
}

func unshelved(j *flowgraph.ShelvedJob, own model.Journal, record status.Record) sideState {
	return sideState{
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
	own, _, _ := q.flows.ShelvedJournal(n.Number)
	j, ok := q.flows.Unshelve(n.Number)
	record := q.archive.shelved.Take(n.Number)
	if !ok || j.Ref == 0 {
		q.refs.freeRecord(record)
		q.flows.Restored(n, model.LossUnreplayable)
		return out
	}
	known := unshelved(&j, own, record)
	if !status.ValidLabel(j.Label) { // the queue did not list outcomes when the job was shelved
		known.extra.label = status.NewLabel(n.Text, "")
	}
	in := incoming{ref: j.Ref, size: j.Size, key: model.KeyOf([]byte(n.Text)), known: &known}
	in.Part = j.Part
	in.Priority = q.priorityFor(j.Level)
	q.flows.Relink(q.NextSeq, n.Flow, n.Step, 0, true)
	q.flows.Restored(n, model.LossNone)
	return m.admitStep(q, &in, out)
}

// dropShelf frees the shelved jobs of a queue that is being deleted.
func (m *Machine) dropShelf(q *Queue) {
	if refs := q.flows.ShelvedRefs(); len(refs) > 0 {
		m.pendingFrees = append(m.pendingFrees, &pendingFree{ledger: ledger.New(), shelved: refs, durable: true, since: m.Now})
	}
}
