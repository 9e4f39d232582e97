package disruption

import (
	"cmp"
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/safety"
)

// Report returns the report of package health, with what follows from newcomers and reservations. It does not wait for the network.
func (g *Guard) Report() logapi.Report {
	r, table := g.env.Health.Report(), g.env.Cluster.Table()
	if table == nil {
		return r
	}
	for i := range r.Members {
		if m, _ := table.Member(r.Members[i].Node); m.Stop.Waits() {
			r.Members[i].Stop = engine.StopWaiting
		} else if table.HoldsStop(m.Node) {
			r.Members[i].Stop = engine.StopReserved
		}
	}
	self, member := table.Member(g.env.NodeID)
	if !member || g.env.Cluster.Held() != "" {
		return r
	}
	s := g.safetyOf(r, table)
	if r.NotSafeToStop == "" && len(table.Members) > 1 && g.env.Disk.Status().State != diskhealth.Hung {
		r.NotSafeToStop = s.WhyNotStop(self.Node)
	}
	switch name := s.Names.Of(self.Node); {
	case r.NotReady != "":
	case self.Role == membership.Removing:
		r.NotReady = fmt.Sprintf("node %s is being removed", name)
	case self.Newcomer:
		r.NotReady = cmp.Or(g.duty(s).Waits, fmt.Sprintf("node %s is new, and is recording that it has nothing to take over", name))
	}
	return r
}

// safety returns the input of package safety for a member table, which must not be nil.
func (g *Guard) safety(table *membership.Table) safety.Cluster {
	return g.safetyOf(g.env.Health.Report(), table)
}

func (g *Guard) safetyOf(r logapi.Report, table *membership.Table) safety.Cluster {
	s := safety.Cluster{Table: table, Layout: g.env.Cluster.Layout(), Nodes: map[uint64]safety.Node{}, Names: g.env.Cluster.Names()}
	s.Links = g.env.Peers.AllLinks(g.env.NodeID, g.env.Cluster.PeerIDs())
	for _, m := range r.Members {
		node := safety.Node{State: m.State, MayBeUp: g.env.Cluster.MayBeUp(m.Node), LastContact: m.LastContact}
		if m.State == engine.MemberDegraded && m.Disk == string(diskhealth.Failing) {
			node.State = engine.MemberCatchingUp // it votes, so a majority may depend on it
		}
		if hello := g.env.Peers.View(m.Node).Hello; hello != nil && hello.Table != nil {
			node.TableVersion = hello.Table.Version
		}
		s.Nodes[m.Node] = node
	}
	return s
}

// duty returns what this node has yet to take over, if it is a newcomer that has caught up.
func (g *Guard) duty(s safety.Cluster) safety.Duty {
	return s.Duty(g.env.NodeID, g.env.Groups.Needs(), g.env.ReplaceAfter)
}
