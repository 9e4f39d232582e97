package model

import (
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// FlowAddition adds steps to a flow. It is idempotent: steps that the flow has already are skipped.
type FlowAddition struct {
	Flow string
	FlowSettings
	Parent string // the running step that adds them; "": the submitter adds them, and starts the flow if necessary
	Before int    // how many steps the submitter has sent earlier; if the flow has fewer, an addition was lost
	Close  bool   // the submitter has no more steps
	Steps  []NewStep

	Run     int64 // distinguishes the flow from others that have had its id; random for a new flow
	Resumes bool  // Run belongs to a flow that existed, so the addition must not start another
}

// NewStep is a step without its message.
type NewStep struct {
	Name, Kind string
	After      []string      // earlier steps with the same parent that it waits for
	Delay      time.Duration // counts from its release
	OnDead     StepPolicy    // needs machine.RulesDurable
}

// NeedsRecovery reports whether a has a field that came with machine.RulesDurable.
func (a *FlowAddition) NeedsRecovery() bool {
	for i := range a.Steps {
		if a.Steps[i].OnDead != 0 {
			return true
		}
	}
	return a.OnFailure || a.Timeout != 0
}

// checkFlowID returns an *InvalidError unless id can name a flow.
func checkFlowID(id string) *engine.InvalidError {
	switch {
	case len(id) > MaxFlowIDBytes:
		return engine.Invalid("ID", "has %d bytes, the limit is %d", len(id), MaxFlowIDBytes)
	case strings.Contains(id, "/"):
		return engine.Invalid("ID", "is %q; a flow's ID cannot contain a slash, which separates it from the step in a job's ID", id)
	}
	return route.ValidateName("ID", id)
}

// checkStepName returns an *InvalidError unless name can name a step.
func checkStepName(field, name string) *engine.InvalidError {
	if len(name) > MaxStepNameBytes {
		return engine.Invalid(field, "has %d bytes, the limit is %d", len(name), MaxStepNameBytes)
	}
	return route.ValidateName(field, name)
}

// Check returns an *InvalidError if a breaks a rule that does not depend on the flow's state.
func (a *FlowAddition) Check() *engine.InvalidError {
	if err := checkFlowID(a.Flow); err != nil {
		return err
	}
	if err := route.ValidateKey("Name", a.Name); err != nil {
		return err
	}
	switch {
	case a.Policy > FlowContinues:
		return engine.Invalid("OnDead", "is %d, which is not a valid policy", a.Policy)
	case a.Retention < 0 || a.Retention > MaxStatusWindow || a.Retention == 0 && a.Parent == "":
		return engine.Invalid("Retention", "is %v, want more than 0 and at most %v", a.Retention, MaxStatusWindow)
	case a.Timeout < 0 || a.Timeout > MaxFlowTimeout:
		return engine.Invalid("Timeout", "is %v, want 0 to %v", a.Timeout, time.Duration(MaxFlowTimeout))
	case a.Before < 0 || a.Before > MaxFlowSteps || len(a.Parent) > MaxStepNameBytes || a.Parent != "" && a.Close:
		return engine.Invalid("Steps", "continue a flow that cannot exist")
	}
	for i := range a.Steps {
		if err := a.Steps[i].Check(); err != nil {
			return err
		}
	}
	return nil
}

// AppendTo appends a CmdFlowAdd, for the replica of ParkingQueue. parts has a message for each step, encoded like a CmdEnqueue to one queue
// without the header. The answer is AnswerOK, AnswerTargetGone or AnswerError. It is AnswerStale if Run or StepChecks.Sum does not match
// the flow that now has the id.
//
//	head      length and bytes: flow, name, policy, retention, parent, digest, run, resumes, before, close, count; then for each step
//	          name, kind, delay, count, and the names that it comes after; then, if NeedsRecovery, a 0, the timeout,
//	          OnFailure, and the policy of each step; then the StepChecks, which never begin with a 0, unless checks is nil
//	messages  as in a transaction
func (a *FlowAddition) AppendTo(dst []byte, at Instant, checks *StepChecks, parts [][]byte) []byte {
	head := append(wire.AppendString(wire.AppendString(make([]byte, 0, 512), a.Flow), a.Name), byte(a.Policy))
	head = wire.AppendString(wire.AppendUvarint(head, uint64(a.Retention)), a.Parent)
	head = wire.AppendBool(wire.AppendVarint(wire.AppendUvarint(head, a.Digest), a.Run), a.Resumes)
	head = wire.AppendUvarint(wire.AppendBool(wire.AppendUvarint(head, uint64(a.Before)), a.Close), uint64(len(a.Steps)))
	for i := range a.Steps {
		s := &a.Steps[i]
		head = wire.AppendUvarint(wire.AppendString(wire.AppendString(head, s.Name), s.Kind), uint64(s.Delay))
		head = wire.AppendUvarint(head, uint64(len(s.After)))
		for _, name := range s.After {
			head = wire.AppendString(head, name)
		}
	}
	if a.NeedsRecovery() {
		head = wire.AppendBool(wire.AppendUvarint(append(head, 0), uint64(a.Timeout)), a.OnFailure)
		for i := range a.Steps {
			head = append(head, byte(a.Steps[i].OnDead))
		}
	}
	if checks != nil {
		head = checks.AppendTo(head)
	}
	return AppendParts(wire.AppendBytes(AppendHeader(dst, CmdFlowAdd, at), head), parts)
}

// Check returns an *InvalidError if s breaks a rule by itself.
func (s *NewStep) Check() *engine.InvalidError {
	if err := checkStepName("Step.Name", s.Name); err != nil {
		return err
	}
	switch {
	case len(s.Kind) > route.MaxNameBytes:
		return engine.Invalid("Kind.Name", "has %d bytes, the limit is %d", len(s.Kind), route.MaxNameBytes)
	case s.Delay < 0 || s.Delay > MaxDelay:
		return engine.Invalid("Message.Delay", "is %v, want 0 to %v", s.Delay, time.Duration(MaxDelay))
	case s.OnDead > OwnPolicy(FlowContinues):
		return engine.Invalid("Step.OnDead", "is not a valid policy")
	case len(s.After) > MaxStepAfter:
		return engine.Invalid("Step.After", "of %q names %d steps, the limit is %d; use OnSuccess or OnEnd to wait for more", s.Name,
			len(s.After), MaxStepAfter)
	}
	for _, name := range s.After {
		if err := checkStepName("Step.After", name); err != nil {
			return err
		}
	}
	return nil
}

// StepChecks is what a CmdFlowAdd carries from machine.RulesFlowChecks on.
type StepChecks struct {
	Sum          uint64   // the sum of fingerprints that the flow must have; ignored for steps with a parent
	Fingerprints []uint64 // one for each step of the command
	Broker       FlowBroker
}

// AppendTo appends Broker, Sum and the fingerprints.
func (c *StepChecks) AppendTo(dst []byte) []byte {
	dst = wire.AppendUint64(c.Broker.AppendTo(dst), c.Sum)
	for _, x := range c.Fingerprints {
		dst = wire.AppendUint64(dst, x)
	}
	return dst
}

// DecodeStepChecks reads what StepChecks.AppendTo wrote for a command with that many steps.
func DecodeStepChecks(r *wire.Reader, steps int) *StepChecks {
	c := &StepChecks{Broker: DecodeFlowBroker(r), Sum: r.Uint64(), Fingerprints: make([]uint64, steps)}
	for i := range c.Fingerprints {
		c.Fingerprints[i] = r.Uint64()
	}
	if c.Broker.MaxDoneBytes == 0 {
		r.Fail()
	}
	return c
}

// FlowBroker is what the flows know about the broker that last added steps.
type FlowBroker struct {
	MaxDoneBytes int64 // the limit for the done steps of running flows; above 0
	RealTime     bool  // it has a real clock and not that of a test, so a very late tick means an outage
}

// AppendTo appends both fields.
func (b FlowBroker) AppendTo(dst []byte) []byte {
	return wire.AppendBool(wire.AppendVarint(dst, b.MaxDoneBytes), b.RealTime)
}

// DecodeFlowBroker reads what FlowBroker.AppendTo wrote.
func DecodeFlowBroker(r *wire.Reader) FlowBroker {
	b := FlowBroker{MaxDoneBytes: r.Varint(), RealTime: r.Bool()}
	if b.MaxDoneBytes < 0 {
		r.Fail()
	}
	return b
}

// Comparison is the result of comparing a FlowAddition with the flow that has its id.
type Comparison struct {
	Exists    bool
	Over      bool // its retention is over, and the next tick forgets it; nothing was compared
	Run       int64
	Sum       uint64        // for StepChecks.Sum
	Open      bool          // the flow waits for more steps from its submitter
	Idle      time.Duration // since the last addition, if it is open
	New       []int         // the indexes of the steps that the flow does not have
	Different []int         // the indexes of the steps that their parent has added before with another fingerprint
}
