package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

func (g *Graph) setState(f *flow, s *step, state model.StepState) {
	if !f.IsCallback(s.key) {
		f.counts[s.state]--
		f.counts[state]++
	}
	g.summary.moveStep(s, state)
	if s.mayAskForResults(f) {
		f.readers += uint32(wire.Bit(state != model.StepDone))
		f.readers -= uint32(wire.Bit(s.state != model.StepDone))
	}
	g.countWaiters(s.queue, awaitsQueue(state)-awaitsQueue(s.state))
	s.state = state
	btree.ReplaceOrInsert(g.steps, *s)
}

// release sends the message of a step to its queue. If the message can no longer go there, the outbox ends the step.
func (g *Graph) release(f *flow, s step, message StepMessage) {
	switch {
	case f.reopening && s.mayAskForResults(f) && !f.IsCallback(s.key):
		g.holdForRewire(&s, message)
	case g.isBarred(f, &s):
		s.marks |= barring
		g.endUnreleased(f, s, message, model.StepCancelled)
	case message.exists():
		g.setState(f, &s, model.StepReleased)
		keep := s.key == model.KeyOnEnd && f.keepsJobs()
		signals := string(g.home.takeJournal(s.stepID))
		g.home.send(s.queue, Event{Kind: EventRelease, Flow: f.key, Step: s.key, Message: message, Text: signals, Keep: keep})
	case s.marks.has(skipped):
		s.marks |= excused
		g.end(f, s, model.StepSkipped, "")
	default:
		g.replay(f, s)
	}
}

func (g *Graph) releaseHeld(f *flow, s step) {
	h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
	g.release(f, s, h.StepMessage)
}

// unhold ends a waiting step without releasing it.
func (g *Graph) unhold(f *flow, s step, state model.StepState) {
	h, _ := btree.Delete(g.held, heldStep{stepID: s.stepID})
	g.endUnreleased(f, s, h.StepMessage, state)
}

// endUnreleased ends a waiting step that is not in held, and frees its message unless the flow keeps it.
func (g *Graph) endUnreleased(f *flow, s step, message StepMessage, state model.StepState) {
	if !g.keep(f, &s, message) {
		g.free(s.stepID, message)
	}
	if s.marks.has(skipped) {
		state = model.StepSkipped
	} else if f.recoverable && g.home.outboxTo(s.queue).lost {
		s.marks |= queueGone
	}
	g.end(f, s, state, "")
}

// Handle applies an event from a queue. It ignores an event that does not fit the step's state. Such an event comes from a second copy of
// the step's dead letter, or from a replay that the flow no longer waits for.
func (g *Graph) Handle(now model.Instant, from model.QueueID, n *Event) {
	g.now = now
	if n.Kind == EventMissing {
		g.handleMissing(from, n)
		return
	}
	f, ok := g.find(n.Flow)
	if f.recoverable && n.tracked() {
		g.track(&f, from, n)
		g.store(&f)
		return
	}
	if n.Keep {
		g.home.send(from, Event{Kind: EventDiscard, Number: n.Number})
	}
	if !ok || n.Kind > EventReplayed {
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
	default:
		g.applyEnd(&f, s, n)
	}
	g.store(&f)
}

// applyEnd applies an event which says that s has left its queue.
func (g *Graph) applyEnd(f *flow, s step, n *Event) {
	if f.recoverable && n.Loss == model.LossQueueDeleted {
		s.marks |= queueGone
	}
	switch {
	case n.Kind == EventDone:
		g.end(f, s, model.StepDone, n.Text)
	case n.Kind == EventCancelled:
		g.end(f, s, model.StepCancelled, n.Text)
	case n.Kind == EventDead && s.marks.policy().Or(f.Policy) == model.FlowWaits && !f.stopping && !f.expired:
		g.setState(f, &s, model.StepDead)
		g.setText(f, &s, n.Text)
		g.review(f, s)
	default:
		g.end(f, s, model.StepFailed, n.Text)
	}
}

// setText replaces the text of s, whose state has just changed.
func (g *Graph) setText(f *flow, s *step, text string) {
	if had, ok := g.dropText(s.stepID); ok {
		f.bytes = f.bytes - int64(textBytes+len(had.text))
		f.results = f.results - int64(len(had.text))
	}
	if text == "" {
		return
	}
	text = g.home.Results.Retain(text)
	if f.results+int64(len(text)) > g.maxResultBytes(f) {
		g.home.Results.Release(text)
		text = ""
		g.noteDropped(f, s)
	}
	f.bytes = f.bytes + int64(textBytes+len(text))
	f.results = f.results + int64(len(text))
	btree.ReplaceOrInsert(g.texts, stepText{s.stepID, text})
}

func (g *Graph) dropText(id stepID) (stepText, bool) {
	had, ok := btree.Delete(g.texts, stepText{stepID: id})
	if ok {
		g.home.Results.Release(had.text)
	}
	return had, ok
}

// end gives a step its final state. Unless text replaces it, a dead step keeps the note of its death, and a step that has succeeded late
// keeps its result.
func (g *Graph) end(f *flow, s step, state model.StepState, text string) {
	wasDead := s.state == model.StepDead || s.state == model.StepReplayed && f.recoverable
	keeps := text == "" && wasDead && (state == model.StepFailed || state == model.StepSkipped) ||
		s.marks.outcome() == model.StepRunFinished
	unsuccessful := state == model.StepFailed || state == model.StepCancelled
	barred := s.marks.has(barring) // it has not had its turn, so its own policy does not apply
	if unsuccessful && !barred && s.optional() && (state == model.StepFailed || !f.stopping) {
		s.marks |= excused
	}
	bars := unsuccessful && g.barsDependents(f, &s)
	if bars {
		s.marks |= barring
	}
	g.setState(f, &s, state)
	if !keeps {
		g.setText(f, &s, text)
	}
	g.home.outboxTo(s.queue).users--
	if state == model.StepDone {
		g.noteDone(f, &s)
	}
	if unsuccessful && !s.marks.has(excused) {
		f.failed = true
		if f.recoverable && f.reason == nil {
			g.blame(f, &s)
		}
		if !barred && !bars && s.marks.policy().Or(f.Policy) != model.FlowContinues {
			g.stop(f)
		}
	}
	if s.adds {
		g.addTask(task{kind: taskRemoveChildEdges, at: s.stepID})
	}
	if s.open == 0 {
		g.complete(f, &s)
	}
	g.review(f, s)
	if bars && f.reopening { // it fails again in the second pass
		s.marks &^= barring
		g.reopen(f, &s)
	}
}

// complete passes the completion of s on to the steps that wait for s, and to its parent or its flow.
func (g *Graph) complete(f *flow, s *step) {
	if _, ok := g.firstEdge(s.stepID, false); ok {
		g.addTask(task{kind: taskRemoveEdges, at: s.stepID})
	}
	parent, ok := g.parentOf(f, s)
	if !ok {
		f.unfinished--
		return
	}
	parent.open--
	if s.marks.has(barring|addedBarring) && !f.reopening {
		parent.marks |= addedBarring
	}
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
		f.incomplete = f.recoverable
	}
	f.stopping = true
	f.phase = flowRunning
	f.at = 0
	g.addTask(task{kind: taskStop, at: stepID{flow: f.number}})
	for _, id := range f.queues {
		if f.recoverable {
			g.request(f, id, copyUnconfirmed, Event{Kind: EventStop, Keep: f.keepsJobs()})
		} else {
			g.home.send(id, Event{Kind: EventCancelFlow, Flow: f.key})
		}
	}
}

// cancel begins to cancel f, unless only its callbacks are left.
func (g *Graph) cancel(f *flow, cause model.FlowCause) {
	if f.phase > flowRunning && f.wish == resumeNone {
		return
	}
	if f.recoverable && !f.cancelled {
		f.setReason(&model.FlowReason{Cause: cause})
	}
	f.cancelled = true
	g.closeFlow(f, closedByCancel)
	g.stop(f)
}

// cancelFlow cancels a flow, and reports whether it exists. If only callbacks are left, it fails those that wait for a replay. A flow that
// has failed can no longer be resumed afterwards.
func (g *Graph) cancelFlow(key model.IDKey, cause model.FlowCause) bool {
	f, ok := g.find(key)
	if !ok {
		return false
	}
	g.cancel(&f, cause)
	g.giveUpCallbacks(&f)
	if f.failed {
		g.closeFlow(&f, closedByCancel)
	}
	g.store(&f)
	return true
}

// store saves f, and must end every change of a flow. If all steps are complete, it resumes the flow, releases the callbacks, or ends the
// flow.
func (g *Graph) store(f *flow) {
	if !f.resuming && f.mayResume() {
		f.resuming = true
		g.addTask(task{kind: taskResume, at: stepID{flow: f.number}})
	}
	if f.phase == flowRunning && f.unfinished == 0 && g.mayBeginCallbacks(f) {
		g.beginCallbacks(f)
	}
	if f.phase == flowCallbacks && f.OnFailure {
		g.releaseOnEnd(f)
	}
	if f.phase == flowCallbacks && f.unfinished == 0 && f.wish == resumeNone {
		f.phase = flowEnded
		f.at = g.now
		f.deadline = 0
		g.effects = append(g.effects, Effect{Kind: FlowEnded, Flow: f.number, Outcome: f.outcome()})
	}
	g.recent = *f
	before, _ := btree.ReplaceOrInsert(g.flows, *f)
	g.reindex(&before, f)
	if g.resumed != 0 && btree.Len(g.opens) == 0 {
		g.resumed = 0
	}
}

// reindex updates the indexes and the sums of g, except for opens, after a flow has changed. The zero value stands for no flow.
func (g *Graph) reindex(before, after *flow) {
	g.running.replace(before, after)
	g.summary.replaceFlow(before, after, g.attentionOf(after))
	if before.phase == flowEnded {
		btree.Delete(g.ends, before.timer())
		g.ended -= before.bytes
	}
	if after.phase == flowEnded {
		btree.ReplaceOrInsert(g.ends, after.timer())
		g.ended += after.bytes
	}
	if place, ok := before.keeper(); ok {
		btree.Delete(g.keepers, place)
		g.keptBytes -= before.kept
	}
	if place, ok := after.keeper(); ok {
		btree.ReplaceOrInsert(g.keepers, place)
		g.keptBytes += after.kept
	}
	if before.deadline != after.deadline {
		btree.Delete(g.deadlines, flowTimer{before.deadline, before.number})
		if after.deadline != 0 {
			btree.ReplaceOrInsert(g.deadlines, flowTimer{after.deadline, after.number})
		}
	}
	if before.fsync == fsyncAwaited {
		btree.Delete(g.unsynced, flowTimer{flow: before.number})
	}
	if after.fsync == fsyncAwaited {
		btree.ReplaceOrInsert(g.unsynced, flowTimer{flow: after.number})
	}
	if before.unconfirmed > 0 && after.unconfirmed == 0 {
		g.effects = append(g.effects, Effect{Kind: FlowSynced, Flow: before.number})
	}
}

// QueueDeleted begins to cancel the steps of a queue that was deleted.
func (g *Graph) QueueDeleted(queue model.QueueID) {
	o := g.home.findOutbox(queue)
	if o == nil || o.lost {
		return
	}
	o.lost = true
	o.thaw()
	if o.users > 0 || o.jobs > 0 || o.copies == 0 { // otherwise it was only a dead-letter queue, and no step need be visited
		g.addTask(task{kind: taskQueueDeleted, queue: queue})
	}
	if o.copies > 0 {
		g.addTask(task{kind: taskForgetCopies, queue: queue})
	}
}

// Cancel cancels the flow whose id has the given key, and reports whether there is such a flow.
func (g *Graph) Cancel(now model.Instant, key model.IDKey) bool {
	g.now = now
	return g.cancelFlow(key, model.CauseCancelled)
}
