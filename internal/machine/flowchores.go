package machine

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// One ack can release a million steps, and one cancel can remove as many. So the work of flows is split into chores, and each command ends
// with a bounded amount of it. A queue with work left is due at once, so ticks do the rest.

const (
	flowStep = 1024 // units of work after a command; logs depend on it
	Quantum  = 128  // of one chore, sweep or outbox, before the next has its turn
)

// flowState is what a queue has to do with flows. A queue keeps it for good once it has one, because the numbers of its parcels must not
// repeat, and because earlier releases cannot read the records of steps.
type flowState struct {
	graph     *Graph    // only ParkingQueue has one
	links     links     // only the others have any
	outboxes  []*Outbox // by ascending destination
	lastBatch uint64    // the number of the newest parcel
	listed    bool      // in the agenda of its machine; no part of the state
}

// agenda lists at least the queues whose flows have work to do. It is no part of the state.
type agenda []*Queue

func (q *Queue) flowState() *flowState {
	if q.flows == nil {
		q.flows = new(flowState)
	}
	return q.flows
}

func (q *Queue) listFlows() {
	if !q.flows.listed {
		q.flows.listed = true
		*q.agenda = append(*q.agenda, q)
	}
}

// flowsBusy reports whether work is left for q at its present time.
func (q *Queue) flowsBusy() bool {
	s := q.flows
	return len(s.links.sweeps) > 0 || s.graph != nil && len(s.graph.tasks) > 0 ||
		slices.ContainsFunc(s.outboxes, func(o *Outbox) bool { return len(o.waiting) > 0 && len(o.batch) == 0 })
}

// flowsDue returns when a tick has to look at the flows of q; 0: never.
func (q *Queue) flowsDue() (at model.Instant) {
	if q.flowsBusy() {
		return q.now
	}
	if g := q.flows.graph; g != nil {
		if g.overfull() || g.mustTrim() {
			return q.now
		}
		open, _ := g.firstOpen()
		end, _ := btree.Min(g.ends)
		at = earlier(open.at, end.at)
	}
	return at
}

// runFlows ends a command with the work of flows.
func (m *Machine) runFlows(out []Effect) []Effect {
	var busy []*Queue
	for left := flowStep; left > 0 && !m.merged; {
		// Replicas may list different idle queues, so a round is for those that are busy when it begins.
		busy = busy[:0]
		for _, q := range m.agenda {
			if !q.dropped && q.flowsBusy() {
				busy = append(busy, q)
			}
		}
		if len(busy) == 0 {
			break
		}
		slices.SortFunc(busy, func(a, b *Queue) int { return cmp.Compare(a.Def.ID, b.Def.ID) })
		for _, q := range busy {
			if left > 0 {
				left, out = m.flowRound(m.queue(q.Def.ID), left, out)
			}
		}
	}
	m.agenda = slices.DeleteFunc(m.agenda, func(q *Queue) bool {
		if q.dropped {
			return true
		}
		s := m.queue(q.Def.ID).flows
		if g := s.graph; g != nil {
			out = append(out, g.effects...)
			g.effects = g.effects[:0]
		}
		s.outboxes = slices.DeleteFunc(s.outboxes, (*Outbox).unused)
		m.arm(q)
		s.listed = q.flowsBusy()
		return !s.listed
	})
	return out
}

// flowRound gives each kind of work of q its turn.
func (m *Machine) flowRound(q *Queue, left int, out []Effect) (int, []Effect) {
	s, did := q.flows, 0
	if len(s.links.sweeps) > 0 {
		did, out = q.sweepLinks(out)
		out = m.advance(q, out)
		left = left - did
	}
	for most := left - Quantum; s.graph != nil && len(s.graph.tasks) > 0 && left > most; {
		left -= s.graph.runTask()
	}
	for i := 0; i < len(s.outboxes) && (left > 0 || i == 0); i++ {
		did, out = m.drainOutbox(q, s.outboxes[i], out)
		left -= did
	}
	return left, out
}

type taskKind uint8

// The values are part of the format.
const (
	taskRemoveEdges      taskKind = iota + 1 // remove the edges from a complete step, and release what waited only for them
	taskRemoveChildEdges                     // likewise for the edges to the steps that an ended step has added
	taskComplete                             // the last step that an ended step has added is complete
	taskStop                                 // cancel the steps of a flow that are not in a queue, from a key on
	taskQueueDeleted                         // cancel the steps of all flows in a deleted queue, from a step on
	taskForget                               // remove the steps of a flow whose retention is over
	taskTrim                                 // forget the done steps of a running flow, from a key on
)

type task struct {
	kind  taskKind
	at    stepID
	queue model.QueueID // of taskQueueDeleted
}

func (g *Graph) addTask(c task) { g.tasks = append(g.tasks, c) }

// runTask does a quantum of the first chore, and returns the units of work. What is left of the chore goes behind the others.
func (g *Graph) runTask() (did int) {
	c := g.tasks[0]
	g.tasks = g.tasks[1:]
	if len(g.tasks) == 0 {
		g.tasks = nil
	}
	f, exists := btree.Get(g.flows, flow{number: c.at.flow})
	for more := true; more; did++ {
		if did == Quantum {
			g.addTask(c)
			break
		}
		switch c.kind {
		case taskRemoveEdges, taskRemoveChildEdges:
			more = g.removeEdge(&f, c.at, c.kind == taskRemoveChildEdges)
		case taskComplete:
			if s, ok := g.step(&f, c.at.key); ok && exists {
				g.complete(&f, &s)
			}
			more = false
		case taskStop:
			more = f.stopping && g.stopNext(&f, &c.at)
		case taskQueueDeleted:
			more = g.cancelNextOfDeleted(&c)
		case taskForget:
			more = g.forgetNext(c.at)
		case taskTrim:
			more = exists && g.trimNext(&f, &c.at)
		}
	}
	if exists && c.kind != taskQueueDeleted {
		g.store(&f)
	}
	return did
}

// removeEdge removes one edge, and reports whether there was one.
func (g *Graph) removeEdge(f *flow, from stepID, inner bool) bool {
	e, ok := g.firstEdge(from, inner)
	if !ok {
		return false
	}
	btree.Delete(g.edges, e)
	h, ok := btree.Get(g.held, heldStep{stepID: stepID{from.flow, e.to}})
	if !ok {
		return true // it was cancelled
	}
	h.waits--
	if h.waits > 0 || f.stopping { // taskStop has yet to reach it
		btree.ReplaceOrInsert(g.held, h)
		return true
	}
	btree.Delete(g.held, h)
	s, _ := g.step(f, e.to)
	g.release(f, s, h.StepMessage)
	return true
}

// next returns the first step from at on, and moves at behind it.
func (g *Graph) next(at *stepID) (first step, ok bool) {
	btree.AscendGreaterOrEqual(g.steps, step{stepID: *at}, func(s step) bool {
		first = s
		ok = true
		return false
	})
	*at = (stepID{first.flow, first.key + 1})
	if at.key == 0 {
		at.flow++
	}
	return first, ok
}

func (g *Graph) stopNext(f *flow, at *stepID) bool {
	s, ok := g.next(at)
	switch {
	case !ok || s.flow != f.number:
		return false
	case s.state == model.StepWaiting && !s.key.IsCallback():
		g.unhold(f, s, model.StepCancelled)
	case s.state == model.StepDead:
		g.end(f, s, model.StepFailed, "")
	}
	return at.flow == f.number
}

// noteQueueGone is why a step is cancelled whose queue was deleted.
const noteQueueGone = "its queue was deleted"

// cancelNextOfDeleted leaves waiting steps to their outbox, since the steps behind them must wait for the steps before them.
func (g *Graph) cancelNextOfDeleted(c *task) bool {
	s, ok := g.next(&c.at)
	if ok && s.queue == c.queue && s.state != model.StepWaiting && !s.state.Final() {
		f, _ := btree.Get(g.flows, flow{number: s.flow})
		g.end(&f, s, model.StepCancelled, noteQueueGone)
		g.store(&f)
	}
	return ok
}

func (g *Graph) forgetNext(at stepID) bool {
	flow := at.flow
	s, ok := g.next(&at)
	ok = ok && s.flow == flow
	if ok {
		btree.Delete(g.steps, s)
		btree.Delete(g.texts, stepText{stepID: s.stepID})
	}
	if btree.Len(g.flows)+btree.Len(g.steps) == 0 {
		g.broker = model.FlowBroker{} // so that earlier releases can read the snapshot again
	}
	return ok
}

// overfull reports whether an ended flow has to be forgotten early. A single one always fits.
func (g *Graph) overfull() bool { return g.ended > model.MaxEndedFlowBytes && btree.Len(g.ends) > 1 }

// expireFlows cancels the flows whose submitters have gone away, trims running flows, and forgets those whose retention is over.
func (q *Queue) expireFlows() {
	g := q.flows.graph
	if g == nil {
		return
	}
	for range Quantum {
		open, isOpen := g.firstOpen()
		end, hasEnded := btree.Min(g.ends)
		switch {
		case isOpen && open.at <= q.now:
			f, _ := btree.Get(g.flows, flow{number: open.flow})
			g.effects = append(g.effects, Effect{Kind: EffectFlowWarning, Note: f.id, Tag: uint64(FlowAbandoned)})
			g.cancel(f.key)
		case g.mustTrim():
			g.startTrim()
		case hasEnded && (end.at <= q.now || g.overfull()):
			f, _ := btree.Delete(g.flows, flow{number: end.flow})
			btree.Delete(g.ends, end)
			btree.Delete(g.keys, keyed{key: f.key})
			btree.Delete(g.keys, keyed{key: model.KeyOf([]byte(f.id))})
			g.ended = g.ended - f.bytes
			g.recent = flow{}
			g.addTask(task{kind: taskForget, at: stepID{flow: f.number}})
		default:
			return
		}
		q.listFlows()
	}
}

// MemoryUsage is what s takes. s may be nil.
func (s *flowState) MemoryUsage() (w model.MemoryUsage) {
	if s == nil {
		return w
	}
	w.Messages = btree.Bytes(s.links.byNumber) + btree.Bytes(s.links.byFlow)
	for _, o := range s.outboxes {
		w.Messages += o.bytes
	}
	if g := s.graph; g != nil {
		w.Messages += btree.Bytes(g.held) + btree.Bytes(g.edges)
		w.IDs = btree.Bytes(g.flows) + btree.Bytes(g.keys) + btree.Bytes(g.opens) + btree.Bytes(g.ends) +
			btree.Bytes(g.steps) + btree.Bytes(g.texts) + btree.Bytes(g.running.candidates)
		w.Done = max(w.IDs-g.running.needed, 0)
	}
	return w
}
