package prometheus

import (
	"slices"

	"github.com/boursemq/bourse"
)

// flows writes the metrics of flows. No label has a name that a user has chosen. In a cluster, the gauges are 0 except on the node that
// leads the parking queue, so both the sum and the maximum over the nodes have each flow once.
func (t *textWriter) flows(s *bourse.Stats) {
	if s.Flows == nil {
		return
	}
	var now bourse.FlowStats
	if s.Cluster.Node == 0 || slices.ContainsFunc(s.Queues, func(q bourse.QueueStats) bool {
		return q.Name == bourse.ParkingQueue && q.Leader == s.Cluster.Node
	}) {
		now = *s.Flows
	}
	flows, steps := map[string]int{}, 0
	for _, a := range now.Attention {
		flows[a.Reason] += a.Flows
		steps += a.Steps
	}
	t.gauge("flows_running", "Flows that have not ended.", float64(now.Running))
	t.gauge("flows_oldest_running_age_seconds", "Time since the start of the oldest running flow.", now.Oldest.Seconds())
	t.family("flows_needing_attention", "gauge", "Flows that need an operator, by reason.")
	for _, reason := range [...]string{"compensation", "replay", "retry"} {
		t.sample("", float64(flows[reason]), formatLabel("reason", reason))
	}
	t.gauge("flows_steps_without_consumer", "Active steps in queues that have ready messages and no consumer.", float64(steps))
	t.family("flows_ended_total", "counter", "Ends of flows, by outcome.")
	t.sample("", float64(s.Flows.Done), `outcome="done"`)
	t.sample("", float64(s.Flows.Failed), `outcome="failed"`)
	t.sample("", float64(s.Flows.Cancelled), `outcome="cancelled"`)
}
