package prometheus_test

// Goal: the nodes of a cluster together export each flow once. Package admin tests the values.

import (
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/prometheus"
	"github.com/boursemq/bourse/internal/test/admintest"
)

func TestOnlyTheLeaderExportsFlows(t *testing.T) {
	for node, share := range map[uint64]float64{1: 0, 2: 1, 3: 0} {
		text := prometheus.FlowMetrics(bourse.Stats{
			Cluster: bourse.ClusterStats{Node: node, Leader: 1},
			Queues:  []bourse.QueueStats{{Name: "a", Leader: 3}, {Name: bourse.ParkingQueue, Leader: 2}},
			Flows:   &bourse.FlowStats{Running: 7, Done: node, Attention: []bourse.FlowAttention{{Reason: "replay", Flows: 2}}},
		})
		admintest.ParseMetrics(t, text).Has(t, map[string]float64{
			"flows_running": 7 * share, `flows_needing_attention{reason="replay"}`: 2 * share,
			`flows_ended_total{outcome="done"}`: float64(node),
		})
	}
}
