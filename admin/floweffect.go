package admin

import (
	"fmt"

	"github.com/boursemq/bourse/flow"
)

// flowEffect is what a removal does to a flow. Lower values are more severe.
type flowEffect uint8

const (
	effectCancels flowEffect = iota
	effectFails
	effectBlocks // only for a flow in the old format, which has no recovery
	effectPreventsRetry
	effectNone
)

func (e flowEffect) MarshalText() ([]byte, error) {
	return []byte([...]string{"cancels", "fails", "blocks", "prevents_retry", "none"}[e]), nil
}

// mayBeAffected reports whether a removal can change what becomes of f.
func mayBeAffected(f *flow.Status) bool {
	return goesOn(f) || canBeRetried(f) || f.Attention == flow.AttentionCompensation
}

func goesOn(f *flow.Status) bool { return f.State == flow.Running && !f.Stopping }

func canBeRetried(f *flow.Status) bool { return f.Recoverable && f.Reason.Cause != "" }

func policyOf(f *flow.Status, step *flow.StepStatus) flow.Policy {
	if step.OnDead != nil {
		return *step.OnDead
	}
	return f.OnDead
}

func isCompensation(step *flow.StepStatus) bool { return step.Callback && step.Name == flow.OnFailure }

// isAwaited reports whether f waits for the replay of a dead step.
func isAwaited(f *flow.Status, step *flow.StepStatus) bool {
	return step.State == flow.StepDead && goesOn(f) && policyOf(f, step) == flow.WaitForReplay && (step.Callback || f.Outcome == "")
}

// effectOfLosing returns what becomes of f if a step ends without a dead letter, or loses its queue.
func effectOfLosing(f *flow.Status, step *flow.StepStatus) flowEffect {
	pending := goesOn(f) && (step.State == flow.StepActive || step.State == flow.StepWaiting) || isAwaited(f, step)
	switch {
	case isCompensation(step) && (pending || step.State == flow.StepDead):
		return effectFails
	case isOptional(step):
		return effectNone
	case pending && (step.Callback || policyOf(f, step) != flow.CancelRest):
		return effectFails
	case pending:
		return effectCancels
	case canBeRetried(f):
		return effectPreventsRetry
	}
	return effectNone
}

// effectOfLosingLetter returns what becomes of f if the last dead letter of a step is removed.
func effectOfLosingLetter(f *flow.Status, step *flow.StepStatus) flowEffect {
	hasOldFormat := !f.Recoverable && !f.OnFailure && f.Outcome != flow.Cancelled
	if hasOldFormat && isAwaited(f, step) {
		return effectBlocks
	}
	return effectOfLosing(f, step)
}

// The last sentence of a warning about a flow with OnFailure.
const (
	thenOnFailureRuns = " Then OnFailure runs."
	onFailureIsLost   = " OnFailure is deleted too, so the work of the flow will not be undone."
)

// describe returns the warning for the loss of a step of f.
func (e flowEffect) describe(f *flow.Status, step *flow.StepStatus) string {
	unfinished, undo := f.Counts.Waiting+f.Counts.Active, ""
	if f.OnFailure && !step.Callback {
		undo = thenOnFailureRuns
	}
	switch {
	case isCompensation(step):
		return fmt.Sprintf("This removes OnFailure of the flow %q, so the work of that flow will not be undone.", f.ID)
	case e == effectBlocks:
		return fmt.Sprintf("This deletes a dead letter of the flow %q, which will then wait for its replay until you cancel it.", f.ID)
	case e == effectPreventsRetry:
		return fmt.Sprintf("This deletes a job that a retry of the failed flow %q needs. That step can then only be skipped.", f.ID)
	case e == effectCancels:
		return fmt.Sprintf("This cancels the rest of the flow %q, %d of its %d steps, and the flow ends as failed.%s",
			f.ID, unfinished, f.Counts.Total, undo)
	case step.Callback:
		return fmt.Sprintf("This removes the callback %s of the flow %q, so the flow cannot end as done.", step.Name, f.ID)
	case step.State == flow.StepDead:
		return fmt.Sprintf("The flow %q waits for the replay of a dead step, and will fail without it. That cancels the steps that "+
			"depend on it.%s", f.ID, undo)
	case policyOf(f, step) == flow.WaitForReplay:
		return fmt.Sprintf("This makes the flow %q fail, and cancels the steps that depend on what is removed.%s", f.ID, undo)
	}
	return fmt.Sprintf("This makes the flow %q fail. Its other steps still run, but OnSuccess is skipped.%s", f.ID, undo)
}
