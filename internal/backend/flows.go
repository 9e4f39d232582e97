package backend

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Flows is what package flow needs. Its functions document the results.
type Flows interface {
	// AddSteps stores steps of a flow, each with its message. It may be repeated.
	AddSteps(ctx context.Context, a FlowAddition) error
	// CancelFlow starts to cancel a flow. It may be repeated.
	CancelFlow(ctx context.Context, id string) error
	// RetryFlow continues a failed or waiting flow. It may be repeated.
	RetryFlow(ctx context.Context, id string) error
	// SkipStep gives up a step. It may be repeated.
	SkipStep(ctx context.Context, s FlowStep) error
	// Flow returns a flow, and a page of its steps if the query asks for them.
	Flow(ctx context.Context, q FlowQuery) (FlowReport, error)
	// ListFlows returns a page of flows, newest first.
	ListFlows(ctx context.Context, q FlowsQuery) (FlowsPage, error)

	StepBackpressure
}

// FlowAddition has steps to add to a flow. It is stored in one commit if Atomic is set and it is within the limits of a transaction, and
// otherwise in several. The backend sets Run, unless Resumes is set.
type FlowAddition struct {
	model.FlowAddition
	Messages []model.Message // RoutingKey names the queue; the backend sets the ID and the flow's headers
	Atomic   bool
}

// Limits of one FlowAddition.
const (
	MaxAddedSteps = 4096
	MaxAddedBytes = MaxAtomicBytes // of the bodies; a single step may exceed it
)

// MaxStepBodyBytes is well below the largest command of a cluster. A step that was stored must also fit into the event batch that releases
// it.
const MaxStepBodyBytes = 16 << 20

// FlowStep names a step.
type FlowStep struct{ Flow, Step string }

// FlowQuery asks for one flow.
type FlowQuery struct {
	ID    string
	Wait  bool             // until the flow has ended
	Steps *model.StepQuery // nil: none

	Activities bool // also ask the queues of the released steps
	Synced     bool // wait until the flow is not FlowStatus.Syncing; for the nodes of a cluster, and not for clients
}

// FlowReport answers a FlowQuery.
type FlowReport struct {
	Flow   model.FlowStatus
	Offset model.Instant // converts the instants of Flow to wall-clock time
	Names  []string      // of Flow.Queues; "": deleted
	Page   model.StepPage

	Activities []StepActivity // of Page.Steps; nil if the query has not asked for them, or if no step is released
}

// StepActivity is the answer of the queue of a released step.
type StepActivity struct {
	model.StepActivity
	Known  bool          // the queue has answered
	Offset model.Instant // converts Due to wall-clock time
}

// FlowsQuery has the arguments of machine.Queue.Flows.
type FlowsQuery struct {
	Before uint64
	States uint8

	Name      string
	Attention bool
	Unserved  []model.QueueID // the broker sets it
}

// FlowFilter returns the filter of q. Its fields are not embedded, since their names are part of two protocols.
func (q *FlowsQuery) FlowFilter() model.FlowFilter {
	return model.FlowFilter{States: q.States, Name: q.Name, Attention: q.Attention, Unserved: q.Unserved}
}

// FlowsPage answers a FlowsQuery. It may be empty before the end.
type FlowsPage struct {
	Flows []FlowReport
	Next  uint64 // 0: there are no more

	NeverAny bool // no flow was ever started
	Filtered bool // Name and Attention were applied; a node of a4fbc666 checks that
}

// Check validates a and its messages, and returns the total size of their bodies.
func (a *FlowAddition) Check(maxBodyBytes int, clock model.WallClock) (bytes int64, err error) {
	if len(a.Steps) != len(a.Messages) || len(a.Steps) > MaxAddedSteps {
		return 0, engine.Invalid("Steps", "has %d steps with %d messages, the limit is %d", len(a.Steps), len(a.Messages), MaxAddedSteps)
	}
	if err := a.FlowAddition.Check(); err != nil {
		return 0, err
	}
	for i := range a.Messages {
		if err := CheckStepMessage(&a.Messages[i], maxBodyBytes, clock); err != nil {
			return 0, errtext.Errorf("step %q: %w", a.Steps[i].Name, err)
		}
		bytes += int64(len(a.Messages[i].Body) + len(a.Messages[i].Properties))
	}
	return bytes, FitsAtomic(a.Messages, bytes)
}

// LogDifferentSteps warns that a retried step has added count steps which differ from those of an earlier attempt. step is the name of one
// of them.
func LogDifferentSteps(log *slog.Logger, a *model.FlowAddition, step string, count int) {
	log.Warn("a retried step has added steps that differ from the stored ones, which stay", "flow", a.Flow, "parent", a.Parent,
		"step", step, "count", count)
}

// CheckStepMessage returns an *InvalidError if m cannot be the message of a step.
func CheckStepMessage(m *model.Message, maxBodyBytes int, clock model.WallClock) error {
	switch {
	case m.Exchange != "":
		return engine.Invalid("Message.Exchange", "is %.255q, but a step goes to one queue; set Kind.Queue", m.Exchange)
	case m.ID != "":
		return engine.Invalid("Message.ID", "is %.255q, but a step's ID is made of its flow and its name; "+
			"use a kind without an ID or Unique, and set Flow.ID", m.ID)
	case len(m.MoreKeys) > 0:
		return engine.Invalid("Message.MoreKeys", "is set, but a step goes to one queue")
	case m.Delay != 0:
		return engine.Invalid("Message.Delay", "belongs to the step")
	}
	return m.CheckToStore(min(maxBodyBytes, MaxStepBodyBytes), clock)
}

// CheckStepQueue returns an *InvalidError if a queue cannot have steps. A transient queue would lose them, and their flow would wait.
func CheckStepQueue(def *model.QueueDef, step string) error {
	if def.Transient || def.ID == model.ParkingID {
		return engine.Invalid("Kind.Queue", "of step %q is %q; steps need a durable queue that the program has declared", step, def.Name)
	}
	return nil
}

// DeclaredName returns the name by which a flow knows a queue: for a shard that of its queue.
func DeclaredName(queue string) string { return model.DeclaredName(queue) }
