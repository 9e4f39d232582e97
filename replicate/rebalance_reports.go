package replicate

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// No node of a placed cluster sees all groups. So each tells the others in its hellos about those that it leads.

// ledGroup is what a leader says about its group. The names are short since a hello may list hundreds of them.
type ledGroup struct {
	Shard uint64  `json:"s"`
	Term  uint64  `json:"t"`
	Index uint64  `json:"i,omitempty"` // of its last entry
	Load  float64 `json:"l,omitempty"` // commands a second
	Bytes int64   `json:"b,omitempty"` // of the messages and the last snapshot

	node uint64
}

func (n *Node) ledGroups() []ledGroup {
	if all := n.placing.report.Load(); all != nil {
		return *all
	}
	return nil
}

// ledGroup returns the last report on a group, which is zero if no node that is up has made one.
func (n *Node) ledGroup(shard uint64) ledGroup {
	if all := n.placing.leaders.Load(); all != nil {
		return (*all)[shard]
	}
	return ledGroup{}
}

// exchangeReports renews this node's report, and collects those of all members.
func (n *Node) exchangeReports() {
	var own []ledGroup
	leaders := map[uint64]ledGroup{}
	for _, l := range n.openLogs() {
		leader, term := l.ledBy()
		if leader != n.cfg.NodeID || l.shard == 1 || len(own) == mostReported {
			continue
		}
		g := ledGroup{Shard: l.shard, Term: term, Bytes: l.replica.saved.Load(), node: leader}
		g.Load, _ = n.Progress(l.shard)
		_, g.Index = n.storedAt(l.shard)
		if b, ok := l.replica.bodies().(*logBodies); ok {
			g.Bytes += b.size()
		}
		own = append(own, g)
		leaders[l.shard] = g
	}
	n.placing.report.Store(&own)
	n.announceNews()
	for node := range n.transport.remotes() {
		if h := accepted(n.transport.peers.view(node)); h != nil {
			for _, g := range h.Leads {
				g.node = node
				g.Bytes = max(g.Bytes, 0)
				g.Load = math.Max(g.Load, 0)
				if g.Term > leaders[g.Shard].Term {
					leaders[g.Shard] = g
				}
			}
		}
	}
	n.placing.leaders.Store(&leaders)
}

// news is the part of a hello that others must not learn late.
type news struct {
	state    string
	headroom int64
}

// announceNews sends hellos if they have news, since a large cluster sends few otherwise.
func (n *Node) announceNews() {
	p, headroom, told := n.progressReport(), n.spaceReport().Headroom, &n.placing.told
	state := fmt.Append(nil, p.Votes, p.CaughtUp, p.Leaving, p.Changes, p.Reaches, n.ownFeatures())
	for _, problem := range p.Problems {
		state = fmt.Append(state, problem.Kind, problem.Node)
	}
	for _, g := range n.ledGroups() { // guests of a leader that has fallen silent learn of its successor only so
		state = fmt.Append(state, g.Shard, g.Term)
	}
	if change := headroom - told.headroom; string(state) != told.state || max(change, -change) > max(told.headroom/8, 1<<20) {
		*told = news{string(state), headroom}
		n.transport.greetNow()
	}
}

// reportLayout adds the layout to a report that has its members.
func (n *Node) reportLayout(r *engine.Report, c census) {
	table, l := n.transport.table(), n.placing.layout.Load()
	if !n.placed() {
		return
	}
	r.Replicas = table.Replicas
	r.MovesPaused = l != nil && l.Paused
	seats, up := map[uint64]int{}, map[uint64]bool{}
	for _, m := range c.members {
		up[m.Node] = m.State == engine.MemberUp
	}
	stops := 0
	for _, g := range l.All() {
		for _, s := range g.Seats {
			if s.Live(table) {
				seats[s.Node]++
			}
		}
		if m := g.Move; m != nil {
			move := placement.Move{Group: g.ID, From: m.From.Node, To: m.To.Node, Reason: m.Reason}
			r.Moves = append(r.Moves, engine.Move{
				Group: g.ID, From: move.From, To: move.To, Reason: string(m.Reason), Text: move.String(), Since: time.UnixMilli(m.Since),
			})
		}
		// A group with one replica stops with its node whenever that is, so there is nothing to wait for.
		if len(g.Seats) > 1 && slices.ContainsFunc(g.Seats, func(s layout.Seat) bool { return s.Node == c.self }) &&
			g.HasMajority(table, n.mayBeUp) && !g.HasMajority(table, func(node uint64) bool { return up[node] && node != c.self }) {
			stops++
		}
	}
	for i := range r.Members {
		r.Members[i].Replicas = seats[r.Members[i].Node]
	}
	if stops > 0 && r.NotSafeToStop == "" {
		r.NotSafeToStop = fmt.Sprintf("without node %d, %d Raft groups would have too few replicas that are up and have caught up",
			c.self, stops)
	}
}
