package transport

import (
	"fmt"
	"maps"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// mismatch compares the settings in a hello with this node's. The addresses in Members may differ, since members move.
func (t *Transport) mismatch(h *peers.Hello) *peers.Refusal {
	t.env.Cluster.NoteOutsider(h.Node, h.NodeName)
	self := func() string { return fmt.Sprintf("node %s at %q", t.name(t.env.NodeID), t.env.Address) }
	other := func() string { return fmt.Sprintf("node %s at %q", t.name(h.Node), h.Address) }
	mine, theirs := slices.Sorted(maps.Keys(t.env.Cluster.Members())), slices.Sorted(maps.Keys(h.Members))
	seeker := t.env.Cluster.Seeker()
	switch tabled := h.Table != nil || t.env.Cluster.Table() != nil; {
	case h.Cluster != string([]rune(t.env.ClusterName)): // the conversion replaces invalid UTF-8, as JSON has done
		return peers.Refuse(problems.OtherCluster,
			"%s has Config.Cluster %.100q, but %s has %.100q. Give all members the same name, or correct the Members that lead into "+
				"another cluster", other(), h.Cluster, self(), t.env.ClusterName)
	case seeker != nil && t.env.Cluster.Table() == nil:
		t.NoteSighting(0, h.Address)
		return &peers.Refusal{Kind: peers.Held, Text: self() + " is in no cluster yet"}
	case tabled && h.Node != t.env.NodeID:
		return t.tableMismatch(h)
	case tabled && h.Start == t.start:
		return &peers.Refusal{Kind: peers.Held, Text: self() + " has the address of another member now"}
	case tabled:
	case !slices.Equal(mine, theirs) || !slices.Contains(mine, h.Node):
		return peers.Refuse(problems.OtherMembers,
			"%s has the ids %v in Config.Members, but %s has %v. Give all nodes the ids that the cluster was formed with",
			other(), theirs[:min(len(theirs), membership.MaxVoters+1)], self(), mine)
	}
	switch {
	case h.Node == t.env.NodeID && h.Start == t.start:
		return t.misdirected(h.Node, h.To, h.Node, h.Address)
	case h.Node == t.env.NodeID:
		return peers.RefuseAbout(problems.DuplicateNode, h.Node,
			"two processes have the NodeID %d, at %q and at %q. Stop one, or correct its Config.NodeID",
			h.Node, t.env.Address, h.Address)
	}
	return nil
}

// misdirected is the refusal for a connection that was meant for one member and has reached another.
func (t *Transport) misdirected(from, meant, reached uint64, address string) *peers.Refusal {
	return peers.Refuse(problems.OtherMembers,
		"the address that node %s has for node %s leads to node %s at %q. Correct Config.Members of node %[1]s, or the DNS record",
		t.name(from), t.name(meant), t.name(reached), address)
}

// tableMismatch compares the member tables of two nodes, of which at least one has a table. It first adopts a newer table, so that this
// node knows the members at least as well as the sender of the hello.
func (t *Transport) tableMismatch(h *peers.Hello) *peers.Refusal {
	if t.env.Handler != nil {
		t.env.Handler.Adopt(h.Table)
	}
	self, mine := t.env.NodeID, t.env.Cluster.Table()
	fixed := func(node, other uint64) *peers.Refusal {
		return peers.RefuseAbout(problems.OtherMembers, node,
			"node %s has Config.Members, but the cluster of node %s uses Config.Join. Start node %[1]s with Join and Expect instead "+
				"of NodeID, RaftAddress and Members", t.name(node), t.name(other))
	}
	switch _, member := t.env.Cluster.Members()[h.Node]; {
	case !t.env.Joins:
		return fixed(self, h.Node)
	case h.Expect == 0:
		return fixed(h.Node, self)
	case mine == nil, h.Table == nil && !member:
		t.NoteSighting(0, h.Address)
		return peers.Refuse(peers.Held, "nodes %s and %s are not in one cluster yet", t.name(self), t.name(h.Node))
	case h.Table != nil && h.Table.Cluster != mine.Cluster:
		return &peers.Refusal{Kind: problems.OtherCluster, Text: TwoClusters(t.env.Address, h.Address)}
	case t.env.Cluster.Removed():
		return peers.Refuse(peers.Held, "node %s was removed from the cluster", t.name(self))
	case !member:
		return peers.Refuse(peers.Held, "node %s was removed from the cluster", t.name(h.Node))
	}
	return nil
}

// TwoClusters is the text of the problem that the nodes at two addresses are in different clusters of one name.
func TwoClusters(one, other string) string {
	return fmt.Sprintf("the nodes at %q and %q belong to different clusters of the same name, and exchange nothing. If Config.Join leads "+
		"into a cluster by mistake, correct it. If one was restored or recovered from the other, stop the nodes of the old one. "+
		"Otherwise drain the queues of one cluster, stop its nodes, and empty their directories", one, other)
}

// raftAddressMismatch returns a refusal if another member's Dragonboat knows the members by other addresses than this node's. It would
// panic at this node's snapshots.
func (t *Transport) raftAddressMismatch(h *peers.Hello) *peers.Refusal {
	names := t.env.Cluster.ChosenRaftAddresses()
	if h == nil || names == nil || h.RaftAddresses == nil || t.env.Cluster.Table() != nil || maps.Equal(names, h.RaftAddresses) {
		return nil
	}
	return peers.Refuse(problems.OtherMembers,
		"node %s began with the Members %v, but node %s with %v. Stop the node that differs from the majority, empty its Dir, and "+
			"start it while the others run", t.name(h.Node), h.RaftAddresses, t.name(t.env.NodeID), names)
}
