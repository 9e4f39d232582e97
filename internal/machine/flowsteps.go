package machine

import (
	"bytes"
	"cmp"
	"math/bits"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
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

// leaveFlow is endStep for a message that is being freed. It reports whether the job was shelved, so that its record must stay.
func (q *Queue) leaveFlow(e *Entry) (shelved bool) {
	q.endStep(e, flowgraph.EventCancelled, "") // does nothing if an ack or a death has ended the step
	return q.flows.IsShelved(q.number(*e))
}

// endLink sends n to the flow of e, and reports whether e is a step. See flowgraph.State.End.
func (q *Queue) endLink(e *Entry, n *flowgraph.Event) bool {
	n.Message.Size = e.Size
	if !q.flows.End(q.number(*e), n, q.tracksJobs()) {
		return false
	}
	if n.Keep {
		q.shelve(e, n.Kind == flowgraph.EventDone)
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

// takeStep enqueues the message of a released step. Length limits do not refuse it, because its flow was already confirmed. Dedup ignores
// it, so it is never a duplicate, and no duplicate replaces it.
func (m *Machine) takeStep(q *Queue, n *flowgraph.Event, out []Effect) []Effect {
	r := wire.NewReader([]byte(n.Message.Head))
	var a model.Attributes
	a.Decode(&r)
	a.Part = n.Message.Part
	if n.Message.Delay > 0 {
		a.ReadyAt = m.Now + model.Instant(n.Message.Delay)
		a.Flags = a.Flags &^ model.FlagTimeOfDay
	} else if a.ReadyAt != 0 {
		m.onMachineTime(&a)
	}
	before, _ := q.Length()
	first := q.NextSeq
	q.stepArrived()
	q.enqueueStep(&n.Message, &a, model.Journal(n.Text))
	if q.status != nil {
		q.track(idKey(&a, r))
		if q.Def.Status.List {
			q.setLabel(newLabel(r.String(), n.Message.Kind))
		}
	}
	q.flowState().LinkReleased(q.NextSeq-1, n)
	if q.Def.Evicts() {
		out = m.evict(q, before, first, m.advance(q, out))
	}
	return out
}

// enqueueLetter is enqueue for a message that has died before. It links the message if it is the replayed dead letter of a step of this
// queue, and reports any other dead letter of a step. r is behind its attributes.
func (q *Queue) enqueueLetter(ref engine.Ref, size uint32, a *model.Attributes, r wire.Reader, how arrival) {
	if a.Flags&model.FlagGivenID == 0 || a.Flags&model.FlagHeaders == 0 {
		q.enqueue(ref, size, a)
		return
	}
	e := model.Envelope{Attributes: *a}
	e.DecodeAfterAttributes(&r)
	q.enqueueDecodedLetter(ref, size, &e, how)
}

func (q *Queue) enqueueDecodedLetter(ref engine.Ref, size uint32, e *model.Envelope, how arrival) {
	a, parked := e.Attributes, q.Def.ID == model.ParkingID
	if q.flows == nil && (parked || !q.tracksJobs()) || !bytes.Contains(e.Headers, []byte(model.FlowHeader)) {
		q.enqueue(ref, size, &a)
		return
	}
	headers, _ := route.DecodeHeaders(e.Headers) // on an error, the message is no step
	deaths, _ := model.DecodeDeaths(e.Deaths)    // likewise
	flow, name, isStep := model.StepOf(string(e.ID), headers)
	diedHere := slices.ContainsFunc(deaths, func(d model.Death) bool { return d.Queue == q.Def.DeclaredName() })
	run, step, rank := flowgraph.RunKey(flow, model.RunOf(headers)), model.StepKeyOf(name), flowgraph.RankOf(deaths)
	switch {
	case isStep && diedHere && q.flows != nil && !parked:
		returned := q.returnOf(e, &deaths[0], how)
		if returned != flowgraph.ReturnReplayed {
			q.holdBack(&a)
		}
		q.enqueue(ref, size, &a)
		q.flows.RelinkReturned(q.NextSeq-1, run, step, rank, returned, q.tracksJobs())
		q.listFlows()
	case isStep && q.tracksJobs():
		q.enqueue(ref, size, &a)
		q.flowState().AddLetter(q.NextSeq-1, run, step, rank)
		q.listFlows()
	default:
		q.enqueue(ref, size, &a)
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
		for _, dv := range q.ledger.slots {
			if dv != nil && q.number(dv.Entry)-x.First < flowgraph.LinkSpan {
				x.Live &^= 1 << (q.number(dv.Entry) - x.First)
			}
		}
		did += len(q.ledger.slots) / flowgraph.LinkSpan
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
		// which parks it. The flow also withdraws a restored job that only looks like that.
		if p, e, ok := q.Locate(model.Position{Seq: number}); ok && !(x.Replayed && q.mayBeHeldBack(p, &e)) {
			out = q.withdrawStep(p, x.Keep, out)
		}
	}
	return did + 1, out
}
