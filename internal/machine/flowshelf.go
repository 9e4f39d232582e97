package machine

import (
	"cmp"

	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the steps that are cancelled in their queue: what is known of their effect, their handlers, and their jobs on the shelf.

// outcomeOf returns what is known of the effect of a step that is not unacked, and has not succeeded.
func (q *Queue) outcomeOf(e *Entry) model.StepOutcome {
	switch last := q.lastError(e); {
	case q.journalOf(e).Has(model.EntryStep): // a part of its work is done, however its last attempt has ended
		return model.StepRunUnknown
	case e.Deliveries == 0:
		return model.StepNotRun
	case e.Deliveries > e.Failures || last == model.ErrorDeadline || last == model.ErrorLost:
		return model.StepRunUnknown
	}
	return model.StepRunFailed
}

// cancelStep tells the flow of the message at p, if it has one, that cancelAt is about to remove it. With keep, the job is shelved.
func (q *Queue) cancelStep(p model.Position, keep bool) {
	if !q.HasSteps() {
		return
	}
	e, _ := q.entryAt(p)
	n := flowgraph.Event{Kind: flowgraph.EventCancelled, Keep: keep, Outcome: q.outcomeOf(&e)}
	var dv *delivery
	if p.State == model.StateUnacked {
		dv = q.ledger.slots[p.Slot]
		n.Outcome = model.StepRunUnknown
		n.Running = !dv.beingRequeued()
	}
	if q.endLink(&e, &n) && n.Running {
		q.flows.AddHandler(dv.holder.id, dv.tag, &n)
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
	optional, extra := q.optionalOf(*e), q.extraOf(e)
	j := flowgraph.ShelvedJob{
		Number: q.number(*e), Ref: e.Ref, Part: e.Part, Size: e.Size, Level: e.Level, TTL: optional.ttl, Group: optional.group,
		Retry: extra.retry, Progress: extra.progress, Label: extra.label,
	}
	if e.Deliveries == 0 {
		j.ReadyAt = optional.start
	}
	var own journal
	if !done {
		own = q.journalOf(e)
	}
	if own.suspended {
		j.ReadyAt = q.delayOf(e.Seq)
	}
	q.flows.Shelve(j, own.Journal)
}

// restoreStep applies an EventRestore. As in a replay, the job goes to the tail of its level, and its attempts count from the start.
func (m *Machine) restoreStep(q *Queue, n *flowgraph.Event, out []Effect) []Effect {
	q.flowState()
	q.listFlows()
	own, _, _ := q.flows.ShelvedJournal(n.Number)
	j, ok := q.flows.Unshelve(n.Number)
	if !ok || j.Ref == 0 {
		q.flows.Restored(n, model.LossUnreplayable)
		return out
	}
	before, _ := q.Length()
	number := q.NextSeq
	a := model.Attributes{Priority: j.Level, TTL: j.TTL, ReadyAt: j.ReadyAt, Part: j.Part, Group: []byte(j.Group)}
	q.stepArrived()
	q.enqueueStep(&flowgraph.StepMessage{Ref: j.Ref, Size: j.Size}, &a, own)
	q.setExtra(extra{number: number, retry: j.Retry, progress: j.Progress})
	if q.status != nil {
		q.track(model.KeyOf([]byte(n.Text)))
		if label := cmp.Or(j.Label, newLabel(n.Text, "")); q.Def.Status.List && validLabel(label) {
			q.setLabel(label)
		}
	}
	q.flows.Relink(number, n.Flow, n.Step, 0, true)
	q.flows.Restored(n, model.LossNone)
	if q.Def.Evicts() {
		out = m.evict(q, before, number, m.advance(q, out))
	}
	return out
}

// dropShelf frees the shelved jobs of a queue that is being deleted.
func (m *Machine) dropShelf(q *Queue) {
	if refs := q.flows.ShelvedRefs(); len(refs) > 0 {
		m.pendingFrees = append(m.pendingFrees, &pendingFree{ledger: newLedger(), shelved: refs, durable: true, since: m.Now})
	}
}
