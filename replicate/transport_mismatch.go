package replicate

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// mismatch compares the settings in a hello with this node's. The addresses in Members may differ, since members move.
func (t *transport) mismatch(h *hello) *refusal {
	self, other := fmt.Sprintf("node %d at %q", t.cfg.NodeID, t.cfg.RaftAddress), fmt.Sprintf("node %d at %q", h.Node, h.Address)
	mine, theirs := slices.Sorted(maps.Keys(t.members())), slices.Sorted(maps.Keys(h.Members))
	seeker, _ := t.seeking.state()
	switch tabled := h.Table != nil || t.table() != nil; {
	case h.Cluster != string([]rune(t.cfg.Cluster)): // as JSON changes bytes that are not UTF-8
		return &refusal{Kind: problemOtherCluster, Text: fmt.Sprintf("%s has Config.Cluster %.100q, but %s has %.100q. "+
			"Give all members the same name, or correct the Members that lead into another cluster", other, h.Cluster, self, t.cfg.Cluster)}
	case seeker != nil && t.table() == nil:
		t.seeking.note(0, h.Address)
		return &refusal{Kind: refusalHeld, Text: self + " is in no cluster yet"}
	case tabled && h.Node != t.cfg.NodeID:
		return t.otherTable(h)
	case tabled && h.Start == t.start:
		return &refusal{Kind: refusalHeld, Text: self + " has the address of another member now"}
	case tabled:
	case !slices.Equal(mine, theirs) || !slices.Contains(mine, h.Node):
		return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("%s has the ids %v in Config.Members, but %s has %v. "+
			"Give all nodes the ids that the cluster was formed with", other, theirs[:min(len(theirs), MaxMembers+1)], self, mine)}
	}
	switch {
	case h.Node == t.cfg.NodeID && h.Start == t.start:
		return misdirected(h.Node, h.To, h.Node, h.Address)
	case h.Node == t.cfg.NodeID:
		return &refusal{Kind: problemDuplicateNode, Node: h.Node, Text: fmt.Sprintf("two processes have the NodeID %d, at %q and at %q. "+
			"Stop one, or correct its Config.NodeID", h.Node, t.cfg.RaftAddress, h.Address)}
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
	switch node := t.nodeOf(replica); {
	case deployment != t.host.DeploymentID:
		return &refusal{Kind: problemOtherCluster, Text: fmt.Sprintf("a node of an earlier release, with the id %d, sends Raft messages "+
			"but its Config.Cluster is not %.100q. Give all members the same name, or correct its Members", uint32(replica), t.cfg.Cluster)}
	case node == 0:
		return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("a node of an earlier release sends Raft messages as node %d, which "+
			"is not in Config.Members of node %d. Give all nodes the ids that the cluster was formed with", uint32(replica), t.cfg.NodeID)}
	case node == t.cfg.NodeID:
		return &refusal{Kind: problemDuplicateNode, Node: node, Text: fmt.Sprintf("a node of an earlier release has the NodeID %d too. "+
			"Stop it, or correct its Config.NodeID", node)}
	}
	return nil
}

// movedEarlier returns a refusal if a node of an earlier release has not the address by which the Raft library here knows it.
func (t *transport) movedEarlier(node uint64, address string) *refusal {
	names := t.library()
	if t.node == nil {
		names = t.members()
	}
	if names[node] == "" || names[node] == address {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d runs an earlier release at %.300q, but node %d began with %q "+
		"for it. Give all nodes the same Config.Members until all are upgraded", node, address, t.cfg.NodeID, names[node])}
}

// lostToEarlier returns the problem that this node has moved, which a member with an earlier release cannot learn; nil: it has not.
func (t *transport) lostToEarlier(node uint64) *refusal {
	first := t.libraryOrMembers()[t.cfg.NodeID]
	if canonicalAddress(first) == canonicalAddress(t.cfg.RaftAddress) {
		return nil
	}
	return &refusal{Kind: problemOtherMembers, Text: fmt.Sprintf("node %d has moved to %q, but node %d runs an earlier release, which "+
		"goes on dialing %q. Upgrade node %[3]d, or move node %[1]d back", t.cfg.NodeID, t.cfg.RaftAddress, node, first)}
}

// complaintTicks is after how many silenceTick a refusal that was not repeated stops being a problem. A node that is refused keeps
// trying, so its cause has ended by then.
const complaintTicks = 20

// complaints are the problems that stem from refusals. Its methods may be called concurrently.
type complaints struct {
	mu   sync.Mutex         // guards below; before the lock of problems
	left map[problemKey]int // ticks
}

// keyOf returns the problem for a refusal between this node and another one, which is 0 if it is no member.
func (t *transport) keyOf(why *refusal, other uint64) problemKey {
	if _, member := t.members()[why.Node]; !member {
		return problemKey{why.Kind, other}
	}
	return problemKey{why.Kind, why.Node}
}

// complain reports a refusal, if there is one, as a problem for as long as it is repeated.
func (t *transport) complain(why *refusal, other uint64) {
	if why == nil || why.raised || why.Kind == refusalHeld {
		return
	}
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left == nil {
		c.left = map[problemKey]int{}
	}
	c.left[key] = complaintTicks
	t.problems.raise(key.kind, key.node, why.Text)
}

// withdraw ends a complaint at once.
func (t *transport) withdraw(why *refusal, other uint64) {
	c, key := &t.complaints, t.keyOf(why, other)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ours := c.left[key]; ours {
		delete(c.left, key)
		t.problems.clear(key.kind, key.node)
	}
}

// expireComplaints runs until Close.
func (t *transport) expireComplaints() { t.every(silenceTick, t.ageComplaints) }

func (t *transport) ageComplaints() {
	c := &t.complaints
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.left {
		c.left[key]--
		if c.left[key] == 0 {
			delete(c.left, key)
			t.problems.clear(key.kind, key.node)
		}
	}
}
