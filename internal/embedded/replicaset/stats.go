package replicaset

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// maxBusiest limits the length of ClusterStats.Busiest.
const maxBusiest = 10

func (m *clusterNode) AddStats(stats *backend.Stats, now model.Instant) {
	node, first := m.node, m.set.First
	c := backend.ClusterStats{Node: node.Node(), Leader: node.Leader(first.Log.Number())}
	report := node.Report()
	c.Members = report.Members
	c.Problems = report.Problems
	c.Voters = report.Voters
	c.Elections = report.Elections
	c.Replicas = report.Replicas
	c.Moves = report.Moves
	c.MovesPaused = report.MovesPaused
	c.NeededBy = first.QueuesIn(report.NeededBy)
	c.Nodes = first.Metadata.NodeStats(now)
	loads := map[*replica.Replica]backend.QueueLoad{}
	for _, r := range m.set.All() {
		load, lag := m.node.Progress(r.Log.Number())
		loads[r] = backend.QueueLoad{Leader: m.leaderOf(r), Load: load, Lag: lag}
		c.Lag += lag
	}
	for def := range m.env.Routes.Load().Queues {
		c.MostReplicas = max(c.MostReplicas, def.Replicas)
		if q, ok := loads[m.set.Of(def.ID)]; ok {
			q.Load = q.Load * m.traffic.share(def.ID)
			q.Name = def.Name
			addLoad(&c, q)
		}
	}
	m.set.addStalled(&c)
	if c.Voters > 0 { // the session of a removed member lasts until its lease ends
		c.Nodes = slices.DeleteFunc(c.Nodes, func(n backend.NodeStats) bool {
			return !slices.ContainsFunc(c.Members, func(m engine.MemberStats) bool { return m.Node == n.Node })
		})
	}
	names := engine.NamesOf(c.Members)
	for i := range c.Nodes {
		c.Nodes[i].Name = names[c.Nodes[i].Node]
	}
	slices.SortStableFunc(c.Busiest, func(a, b backend.QueueLoad) int { return cmp.Compare(b.Load, a.Load) })
	c.Busiest = c.Busiest[:min(len(c.Busiest), maxBusiest)]
	stats.Cluster = c
}

// namesOf returns what messages call some nodes.
func (m *clusterNode) namesOf(nodes ...uint64) (all []string) {
	names := engine.NamesOf(m.node.Report().Members)
	for _, node := range nodes {
		all = append(all, names.Of(node))
	}
	return all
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

func (m *clusterNode) AddQueueStats(r *replica.Replica, stats *backend.QueueStats) {
	stats.Leader = m.leaderOf(r)
	if r.Log.IsLocal() {
		stats.Nodes = []uint64{stats.Leader}
		return
	}
	stats.Group = r.Log.Number()
	stats.Nodes, _ = m.set.hosts(r.Log.Number())
}

// leaderOf returns the node that leads r, or 0 if none is known. Local queues count as led by their owner.
func (m *clusterNode) leaderOf(r *replica.Replica) uint64 {
	if r.Log.IsLocal() {
		return m.set.locals.nodeOf(r)
	}
	return m.node.Leader(r.Log.Number())
}

func (m *clusterNode) Health() backend.Health {
	if m.env.Disk.Failure() != nil { // the probe is public, so only the log and the errors of calls have the cause
		return backend.Health{SafeToStop: true, WhyNotReady: "the node has failed: check its disk, then restart the process"}
	}
	return m.health(m.node.Report(), m.whyNotReady())
}

// whyNotReady says what calls at this node would wait for, apart from the engine.
func (m *clusterNode) whyNotReady() string {
	switch {
	case m.mayBeStale():
		return "this node has no session in the cluster yet"
	case m.set.outdated.Load():
		return "this node is still opening its queues"
	}
	return ""
}

// traffic divides the load of each Raft group among its queues, in proportion to their recent publishes and deliveries.
type traffic struct {
	at      model.Instant                                  // of the last call of measure; owned by clusterNode.run
	byQueue atomic.Pointer[map[model.QueueID]queueTraffic] // for the queues that share a replica; a stored map is never changed
}

func (t *traffic) measure(rs *Set) {
	now := rs.env.Clock.Own()
	if now-t.at < model.Instant(tickInterval) {
		return
	}
	var before map[model.QueueID]queueTraffic
	t.at = now
	if t.byQueue.Load() != nil {
		before = *t.byQueue.Load()
	}
	byQueue := make(map[model.QueueID]queueTraffic, len(before))
	for _, r := range rs.All() {
		r.State.Look(func(m *machine.Machine) { divide(m.Order, before, byQueue) })
	}
	t.byQueue.Store(&byQueue)
}

func (t *traffic) share(id model.QueueID) float64 {
	if byQueue := t.byQueue.Load(); byQueue != nil {
		if f, ok := (*byQueue)[id]; ok {
			return f.share
		}
	}
	return 1
}

type queueTraffic struct {
	total  uint64
	recent float64 // each call of measure halves it, and adds the new traffic
	share  float64
}

// divide computes the traffic of the queues of one replica, and stores it in byQueue.
func divide(queues []*machine.Queue, before, byQueue map[model.QueueID]queueTraffic) {
	if len(queues) < 2 {
		return
	}
	all, sum := make([]queueTraffic, len(queues)), 0.0
	for i, q := range queues {
		was, total := before[q.Def.ID], q.Count.Enqueued+q.Count.Delivered
		all[i] = queueTraffic{total: total, recent: was.recent/2 + float64(total-was.total)}
		sum += all[i].recent
	}
	for i, f := range all {
		if f.recent > sum/1e6 {
			f.share = f.recent / sum
		}
		byQueue[queues[i].Def.ID] = f
	}
}
