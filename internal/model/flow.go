package model

import (
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/route"
)

// Limits and defaults of flows. A replay applies them, so they are part of the format. Package flow documents them.
const (
	MaxFlowSteps       = 1 << 20
	MaxFlowQueues      = 1024
	MaxFlowIDBytes     = 100
	MaxStepNameBytes   = route.MaxNameBytes - MaxFlowIDBytes - 1
	MaxStepAfter       = 4096 // of one step, and of all steps in one command
	MaxFlowResultBytes = 64 << 20
	MaxEndedFlowBytes  = 128 << 20
	MinDoneStepBytes   = 128 << 20 // FlowBroker.MaxDoneBytes is this or the memory limit, whichever is more
	FlowOpenTimeout    = time.Hour
)

// FlowHeader holds the id of the flow that a message is a step of. The id of the message is StepID.
const FlowHeader = "bourse.flow"

// FlowRunHeader holds FlowAddition.Run. A dead letter can outlive its flow, and must not count for a later flow with the same id.
const FlowRunHeader = "bourse.flow.run"

// The names of the two steps that run when all others have ended.
const (
	StepOnSuccess = "OnSuccess"
	StepOnEnd     = "OnEnd"
)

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

// WithFlowHeaders returns headers, or a copy with the headers of a step if from has them. A dead letter without them would leave its flow
// waiting.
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

// StepKey identifies a step in its flow: the number that is its name, or else 63 bits of the hash of its name with the top bit set. The
// jobs of a batch are numbered, so that they need no memory for names.
type StepKey uint64

const NamedStepBit StepKey = 1 << 63

var KeyOnSuccess, KeyOnEnd = StepKeyOf(StepOnSuccess), StepKeyOf(StepOnEnd)

func StepKeyOf(name string) StepKey {
	if name != "" && name[0] >= '1' && name[0] <= '9' {
		if n, err := strconv.ParseUint(name, 10, 32); err == nil {
			return StepKey(n)
		}
	}
	return StepKey(HashName(name)) | NamedStepBit
}

func (k StepKey) IsCallback() bool { return k == KeyOnSuccess || k == KeyOnEnd }

// FlowPolicy says what a flow does when a step dies.
type FlowPolicy uint8

const (
	FlowWaits     FlowPolicy = iota // for the replay of the dead letter
	FlowCancels                     // the steps that have not ended
	FlowContinues                   // as if the step had succeeded
)

// FlowSettings are fixed when a flow begins.
type FlowSettings struct {
	Name      string
	Policy    FlowPolicy
	Retention time.Duration
	Digest    uint64 // of its steps, by which a repeated start is told from another flow; 0: they come as a stream
}

// The operations of a CmdFlow, which is one of these bytes and its arguments.
const (
	FlowOpCancel byte = iota + 1
	FlowOpQueueDeleted
	FlowOpBatchDelivered
)
