package flow

import (
	"context"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Retry continues a flow that has failed or that waits for a replay. Its dead steps leave their dead-letter queues as in a Replay, with
// their edits and their progress, and the steps that the failure has cancelled wait for them again. Done steps never run again, not even
// those that have run without a dead step's result under Continue. Optional steps that are dead stay so.
//
// Retry returns when the request is durable. A flow that had ended is Running again, so Wait blocks until its next end, and OnEnd runs once
// more. If handlers or callbacks from the failure are still running, the flow continues after them. A failed flow gets its whole Timeout
// again. Retry does nothing to a flow without dead steps, so it is safe to repeat.
//
// The error is bourse.ErrNotFound if there is no such flow. It is ErrPrecondition, and nothing is changed, if OnFailure has been released,
// if the flow was cancelled or is stored in the old format, or if the job of a step is gone. The text then names the step.
//
// Length limits refuse none of the steps. A dead letter waits for room if it would evict a message, or is in a transient queue. A Batch
// that has stopped before Close is open again: add the same jobs under the same ID, and close it within OpenTimeout. A flow that has
// dropped its jobs at MaxKeptBytes cannot be retried.
//
// Retry may race with Skip, Replay and Cancel, and the broker completes it after a crash. In a cluster it needs a quorum for each queue of
// the flow and of its dead letters.
func Retry(ctx context.Context, b *bourse.Broker, id string) error {
	if err := backend.PartsOf(b).Backend.RetryFlow(ctx, id); err != nil {
		return errtext.Errorf("retry flow %.255q: %w", id, err)
	}
	return nil
}

// Skip gives up a step that is being retried, is dead, was cancelled or still waits, and removes its job and its dead letters. The steps
// that depend on it run, and find no result for it. The flow can still end as Done, and then runs OnSuccess. If a retry is running, its
// context is cancelled, and nothing waits for it.
//
// A failed flow continues as after Retry, once no dead step is left. To skip some steps and to retry the others, call Skip first. Skip is
// safe to repeat.
//
// Errors are those of Retry, except that a step whose own job is gone can always be skipped. The error is also bourse.ErrPrecondition for a
// step that is done, or is active and has not failed, and ErrNotFound if the flow has no such step.
func Skip(ctx context.Context, b *bourse.Broker, id, step string) error {
	if err := backend.PartsOf(b).Backend.SkipStep(ctx, backend.FlowStep{Flow: id, Step: step}); err != nil {
		return errtext.Errorf("skip step %.255q of flow %.255q: %w", step, id, err)
	}
	return nil
}

// Cause is the kind of a Reason.
type Cause string

// The causes for which a flow does not succeed.
const (
	CauseDead           Cause = "dead"             // a step has died
	CauseDeadLetterGone Cause = "dead_letter_gone" // the flow waited for a replay, but the dead letter has expired, or was removed
	CauseRemoved        Cause = "removed"          // a step was cancelled, aborted or purged in its queue
	CauseQueueDeleted   Cause = "queue_deleted"    // the queue of a step was deleted
	CauseCancelled      Cause = "cancelled"        // by Cancel
	CauseTimeout        Cause = "timeout"          // Flow.Timeout has passed
	CauseAbandoned      Cause = "abandoned"        // OpenTimeout has passed
	CauseUnknown        Cause = "unknown"          // the flow is stored in the old format, which has no causes, and a step has not succeeded
)

var causes = []Cause{
	model.CauseDead: CauseDead, model.CauseLetterGone: CauseDeadLetterGone, model.CauseRemoved: CauseRemoved,
	model.CauseQueueDeleted: CauseQueueDeleted, model.CauseCancelled: CauseCancelled, model.CauseTimeout: CauseTimeout,
	model.CauseAbandoned: CauseAbandoned, model.CauseUnknown: CauseUnknown,
}

// Reason says why a flow has failed or was cancelled. Of several failures it has the first.
type Reason struct {
	Cause Cause  `json:"cause"`
	Step  string `json:"step,omitzero"`  // the step that has not succeeded
	Error string `json:"error,omitzero"` // its last error
	Text  string `json:"text"`           // all of that as a sentence
}

// String returns Text.
func (r Reason) String() string { return r.Text }

func reasonOf(r model.FlowReason) Reason {
	return Reason{Cause: causes[min(int(r.Cause), len(causes)-1)], Step: r.Step, Error: r.Note, Text: r.String()}
}

// Effect says what is known about the work of a step. OnFailure decides by it what to undo.
type Effect string

// The effects of a step.
const (
	EffectNone    Effect = ""        // no handler has had the step, or it is in its first run
	EffectFailed  Effect = "failed"  // each attempt has returned an error that is no timeout, and it has committed no durable.Step
	EffectUnknown Effect = "unknown" // it may have done work: some attempt was cut short, as by a timeout, or it has a durable.Step
	EffectApplied Effect = "applied" // a handler has succeeded, possibly after the step was cancelled
)

var effects = []Effect{model.StepRunFailed: EffectFailed, model.StepRunUnknown: EffectUnknown, model.StepRunFinished: EffectApplied}

// Effects returns, by name, the Effect of each step of the flow that d belongs to. It leaves out the callbacks and the steps that never
// ran, so in OnFailure it has exactly the steps that may need to be undone. Errors are those of Result; it is ErrResultDropped if the flow
// has forgotten done steps.
func Effects(ctx context.Context, b *bourse.Broker, d *bourse.Delivery) (map[string]Effect, error) {
	f, err := flowOf(b, d)
	if err != nil {
		return nil, err
	}
	all := map[string]Effect{}
	err = f.each(ctx, StepOptions{}, func(s *StepStatus) error {
		if s.Effect != EffectNone && !s.Callback {
			all[s.Name] = s.Effect
		}
		return nil
	})
	if err == nil && f.status.Forgotten > 0 {
		err = errtext.Errorf("effects in flow %q, which has forgotten %d done steps: %w", f.id, f.status.Forgotten, ErrResultDropped)
	}
	if err != nil {
		return nil, err
	}
	return all, nil
}
