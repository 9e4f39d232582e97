package machine

import (
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/model"
)

// graph returns the flows, or nil. Only ParkingQueue has any, and only it answers the queries in this file.
func (q *Queue) graph() *flowgraph.Graph { return q.flows.Graph() }

// HadFlows reports whether a flow was ever started. q is ParkingQueue.
func (q *Queue) HadFlows() bool { return q.graph() != nil }

// Flow returns the flow with an id.
func (q *Queue) Flow(id string, now model.Instant) (model.FlowStatus, bool) {
	return q.graph().Flow(id, now)
}

// FlowRun returns the FlowAddition.Run of the flow with an id, even if its retention is over.
func (q *Queue) FlowRun(id string) (run int64, ok bool) { return q.graph().FlowRun(id) }

// Flows returns a page of flows, see flowgraph.Graph.Flows.
func (q *Queue) Flows(before uint64, filter model.FlowFilter, now model.Instant) (page []model.FlowStatus, next uint64) {
	return q.graph().Flows(before, filter, now)
}

// FlowSummary describes all flows. It returns nil if there never was one, and for any queue but ParkingQueue.
func (q *Queue) FlowSummary(now model.Instant) *model.FlowSummary { return q.graph().Summary(now) }

// Steps returns a page of the steps of the flow with a number. That flow must exist.
func (q *Queue) Steps(number uint64, query *model.StepQuery) model.StepPage {
	return q.graph().Steps(number, query)
}

// Compare compares an addition with the flow that has its id, see flowgraph.Graph.Compare.
func (q *Queue) Compare(a *model.FlowAddition, fingerprints []uint64, now model.Instant) (model.Comparison, error) {
	return q.graph().Compare(a, fingerprints, now)
}

// LargestFlow returns the id of the running flow that pins the most memory. HadFlows must be true.
func (q *Queue) LargestFlow() (id string) { return q.graph().LargestFlow() }
