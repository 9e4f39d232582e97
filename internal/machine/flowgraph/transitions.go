package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

func (g *Graph) setState(f *flow, s *step, state model.StepState) {
	if !s.key.IsCallback() {
		f.counts[s.state]--
		f.counts[state]++
	}
	s.state = state
	btree.ReplaceOrInsert(g.steps, *s)
}

// release sends the message of a step to its queue. If the message can no longer go there, the outbox ends the step.
func (g *Graph) release(f *flow, s step, message StepMessage) {
	g.setState(f, &s, model.StepReleased)
	g.home.send(s.queue, Event{Kind: EventRelease, Flow: f.key, Step: s.key, Message: message})
}

// unhold ends a waiting step without releasing it, and frees its message.
func (g *Graph) unhold(f *flow, s step, state model.StepState) {
	h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
	if h.Ref != 0 {
		g.effects = append(g.effects, Effect{Kind: FreeMessage, Ref: h.Ref})
	}
	g.end(f, s, state, "")
}

// Handle applies an event from the queue of a step. It ignores an event that does not fit the step's state. Such an event comes from a
// second copy of the step's dead letter, or from a replay that the flow no longer waits for.
func (g *Graph) Handle(now model.Instant, from model.QueueID, n *Event) {
	g.now = now
	f, ok := g.find(n.Flow)
	if !ok {
		return
	}
	s, ok := g.step(&f, n.Step)
	switch {
	case !ok || s.queue != from:
		return
	case n.Kind == EventReplayed && s.state == model.StepDead:
		g.setState(&f, &s, model.StepReplayed)
	case n.Kind == EventReplayed, !n.Replayed && s.state != model.StepReleased,
		n.Replayed && s.state != model.StepReplayed && (s.state != model.StepDead || n.Kind != EventDone):
		return
	case n.Kind == EventDone:
		g.end(&f, s, model.StepDone, n.Text)
	case n.Kind == EventCancelled:
		g.end(&f, s, model.StepCancelled, n.Text)
	case n.Kind == EventDead && f.Policy == model.FlowWaits && !f.stopping:
		g.setState(&f, &s, model.StepDead)
		g.setText(&f, &s, n.Text)
	default:
		g.end(&f, s, model.StepFailed, n.Text)
	}
	g.store(&f)
}

// setText replaces the text of s, whose state has just changed.
func (g *Graph) setText(f *flow, s *step, text string) {
	if had, ok := btree.Delete(g.texts, stepText{stepID: s.stepID}); ok {
		f.bytes = f.bytes - int64(textBytes+len(had.text))
		f.results = f.results - int64(len(had.text))
	}
	if text == "" {
		return
	}
	if f.results+int64(len(text)) > model.MaxFlowResultBytes {
		text = ""
	}
	f.bytes = f.bytes + int64(textBytes+len(text))
	f.results = f.results + int64(len(text))
	btree.ReplaceOrInsert(g.texts, stepText{s.stepID, text})
}

// end gives a step its final state. A dead step that fails keeps the note of its death unless text replaces it.
func (g *Graph) end(f *flow, s step, state model.StepState, text string) {
	keeps := s.state == model.StepDead && state == model.StepFailed && text == ""
	g.setState(f, &s, state)
	if !keeps {
		g.setText(f, &s, text)
	}
	g.home.outboxTo(s.queue).users--
	if state == model.StepDone {
		g.noteDone(f, &s)
	}
	if state == model.StepFailed || state == model.StepCancelled {
		f.failed = true
		if f.Policy != model.FlowContinues {
			g.stop(f)
		}
	}
	if s.adds {
		g.addTask(task{kind: taskRemoveChildEdges, at: s.stepID})
	}
	if s.open == 0 {
		g.complete(f, &s)
	}
}

// complete passes the completion of s on to the steps that wait for s, and to its parent or its flow.
func (g *Graph) complete(f *flow, s *step) {
	if _, ok := g.firstEdge(s.stepID, false); ok {
		g.addTask(task{kind: taskRemoveEdges, at: s.stepID})
	}
	if s.parent() == 0 {
		f.unfinished--
		return
	}
	parent, _ := g.step(f, s.parent())
	parent.open--
	btree.ReplaceOrInsert(g.steps, parent)
	if parent.complete() {
		g.noteComplete(f, &parent)
		g.addTask(task{kind: taskComplete, at: parent.stepID}) // a task, since the chain of parents may be long
	}
}

func (g *Graph) firstEdge(from stepID, inner bool) (first edge, ok bool) {
	if btree.Len(g.edges) > 0 {
		btree.AscendGreaterOrEqual(g.edges, edge{from: from, toChild: inner}, func(e edge) bool {
			first = e
			ok = e.from == from && e.toChild == inner
			return false
		})
	}
	return first, ok
}

// stop begins to cancel the steps of f, except for the callbacks.
func (g *Graph) stop(f *flow) {
	if f.stopping || f.phase > flowRunning {
		return
	}
	if f.phase == flowOpen {
		btree.Delete(g.opens, f.timer())
	}
	f.stopping = true
	f.phase = flowRunning
	f.at = 0
	g.addTask(task{kind: taskStop, at: stepID{flow: f.number}})
	for _, id := range f.queues {
		g.home.send(id, Event{Kind: EventCancelFlow, Flow: f.key})
	}
}

// cancelFlow cancels a flow, and reports whether it exists. If only callbacks are left, it fails those that wait for a replay.
func (g *Graph) cancelFlow(key model.IDKey) bool {
	f, ok := g.find(key)
	if !ok {
		return false
	}
	if f.phase <= flowRunning {
		f.cancelled = true
		g.stop(&f)
	}
	for _, callback := range [...]model.StepKey{model.KeyOnSuccess, model.KeyOnEnd} {
		if s, ok := g.step(&f, callback); ok && s.state == model.StepDead {
			g.end(&f, s, model.StepFailed, "")
		}
	}
	g.store(&f)
	return true
}

// store saves f, and must end every change of a flow. If all steps are complete, it releases the callbacks, or ends the flow.
func (g *Graph) store(f *flow) {
	if f.phase == flowRunning && f.unfinished == 0 {
		f.phase = flowCallbacks
		f.stopping = false
		for _, callback := range [...]model.StepKey{model.KeyOnSuccess, model.KeyOnEnd} {
			s, ok := g.step(f, callback)
			f.unfinished += uint32(bit(ok))
			if ok && callback == model.KeyOnSuccess && (f.failed || f.cancelled) {
				g.unhold(f, s, model.StepSkipped)
			} else if ok {
				h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
				g.release(f, s, h.StepMessage)
			}
		}
	}
	if f.phase == flowCallbacks && f.unfinished == 0 {
		f.phase = flowEnded
		f.at = g.now
		btree.ReplaceOrInsert(g.ends, f.timer())
		g.ended += f.bytes
		g.effects = append(g.effects, Effect{Kind: FlowEnded, Flow: f.number})
	}
	g.recent = *f
	before, _ := btree.ReplaceOrInsert(g.flows, *f)
	g.running.replace(&before, f)
	if g.resumed != 0 && btree.Len(g.opens) == 0 {
		g.resumed = 0
	}
}

// QueueDeleted begins to cancel the steps of a queue that was deleted.
func (g *Graph) QueueDeleted(queue model.QueueID) {
	o := g.home.findOutbox(queue)
	if o == nil || o.lost {
		return
	}
	o.lost = true
	o.unseal()
	g.addTask(task{kind: taskQueueDeleted, queue: queue})
}

// Cancel cancels the flow whose id has the given key, and reports whether there is such a flow.
func (g *Graph) Cancel(now model.Instant, key model.IDKey) bool {
	g.now = now
	return g.cancelFlow(key)
}
