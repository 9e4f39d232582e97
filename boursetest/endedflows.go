package boursetest

import (
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// endedFlows remembers how flows have ended. RunAll and RunFor skip time, often past the retention of the flow that a test is about.
type endedFlows struct {
	byID      map[string]endedFlow
	listedAt  time.Time
	retention time.Duration // the shortest that RunFlow has seen; 0: none
}

type endedFlow struct {
	status     flow.Status
	unfinished []flow.StepStatus
}

// listInterval keeps a test with many flows and many small moves of the clock from listing the flows at each move.
const listInterval = time.Minute

// advanceTo moves the clock to at, and records the flows that end before their retention is over.
func (b *Broker) advanceTo(at time.Time) {
	b.t.Helper()
	retention := flow.DefaultRetention
	if b.ended.retention > 0 {
		retention = min(retention, b.ended.retention)
	}
	for b.Clock.Now().Before(at) {
		step := at.Sub(b.Clock.Now())
		if at.Sub(b.ended.listedAt) >= min(listInterval, retention) && b.recordEndedFlows() {
			step = min(step, max(retention/2, listInterval)) // a timer can end a running flow on the way
		}
		b.Clock.Advance(step)
	}
}

// recordEndedFlows reports whether any flow is still running.
func (b *Broker) recordEndedFlows() (running bool) {
	b.t.Helper()
	b.ended.listedAt = b.Clock.Now()
	for opts := (flow.ListOptions{}); ; {
		page, err := flow.List(b.ctx, b.Broker, opts)
		b.check(err)
		for _, status := range page.Flows {
			running = running || status.State == flow.Running
			if status.State != flow.Running && !status.Ended.Equal(b.ended.byID[status.ID].status.Ended) {
				if b.ended.byID == nil {
					b.ended.byID = map[string]endedFlow{}
				}
				b.ended.byID[status.ID] = endedFlow{status, b.unfinishedSteps(status.ID)}
			}
		}
		opts.After = page.Next
		if page.Next == "" {
			return running
		}
	}
}

// findFlow returns the status of a flow, and a function that lists its steps that are not done.
func (b *Broker) findFlow(id string) (flow.Status, func() []flow.StepStatus) {
	b.t.Helper()
	status, err := flow.Get(b.ctx, b.Broker, id)
	if ended, ok := b.ended.byID[id]; ok && errors.Is(err, bourse.ErrNotFound) {
		return ended.status, func() []flow.StepStatus { return ended.unfinished }
	}
	b.check(err)
	return status, func() []flow.StepStatus { return b.unfinishedSteps(id) }
}

func (b *Broker) unfinishedSteps(id string) (unfinished []flow.StepStatus) {
	b.t.Helper()
	for _, state := range []flow.StepState{flow.StepDead, flow.StepActive, flow.StepCancelled, flow.StepWaiting} {
		page, err := flow.Steps(b.ctx, b.Broker, id, flow.StepOptions{State: state})
		b.check(err)
		unfinished = append(unfinished, page.Steps...)
	}
	return unfinished
}
