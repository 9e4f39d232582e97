package cluster

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// mostBusiest is the highest length of ClusterStats.Busiest.
const mostBusiest = 10

func (m *membership) Report(stats *backend.Stats, now machine.Instant) {
	node, first := m.node, m.p.First
	c := backend.ClusterStats{Node: node.Node(), Leader: node.Leader(first.Number)}
	if monitor, ok := node.(engine.Monitor); ok {
		report := monitor.Report()
		c.Members, c.Problems = report.Members, report.Problems
	}
	c.Nodes = first.NodeStats(now)
	loads := map[*replica.Replica]backend.QueueLoad{}
	for _, s := range m.p.All() {
		load, lag := m.progress(s)
		loads[s] = backend.QueueLoad{Leader: node.Leader(s.Number), Load: load, Lag: lag}
		c.Lag += lag
	}
	for def := range m.env.Routes.Load().Queues {
		if q, ok := loads[m.p.Of(def.ID)]; ok {
			q.Name, q.Load = def.Name, q.Load*m.traffic.share(def.ID)
			addLoad(&c, q)
		}
	}
	slices.SortStableFunc(c.Busiest, func(a, b backend.QueueLoad) int { return cmp.Compare(b.Load, a.Load) })
	c.Busiest = c.Busiest[:min(len(c.Busiest), mostBusiest)]
	stats.Cluster = c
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

func (m *membership) GroupOf(s *replica.Replica) (leader, group uint64) {
	return m.node.Leader(s.Number), s.Number
}

func (m *membership) Health() backend.Health {
	h := m.leaderOnly.Health()
	h.WhyNotReady = cmp.Or(h.WhyNotReady, m.whyNotReady())
	h.Ready = h.WhyNotReady == ""
	return h
}

// whyNotReady says what calls at this node would wait for, apart from the engine.
func (m *membership) whyNotReady() string {
	switch {
	case m.unsure():
		return "this node has no session in the cluster yet"
	case m.p.owes.Load():
		return "this node is still opening its queues"
	}
	return ""
}
