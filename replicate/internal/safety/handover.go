package safety

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Burden is what a node that is shutting down has to hand over first. The zero value means that it may stop.
type Burden struct {
	Vote   bool
	Groups int
}

// String names the burden, as in "its vote and the replicas of 2 Raft groups".
func (b Burden) String() string {
	replicas := "the replicas of " + counted(b.Groups, "Raft group")
	switch {
	case b.Groups == 0:
		return "its vote"
	case b.Vote:
		return "its vote and " + replicas
	}
	return replicas
}

// Remaining counts the members that run and are not about to go.
func (c Cluster) Remaining() int {
	return len(c.members(func(m membership.Member) bool { return c.remains(m.Node) && !m.Leaving }))
}

func (c Cluster) remains(node uint64) bool {
	return c.stays(node) && c.Table.ShutdownOf(node) == membership.NoShutdown
}

// Burden returns the majorities that depend on a node that is shutting down, as far as the remaining members are enough to keep them. If
// they are not, the whole cluster is being stopped, and the data stays where it is.
func (c Cluster) Burden(node uint64) (b Burden) {
	// The others already count on neither the holder of a reservation nor a member that does not vote.
	if c.Table.HoldsStop(node) || c.Nodes[node].State != engine.MemberLeaving || c.WhyNoMajority() != "" {
		return b
	}
	remaining := c.Remaining()
	if left, missing := c.worstVoters(c.remains); slices.Contains(missing, node) && left <= len(missing) {
		if 2*remaining <= c.Table.Voters {
			return b
		}
		b.Vote = true
	}
	own := func(s layout.Slot) bool { return s.Node == node && s.Live(c.Table) }
	for _, g := range c.Layout.All() {
		// A group with one replica stops in each restart of its node. It moves only if the cluster can do without that node for good.
		alone := len(g.Slots) == 1 && slices.ContainsFunc(g.Occupied(), own) && g.HasMajority(c.Table, c.mayBeUp)
		if alone && remaining >= c.Table.Voters || 2*remaining > len(g.Slots) && c.lostMajority(&g, node, c.remains) != nil {
			b.Groups++
		}
	}
	return b
}

func (c Cluster) mayBeUp(node uint64) bool { return c.Nodes[node].MayBeUp }
