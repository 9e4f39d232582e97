package flowgraph

import (
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Retry and Skip check their conditions, and record a wish to resume the flow. A flow that has stopped first waits until its steps, their
// handlers and its callbacks have ended. Tasks then visit its steps twice:
//
//  1. Each unfinished step waits again, behind a guard: an edge from itself. A step that waits for a replay asks for its dead letter.
//  2. Each waiting step loses its guard, and gets the edges from what is unfinished now. A step without any is released.
//
// All of this is state, so a crash only interrupts it. If the flow stops again in between, it cancels the reopened steps like any others.

// resumeMode says which steps run again. The values are part of the format.
type resumeMode uint8

const (
	resumeNone      resumeMode = iota
	resumeCancelled            // after Skip: those that the flow has cancelled
	resumeAll                  // after Retry: the dead ones too
)

func guardOf(s *step) edge { return edge{from: s.stepID, to: s.key, order: math.MaxUint32} }

// halted reports whether f releases no more steps.
func (f *flow) halted() bool { return f.stopping || f.phase >= flowCallbacks }

func (f *flow) mayResume() bool {
	return f.wish != resumeNone && (!f.halted() || f.unfinished == 0 && f.unconfirmed == 0 && f.handlers == 0)
}

// refusal returns why f can be neither retried nor skipped in, or nil.
func (f *flow) refusal() error {
	why := ""
	switch {
	case !f.recoverable:
		why = "the flow was started by an earlier release, and has not kept its jobs; replay its dead letters, or start it with another ID"
	case f.closed == notClosed:
		return nil
	case f.closed == closedByOnFailure || f.fsync != fsyncNotNeeded:
		why = `step "OnFailure" has been released, so the work of the flow is being undone; start it with another ID`
	case f.closed == closedByLimit:
		why = "the flow has dropped its jobs, since those of all failed flows exceeded 512 MiB; start it with another ID"
	case f.cancelled && f.reason != nil:
		why = f.reason.String() + "; start it with another ID"
	default:
		why = "the flow was cancelled after it had failed; start it with another ID"
	}
	return errtext.Errorf("%w: %s", engine.ErrPrecondition, why)
}

// lostJob returns an error that names a step whose job is gone, or nil if f has none.
func (g *Graph) lostJob(f *flow) error {
	b, ok := g.firstBlocker(f)
	if !ok || !b.lost {
		return nil
	}
	s, _ := g.step(f, b.key)
	why := "it has left no dead letter"
	switch {
	case s.marks.has(queueGone):
		why = noteQueueGone
	case s.state == model.StepCancelled:
		why = "it was cancelled or purged in its queue"
	case s.marks.loss() != model.LossNone:
		why = "its dead letter " + s.marks.loss().String()
	}
	return errtext.Errorf("%w: the job of step %q is gone, since %s; skip that step first", engine.ErrPrecondition, s.name(), why)
}

// Retry runs the dead and the cancelled steps of the flow with the key of an id again. If it returns an error, it has changed nothing.
func (g *Graph) Retry(now model.Instant, key model.IDKey) error {
	g.now = now
	f, ok := g.find(key)
	switch {
	case !ok || f.over(now):
		return engine.ErrNotFound
	case f.state() == model.FlowDone:
		return nil
	}
	if err := f.refusal(); err != nil {
		return err
	}
	if err := g.lostJob(&f); err != nil {
		return err
	}
	for s := range g.callbacks(&f) {
		if s.state == model.StepDead {
			g.replay(&f, s)
		}
	}
	if f.failed || f.counts[model.StepDead] > 0 {
		g.wishToResume(&f, resumeAll)
	}
	g.store(&f)
	return nil
}

// Skip gives up a step of the flow with the key of an id. If it returns an error, it has changed nothing.
func (g *Graph) Skip(now model.Instant, key model.IDKey, name string, in model.QueuedJob) error {
	g.now = now
	f, ok := g.find(key)
	if !ok || f.over(now) {
		return engine.ErrNotFound
	}
	s, ok := g.step(&f, model.StepKeyOf(name))
	switch {
	case !ok || s.name() != name:
		return errtext.Errorf("the flow has no such step, or has forgotten it since it is done: %w", engine.ErrNotFound)
	case s.marks.has(skipped):
		return nil
	}
	if err := g.maySkip(&f, &s, in.Number != 0 && in.Run == f.run); err != nil {
		return err
	}
	if s.state == model.StepReleased { // the graph has no record of a first run, and needs one to cancel it
		g.putCopy(&f, jobCopy{stepID: s.stepID, queue: s.queue, number: in.Number, kind: copyRunning})
	}
	g.skip(&f, s)
	switch b, blocked := g.firstBlocker(&f); {
	case !f.failed:
	case !blocked:
		g.wishToResume(&f, resumeCancelled)
	case f.reason != nil && f.reason.Step == name:
		other, _ := g.step(&f, b.key)
		g.blame(&f, &other)
	}
	g.store(&f)
	return nil
}

func (g *Graph) maySkip(f *flow, s *step, retrying bool) error {
	if err := f.refusal(); err != nil {
		return err
	}
	switch {
	case s.state == model.StepDone:
		return errtext.Errorf("%w: step %q is done", engine.ErrPrecondition, s.name())
	case s.active() && !retrying:
		return errtext.Errorf("%w: step %q is in its queue, and has not failed; it can be skipped once it has", engine.ErrPrecondition,
			s.name())
	case f.IsCallback(s.key) && (s.state == model.StepWaiting || s.state == model.StepSkipped):
		return errtext.Errorf("%w: step %q is a callback that has not run", engine.ErrPrecondition, s.name())
	case f.halted() && btree.Has(g.blockers, blocker{stepID: s.stepID}):
		// The flow could not go on. A lost step itself can always be skipped, or two of them would block each other.
		return g.lostJob(f)
	}
	return nil
}

// active reports whether s is in its queue, or on its way there.
func (s *step) active() bool { return s.state == model.StepReleased || s.state == model.StepReplayed }

func (g *Graph) skip(f *flow, s step) {
	s.marks |= skipped
	if s.state == model.StepDead || s.state == model.StepFailed || s.active() {
		s.marks |= excused
	}
	switch {
	case s.state == model.StepDead, s.active():
		g.end(f, s, model.StepSkipped, "")
		return
	case s.state == model.StepWaiting: // it keeps its place, since the steps behind it must still wait for the steps before it
		h, _ := btree.Get(g.held, heldStep{stepID: s.stepID})
		g.free(s.stepID, h.StepMessage)
		h.StepMessage = StepMessage{}
		btree.ReplaceOrInsert(g.held, h)
		btree.ReplaceOrInsert(g.steps, s)
	default:
		g.setState(f, &s, model.StepSkipped)
	}
	g.review(f, s)
}

func (g *Graph) wishToResume(f *flow, mode resumeMode) {
	if f.halted() && f.Timeout > 0 {
		f.deadline = g.now + model.Instant(f.Timeout)
		f.expired = false
	}
	if f.phase == flowEnded {
		f.phase = flowCallbacks
		f.at = 0
	}
	f.wish = max(f.wish, mode)
}

// beginResume is taskResume.
func (g *Graph) beginResume(f *flow) {
	mode := f.wish
	switch {
	case !f.mayResume():
		f.resuming = false
		return
	case f.halted() && g.hasTask(f, taskRemoveEdges, taskRemoveChildEdges, taskStop): // an old edge would count for a reopened step
		g.addTask(task{kind: taskResume, at: stepID{flow: f.number}})
		return
	case mode == resumeCancelled && f.blockers > 0: // another step has failed since the Skip
		f.wish = resumeNone
		f.resuming = false
		g.blameBlocker(f)
		return
	}
	f.wish = resumeNone
	f.resumes++
	f.reopening = g.cancelsOnlyDependents(f)
	f.unfinished++ // until endResume
	f.failed = false
	f.setReason(nil)
	if f.halted() {
		f.phase = flowRunning
		f.stopping = false
		g.reopenCallbacks(f)
	}
	kind := taskReopenCancelled
	if mode == resumeAll {
		kind = taskReopenAll
	}
	g.addTask(task{kind: kind, at: stepID{flow: f.number}})
}

func (g *Graph) blameBlocker(f *flow) {
	if b, ok := g.firstBlocker(f); ok {
		s, _ := g.step(f, b.key)
		g.blame(f, &s)
	}
}

// reopenCallbacks lets the callbacks wait again that have failed, or that depend on an outcome which no longer holds.
func (g *Graph) reopenCallbacks(f *flow) {
	for s := range g.callbacks(f) {
		switch {
		case s.marks.has(skipped | excused):
		case s.state == model.StepFailed, s.state == model.StepCancelled, s.state == model.StepSkipped && s.key == model.KeyOnSuccess:
			g.holdAgain(f, &s, 0)
		case s.state == model.StepDone && hasCopy(g.copiesOf(s.stepID), copySaved):
			s.marks &^= outcomeBits
			g.holdAgain(f, &s, 0)
		}
	}
	f.stepsFailed = false
}

// holdAgain makes a step that has ended wait for some edges.
func (g *Graph) holdAgain(f *flow, s *step, edges uint32) {
	s.marks &^= letterGone
	g.setState(f, s, model.StepWaiting)
	if s.marks.outcome() != model.StepRunFinished {
		g.setText(f, s, "")
	}
	g.home.outboxTo(s.queue).users++
	btree.ReplaceOrInsert(g.held, heldStep{stepID: s.stepID, StepMessage: g.takeKept(f, s.stepID), waits: edges})
	g.removeBlocker(f, s)
}

// replay makes a step active whose job is not with the graph. review calls the job back.
func (g *Graph) replay(f *flow, s step) {
	g.setState(f, &s, model.StepReplayed)
	g.review(f, s)
}

// reopenNext is the first pass for the first step at or after t.at. It reports whether more may follow.
func (g *Graph) reopenNext(f *flow, t *task) bool {
	s, ok := g.next(&t.at)
	ok = ok && s.flow == f.number && !f.stopping
	all := t.kind == taskReopenAll
	if ok && s.marks.has(barring|addedBarring) {
		s.marks &^= barring | addedBarring
		btree.ReplaceOrInsert(g.steps, s)
	}
	switch {
	case !ok || f.IsCallback(s.key):
	case s.state == model.StepDead && all:
		g.replay(f, s)
	case s.state <= model.StepDone, s.marks.has(excused):
	case all || s.state != model.StepFailed || s.marks.outcome() == model.StepRunFinished:
		g.reopen(f, &s)
	}
	if ok && t.at.flow == f.number {
		return true
	}
	g.addTask(task{kind: taskAwaitParents, at: stepID{flow: f.number}})
	return false
}

// reopen makes a step that has ended wait behind its guard.
func (g *Graph) reopen(f *flow, s *step) {
	wasComplete := s.complete()
	g.holdAgain(f, s, 1)
	btree.ReplaceOrInsert(g.edges, guardOf(s))
	if wasComplete {
		g.uncomplete(f, s)
	}
}

// uncomplete is the reverse of complete, for the parent of s or its flow.
func (g *Graph) uncomplete(f *flow, s *step) {
	parent, ok := g.parentOf(f, s)
	if !ok {
		f.unfinished++
		return
	}
	if parent.complete() {
		g.addTask(task{kind: taskUncomplete, at: parent.stepID}) // a task, since the chain of parents may be long
	}
	g.countDone(f, &parent, -1)
	parent.open++
	g.countDone(f, &parent, 1)
	btree.ReplaceOrInsert(g.steps, parent)
}

// awaitParents starts the second pass once all steps are incomplete again that have reopened descendants.
func (g *Graph) awaitParents(f *flow) {
	if g.hasTask(f, taskUncomplete) {
		g.addTask(task{kind: taskAwaitParents, at: stepID{flow: f.number}})
		return
	}
	f.reopening = false
	if !f.stopping && g.cancelsOnlyDependents(f) { // not later, since the second pass may cancel steps, which are no blockers
		g.recheckFailure(f)
	}
	g.addTask(task{kind: taskRewire, at: stepID{flow: f.number}})
}

// recheckFailure derives from the blockers whether f has failed, since a step may have failed and been reopened during the resume.
func (g *Graph) recheckFailure(f *flow) {
	f.failed = f.blockers > 0
	f.setReason(nil)
	g.blameBlocker(f)
}

// rewireNext is the second pass for the first step at or after at. It returns how many dependencies it has looked at, and whether more
// steps may follow.
func (g *Graph) rewireNext(f *flow, at *stepID) (looked int, more bool) {
	s, ok := g.next(at)
	ok = ok && s.flow == f.number && !f.stopping
	if ok && s.state == model.StepWaiting && !f.IsCallback(s.key) {
		looked = g.rewire(f, s)
	}
	if ok && at.flow == f.number {
		return looked, true
	}
	g.endResume(f)
	return looked, false
}

func (g *Graph) rewire(f *flow, s step) (looked int) {
	h, _ := btree.Get(g.held, heldStep{stepID: s.stepID})
	if _, guarded := btree.Delete(g.edges, guardOf(&s)); guarded {
		h.waits--
	}
	if s.details != nil {
		looked = len(s.details.after)
		for _, key := range s.details.after {
			if before, ok := g.step(f, key); ok && !before.complete() { // a step that is missing was done, and was forgotten
				g.addEdge(&h, key, s.details.order, false)
			}
		}
	}
	if parent, ok := g.parentOf(f, &s); ok && !parent.state.Final() {
		g.addEdge(&h, parent.key, s.details.order, true)
	}
	btree.ReplaceOrInsert(g.held, h)
	if h.waits == 0 {
		g.releaseHeld(f, s)
	}
	return looked
}

func (g *Graph) endResume(f *flow) {
	f.resuming = false
	f.unfinished--
	if f.stopping {
		return
	}
	if !g.cancelsOnlyDependents(f) {
		g.recheckFailure(f)
	}
	if f.incomplete {
		f.incomplete = false
		f.phase = flowOpen
		f.at = g.now
		btree.ReplaceOrInsert(g.opens, f.timer())
	}
}
