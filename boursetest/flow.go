package boursetest

import (
	"fmt"

	"github.com/boursemq/bourse/flow"
)

// RunFlow starts a flow, calls RunAll and returns the flow's status. A flow that has failed, or that waits for the replay of a dead step,
// does not fail the test; use RequireFlow for that.
//
// RunAll and RunFor also run the steps of flows that the code under test has started.
func (b *Broker) RunFlow(f flow.Flow) flow.Status {
	b.t.Helper()
	id, err := flow.Start(b.ctx, b.Broker, f)
	b.check(err)
	b.RunAll()
	status, err := flow.Get(b.ctx, b.Broker, id)
	b.check(err)
	return status
}

// RequireFlow fails the test unless the flow with an ID is in that state, and then lists the steps that are not done.
func (b *Broker) RequireFlow(id string, want flow.State) {
	b.t.Helper()
	b.settle()
	status, err := flow.Get(b.ctx, b.Broker, id)
	b.check(err)
	if status.State == want {
		return
	}
	var unfinished []flow.StepStatus
	for _, state := range []flow.StepState{flow.StepDead, flow.StepActive, flow.StepCancelled, flow.StepWaiting} {
		page, err := flow.Steps(b.ctx, b.Broker, id, flow.StepOptions{State: state})
		b.check(err)
		unfinished = append(unfinished, page.Steps...)
	}
	b.t.Fatalf("boursetest: flow %q is %s, want %s; steps that are not done:%s", id, status.State, want,
		lines(unfinished, func(s flow.StepStatus) string {
			if s.Note != "" {
				return fmt.Sprintf("%q in %q is %s: %q", s.Name, s.Queue, s.State, s.Note)
			}
			return fmt.Sprintf("%q in %q is %s", s.Name, s.Queue, s.State)
		}))
}
