package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// A revived Raft group may have lost events that their senders count as delivered: a released step in the group of its queue, or the end of
// a step in the group of the graph. The flow would wait for that step for ever, even after a cancel. So after any revival the graph asks
// the queues about everything that it waits for.
//
// Each question follows the earlier events for its queue, and each answer the earlier events of that queue. So what the queue does not
// have, and the graph still waits for when the answer arrives, is lost.

// noteLost is the text of a step that has failed for that reason.
const noteLost = "its job or its result was lost in a revival"

// The subjects of a question. They are the Text of an EventAudit and of its EventMissing, and part of the format.
const (
	subjectStep    = "step"    // the job of a step, whose number the graph does not know
	subjectRunning = "running" // a replayed or restored job
	subjectWanted  = "wanted"  // a job that the graph has called back
	subjectStored  = "stored"  // a dead letter or a saved job
	subjectHandler = "handler" // the handler of a cancelled delivery
	subjectProbe   = "probe"   // probes; a queue answers those at once, so it never has one
)

func (a jobCopy) subject() string {
	switch a.kind {
	case copyRunning, copyCancelling:
		return subjectRunning
	case copyAsked:
		return subjectWanted
	case copyHandler:
		return subjectHandler
	case copyExpected, copyReturning, copyUnconfirmed:
		return subjectProbe
	case copyLetter, copyDying, copySaved:
	}
	return subjectStored
}

// ReportRevival tells the graph that the Raft group of this queue was revived. s does not belong to ParkingQueue.
func (s *State) ReportRevival() { s.send(model.ParkingID, Event{Kind: EventRevived}) }

// Audit begins to ask the queues about all that the flows wait for. An audit that is under way starts again.
func (g *Graph) Audit() {
	g.home.extended = true
	g.tasks = slices.DeleteFunc(g.tasks, func(t task) bool { return t.kind == taskAuditSteps || t.kind == taskAuditCopies })
	g.addTask(task{kind: taskAuditSteps})
	g.addTask(task{kind: taskAuditCopies})
}

// awaitsEnd reports whether f waits for the queue of s to report its end, and has no copy that stands for the job.
func (f *flow) awaitsEnd(s *step) bool {
	return s.state == model.StepReleased || s.state == model.StepReplayed && !f.recoverable
}

// auditNextStep asks about the first step at or after at, and reports whether there was one.
func (g *Graph) auditNextStep(at *stepID) bool {
	s, ok := g.next(at)
	if !ok {
		return false
	}
	if f, exists := btree.Get(g.flows, flow{number: s.flow}); exists && f.awaitsEnd(&s) {
		g.home.send(s.queue, Event{Kind: EventAudit, Flow: f.key, Step: s.key, Text: subjectStep})
	}
	return true
}

// auditNextCopies asks about the copies of the next step that has any, and reports whether there was one.
func (g *Graph) auditNextCopies(at *stepID) bool {
	first, ok := g.firstCopy(*at)
	if !ok {
		return false
	}
	*at = first.next()
	f, exists := btree.Get(g.flows, flow{number: first.flow})
	if !exists {
		return true
	}
	for _, c := range g.copiesOf(first.stepID) {
		g.home.send(c.queue, Event{Kind: EventAudit, Flow: f.key, Step: c.key, Number: c.number, Text: c.subject()})
	}
	return true
}

// AnswerAudit applies an EventAudit. It answers only if the queue does not have the subject.
func (s *State) AnswerAudit(n *Event) {
	if !s.hasSubject(n) {
		s.send(model.ParkingID, Event{Kind: EventMissing, Flow: n.Flow, Step: n.Step, Number: n.Number, Text: n.Text})
	}
}

func (s *State) hasSubject(n *Event) bool {
	switch n.Text {
	case subjectStep:
		_, linked := s.NumberOf(n.Flow, n.Step)
		return linked
	case subjectRunning:
		return s.HasLinks() && s.IsLinked(n.Number)
	case subjectWanted:
		return s.IsWanted(n.Number)
	case subjectStored: // a job that is linked again reports its end under the same number
		return s.IsLetter(n.Number) || s.IsSaved(n.Number) || s.HasLinks() && s.IsLinked(n.Number)
	case subjectHandler:
		for h := range btree.All(s.handlers) {
			if h.number == n.Number {
				return true
			}
		}
	}
	return false
}

// handleMissing applies an EventMissing.
func (g *Graph) handleMissing(from model.QueueID, n *Event) {
	f, ok := g.find(n.Flow)
	if !ok {
		return
	}
	if n.Text == subjectStep {
		g.loseStep(&f, from, n.Step)
	} else {
		g.loseCopy(&f, from, n)
	}
	g.store(&f)
}

func (g *Graph) loseStep(f *flow, from model.QueueID, key model.StepKey) {
	s, ok := g.step(f, key)
	if !ok || s.queue != from || !f.awaitsEnd(&s) {
		return
	}
	if f.recoverable {
		s.marks.raiseOutcome(model.StepRunUnknown)
	}
	g.end(f, s, model.StepFailed, noteLost)
}

func (g *Graph) loseCopy(f *flow, from model.QueueID, n *Event) {
	c := jobCopy{stepID: stepID{f.number, n.Step}, queue: from, number: n.Number}
	if n.Text == subjectHandler {
		c.kind = copyHandler
	}
	c, ok := btree.Get(g.copies, c)
	switch {
	case !ok || n.Text != subjectStored && n.Text != c.subject():
	case n.Text == subjectProbe: // one new probe stands for all that are unanswered
		g.removeCopy(f, c)
		g.request(f, from, c.kind, Event{Kind: EventProbe, Step: n.Step})
	case n.Text == subjectHandler:
		g.track(f, from, &Event{Kind: EventReturned, Step: n.Step, Number: n.Number})
	default:
		g.track(f, from, &Event{Kind: EventLeft, Step: n.Step, Number: n.Number, Loss: model.LossQueueDeleted})
	}
}
