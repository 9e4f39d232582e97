package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// A failed flow keeps the jobs of the steps that it has cancelled. The graph has those that had not reached their queues, and the queues
// have the others (savedjobs.go). The flow drops them all when it is closed or forgotten.

// keptBytes returns what a kept job with a message of that size counts against MaxKeptJobBytes.
func keptBytes(size uint32) int64 { return model.KeptJobBytes + int64(size) }

// keepsJobs reports whether f has failed, and may be resumed.
func (f *flow) keepsJobs() bool { return f.recoverable && f.failed && f.closed == notClosed }

// needsSaved reports whether a retry could use the saved job of s.
func (f *flow) needsSaved(s *step) bool {
	if f.closed != notClosed || s.marks.has(skipped|excused) {
		return false
	}
	return s.state != model.StepDone || s.key == model.KeyOnEnd && f.stepsFailed
}

// keep takes over the message of a step that is about to be cancelled, if f needs it, and reports whether it has.
func (g *Graph) keep(f *flow, s *step, message StepMessage) bool {
	o := g.home.outboxTo(s.queue)
	if !f.keepsJobs() || o.lost || !message.exists() {
		return false
	}
	btree.ReplaceOrInsert(g.kept, heldStep{stepID: s.stepID, StepMessage: message})
	f.kept += keptBytes(message.Size)
	o.jobs++
	o.waiters++
	return true
}

// takeKept removes the kept message of a step, and returns it, or the zero value.
func (g *Graph) takeKept(f *flow, id stepID) StepMessage {
	h, ok := btree.Delete(g.kept, heldStep{stepID: id})
	if ok {
		f.kept -= keptBytes(h.Size)
		g.home.outboxTo(h.Queue).jobs--
		g.countWaiters(h.Queue, -1)
	}
	return h.StepMessage
}

func (g *Graph) dropKept(f *flow, id stepID) { g.free(id, g.takeKept(f, id)) }

// free drops the message of a step, which may be the zero value, with its signals.
func (g *Graph) free(id stepID, message StepMessage) {
	if message.exists() {
		g.home.dropSignals(g.home.takeJournal(id))
	}
	if message.Ref != 0 {
		g.effects = append(g.effects, Effect{Kind: FreeMessage, Ref: message.Ref})
	}
}

// closeFlow makes the failure or the cancellation of f final.
func (g *Graph) closeFlow(f *flow, why closure) {
	if !f.recoverable || f.closed != notClosed {
		return
	}
	f.closed = why
	f.wish = resumeNone
	if f.kept > 0 || f.blockers > 0 {
		g.addTask(task{kind: taskDropJobs, at: stepID{flow: f.number}})
	}
}

// dropNextJob reviews the first step at or after at, which drops its job since f is closed. It reports whether more may follow.
func (g *Graph) dropNextJob(f *flow, at *stepID) bool {
	s, ok := g.next(at)
	if !ok || s.flow != f.number {
		return false
	}
	g.review(f, s)
	return at.flow == f.number && (f.kept > 0 || f.blockers > 0)
}

// keeper returns the place of f among the ended flows that keep jobs. Beyond MaxKeptJobBytes the first is closed. A flow that alone exceeds
// the limit comes first, so that it displaces no other.
func (f *flow) keeper() (_ flowTimer, ok bool) {
	if f.phase != flowEnded || f.kept == 0 || f.closed != notClosed {
		return flowTimer{}, false
	}
	if f.kept > model.MaxKeptJobBytes {
		return flowTimer{flow: f.number}, true
	}
	return f.timer(), true
}

func (g *Graph) keepsTooMuch() bool { return g.keptBytes > model.MaxKeptJobBytes }

// blocker is a step that has not succeeded by its own fault, or whose job is gone. The flow cannot succeed until it is retried or skipped.
type blocker struct {
	stepID
	queue model.QueueID
	lost  bool // its job is gone, so it can only be skipped
}

// before puts the lost steps of a flow first.
func (a blocker) before(b blocker) bool {
	if a.flow == b.flow && a.lost != b.lost {
		return a.lost
	}
	return a.stepID.before(b.stepID)
}

var newBlockers = btree.Maker(func(a, b blocker) bool { return b.before(a) }, nil)

// firstBlocker returns a blocker of f, and one that is lost if there is any.
func (g *Graph) firstBlocker(f *flow) (first blocker, ok bool) {
	btree.AscendGreaterOrEqual(g.blockers, blocker{stepID: stepID{flow: f.number}, lost: true}, func(b blocker) bool {
		first = b
		ok = b.flow == f.number
		return false
	})
	return first, ok
}

func (g *Graph) countBlocker(f *flow, queue model.QueueID, sign int32) {
	f.blockers += sign
	f.bytes += int64(sign) * blockerBytes
	g.home.outboxTo(queue).jobs += sign
}

func (g *Graph) removeBlocker(f *flow, s *step) {
	for _, lost := range [...]bool{true, false} {
		if _, ok := btree.Delete(g.blockers, blocker{stepID: s.stepID, lost: lost}); ok {
			g.countBlocker(f, s.queue, -1)
			g.countWaiters(s.queue, -int32(wire.Bit(!lost)))
		}
	}
}

// updateBlocker lists s among the blockers exactly if it is one.
func (g *Graph) updateBlocker(f *flow, s *step) {
	g.removeBlocker(f, s)
	unsuccessful := s.state == model.StepFailed || s.state == model.StepCancelled
	if !unsuccessful || f.closed != notClosed || s.marks.has(skipped|excused) || s.marks.outcome() == model.StepRunFinished {
		return
	}
	all := g.copiesOf(s.stepID)
	kept := hasCopy(all, copySaved) || btree.Has(g.kept, heldStep{stepID: s.stepID})
	elsewhere := hasCopy(all, copyLetter, copyDying, copyAsked, copyRunning, copyCancelling, copyExpected, copyReturning)
	lost := s.marks.has(queueGone) || !kept && !elsewhere
	if lost || !kept || s.state == model.StepFailed {
		btree.ReplaceOrInsert(g.blockers, blocker{s.stepID, s.queue, lost})
		g.countBlocker(f, s.queue, 1)
		g.countWaiters(s.queue, int32(wire.Bit(!lost)))
	}
}
