package safety

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// WhyNotStop returns why some group would lose its majority, or two members their last relay, if a node stopped together with the
// holders of reservations. Otherwise it returns "".
func (c Cluster) WhyNotStop(node uint64) string {
	return c.whyNotWithout(node, func(uint64) bool { return false })
}

// WhyNotGrant is WhyNotStop, but also leaves room for the running members that have asked before the node.
func (c Cluster) WhyNotGrant(node uint64) string {
	self, _ := c.Table.Member(node)
	return c.whyNotWithout(node, func(other uint64) bool {
		m, _ := c.Table.Member(other)
		return m.Stop.Waits() && self.Stop.Granted == 0 && (self.Stop.Asked == 0 || m.Stop.Asked < self.Stop.Asked)
	})
}

// WhyNotConfirm is WhyNotStop for a node that has just got its reservation. A member counts only if it has announced the table with that
// reservation, because one that has died without closing its connections looks up for some seconds.
func (c Cluster) WhyNotConfirm(node uint64) string {
	self, _ := c.Table.Member(node)
	if self.Stop.Granted == 0 {
		return "its reservation has ended"
	}
	return c.whyNotWithout(node, func(other uint64) bool { return c.Nodes[other].TableVersion < self.Stop.Granted })
}

// whyNotWithout is WhyNotStop with further members that count as down.
func (c Cluster) whyNotWithout(node uint64, discounted func(uint64) bool) string {
	up := func(other uint64) bool {
		return other != node && c.Nodes[other].State == engine.MemberUp && !c.Table.HoldsStop(other) && !discounted(other)
	}
	because := func(missing []uint64) string {
		missing = slices.DeleteFunc(missing, func(other uint64) bool { return other == node })
		if len(missing) == 0 {
			return ""
		}
		return ": " + c.describe(missing)
	}
	if left, missing := c.worstVoters(up); slices.Contains(missing, node) && left <= len(missing) {
		all := left + len(missing)
		return fmt.Sprintf("without node %s only %d of %d voters would be up, and a majority is %d%s",
			c.Names.Of(node), left, all, all/2+1, because(missing))
	}
	stops := 0
	var missing []uint64
	for _, g := range c.Layout.All() {
		if lost := c.lostMajority(&g, node, up); lost != nil {
			stops++
			missing = append(missing, lost...)
		}
	}
	if stops == 0 {
		return c.Links.WhyNeeded(node, up, c.Names)
	}
	return fmt.Sprintf("without node %s, %s would have too few replicas that are up and have caught up%s",
		c.Names.Of(node), counted(stops, "Raft group"), because(missing))
}

// worstVoters returns how many voters are up and which are not, in the least favourable of the memberships that the Raft groups may have.
// There a member whose vote is uncertain votes only if it is down.
func (c Cluster) worstVoters(up func(uint64) bool) (left int, missing []uint64) {
	for _, m := range c.Table.Members {
		// A member that has rejoined without its data is a spare, but its lost replicas may still be among the voters.
		rejoined := m.Newcomer && m.Ticket != 0
		switch {
		case !mayVote(m) && !rejoined:
		case !up(m.Node):
			missing = append(missing, m.Node)
		case m.Role == membership.Voter:
			left++
		}
	}
	return left, missing
}

// lostMajority returns the nodes for want of which a group could lose its majority when a node stops, or nil.
func (c Cluster) lostMajority(g *layout.Group, node uint64, up func(uint64) bool) []uint64 {
	if isBeingCopied(g, node) {
		return []uint64{node}
	}
	if len(g.Slots) == 1 || !g.HasMajority(c.Table, c.mayBeUp) {
		return nil
	}
	stages := [][]layout.Slot{g.Slots}
	if g.Move != nil {
		stages = append(stages, g.Occupied(), g.Ended(true, 0).Slots)
	}
	for _, voters := range stages {
		var missing []uint64
		stores := false
		for _, s := range voters {
			stores = stores || s.Node == node && s.Live(c.Table)
			if !s.Live(c.Table) || !up(s.Node) {
				missing = append(missing, s.Node)
			}
		}
		if stores && len(voters) > 1 && 2*len(missing) >= len(voters) {
			return missing
		}
	}
	return nil
}

// isBeingCopied reports whether a node has the only usable replica of a group that is about to get more, as during and after a revival.
func isBeingCopied(g *layout.Group, node uint64) bool {
	if g.IsReviving() {
		return g.Revival.Survivor.Node == node
	}
	return len(g.Slots) == 1 && g.Slots[0].Node == node && g.Move != nil && g.Move.From.Node == 0
}

// WhyNeverStop returns why waiting would not make it safe to stop a node, or "". A member that has been silent for a lease is not expected
// back soon, unless it holds a reservation.
func (c Cluster) WhyNeverStop(node uint64, lease time.Duration) string {
	if c.WhyNotStop(node) == "" {
		return ""
	}
	voters := c.members(mayVote)
	switch small := slices.Contains(voters, node) && len(voters) < 3 && c.Table.Voters < 3; {
	case len(c.Table.Members) == 2:
		return "a cluster of two nodes has no majority without either of them. Run three to restart one at a time"
	case small:
		return fmt.Sprintf("a cluster of %s has no majority without node %s. Set the number of voters to 3 to restart one node at a time",
			counted(len(voters), "voter"), c.Names.Of(node))
	}
	var down []uint64
	for _, m := range c.Table.Members {
		switch n := c.Nodes[m.Node]; {
		case c.Table.HoldsStop(m.Node):
			return ""
		case n.State == engine.MemberDown && (n.LastContact < 0 || n.LastContact >= lease):
			down = append(down, m.Node)
		case n.State != engine.MemberUp || !m.Stop.Waits() || c.WhyNotStop(m.Node) == "":
			return ""
		}
	}
	if len(down) == 0 {
		return ""
	}
	return "the whole cluster is being stopped: every running node has asked to stop, and " + c.describe(down)
}

// WhyNoMajority returns why the voters cannot grant anything, or "".
func (c Cluster) WhyNoMajority() string {
	voters := c.members(func(m membership.Member) bool { return m.Role == membership.Voter })
	missing := slices.DeleteFunc(slices.Clone(voters), func(node uint64) bool { return c.Nodes[node].MayBeUp })
	if 2*len(missing) < len(voters) {
		return ""
	}
	return "the cluster has lost its majority already: " + c.describe(missing)
}
