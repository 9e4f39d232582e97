package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

type taskKind uint8

// The values are part of the format.
const (
	taskRemoveEdges      taskKind = iota + 1 // remove the edges from a complete step, and release the steps that waited only for it
	taskRemoveChildEdges                     // the same for the edges from an ended step to the steps that it has added
	taskComplete                             // complete a step whose added steps are now all complete
	taskStop                                 // cancel the steps of a flow that are not in a queue, starting at a key
	taskQueueDeleted                         // cancel the steps of all flows in a deleted queue, starting at a step
	taskForget                               // remove the steps of a flow whose retention is over
	taskTrim                                 // forget the done steps of a running flow, starting at a key

	// These came with machine.RulesDurable.
	taskForgetCopies    // forget the copies in a deleted queue, starting at a step
	taskDropJobs        // drop the kept jobs of a closed flow, starting at a key
	taskResume          // begin to resume a flow
	taskReopenCancelled // the first pass of that after a skip, starting at a key
	taskReopenAll       // the same after a retry
	taskUncomplete      // the reverse of taskComplete
	taskAwaitParents    // wait for those tasks
	taskRewire          // the second pass, starting at a key

	// These follow a revival.
	taskAuditSteps  // ask the queues about the released steps of all flows, starting at a step
	taskAuditCopies // the same for the copies
)

type task struct {
	kind  taskKind
	at    stepID
	queue model.QueueID // of taskQueueDeleted and taskForgetCopies
}

func (g *Graph) addTask(c task) { g.tasks = append(g.tasks, c) }

// hasTask reports whether f has a task of one of some kinds. It scans all tasks, so a flow calls it about once for each of its turns.
func (g *Graph) hasTask(f *flow, kinds ...taskKind) bool {
	return slices.ContainsFunc(g.tasks, func(t task) bool { return t.at.flow == f.number && slices.Contains(kinds, t.kind) })
}

// HasTasks reports whether RunTask has something to do. g may be nil.
func (g *Graph) HasTasks() bool { return g != nil && len(g.tasks) > 0 }

// RunTask does up to Quantum units of the first task, and returns how many. An unfinished task moves to the end of the list.
func (g *Graph) RunTask(now model.Instant) (did int) {
	g.now = now
	c := g.tasks[0]
	g.tasks = g.tasks[1:]
	if len(g.tasks) == 0 {
		g.tasks = nil
	}
	f, exists := btree.Get(g.flows, flow{number: c.at.flow})
	for more := true; more; did++ {
		if did >= Quantum {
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
		case taskForgetCopies:
			more = g.forgetNextCopies(&c)
		case taskDropJobs:
			more = exists && g.dropNextJob(&f, &c.at)
		case taskResume:
			if exists {
				g.beginResume(&f)
			}
			more = false
		case taskReopenCancelled, taskReopenAll:
			more = g.reopenNext(&f, &c)
		case taskUncomplete:
			s, _ := g.step(&f, c.at.key)
			g.uncomplete(&f, &s)
			more = false
		case taskAwaitParents:
			g.awaitParents(&f)
			more = false
		case taskRewire:
			var looked int
			looked, more = g.rewireNext(&f, &c.at)
			did += looked
		case taskAuditSteps:
			more = g.auditNextStep(&c.at)
		case taskAuditCopies:
			more = g.auditNextCopies(&c.at)
		}
	}
	if exists && c.kind != taskQueueDeleted && c.kind != taskForgetCopies { // those store each flow that they change
		g.store(&f)
	}
	return did
}

// removeEdge removes the first edge from a step, and releases its target if that waits for nothing else. It reports whether there was an
// edge.
func (g *Graph) removeEdge(f *flow, from stepID, inner bool) bool {
	e, ok := g.firstEdge(from, inner)
	if !ok || f.resumes > 0 && g.reopened(f, from.key, inner) {
		return false
	}
	btree.Delete(g.edges, e)
	h, ok := btree.Get(g.held, heldStep{stepID: stepID{from.flow, e.to}})
	if !ok {
		return true // the target was cancelled
	}
	h.waits--
	if h.waits > 0 || f.stopping { // if the flow is stopping, taskStop will cancel the step
		btree.ReplaceOrInsert(g.held, h)
		return true
	}
	s, _ := g.step(f, e.to)
	if f.resuming && !f.reopening && g.cancelsOnlyDependents(f) { // it may lack the edges from steps that were reopened
		btree.ReplaceOrInsert(g.held, h)
		g.rewire(f, s)
		return true
	}
	btree.Delete(g.held, h)
	g.release(f, s, h.StepMessage)
	return true
}

// reopened reports whether the edges from a step count again, since it was reopened after the task that removes them was added.
func (g *Graph) reopened(f *flow, key model.StepKey, inner bool) bool {
	s, ok := g.step(f, key)
	return ok && (!s.state.Final() || !inner && s.open > 0)
}

// next returns the first step at or after at, and advances at past it.
func (g *Graph) next(at *stepID) (first step, ok bool) {
	btree.AscendGreaterOrEqual(g.steps, step{stepID: *at}, func(s step) bool {
		first = s
		ok = true
		return false
	})
	*at = first.next()
	return first, ok
}

func (g *Graph) stopNext(f *flow, at *stepID) bool {
	s, ok := g.next(at)
	switch {
	case !ok || s.flow != f.number:
		return false
	case s.state == model.StepWaiting && !f.IsCallback(s.key):
		g.unhold(f, s, model.StepCancelled)
	case s.state == model.StepDead:
		g.end(f, s, model.StepFailed, "")
	case s.state == model.StepReplayed, s.marks.outcome() == model.StepRunFinished:
		g.review(f, s)
	}
	return at.flow == f.number
}

// noteQueueGone is the text of a step that was cancelled because its queue was deleted.
const noteQueueGone = "its queue was deleted"

// cancelNextOfDeleted looks at the next step, and cancels it if it was released to the deleted queue. A waiting step is cancelled later, by
// its outbox, because the steps after it must still wait for the steps before it.
func (g *Graph) cancelNextOfDeleted(c *task) bool {
	s, ok := g.next(&c.at)
	if !ok || s.queue != c.queue || s.state == model.StepDone {
		return ok
	}
	if f, _ := btree.Get(g.flows, flow{number: s.flow}); f.recoverable || s.state != model.StepWaiting && !s.state.Final() {
		g.noteQueueGone(&f, s)
		g.store(&f)
	}
	return true
}

func (g *Graph) forgetNext(at stepID) bool {
	gone := flow{number: at.flow}
	if c, ok := g.firstCopy(at); ok && c.flow == gone.number {
		if c.kind == copySaved {
			g.discard(&gone, c)
		} else {
			g.removeCopy(&gone, c)
		}
		return true
	}
	s, ok := g.next(&at)
	ok = ok && s.flow == gone.number
	if ok && s.state != model.StepDone {
		g.dropKept(&gone, s.stepID)
		g.removeBlocker(&gone, &s)
	}
	if ok {
		btree.Delete(g.steps, s)
		g.dropText(s.stepID)
	}
	if btree.Len(g.flows)+btree.Len(g.steps) == 0 {
		g.broker = model.FlowBroker{} // snapshots return to the plain section
	}
	return ok
}

// Quantum is how many units of work one task, sweep or outbox does before the next has its turn. Logs depend on it.
const Quantum = 128
