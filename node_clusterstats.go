package bourse

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
)

// mostBusiest is the highest length of ClusterStats.Busiest.
const mostBusiest = 10

func (b *node) clusterStats(now instant) backend.ClusterStats {
	node, first := b.members.node, b.placement.first
	if node == nil {
		return backend.ClusterStats{}
	}
	c := backend.ClusterStats{Node: node.Node(), Leader: node.Leader(first.number)}
	if monitor, ok := node.(engine.Monitor); ok {
		report := monitor.Report()
		c.Members, c.Problems = report.Members, report.Problems
	}
	c.Nodes = first.nodeStats(now)
	loads := map[*shard]backend.QueueLoad{}
	for _, s := range b.placement.all() {
		load, lag := b.members.progress(s)
		loads[s] = backend.QueueLoad{Leader: node.Leader(s.number), Load: load, Lag: lag}
		c.Lag += lag
	}
	for def := range b.topology.Load().Queues {
		if q, ok := loads[b.placement.of(def.ID)]; ok {
			q.Name, q.Load = def.Name, q.Load*b.members.traffic.share(def.ID)
			addLoad(&c, q)
		}
	}
	slices.SortStableFunc(c.Busiest, func(a, b backend.QueueLoad) int { return cmp.Compare(b.Load, a.Load) })
	c.Busiest = c.Busiest[:min(len(c.Busiest), mostBusiest)]
	return c
}

// addLoad counts a queue for its leader.
func addLoad(c *backend.ClusterStats, q backend.QueueLoad) {
	if q.Load > 0 || q.Lag > 0 {
		c.Busiest = append(c.Busiest, q)
	}
	if q.Leader == 0 {
		c.Leaderless++
		return
	}
	byNode := func(n backend.NodeStats, node uint64) int { return cmp.Compare(n.Node, node) }
	i, found := slices.BinarySearchFunc(c.Nodes, q.Leader, byNode)
	if !found {
		c.Nodes = slices.Insert(c.Nodes, i, backend.NodeStats{Node: q.Leader})
	}
	c.Nodes[i].Leads++
	c.Nodes[i].Load += q.Load
}

// groupOf returns the leader and the number of a replica's Raft group, or zeros outside a cluster.
func (b *node) groupOf(s *shard) (leader, group uint64) {
	if node := b.members.node; node != nil {
		return node.Leader(s.number), s.number
	}
	return 0, 0
}

// Health implements backend.Querier.
func (b *node) Health() backend.Health {
	if _, isLocal := b.engine.(*local.Engine); isLocal && !b.placement.first.leads.Load() {
		return backend.Health{SafeToStop: true, WhyNotReady: "the log has failed: check the disk, then restart the process"}
	}
	var report engine.Report
	if monitor, ok := b.engine.(engine.Monitor); ok {
		report = monitor.Report()
	}
	notReady, notSafe := cmp.Or(report.NotReady, b.members.whyNotReady()), report.NotSafeToStop
	return backend.Health{Live: true, Ready: notReady == "", SafeToStop: notSafe == "", WhyNotReady: notReady, WhyNotSafe: notSafe}
}
