package replicate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// mismatch compares the settings in a hello with this node's. The addresses in Members may differ, since members move.
func (t *transport) mismatch(h *hello) *refusal {
	self, other := fmt.Sprintf("node %d at %q", t.env.NodeID, t.env.Address), fmt.Sprintf("node %d at %q", h.Node, h.Address)
	mine, theirs := slices.Sorted(maps.Keys(t.env.Cluster.members())), slices.Sorted(maps.Keys(h.Members))
	seeker := t.env.Cluster.seeking()
	switch tabled := h.Table != nil || t.env.Cluster.table() != nil; {
	case h.Cluster != string([]rune(t.env.ClusterName)): // as JSON changes bytes that are not UTF-8
		return &refusal{Kind: problemOtherCluster, Text: fmt.Sprintf("%s has Config.Cluster %.100q, but %s has %.100q. "+
			"Give all members the same name, or correct the Members that lead into another cluster", other, h.Cluster, self, t.env.ClusterName)}
	case seeker != nil && t.env.Cluster.table() == nil:
		t.noteSighting(0, h.Address)
		return &refusal{Kind: refusalHeld, Text: self + " is in no cluster yet"}
	case tabled && h.Node != t.env.NodeID:
		return t.otherTable(h)
	case tabled && h.Start == t.start:
		return &refusal{Kind: refusalHeld, Text: self + " has the address of another member now"}
	case tabled:
	case !slices.Equal(mine, theirs) || !slices.Contains(mine, h.Node):
		return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("%s has the ids %v in Config.Members, but %s has %v. "+
			"Give all nodes the ids that the cluster was formed with", other, theirs[:min(len(theirs), membership.MaxVoters+1)], self, mine)}
	}
	switch {
	case h.Node == t.env.NodeID && h.Start == t.start:
		return misdirected(h.Node, h.To, h.Node, h.Address)
	case h.Node == t.env.NodeID:
		return &refusal{Kind: problemDuplicateNode, Node: h.Node, Text: fmt.Sprintf("two processes have the NodeID %d, at %q and at %q. "+
			"Stop one, or correct its Config.NodeID", h.Node, t.env.Address, h.Address)}
	}
	return nil
}

// misdirected is the refusal for a connection that was meant for one member and has reached another.
func misdirected(from, meant, reached uint64, address string) *refusal {
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("the address that node %d has for node %d leads to node %d at %q. "+
		"Correct Config.Members of node %[1]d, or the DNS record", from, meant, reached, address)}
}

// mismatchEarlier is mismatch for a Raft message that has come without a hello.
func (t *transport) mismatchEarlier(replica, deployment uint64) *refusal {
	switch node := t.env.Cluster.nodeOf(replica); {
	case deployment != t.env.DeploymentID:
		return &refusal{Kind: problemOtherCluster, Text: fmt.Sprintf("a node of an earlier release, with the id %d, sends Raft messages "+
			"but its Config.Cluster is not %.100q. Give all members the same name, or correct its Members", uint32(replica), t.env.ClusterName)}
	case node == 0:
		return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("a node of an earlier release sends Raft messages as node %d, which "+
			"is not in Config.Members of node %d. Give all nodes the ids that the cluster was formed with", uint32(replica), t.env.NodeID)}
	case node == t.env.NodeID:
		return &refusal{Kind: problemDuplicateNode, Node: node, Text: fmt.Sprintf("a node of an earlier release has the NodeID %d too. "+
			"Stop it, or correct its Config.NodeID", node)}
	}
	return nil
}

// movedEarlier returns a refusal if a node of an earlier release has not the address by which the Raft library here knows it.
func (t *transport) movedEarlier(node uint64, address string) *refusal {
	names := t.env.Cluster.chosenAddresses()
	if t.env.Handler == nil {
		names = t.env.Cluster.members()
	}
	if names[node] == "" || names[node] == address {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d runs an earlier release at %.300q, but node %d began with %q "+
		"for it. Give all nodes the same Config.Members until all are upgraded", node, address, t.env.NodeID, names[node])}
}

// lostToEarlier returns the problem that this node has moved, which a member with an earlier release cannot learn; nil: it has not.
func (t *transport) lostToEarlier(node uint64) *refusal {
	first := t.env.Cluster.libraryAddresses()[t.env.NodeID]
	if canonicalAddress(first) == canonicalAddress(t.env.Address) {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d has moved to %q, but node %d runs an earlier release, which "+
		"goes on dialing %q. Upgrade node %[3]d, or move node %[1]d back", t.env.NodeID, t.env.Address, node, first)}
}

// otherTable compares the member tables of two nodes, one of which has one. It first takes over a newer table, so that this node knows
// the members at least as well as the sender of a hello.
func (t *transport) otherTable(h *hello) *refusal {
	if t.env.Handler != nil {
		t.env.Handler.adopt(h.Table)
	}
	self, mine := t.env.NodeID, t.env.Cluster.table()
	fixed := func(node, other uint64) *refusal {
		return &refusal{Kind: problemOtherMembers, Node: node, Text: fmt.Sprintf("node %d has Config.Members, but the cluster of node %d "+
			"uses Config.Join. Start node %[1]d with Join and Expect instead of NodeID, RaftAddress and Members", node, other)}
	}
	switch _, member := t.env.Cluster.members()[h.Node]; {
	case !t.env.Joins:
		return fixed(self, h.Node)
	case h.Expect == 0:
		return fixed(h.Node, self)
	case mine == nil, h.Table == nil && !member:
		t.noteSighting(0, h.Address)
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("nodes %d and %d are not in one cluster yet", self, h.Node)}
	case h.Table != nil && h.Table.Cluster != mine.Cluster:
		return &refusal{Kind: problemOtherCluster, Text: twoClusters(t.env.Address, h.Address)}
	case t.env.Cluster.removed():
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("node %d was removed from the cluster", self)}
	case !member:
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("node %d was removed from the cluster", h.Node)}
	}
	return nil
}

func twoClusters(one, other string) string {
	return fmt.Sprintf("the nodes at %q and %q belong to different clusters of the same name, and exchange nothing. If Config.Join leads "+
		"into a cluster by mistake, correct it. If one was restored or recovered from the other, stop the nodes of the old one. "+
		"Otherwise drain the queues of one cluster, stop its nodes, and empty their directories", one, other)
}

// otherLibrary returns a refusal if the library of another member would panic at this node's snapshots.
func (t *transport) otherLibrary(h *hello) *refusal {
	names := t.env.Cluster.chosenAddresses()
	if h == nil || names == nil || h.Library == nil || t.env.Cluster.table() != nil || maps.Equal(names, h.Library) {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d began with the Members %v, but node %d with %v. Stop the node "+
		"that differs from the majority, empty its Dir, and start it while the others run", h.Node, h.Library, t.env.NodeID, names)}
}
