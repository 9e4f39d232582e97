package model

import "fmt"

// MaxKeptJobBytes limits the jobs that all failed flows keep for a retry. Each counts its size and KeptJobBytes.
const (
	MaxKeptJobBytes = 512 << 20
	KeptJobBytes    = 192
)

// MaxFlowTimeout is the limit of FlowSettings.Timeout.
const MaxFlowTimeout = MaxDelay

// The operations of a CmdFlowRecovery. The header is followed by one of these bytes, and then by its arguments.
const (
	RecoveryOpSync byte = iota + 1
	RecoveryOpRetry
	RecoveryOpSkip
	RecoveryOpFsynced
	RecoveryOpUnreplayable
	RecoveryOpSignal
	RecoveryOpSeal
	RecoveryOpUnseal
	RecoveryOpKeepQueue
	RecoveryOpSkipRetrying
)

// QueuedJob is the message of a step that has failed in its queue, and is being retried. Only that queue knows it.
type QueuedJob struct {
	Run    int64  // of its flow
	Number uint64 // 0: there is no such message
}

// StepPolicy is the FlowPolicy of a single step. The zero value stands for that of its flow.
type StepPolicy uint8

// OwnPolicy returns p as the policy of a step.
func OwnPolicy(p FlowPolicy) StepPolicy { return StepPolicy(min(p, FlowContinues+1)) + 1 }

// Or returns the policy of a step in a flow with the policy ofFlow.
func (p StepPolicy) Or(ofFlow FlowPolicy) FlowPolicy {
	if p == 0 {
		return ofFlow
	}
	return FlowPolicy(p - 1)
}

// StepOutcome is what is known about the effect of a step. It only rises. The values are part of the format.
type StepOutcome uint8

const (
	StepNotRun      StepOutcome = iota // no handler has had it
	StepRunFailed                      // its last attempt has returned an error
	StepRunUnknown                     // an attempt was cut short
	StepRunFinished                    // a handler has succeeded
)

// LetterLoss says how a dead letter has disappeared. The values are part of the format.
type LetterLoss uint8

const (
	LossNone LetterLoss = iota
	LossExpired
	LossEvicted
	LossDiscarded
	LossRemoved
	LossConsumed
	LossQueueDeleted
	LossUnreplayable
)

// String completes the sentence "its dead letter ...".
func (l LetterLoss) String() string {
	texts := [...]string{
		LossNone: "is gone", LossExpired: "has expired", LossEvicted: "was evicted from a full queue",
		LossDiscarded: "has died in a queue that discards dead letters", LossRemoved: "was purged or cancelled",
		LossConsumed: "was consumed", LossQueueDeleted: "was in a queue that was deleted or lost", LossUnreplayable: "cannot be replayed",
	}
	if int(l) >= len(texts) {
		return texts[LossNone]
	}
	return texts[l]
}

// FlowCause is why a flow has not succeeded. The values are part of the format.
type FlowCause uint8

const (
	CauseNone FlowCause = iota
	CauseDead
	CauseLetterGone
	CauseRemoved
	CauseQueueDeleted
	CauseCancelled
	CauseTimeout
	CauseAbandoned
	CauseUnknown // the flow was started before machine.RulesDurable, and has failed
)

// FlowReason is a FlowCause with its details.
type FlowReason struct {
	Cause FlowCause
	Step  string     // the step that has failed
	Note  string     // its last error
	Loss  LetterLoss // for CauseLetterGone
}

// String returns the reason as a sentence for an operator, or "" for CauseNone.
func (r FlowReason) String() string {
	note := ""
	if r.Note != "" {
		note = ": " + r.Note
	}
	switch r.Cause {
	case CauseNone:
		return ""
	case CauseDead:
		return fmt.Sprintf("step %q is dead%s", r.Step, note)
	case CauseLetterGone:
		return fmt.Sprintf("step %q is dead, and its dead letter %s%s", r.Step, r.Loss, note)
	case CauseRemoved:
		return fmt.Sprintf("step %q was cancelled or purged in its queue", r.Step)
	case CauseQueueDeleted:
		return fmt.Sprintf("the queue of step %q was deleted", r.Step)
	case CauseCancelled:
		return "the flow was cancelled"
	case CauseTimeout:
		return "the timeout of the flow has passed"
	case CauseAbandoned:
		return "the flow was neither extended nor closed for an hour"
	case CauseUnknown:
	}
	return "a step is dead or was removed"
}
