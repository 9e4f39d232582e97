package flowgraph

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// A flow that is started under machine.RulesDurable is recoverable. It follows the dead letters of its steps (copies.go), keeps its jobs
// after a failure (keptjobs.go), and can be resumed (resume.go). Flows from before behave as they did.

// recovery is the part of a flow that only a recoverable flow uses.
type recovery struct {
	reason   *model.FlowReason // nil unless the flow has failed or was cancelled; never changed in place
	holders  []model.QueueID   // the other queues that have had its dead letters; replaced, never changed in place
	deadline model.Instant     // 0: it has no Timeout, or that has passed, or the flow has ended
	resumes  uint32

	recoverable bool
	expired     bool // its Timeout has passed
	incomplete  bool // it was stopped while its submitter was still adding steps
	stepsFailed bool // it had failed or was cancelled when its callbacks began
	resuming    bool // the tasks of resume.go are under way
	reopening   bool // they are in their first pass, and dependents.go applies
	wish        resumeMode
	closed      closure
	fsync       fsyncState

	recoveryTotals
}

// recoveryTotals is derived from the copies, the kept jobs and the blockers of a flow.
type recoveryTotals struct {
	kept        int64 // the keptBytes of its kept and saved jobs
	copies      int32
	moving      int32 // copies that are in the queue of their step, or may be on their way there
	handlers    int32
	unconfirmed int32
	blockers    int32
}

// closure says why a flow can no longer be resumed. The values are part of the format.
type closure uint8

const (
	notClosed closure = iota
	closedByCancel
	closedByOnFailure
	closedByLimit
)

// marks has the rare attributes of a step, in two bytes that would otherwise be padding. The bits are part of the format.
type marks uint16

const (
	policyBits  marks = 3
	outcomeBits marks = 3 << outcomeShift
	lossBits    marks = 7 << lossShift // how its last dead letter was lost

	skipped    marks = 1 << 7  // Skip has given it up
	excused    marks = 1 << 8  // it has had its turn and has not succeeded, but the flow does without it
	queueGone  marks = 1 << 9  // its queue was deleted
	letterGone marks = 1 << 10 // it has failed because no copy of its job was left

	barring      marks = 1 << 11 // the steps that wait for it are cancelled, see dependents.go
	addedBarring marks = 1 << 12 // a step that it has added, directly or through others, is barring
	allMarks     marks = 1<<13 - 1

	outcomeShift = 2
	lossShift    = 4
)

// has reports whether any of some is set.
func (m *marks) has(some marks) bool { return *m&some != 0 }

func (m *marks) policy() model.StepPolicy { return model.StepPolicy(*m & policyBits) }

func (m *marks) outcome() model.StepOutcome {
	return model.StepOutcome(*m & outcomeBits >> outcomeShift)
}

func (m *marks) loss() model.LetterLoss { return model.LetterLoss(*m & lossBits >> lossShift) }

func (m *marks) raiseOutcome(to model.StepOutcome) {
	*m = *m&^outcomeBits | marks(max(to, m.outcome()))<<outcomeShift
}

func (m *marks) setLoss(to model.LetterLoss) { *m = *m&^lossBits | marks(to)<<lossShift }

// optional reports whether the flow can succeed without s.
func (s *step) optional() bool { return s.marks.policy() == model.OwnPolicy(model.FlowContinues) }

// blame makes s, which has not succeeded, the reason of f.
func (g *Graph) blame(f *flow, s *step) {
	r := &model.FlowReason{Cause: model.CauseDead, Step: s.name()}
	switch {
	case s.state == model.StepCancelled && s.marks.has(queueGone):
		r.Cause = model.CauseQueueDeleted
	case s.state == model.StepCancelled:
		r.Cause = model.CauseRemoved
	default:
		t, _ := btree.Get(g.texts, stepText{stepID: s.stepID})
		r.Note = model.ClipNote(t.text)
		if s.marks.has(letterGone) {
			r.Cause = model.CauseLetterGone
			r.Loss = s.marks.loss()
		}
	}
	f.setReason(r)
}

// setReason replaces the reason of f. r may be nil.
func (f *flow) setReason(r *model.FlowReason) {
	f.bytes += reasonBytes(r) - reasonBytes(f.reason)
	f.reason = r
}

func reasonBytes(r *model.FlowReason) int64 {
	if r == nil {
		return 0
	}
	return detailsBytes + int64(len(r.Step)+len(r.Note))
}

// timeOut cancels a flow whose deadline has passed. A flow that has already failed stays failed, and callbacks are never cancelled. But
// from now on the flow waits for no replay.
func (g *Graph) timeOut(f *flow) {
	f.deadline = 0
	f.expired = true
	if !f.stopping || f.wish != resumeNone {
		g.cancel(f, model.CauseTimeout)
	}
	g.giveUpCallbacks(f)
	g.store(f)
}
