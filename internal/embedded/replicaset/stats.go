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

func (m *membership) Report(stats *backend.Stats, now model.Instant) {
	node, first := m.node, m.p.First
	c := backend.ClusterStats{Node: node.Node(), Leader: node.Leader(first.Log.Number())}
	if monitor, ok := node.(engine.Monitor); ok {
		report := monitor.Report()
		c.Members = report.Members
		c.Problems = report.Problems
		c.Voters = report.Voters
		c.Replicas = report.Replicas
		c.Moves = report.Moves
		c.MovesPaused = report.MovesPaused
	}
	c.Nodes = first.Metadata.NodeStats(now)
	loads := map[*replica.Replica]backend.QueueLoad{}
	for _, r := range m.p.All() {
		load, lag := m.progress(r)
		loads[r] = backend.QueueLoad{Leader: node.Leader(r.Log.Number()), Load: load, Lag: lag}
		c.Lag += lag
	}
	for def := range m.env.Routes.Load().Queues {
		if q, ok := loads[m.p.Of(def.ID)]; ok {
			q.Load = q.Load * m.traffic.share(def.ID)
			q.Name = def.Name
			addLoad(&c, q)
		}
	}
	m.p.nameStopped(&c)
	if c.Voters > 0 { // the session of a removed member lasts until its lease ends
		c.Nodes = slices.DeleteFunc(c.Nodes, func(n backend.NodeStats) bool {
			return !slices.ContainsFunc(c.Members, func(m engine.MemberStats) bool { return m.Node == n.Node })
		})
	}
	slices.SortStableFunc(c.Busiest, func(a, b backend.QueueLoad) int { return cmp.Compare(b.Load, a.Load) })
	c.Busiest = c.Busiest[:min(len(c.Busiest), maxBusiest)]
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

func (m *membership) Locate(r *replica.Replica, stats *backend.QueueStats) {
	stats.Leader = m.node.Leader(r.Log.Number())
	stats.Group = r.Log.Number()
	stats.Nodes, _ = m.p.hosts(r.Log.Number())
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
	case m.p.outdated.Load():
		return "this node is still opening its queues"
	}
	return ""
}

// traffic apportions the load of each Raft group to its queues, by their recent publishes and deliveries.
type traffic struct {
	at    model.Instant                          // of the last measure; owned by membership.run
	flows atomic.Pointer[map[model.QueueID]flow] // of the queues that are not alone in their replicas; a stored map is never changed
}

func (t *traffic) measure(p *Placement) {
	now := p.env.Clock.Own()
	if now-t.at < model.Instant(tickInterval) {
		return
	}
	var before map[model.QueueID]flow
	t.at = now
	if t.flows.Load() != nil {
		before = *t.flows.Load()
	}
	flows := make(map[model.QueueID]flow, len(before))
	for _, r := range p.All() {
		r.State.Look(func(m *machine.Machine) { divide(m.Order, before, flows) })
	}
	t.flows.Store(&flows)
}

func (t *traffic) share(id model.QueueID) float64 {
	if flows := t.flows.Load(); flows != nil {
		if f, ok := (*flows)[id]; ok {
			return f.share
		}
	}
	return 1
}

type flow struct {
	total  uint64
	recent float64 // each measure halves it, and adds what is new
	share  float64
}

// divide sets the flows of the queues of one replica.
func divide(queues []*machine.Queue, before, flows map[model.QueueID]flow) {
	if len(queues) < 2 {
		return
	}
	all, sum := make([]flow, len(queues)), 0.0
	for i, q := range queues {
		was, total := before[q.Def.ID], q.Count.Enqueued+q.Count.Delivered
		all[i] = flow{total: total, recent: was.recent/2 + float64(total-was.total)}
		sum += all[i].recent
	}
	for i, f := range all {
		if f.recent > sum/1e6 {
			f.share = f.recent / sum
		}
		flows[queues[i].Def.ID] = f
	}
}

// progress is engine.Balancer.Progress, if the engine has that.
func (m *membership) progress(r *replica.Replica) (load float64, lag uint64) {
	if balancer, ok := m.node.(engine.Balancer); ok {
		return balancer.Progress(r.Log.Number())
	}
	return 0, 0
}
