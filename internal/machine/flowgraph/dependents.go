package flowgraph

import (
	"slices"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Under FlowWaits a step can end with nothing to replay, for example by an abort. The steps that depend on it can then never run, but the
// others can. So the flow fails without stopping, and the step gets the mark barring.
//
// Its edges are removed as after a success. A step that has waited for a barring one is cancelled in place of its release, and bars its own
// dependents. Cancelling it any sooner would leave edges that lead to a step which has ended.
//
// A resume clears the marks in its first pass, during which they are incomplete. So that pass neither sets a mark nor releases a step with
// dependencies, and leaves both to the second pass.

// Rules says which behaviour the log has enabled.
type Rules interface {
	// CancelsOnlyDependents reports whether flows behave as this file says. Otherwise such a step stops its flow.
	CancelsOnlyDependents() bool
}

func (g *Graph) cancelsOnlyDependents(f *flow) bool {
	return f.recoverable && g.home.Rules != nil && g.home.Rules.CancelsOnlyDependents()
}

// barsDependents reports whether the failure of s costs f only the steps that depend on s.
func (g *Graph) barsDependents(f *flow, s *step) bool {
	return s.marks.policy().Or(f.Policy) == model.FlowWaits && !f.halted() && g.cancelsOnlyDependents(f)
}

// isBarred reports whether s, which waits for no step any more, depends on one that has failed.
func (g *Graph) isBarred(f *flow, s *step) bool {
	if !f.failed || s.details == nil {
		return false
	}
	if parent, ok := g.parentOf(f, s); ok && parent.marks.has(barring) {
		return true
	}
	return slices.ContainsFunc(s.details.after, func(key model.StepKey) bool {
		before, _ := g.step(f, key)
		return before.marks.has(barring | addedBarring)
	})
}

// holdForRewire makes s wait for the second pass of a resume.
func (g *Graph) holdForRewire(s *step, message StepMessage) {
	btree.ReplaceOrInsert(g.steps, *s)
	btree.ReplaceOrInsert(g.held, heldStep{stepID: s.stepID, StepMessage: message, waits: 1})
	btree.ReplaceOrInsert(g.edges, guardOf(s))
}
