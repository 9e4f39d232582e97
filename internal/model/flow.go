package model

import (
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/route"
)

// Limits and defaults of flows. Replaying a log applies them, so they are part of the format. Package flow documents them.
const (
	MaxFlowSteps       = 1 << 20
	MaxFlowQueues      = 1024
	MaxFlowIDBytes     = 100
	MaxStepNameBytes   = route.MaxNameBytes - MaxFlowIDBytes - 1
	MaxStepAfter       = 4096 // dependencies of one step, and of all steps in one command
	MaxFlowResultBytes = 64 << 20
	MaxEndedFlowBytes  = 128 << 20
	MinDoneStepBytes   = 128 << 20 // FlowBroker.MaxDoneBytes is the larger of this and the memory limit
	FlowOpenTimeout    = time.Hour
)

// FlowHeader is the header that holds the id of the flow that a message is a step of. The message's own id comes from StepID.
const FlowHeader = "bourse.flow"

// FlowRunHeader holds FlowAddition.Run. A dead letter can outlive its flow, and must not count for a later flow with the same id.
const FlowRunHeader = "bourse.flow.run"

// The names of the two steps that run when all others have ended.
const (
	StepOnSuccess = "OnSuccess"
	StepOnEnd     = "OnEnd"
)

// StepOnFailure is the name of a third callback in a flow with FlowSettings.OnFailure. In other flows it may name an ordinary step.
const StepOnFailure = "OnFailure"

// StepID returns the message id of a step.
func StepID(flow, step string) string { return flow + "/" + step }

// StepOf returns the flow and the step of a message, if it has the id and the header of a step.
func StepOf(id string, headers map[string]any) (flow, step string, ok bool) {
	flow, _ = headers[FlowHeader].(string)
	step, ok = strings.CutPrefix(id, flow+"/")
	if !ok || flow == "" || step == "" {
		return "", "", false
	}
	return flow, step, true
}

// RunOf returns the FlowRunHeader of a step.
func RunOf(headers map[string]any) int64 {
	run, _ := headers[FlowRunHeader].(int64)
	return run
}

// WithFlowHeaders returns headers, or a copy with the flow headers of from if that has them. A dead letter that lost those headers would
// leave its flow waiting.
func WithFlowHeaders(headers, from map[string]any) map[string]any {
	if from[FlowHeader] == nil || from[FlowRunHeader] == nil {
		return headers
	}
	all := make(map[string]any, len(headers)+2)
	maps.Copy(all, headers)
	all[FlowHeader] = from[FlowHeader]
	all[FlowRunHeader] = from[FlowRunHeader]
	return all
}

// StepKey identifies a step within its flow. If the step's name is a number, the key is that number. Otherwise it is a 63-bit hash of the
// name, with the top bit set. The jobs of a batch are numbered, so that they need no memory for names.
type StepKey uint64

// NamedStepBit is set in the key of a step whose name is not a number.
const NamedStepBit StepKey = 1 << 63

// The keys of the callbacks.
var (
	KeyOnSuccess = StepKeyOf(StepOnSuccess)
	KeyOnFailure = StepKeyOf(StepOnFailure)
	KeyOnEnd     = StepKeyOf(StepOnEnd)
)

// StepKeyOf returns the key of the step with a name.
func StepKeyOf(name string) StepKey {
	if name != "" && name[0] >= '1' && name[0] <= '9' {
		if n, err := strconv.ParseUint(name, 10, 32); err == nil {
			return StepKey(n)
		}
	}
	return StepKey(HashName(name)) | NamedStepBit
}

// FlowPolicy says what a flow does when a step dies.
type FlowPolicy uint8

const (
	FlowWaits     FlowPolicy = iota // wait for the dead letter to be replayed
	FlowCancels                     // cancel the steps that have not ended
	FlowContinues                   // continue as if the step had succeeded
)

// FlowSettings are fixed when a flow begins.
type FlowSettings struct {
	Name      string
	Policy    FlowPolicy
	Retention time.Duration
	Digest    uint64 // a hash of all steps, which tells a repeated start from another flow; 0: the steps are streamed

	// These need machine.RulesDurable.
	Timeout   time.Duration // 0: none
	OnFailure bool          // the step StepOnFailure is a callback
}

// IsCallback reports whether the step with a key is a callback in a flow with these settings.
func (s *FlowSettings) IsCallback(key StepKey) bool {
	return key == KeyOnSuccess || key == KeyOnEnd || s.OnFailure && key == KeyOnFailure
}

// The operations of a CmdFlow. The header is followed by one of these bytes, and then by its arguments.
const (
	FlowOpCancel byte = iota + 1
	FlowOpQueueDeleted
	FlowOpBatchDelivered
)
