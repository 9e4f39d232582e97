package boursetest

import (
	"fmt"

	"github.com/boursemq/bourse/flow"
)

// RunFlow starts a flow, calls RunAll and returns the flow's status. A flow that has failed, or that waits for the replay of a dead step,
// does not fail the test; use RequireFlow for that. If other jobs take the Clock past the flow's retention, the status is the one with
// which the flow has ended.
//
// RunAll and RunFor also run the steps of flows that the code under test has started.
func (b *Broker) RunFlow(f flow.Flow) flow.Status {
	b.t.Helper()
	id, err := flow.Start(b.ctx, b.Broker, f)
	b.check(err)
	if f.Retention > 0 && (b.ended.retention == 0 || f.Retention < b.ended.retention) {
		b.ended.retention = f.Retention
	}
	b.RunAll()
	status, _ := b.findFlow(id)
	return status
}

// RequireFlow fails the test unless the flow with an ID is in that state, and then lists the steps that are not done. It also knows the
// flows whose retention ended while RunAll or RunFor advanced the Clock.
func (b *Broker) RequireFlow(id string, want flow.State) {
	b.t.Helper()
	b.settle()
	status, unfinished := b.findFlow(id)
	if status.State == want {
		return
	}
	b.t.Fatalf("boursetest: flow %q is %s, want %s; steps that are not done:%s", id, status.State, want, lines(unfinished(), describeStep))
}

func describeStep(s flow.StepStatus) string {
	line := fmt.Sprintf("%q in %q is %s", s.Name, s.Queue, s.State)
	switch {
	case s.Activity.LastError != "":
		return fmt.Sprintf("%s, attempt %d has failed: %q", line, s.Activity.Attempts, s.Activity.LastError)
	case s.Note != "":
		return fmt.Sprintf("%s: %q", line, s.Note)
	}
	return line
}
