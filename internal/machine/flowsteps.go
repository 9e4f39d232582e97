package machine

import (
	"bytes"
	"cmp"
	"math/bits"

	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// HasSteps reports whether a message of q is a step of a flow.
func (q *Queue) HasSteps() bool { return q.flows != nil && q.flows.HasLinks() }

// endStep tells the flow of e, if it has one, that e is leaving the queue. q.flows is not nil.
func (q *Queue) endStep(e *Entry, kind flowgraph.EventKind, text string) {
	if q.flows.HasLetters() && kind == flowgraph.EventDone {
		q.letterLost(q.number(*e), model.LossConsumed)
	} else if q.flows.HasLetters() && kind == flowgraph.EventCancelled {
		q.letterLost(q.number(*e), model.LossRemoved)
	}
	if q.flows.HasLinks() {
		n := flowgraph.Event{Kind: kind, Text: text}
		if kind != flowgraph.EventDone {
			n.Outcome = q.outcomeOf(e)
		}
		q.endLink(e, &n)
	}
}

// leaveFlow is endStep for a message that is being freed. It reports whether the job was saved, so that its record must stay.
func (q *Queue) leaveFlow(e *Entry) (saved bool) {
	q.endStep(e, flowgraph.EventCancelled, "") // does nothing if an ack or a death has ended the step
	return q.flows.IsSaved(q.number(*e))
}

// endLink sends n to the flow of e, and reports whether e is a step. See flowgraph.State.End.
func (q *Queue) endLink(e *Entry, n *flowgraph.Event) bool {
	n.Message.Size = e.Size
	if !q.flows.End(q.number(*e), n, q.tracksJobs()) {
		return false
	}
	if n.Keep {
		q.saveJob(e, n.Kind == flowgraph.EventDone)
	}
	q.listFlows()
	return true
}

// stepDied is endStep for a message that dies. If it is dropped, there is no dead letter that could be replayed.
func (q *Queue) stepDied(e *Entry, reason model.DeathReason, note string, dropped bool) {
	if q.flows.HasLetters() {
		q.letterDied(e, reason, dropped)
	}
	kind := flowgraph.EventDead
	if dropped {
		kind = flowgraph.EventDropped
	}
	q.endStep(e, kind, cmp.Or(model.ClipNote(note), reason.String()))
}

func (q *Queue) isStep(e Entry) bool { return q.HasSteps() && q.flows.IsLinked(q.number(e)) }

// incomingStep returns the message of a step that is not in its queue yet. known is its per-message state.
func incomingStep(step *flowgraph.StepMessage, known *messageState) incoming {
	in := incoming{ref: step.Ref, size: step.Size, rest: wire.NewReader([]byte(step.Head)), known: known}
	in.Attributes.Decode(&in.rest)
	in.Part = step.Part
	return in
}

// takeStep applies an EventRelease.
func (m *Machine) takeStep(q *Queue, n *flowgraph.Event, out []Effect) []Effect {
	known := messageState{journal: journal.Job{Journal: model.Journal(n.Text)}}
	if n.Text != "" && m.Role == RoleAll { // the event of another log has brought the values
		known.journal.Journal, known.record.Pins = m.queue(model.ParkingID).takeSignals(known.journal.Journal)
	}
	if q.rules.measuresAllBodies() {
		known.overhead = n.Message.Overhead
	}
	in := incomingStep(&n.Message, &known)
	if q.Def.Status.List {
		id := in.rest
		known.extra.label = status.NewLabel(id.String(), n.Message.Kind)
	}
	if n.Message.Delay > 0 {
		in.ReadyAt = m.Now + model.Instant(n.Message.Delay)
		in.Flags &^= model.FlagTimeOfDay
	} else if in.ReadyAt != 0 {
		m.onMachineTime(&in.Attributes)
	}
	q.flowState().LinkReleased(q.NextSeq, n)
	return m.admitStep(q, &in, out)
}

// admitStep inserts a released or restored step that is linked to its flow, and evicts other messages if the overflow policy says so.
func (m *Machine) admitStep(q *Queue, in *incoming, out []Effect) []Effect {
	before, _ := q.Length()
	number := q.insertStep(in)
	if q.Def.Evicts() {
		out = m.evict(q, before, number, m.advance(q, out))
	}
	return out
}

// insertStep is admitStep without the eviction. It returns the number of the message.
func (q *Queue) insertStep(in *incoming) uint64 {
	if j := in.known.journal; j.Journal != "" && j.Started() {
		q.makeJournals().MarkDurable()
	}
	q.stepArrived()
	return q.insert(in, fromFlow)
}

// stepLetter identifies the step of a dead letter. It is the zero value for any other message.
type stepLetter struct {
	run     model.IDKey
	step    model.StepKey
	deaths  []model.Death
	returns bool // the step has died in the queue that its dead letter is entering
}

// stepLetterOf examines a message that has died before.
func (q *Queue) stepLetterOf(in *incoming) stepLetter {
	parked := q.Def.ID == model.ParkingID
	if in.Flags&model.FlagGivenID == 0 || in.Flags&model.FlagHeaders == 0 || q.flows == nil && (parked || !q.tracksJobs()) {
		return stepLetter{}
	}
	e := in.envelope()
	if !bytes.Contains(e.Headers, []byte(model.FlowHeader)) {
		return stepLetter{}
	}
	headers, _ := route.DecodeHeaders(e.Headers) // on an error, the message is no step
	flow, name, isStep := model.StepOf(string(e.ID), headers)
	if !isStep {
		return stepLetter{}
	}
	deaths, _ := model.DecodeDeaths(e.Deaths) // on an error, it has not died here
	return stepLetter{
		run: flowgraph.RunKey(flow, model.RunOf(headers)), step: model.StepKeyOf(name), deaths: deaths,
		returns: q.occursIn(deaths) && q.flows != nil && !parked,
	}
}

// linkLetter links an arriving dead letter to its flow if it is a step of this queue, and reports any other dead letter of a step.
func (q *Queue) linkLetter(state *messageState, number uint64, in *incoming, from origin) {
	switch x := q.stepLetterOf(in); {
	case x.returns:
		returned := q.returnOf(in, &x.deaths[0], from)
		if returned != flowgraph.ReturnReplayed {
			q.holdBack(&state.optional)
		}
		q.flows.Relink(number, x.run, x.step, flowgraph.RankOf(x.deaths), returned, q.tracksJobs())
		q.listFlows()
	case x.run != model.IDKey{} && q.tracksJobs():
		q.flowState().AddLetter(number, x.run, x.step, flowgraph.RankOf(x.deaths))
		q.listFlows()
	}
}

// startSweep starts a sweep of the steps that q has now: those of a flow, or with the zero key those that a purge has removed.
func (q *Queue) startSweep(flow model.IDKey) {
	if q.HasSteps() {
		q.flows.StartSweep(flow, q.NextSeq)
		q.listFlows()
	}
	if flow == (model.IDKey{}) && q.flows.HasLetters() {
		q.flows.StartLetterSweep(q.NextSeq)
		q.listFlows()
	}
}

// sweepLinks does the next step of a sweep, which covers one link, and returns the units of work.
func (q *Queue) sweepLinks(out []Effect) (did int, _ []Effect) {
	x, ok := q.flows.NextSwept()
	if !ok {
		return 1, out
	}
	if x.Purge { // scan the unacked messages once; Locate would scan them for each purged message
		for _, dv := range q.ledger.Slots() {
			if dv != nil && q.number(dv.Entry)-x.First < flowgraph.LinkSpan {
				x.Live &^= 1 << (q.number(dv.Entry) - x.First)
			}
		}
		did += len(q.ledger.Slots()) / flowgraph.LinkSpan
	}
	for ; x.Live != 0; x.Live &= x.Live - 1 {
		number := x.First + uint64(bits.TrailingZeros64(x.Live))
		did++
		if number >= x.Below {
			break
		}
		if x.Purge {
			if _, e, ok := q.searchIndexed(q.seqOf(number)); !ok || q.number(e) != number {
				q.flows.End(number, &flowgraph.Event{Kind: flowgraph.EventCancelled, Outcome: model.StepRunUnknown}, q.tracksJobs())
			}
			continue
		}
		// If the message is gone, a purge has removed it, and has its own sweep. One that is held back is left to the answer of its flow,
		// which parks it. The flow also cancels a restored job that only looks like that.
		if p, e, ok := q.Locate(model.Position{Seq: number}); ok && !(x.Replayed && q.mayBeHeldBack(p, &e)) {
			out = q.abortStep(p, x.Keep, out)
		}
	}
	return did + 1, out
}
