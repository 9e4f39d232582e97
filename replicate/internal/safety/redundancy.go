package safety

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// UnderReplicated describes the queues that lack a replica, and that one more failure would stop. The key is the member whose replica they
// lack, so that each node of a rolling restart makes a short problem of its own. It is 0 if no member has that replica any more.
func (c Cluster) UnderReplicated(needs []logapi.Need) map[uint64]string {
	groups := map[uint64][]layout.Wanted{}
	for _, g := range c.Layout.Wants(c.Table, needs) {
		var missing []uint64
		for _, s := range g.Slots {
			if !s.Live(c.Table) || !c.running(s.Node) {
				missing = append(missing, s.Node)
			}
		}
		left := len(g.Slots) - len(missing)
		if !g.Used || left != len(g.Slots)/2+1 || left >= g.Replicas {
			continue
		}
		missing = slices.DeleteFunc(missing, func(node uint64) bool { return c.Nodes[node].State == "" || c.running(node) })
		if len(missing) == 0 {
			missing = []uint64{0}
		}
		for _, node := range missing {
			groups[node] = append(groups[node], g)
		}
	}
	texts := map[uint64]string{}
	for node, all := range groups {
		cause := "replicas have yet to be built. If this lasts, check that enough nodes are up and have disk space"
		if node != 0 {
			cause = c.describe([]uint64{node}) + ". " + c.replicaRemedy(node, all)
		}
		if c.Layout.Paused {
			cause += ". No replica is built while moves are paused; resume them with: bourse cluster moves resume"
		}
		texts[node] = fmt.Sprintf("one more failure stops %s: %s", queuesOf(all), cause)
	}
	return texts
}

// replicaRemedy says how groups get back the replicas that they have on an absent member.
func (c Cluster) replicaRemedy(node uint64, groups []layout.Wanted) string {
	remedy := "Start that node"
	if c.Nodes[node].State != engine.MemberDown {
		remedy = "That node runs, and its own problems say what to correct"
	}
	needed := c.Table.Voters
	for _, g := range groups {
		needed = max(needed, g.Replicas)
	}
	removal := "run: bourse cluster remove " + c.Names.Of(node)
	if len(c.members(func(m membership.Member) bool { return !m.Leaving && c.running(m.Node) })) < needed {
		removal = "add a node, and " + removal
	}
	return remedy + ". If it is gone for good, " + removal
}

// TooFewNodes describes the queues that want more replicas than the cluster has nodes, or returns "". A node that is down counts.
func (c Cluster) TooFewNodes(needs []logapi.Need) string {
	nodes := len(c.members(func(m membership.Member) bool { return !m.Leaving }))
	var asks logapi.Need
	byDefault := false
	for _, need := range needs[min(1, len(needs)):] { // the parking queue only follows the others
		if need.Replicas > asks.Replicas {
			asks = need
		}
		byDefault = byDefault || need.Default
	}
	switch {
	case asks.Replicas > nodes:
		return fmt.Sprintf("the queue %+.40q wants %d replicas, and the cluster has only %s. Add nodes, or lower its Queue.Replicas",
			asks.Queue, asks.Replicas, counted(nodes, "node"))
	case byDefault && c.Table.Replicas > nodes:
		return fmt.Sprintf("queues want %d replicas by default, and the cluster has only %s. Add nodes, or lower the default with: "+
			"bourse cluster rebalance %d", c.Table.Replicas, counted(nodes, "node"), largestOdd(nodes))
	}
	return ""
}

// TooFewGroups describes queues that could use more nodes if they did not share their Raft groups, or returns "". One spare node is no
// such case: it replaces a node that fails.
func (c Cluster) TooFewGroups(needs []logapi.Need) string {
	if c.Layout == nil || c.Table.OnVoters {
		return ""
	}
	var queues, groups, replicas int
	for _, need := range needs[min(1, len(needs)):] { // the parking queue has little load
		queues += need.Queues
		groups++
		replicas += cmp.Or(need.Replicas, c.Table.Replicas)
	}
	nodes := len(c.members(func(m membership.Member) bool { return !m.Leaving }))
	if queues <= groups || nodes <= replicas+1 {
		return ""
	}
	return fmt.Sprintf("%s share %s, whose replicas can occupy only %d of the %d nodes. A queue never changes its group. New queues get "+
		"new groups, up to Config.Groups. To spread the present ones, restore a backup into a cluster with a higher Config.Groups",
		counted(queues, "queue"), counted(groups, "Raft group"), replicas, nodes)
}

// largestOdd returns the largest odd number up to n, and at least 1.
func largestOdd(n int) int { return max(n-1+n%2, 1) }
