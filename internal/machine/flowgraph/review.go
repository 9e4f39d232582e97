package flowgraph

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The events about the copies of a job come in any order. So an event only updates the records, and review then derives from the records
// and the state of the step what has to happen next.

// track is Handle for a tracked event of a recoverable flow.
func (g *Graph) track(f *flow, from model.QueueID, n *Event) {
	unknownQueue := g.home.findOutbox(from) == nil
	c := jobCopy{stepID: stepID{f.number, n.Step}, queue: from, number: n.Number}
	switch n.Kind { //nolint:exhaustive // the others report that a copy has arrived, or are for queues
	case EventEcho:
		g.echoed(f, c)
	case EventReturned:
		g.removeCopy(f, jobCopy{stepID: c.stepID, queue: from, number: n.Number, kind: copyHandler})
	case EventLeft, EventDone, EventDead, EventDropped, EventCancelled:
		g.removeCopy(f, c)
	}
	s, ok := g.step(f, n.Step)
	if n.Keep && (!ok || s.queue != from) {
		g.discard(f, c)
	}
	switch {
	case !ok:
	case s.queue == from && n.Kind <= EventReplayed:
		g.trackRun(f, s, c, n)
	case s.queue == from && n.Kind == EventReturned && n.Outcome == model.StepRunFinished:
		g.succeedLate(f, s, n.Text)
	case s.queue == from && n.Kind == EventReturned && n.Number == 0:
		s.marks.raiseOutcome(n.Outcome)
		btree.ReplaceOrInsert(g.steps, s)
	default:
		g.trackLetter(f, &s, c, n)
		g.review(f, s)
	}
	// The event may be the last of a queue whose deletion the graph has already dealt with. A probe finds that out.
	if o := g.home.findOutbox(from); unknownQueue && o != nil && o.copies > 0 {
		g.request(f, from, copyUnconfirmed, Event{Kind: EventProbe})
	}
}

// trackLetter records an event about a dead letter. A dead-letter queue that takes a returning letter for a replayed step reports it with
// the events of steps.
func (g *Graph) trackLetter(f *flow, s *step, c jobCopy, n *Event) {
	c.value = uint32(n.Rank)
	lost := Event{Loss: n.Loss}
	switch n.Kind { //nolint:exhaustive // the others say nothing about a dead letter
	case EventLetter, EventReplayed:
		c.kind = copyLetter
		g.putLetter(f, c)
	case EventLetterDies, EventDead:
		c.kind = copyDying
		g.putLetter(f, c)
	case EventLeft:
		if n.Loss != model.LossNone {
			lost.Text = n.Text // the fence
			break
		}
		for _, id := range decodeQueues(n.Text) {
			g.expect(f, s, id, Event{})
		}
	case EventDone, EventDropped, EventCancelled:
		lost.Loss = lossByEnd[n.Kind]
	}
	if lost.Loss != model.LossNone {
		s.marks.setLoss(lost.Loss)
		btree.ReplaceOrInsert(g.steps, *s)
		g.expect(f, s, s.queue, lost)
	}
}

// lossByEnd says what the end of a step means if the message was really a dead letter.
var lossByEnd = map[EventKind]model.LetterLoss{
	EventDone: model.LossConsumed, EventDropped: model.LossDiscarded, EventCancelled: model.LossRemoved,
}

// RestateLoss turns n into an EventLeft if a dead-letter queue reports the loss of a letter as the end of a replayed step. Only an
// EventLeft can carry a Fence. g may be nil.
func (g *Graph) RestateLoss(from model.QueueID, n *Event) {
	if g == nil || !n.Replayed || !n.tracked() || lossByEnd[n.Kind] == model.LossNone {
		return
	}
	f, _ := g.find(n.Flow)
	if s, ok := g.step(&f, n.Step); ok && f.recoverable && s.queue != from {
		n.Loss = lossByEnd[n.Kind]
		n.Kind = EventLeft
		n.Text = ""
	}
}

// trackRun applies an event that says that the job of s has entered or left its own queue.
func (g *Graph) trackRun(f *flow, s step, c jobCopy, n *Event) {
	put := func(kind copyKind, value uint32) {
		c.kind = kind
		c.value = value
		g.putCopy(f, c)
	}
	switch {
	case n.Kind == EventReplayed:
		put(copyRunning, 0)
	case n.Kind == EventDead:
		put(copyDying, uint32(newestRank))
	case n.Keep:
		put(copySaved, n.Message.Size)
	}
	if n.Running {
		put(copyHandler, 0)
	}
	s.marks.raiseOutcome(n.Outcome)
	btree.ReplaceOrInsert(g.steps, s)
	awaited := s.state == model.StepReleased && !n.Replayed || s.state == model.StepReplayed && n.Replayed
	switch {
	case n.Kind == EventDone && awaited:
		g.end(f, s, model.StepDone, n.Text)
	case n.Kind == EventDone:
		g.succeedLate(f, s, n.Text)
	case n.Kind == EventReplayed, !awaited, n.Replayed && hasCopy(g.copiesOf(s.stepID), copyRunning, copyCancelling):
		g.review(f, s)
	case n.Keep && !f.stopping: // the flow was resumed while the cancellation was on its way
		g.setState(f, &s, model.StepReplayed)
		g.review(f, s)
	default:
		g.applyEnd(f, s, n)
	}
}

// succeedLate records that a handler has succeeded with a step which the flow had given up. The step never runs again.
func (g *Graph) succeedLate(f *flow, s step, result string) {
	if s.state != model.StepDone && s.state != model.StepReleased {
		s.marks.raiseOutcome(model.StepRunFinished)
		btree.ReplaceOrInsert(g.steps, s)
		g.setText(f, &s, result)
	}
	g.review(f, s)
}

// review does what follows from the state of s and its copies. s must be stored.
func (g *Graph) review(f *flow, s step) {
	switch {
	case !f.recoverable || s.state == model.StepReleased:
	case s.state == model.StepDead || s.state == model.StepReplayed:
		g.reviewAwaited(f, s)
	case s.state != model.StepDone || f.copies > 0:
		g.reviewIdle(f, s)
	}
}

// reviewAwaited is review for a step whose flow waits for a replay, or has asked for one.
func (g *Graph) reviewAwaited(f *flow, s step) {
	all := g.copiesOf(s.stepID)
	switch {
	case s.marks.outcome() == model.StepRunFinished:
		g.end(f, s, model.StepDone, "")
	case s.marks.has(queueGone):
		g.end(f, s, model.StepCancelled, noteQueueGone)
	case hasCopy(all, copyRunning, copyCancelling):
		g.setState(f, &s, model.StepReplayed)
		for _, c := range all {
			if c.kind == copyRunning && f.stopping {
				g.cancelCopy(f, c)
			}
		}
	case len(all) == 0:
		s.marks |= letterGone
		g.end(f, s, model.StepFailed, "")
	case s.state == model.StepDead, hasCopy(all, copyAsked, copyReturning):
	case f.stopping && hasCopy(all, copySaved):
		g.end(f, s, model.StepCancelled, "")
	case f.stopping:
		g.end(f, s, model.StepFailed, "")
	case hasCopy(all, copyExpected, copyHandler):
	default:
		if best := slices.MaxFunc(all, byPreference); best.kind != copyDying {
			g.callBack(f, &s, best)
		}
	}
}

// byPreference orders the dead letters and saved jobs of a step, with the one for a retry last.
func byPreference(a, b jobCopy) int {
	return cmp.Or(cmp.Compare(wire.Bit(a.kind == copySaved), wire.Bit(b.kind == copySaved)), cmp.Compare(a.value, b.value),
		cmp.Compare(wire.Bit(a.kind == copyLetter), wire.Bit(b.kind == copyLetter)))
}

// reviewIdle is review for a step that is waiting or has ended.
func (g *Graph) reviewIdle(f *flow, s step) {
	compensating := f.OnFailure && f.stopping
	if compensating && s.state > model.StepDone && s.marks.outcome() == model.StepRunFinished { // OnFailure must see it as done
		g.setState(f, &s, model.StepDone)
		g.noteDone(f, &s)
	}
	if f.closed != notClosed || s.state == model.StepDone || s.marks.has(skipped|queueGone) {
		g.dropKept(f, s.stepID)
	}
	over := s.state == model.StepDone || s.state.Final() && f.closed != notClosed
	for _, c := range g.copiesOf(s.stepID) {
		switch {
		case c.kind == copyRunning && (compensating || s.marks.has(skipped)):
			g.cancelCopy(f, c)
		case c.kind == copySaved && !f.needsSaved(&s), c.isLetter() && s.marks.has(skipped):
			g.discard(f, c)
		case c.isLetter() && over:
			g.removeCopy(f, c)
		}
	}
	g.updateBlocker(f, &s)
}

// noteQueueGone records that the queue of s was deleted.
func (g *Graph) noteQueueGone(f *flow, s step) {
	if f.recoverable {
		s.marks |= queueGone
		if s.state == model.StepReleased || s.state == model.StepReplayed {
			s.marks.raiseOutcome(model.StepRunUnknown)
		}
		btree.ReplaceOrInsert(g.steps, s)
	}
	if s.state != model.StepWaiting && !s.state.Final() {
		g.end(f, s, model.StepCancelled, noteQueueGone)
	} else {
		g.review(f, s)
	}
}
