package replicate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// roll is a membership.Table in the shapes that its readers need. It is never modified.
type roll struct {
	*membership.Table
	addresses map[uint64]string // of all members, and of this node even if it was removed
	names     map[uint64]string // likewise, their library addresses
	voters    map[uint64]string
}

func newRoll(cfg *Config, table *membership.Table) *roll {
	r := &roll{table, map[uint64]string{}, map[uint64]string{cfg.NodeID: membership.NameOf(cfg.NodeID)}, map[uint64]string{}}
	for _, m := range table.Members {
		r.addresses[m.Node] = m.Address
		r.names[m.Node] = m.Name
		if m.Role == membership.Voter {
			r.voters[m.Node] = m.Address
		}
	}
	r.addresses[cfg.NodeID] = cfg.RaftAddress
	return r
}

// membersState is who the members are now.
type membersState struct {
	roll    atomic.Pointer[roll] // nil: they are those of Config.Members
	remotes atomic.Pointer[map[uint64]*remote]

	mu      sync.Mutex // held while they change, and guards linking and the file; before roster.mu
	linking bool       // the transport is open, so each remote needs its goroutines
}

// table returns the newest table that the node has heard of; nil: the members are fixed, or the node has not joined yet.
func (t *transport) table() *membership.Table {
	if t != nil {
		if r := t.current.roll.Load(); r != nil {
			return r.Table
		}
	}
	return nil
}

// members returns the addresses of all members, including this node. The caller must not change the map.
func (t *transport) members() map[uint64]string {
	if r := t.current.roll.Load(); r != nil {
		return r.addresses
	}
	return t.cfg.Members
}

// voters is members without the spares. A member that is being promoted or removed does not count.
func (t *transport) voters() map[uint64]string {
	if r := t.current.roll.Load(); r != nil {
		return r.voters
	}
	return t.cfg.Members
}

func (n *Node) members() map[uint64]string {
	if n.transport.table() != nil {
		return n.transport.members()
	}
	return n.cfg.Members
}

func (n *Node) voters() map[uint64]string {
	if n.transport.table() != nil {
		return n.transport.voters()
	}
	return n.cfg.Members
}

func (n *Node) isVoter(node uint64) bool {
	_, is := n.voters()[node]
	return is
}

// others returns the other members in the order of their ids, starting after this one.
func (n *Node) others() []uint64 {
	ids := slices.Sorted(maps.Keys(n.members()))
	i := slices.Index(ids, n.cfg.NodeID)
	return append(slices.Clone(ids[i+1:]), ids[:i]...)
}

// otherVoters is others without the spares.
func (n *Node) otherVoters() []uint64 {
	return slices.DeleteFunc(n.others(), func(node uint64) bool { return !n.isVoter(node) })
}

func (n *Node) nodeOf(replica uint64) uint64      { return ownerOf(n.members(), replica) }
func (t *transport) nodeOf(replica uint64) uint64 { return ownerOf(t.members(), replica) }

// ownerOf returns the NodeID of a replica; 0: it is of no member.
func ownerOf(members map[uint64]string, replica uint64) uint64 {
	if _, ok := members[replica]; ok || replica == 0 {
		return replica
	}
	for id := range members {
		if uint32(id) == uint32(replica) {
			return id
		}
	}
	return 0
}

// remotes returns the connection state of each other member. The caller must not change the map.
func (t *transport) remotes() map[uint64]*remote {
	if all := t.current.remotes.Load(); all != nil {
		return *all
	}
	return nil
}

// removed reports whether the cluster has removed this node.
func (t *transport) removed() bool {
	table := t.table()
	if table == nil {
		return false
	}
	_, member := table.Member(t.cfg.NodeID)
	return !member
}

// relink makes the remotes those of the members. It returns the new ones and the former ones.
func (t *transport) relink() (added, former []*remote) {
	before, now := t.remotes(), map[uint64]*remote{}
	for id, address := range t.members() {
		if id == t.cfg.NodeID || t.removed() {
			continue
		}
		now[id] = before[id]
		if now[id] == nil {
			r := &remote{node: id, poked: make(chan struct{}, 1), ties: map[*tie]struct{}{}}
			r.over, r.end = context.WithCancel(t.over)
			t.peers.update(id, func(v *peerView) { v.address = address })
			now[id] = r
			added = append(added, r)
		}
	}
	t.current.remotes.Store(&now)
	for id, r := range before {
		if now[id] == nil {
			former = append(former, r)
		}
	}
	return added, former
}

// link starts to ping members, until they are removed or the transport closes.
func (t *transport) link(all []*remote) {
	for _, r := range all {
		t.serving.Go(func() { t.keepContact(r) }) // Close waits for it
		t.serving.Go(func() { t.search(r) })      // likewise
	}
}

// adopt takes over a table of this node's cluster, if it is newer.
func (t *transport) adopt(table *membership.Table) {
	mine := t.table()
	if table == nil || !t.cfg.joins() || mine != nil && (mine.Cluster != table.Cluster || mine.Version >= table.Version) {
		return
	}
	if record, _ := t.standing(); mine == nil && (record.Blank() || record.Cluster != table.Cluster) {
		return
	}
	if err := t.setTable(table, true); err != nil {
		t.warn("the list of members cannot be saved", "err", err)
	}
}

// setTable stores a table and makes it the current one. anyway says that a full disk must not keep the node from following it.
func (t *transport) setTable(table *membership.Table, anyway bool) error {
	t.current.mu.Lock()
	defer t.current.mu.Unlock()
	before := t.table()
	if before != nil && (before.Version >= table.Version || t.removed()) || t.over.Err() != nil {
		return nil
	}
	err := membersFile{Node: t.cfg.NodeID, Table: table}.write(t.cfg.Dir)
	if err != nil && !anyway {
		return err
	}
	var added, former []*remote
	t.consult(func(rules *identity.Node) {
		t.current.roll.Store(newRoll(&t.cfg, table))
		t.tellMembers(rules)
		added, former = t.relink()
	})
	for _, r := range former {
		r.end()
		r.mu.Lock()
		r.cutLocked(nil, everyTie)
		r.mu.Unlock()
		t.peers.forget(r.node)
	}
	if t.current.linking {
		t.link(added)
	}
	t.problems.concern(t.members())
	t.logChanges(before, table)
	t.greetNow()
	t.roster.poke()
	t.peers.announce()
	return err
}

// tellMembers passes the current table to the rules of identity.
func (t *transport) tellMembers(rules *identity.Node) {
	if table := t.table(); table != nil {
		var members []uint64
		for _, m := range table.Members {
			members = append(members, m.Node)
		}
		if table.Replicas != 0 && len(members) > MaxMembers {
			rules.Narrow()
		}
		rules.SetMembers(members, slices.Collect(maps.Keys(t.voters())))
	}
}

func (t *transport) logChanges(before, now *membership.Table) {
	if before == nil {
		return
	}
	log := t.cfg.Logger
	for _, m := range now.Members {
		if was, ok := before.Member(m.Node); !ok || stageOf(was) != stageOf(m) {
			log.Info("the membership has changed", "node", m.Node, "address", m.Address, "stage", stageOf(m))
		}
	}
	for _, m := range before.Members {
		if _, ok := now.Member(m.Node); !ok {
			log.Info("the membership has changed", "node", m.Node, "address", m.Address, "stage", "removed")
		}
	}
	if before.Voters != now.Voters {
		log.Info("the number of voters has changed", "from", before.Voters, "to", now.Voters)
	}
}

func stageOf(m membership.Member) string {
	switch {
	case m.Role == membership.Removing:
		return "being removed"
	case m.Role == membership.Promoting:
		return "being promoted"
	case m.Leaving:
		return "leaving"
	case m.Role == membership.Spare:
		return "spare"
	}
	return "voter"
}

// otherTable compares the member tables of two nodes, one of which has one. It first takes over a newer table, so that this node knows
// the members at least as well as the sender of a hello.
func (t *transport) otherTable(h *hello) *refusal {
	t.adopt(h.Table)
	self, mine := t.cfg.NodeID, t.table()
	fixed := func(node, other uint64) *refusal {
		return &refusal{Kind: problemOtherMembers, Node: node, Text: fmt.Sprintf("node %d has Config.Members, but the cluster of node %d "+
			"uses Config.Join. Start node %[1]d with Join and Expect instead of NodeID, RaftAddress and Members", node, other)}
	}
	switch _, member := t.members()[h.Node]; {
	case !t.cfg.joins():
		return fixed(self, h.Node)
	case h.Expect == 0:
		return fixed(h.Node, self)
	case mine == nil, h.Table == nil && !member:
		t.seeking.note(0, h.Address)
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("nodes %d and %d are not in one cluster yet", self, h.Node)}
	case h.Table != nil && h.Table.Cluster != mine.Cluster:
		return &refusal{Kind: problemOtherCluster, Text: twoClusters(t.cfg.RaftAddress, h.Address)}
	case t.removed():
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

// resume continues from what the directory says. It is called before prepare.
func (t *transport) resume(file membersFile) {
	if file.Table != nil {
		t.current.roll.Store(newRoll(&t.cfg, file.Table))
	}
	t.seeking.promised = file.Promise
}

// addressOf returns where a member is dialed now.
func (t *transport) addressOf(node uint64) string {
	return cmp.Or(t.peers.view(node).address, t.members()[node])
}
