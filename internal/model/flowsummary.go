package model

import "time"

// FlowAttention is why a flow needs an operator. The values are sent between processes.
type FlowAttention uint8

const (
	AttentionNone         FlowAttention = iota
	AttentionCompensation               // OnFailure has ended without success, or waits for its replay
	AttentionReplay                     // it waits for the replay of a step or a callback
	AttentionRetry                      // it has failed, and can be retried
	AttentionNoConsumer                 // it has a released step in one of FlowFilter.Unserved
)

// String returns the name that package flow, the HTTP API and the metrics use. It is "" for AttentionNone.
func (a FlowAttention) String() string {
	names := [...]string{"", "compensation", "replay", "retry", "no_consumer"}
	if int(a) >= len(names) {
		return "other"
	}
	return names[a]
}

// FlowFilter selects flows. Its zero value selects all.
type FlowFilter struct {
	States    uint8  // a bit for each FlowState; 0: all
	Name      string // "": all
	Attention bool   // only the flows that need attention
	// Unserved is the queues that have ready messages and no consumer, in ascending order. The flows cannot know that by themselves.
	Unserved []QueueID
}

// FlowSummary describes all flows of a broker. Its size depends only on the number of queues.
type FlowSummary struct {
	Running   int
	Oldest    time.Duration // since the start of the oldest running flow
	Attention []FlowsInNeed // ascending; without AttentionNoConsumer
	Released  []ReleasedSteps
}

// FlowsInNeed is the flows that need attention for one reason.
type FlowsInNeed struct {
	Reason FlowAttention
	Flows  int
	Oldest string // the ID of one of them
}

// ReleasedSteps is the steps that are in one queue, or on their way there.
type ReleasedSteps struct {
	Queue  QueueID
	Steps  int
	Oldest string // the ID of one of their flows
}
