package machine

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// drainOutbox delivers some events of o, or freezes them as a batch if their destination is in another Raft group. It returns the units of
// work.
func (m *Machine) drainOutbox(q *Queue, o *flowgraph.Outbox, out []Effect) (did int, _ []Effect) {
	if !o.CanDrain() {
		return 0, out
	}
	free := func(ref logapi.Ref) { out = append(out, Effect{Kind: EffectFree, Ref: ref}) }
	if o.To() != q.Def.ID && (m.Role != RoleAll || m.isTransient(o.To())) {
		did, frozen := q.flows.Drain(q.now, o, false, nil, free)
		if frozen {
			out = append(out, q.batchEffect(o))
		}
		return did, out
	}
	to := m.queue(o.To())
	if to == nil && o.HasCopies() {
		q.graph().QueueDeleted(o.To())
	}
	did, _ = q.flows.Drain(q.now, o, to == nil, func(n *flowgraph.Event) { out = m.handleEvent(q.Def.ID, to, n, out) }, free)
	if to != nil && (to.Def.ID != model.ParkingID || to == q) {
		out = m.advance(to, out)
	}
	return did, out
}

// isTransient reports whether a queue that a machine with RoleAll does not hold exists nevertheless, on a log in memory.
func (m *Machine) isTransient(id model.QueueID) bool {
	if m.Queues[id] != nil {
		return false
	}
	def, ok := m.Topology.QueueByID(id)
	return ok && def.Transient
}

func (m *Machine) handleEvent(from model.QueueID, to *Queue, n *flowgraph.Event, out []Effect) []Effect {
	switch n.Kind { //nolint:exhaustive // the others are for the flows
	case flowgraph.EventRelease:
		return m.takeStep(to, n, out)
	case flowgraph.EventCancelFlow:
		to.startSweep(n.Flow)
	case flowgraph.EventStop:
		to.flowState().Stop(n, to.NextSeq)
		to.listFlows()
	case flowgraph.EventProbe:
		to.flowState().Probe(n)
		to.listFlows()
	case flowgraph.EventCancelStep:
		if p, e, ok := to.Locate(model.Position{Seq: n.Number}); ok && to.isStep(e) {
			return to.abortStep(p, true, out)
		}
	case flowgraph.EventDiscard:
		return to.discard(n.Number, out)
	case flowgraph.EventReplay:
		return to.wantLetter(n, out)
	case flowgraph.EventRestore:
		return m.restoreStep(to, n, out)
	case flowgraph.EventAdmit, flowgraph.EventPark:
		return to.endHoldBack(n, out)
	case flowgraph.EventAudit:
		to.flowState().AnswerAudit(n)
		to.listFlows()
	case flowgraph.EventRevived:
		m.auditFlows()
	default:
		if n.AsksAdmission() { // the queue needs its answer even if the message only looks like a step, and there never was a flow
			to.flowState().MakeGraph()
			m.graph().AnswerReturn(from, n)
		}
		if g := m.graph(); g != nil {
			g.Handle(m.Now, from, n)
		}
	}
	return out
}

func (q *Queue) batchEffect(o *flowgraph.Outbox) Effect {
	return Effect{Kind: EffectEventBatch, Queue: q.Def.ID, Seq: uint64(o.To())}
}

// leadFlows appends an EffectEventBatch for each outbox of q. The new leader then sends its batch again, or finds that its destination
// was deleted. A single process has no batch when it opens.
func (m *Machine) leadFlows(q *Queue, out []Effect) []Effect {
	if m.Role != RoleAll {
		for _, o := range q.flows.Outboxes() {
			out = append(out, q.batchEffect(o))
		}
	}
	if q.AwaitsFsync() || len(q.WantedLetters(0, 1)) > 0 {
		out = append(out, q.flowTaskEffect())
	}
	return out
}

// Destinations returns the queues for which q has an outbox, except those that it knows to be deleted.
func (q *Queue) Destinations() (ids []model.QueueID) {
	for _, o := range q.flows.Outboxes() {
		if !o.Lost() {
			ids = append(ids, o.To())
		}
	}
	return ids
}

// Unsent returns how many events of q have yet to reach their destinations.
func (q *Queue) Unsent() (n int) {
	for _, o := range q.flows.Outboxes() {
		n += o.Len()
	}
	return n
}

// EventBatch is events of flows on their way from one Raft group to another.
type EventBatch = flowgraph.EventBatch

// EventBatch returns the batch that q has for another queue.
func (q *Queue) EventBatch(to model.QueueID) (EventBatch, bool) { return q.flows.Batch(q.Def.ID, to) }

// batchDelivered drops a batch that its destination has stored. q may be nil.
func (q *Queue) batchDelivered(number uint64, out []Effect) []Effect {
	if q != nil && q.flows.Delivered(number, func(ref logapi.Ref) { out = append(out, Effect{Kind: EffectFree, Ref: ref}) }) {
		q.listFlows()
	}
	return out
}

func (m *Machine) takeEventBatch(ref logapi.Ref, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c, events, steps := flowgraph.DecodeEventBatch(ref, r)
	mustDecode(model.CmdEventBatch, r.Done())
	q, s := m.queue(c.Queue), &m.receipts
	s.open()
	switch floor, _ := btree.Get(s.floors, receipt{Source: c.Source}); {
	case btree.Has(s.kept, receipt(c)):
	case c.Seen < floor.Seen:
		res.Answer.Code = AnswerStale
	case q == nil:
		res.Answer.Code = AnswerGone
	case q.sealedForPublish() && (steps > 0 || slices.ContainsFunc(events, restoresStep)):
		res.Answer.Code = AnswerFull
	default:
		btree.ReplaceOrInsert(s.kept, receipt(c))
		from := model.QueueID(c.Transfer.From)
		for i := range events {
			if m.rules.restatesLosses() {
				q.graph().RestateLoss(from, &events[i])
			}
			s.passFence(c, &events[i])
			out = m.handleEvent(from, q, &events[i], out)
		}
		out = m.advance(q, out)
		res.Kept = steps
	}
	return res, out
}

func restoresStep(n flowgraph.Event) bool { return n.Kind == flowgraph.EventRestore }

// passFence carries a fence from the loss of a dead letter to the queue of its step, see flowgraph.Fence. n has come with the receipt c.
func (s *receipts) passFence(c model.Receipt, n *flowgraph.Event) {
	switch {
	case n.Loss == model.LossNone:
	case n.Kind == flowgraph.EventLeft:
		n.SetFence(flowgraph.Fence{Source: c.Source, Seen: c.Seen})
	case n.Kind == flowgraph.EventProbe:
		fence, ok := n.Fence()
		if !ok { // the dead letter was parked, so it was lost in the Raft group that the probe comes from
			fence = flowgraph.Fence{Source: c.Source, Seen: c.Seen}
		}
		s.raiseFloor(fence.Source, fence.Seen)
	}
}

// takeLocalEvents is Apply for a CmdLocalEvents. The answer is AnswerOK or AnswerGone.
func (m *Machine) takeLocalEvents(r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	from, to, events := flowgraph.DecodeLocalEvents(r)
	mustDecode(model.CmdLocalEvents, r.Done())
	q := m.queue(to)
	if q == nil {
		res.Answer.Code = AnswerGone
		return res, out
	}
	for i := range events {
		out = m.handleEvent(from, q, &events[i], out)
	}
	return res, m.advance(q, out)
}

// mergeFlows turns the batches of a cluster back into waiting events of a single process. A batch with a receipt has arrived, and is
// dropped.
func (x *Merged) mergeFlows() {
	x.Transits = slices.DeleteFunc(x.Transits, func(t Transit) bool {
		if t.Transfer.Kind == model.TransferEventBatch {
			x.queue(model.QueueID(t.Transfer.From)).batchDelivered(t.Transfer.Which, nil)
		}
		return t.Transfer.Kind == model.TransferEventBatch
	})
	for _, q := range x.Order {
		if q.flows != nil {
			q.flows.ThawAll()
			q.listFlows()
		}
	}
	x.noteDeletedQueues()
	x.runFlows(nil) // this only sets the timers; the restored process delivers the events
}
