package clustermap

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
)

// memberView is a membership.Table in the shapes that its readers need. It is never modified.
type memberView struct {
	*membership.Table
	addresses map[uint64]string // of all members, and of this node even if it was removed
	names     map[uint64]string // the Raft addresses of the same nodes
	voters    map[uint64]string
	peers     []uint64          // see PeerIDs
	own       membership.Member // zero if this node was removed
}

func newMemberView(self uint64, address string, table *membership.Table) *memberView {
	r := &memberView{
		Table:     table,
		addresses: map[uint64]string{},
		names:     map[uint64]string{self: membership.NameOf(self)},
		voters:    map[uint64]string{},
	}
	for _, m := range table.Members {
		r.addresses[m.Node] = m.Address
		r.names[m.Node] = m.Name
		if m.Role == membership.Voter {
			r.voters[m.Node] = m.Address
		}
	}
	r.addresses[self] = address
	if own, member := table.Member(self); member {
		r.own = own
		r.peers = without(r.addresses, self)
	}
	return r
}

// without returns the ids of the members except one, in ascending order.
func without(members map[uint64]string, except uint64) []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(id uint64) bool { return id == except })
}

// Map is what one node currently knows about the members of its cluster, and about where the replicas of each Raft group are.
// Its methods may be called concurrently, and none of them blocks.
type Map struct {
	self       uint64
	address    string
	fixed      map[uint64]string // Config.Members
	fixedPeers []uint64
	peers      *peers.Table

	view       atomic.Pointer[memberView]        // nil while the members are fixed
	held       atomic.Pointer[string]            // see Held
	seeker     atomic.Pointer[membership.Seeker] // nil once the node has the data of a cluster
	fixedNames atomic.Pointer[map[uint64]string] // see RaftAddresses; nil until the node has chosen them

	naming   naming
	shutdown atomic.Int32 // see OwnShutdown

	owner    datadir.Owner // set before Dragonboat starts, and read only after that
	replicas sync.Map      // by group: the id of this node's replica, if package layout or a demotion has issued it

	layout  atomic.Pointer[layout.Layout]             // as far as the metadata group is applied on this node
	leaders atomic.Pointer[map[uint64]peers.LedGroup] // by group, the last report of its leader; never modified

	mu         sync.Mutex    // guards nextLayout; leaf
	nextLayout chan struct{} // closed when the layout changes; nil while nobody waits
}

// New returns the map of the node self, which the others reach at address. Its members are the fixed ones until a table is set.
// The peer table says which members are up.
func New(self uint64, address string, fixed map[uint64]string, peerTable *peers.Table) *Map {
	return &Map{self: self, address: address, fixed: fixed, fixedPeers: without(fixed, self), peers: peerTable}
}

// SetTable makes a member table the current one.
func (m *Map) SetTable(table *membership.Table) {
	m.view.Store(newMemberView(m.self, m.address, table))
}

// PeerIDs returns the members with which this node keeps connections: all others, or none if the node was removed. The caller must not
// change the slice.
func (m *Map) PeerIDs() []uint64 {
	if r := m.view.Load(); r != nil {
		return r.peers
	}
	return m.fixedPeers
}

// Seeker returns what this node tells others while it looks for a cluster. It is nil once the node has the data of a cluster.
func (m *Map) Seeker() *membership.Seeker { return m.seeker.Load() }

// SetSeeker sets the result of Seeker.
func (m *Map) SetSeeker(seeker *membership.Seeker) { m.seeker.Store(seeker) }

// Held returns why the data of this node must not serve now, because another cluster may have the same jobs, or "". The text has no
// addresses, since a public probe shows it.
func (m *Map) Held() string {
	if why := m.held.Load(); why != nil {
		return *why
	}
	return ""
}

// SetHeld sets the result of Held.
func (m *Map) SetHeld(why string) { m.held.Store(&why) }

// OwnShutdown returns what this node announces about its shutdown.
func (m *Map) OwnShutdown() membership.Shutdown { return membership.Shutdown(m.shutdown.Load()) }

// SetOwnShutdown sets the result of OwnShutdown, and reports whether that has changed it.
func (m *Map) SetOwnShutdown(s membership.Shutdown) bool {
	return m.shutdown.Swap(int32(s)) != int32(s)
}

// Replaced reports whether the cluster has removed this node by itself, because it was away for too long.
func (m *Map) Replaced() bool { return datadir.Members{Node: m.self, Table: m.Table()}.Replaced() }

// Table returns the newest table that the node has heard of. It is nil if the members are fixed, or if the node has not joined yet.
func (m *Map) Table() *membership.Table {
	if r := m.view.Load(); r != nil {
		return r.Table
	}
	return nil
}

// Members returns the addresses of all members, including this node. The caller must not change the map.
func (m *Map) Members() map[uint64]string {
	if r := m.view.Load(); r != nil {
		return r.addresses
	}
	return m.fixed
}

// Voters is Members without the spares. A member that is being promoted or removed does not count.
func (m *Map) Voters() map[uint64]string {
	if r := m.view.Load(); r != nil {
		return r.voters
	}
	return m.fixed
}

// IsVoter reports whether a node votes in the metadata group.
func (m *Map) IsVoter(node uint64) bool {
	_, is := m.Voters()[node]
	return is
}

// Others returns the other members in the order of their ids, starting after this one.
func (m *Map) Others() []uint64 {
	ids := slices.Sorted(maps.Keys(m.Members()))
	i := slices.Index(ids, m.self)
	return append(slices.Clone(ids[i+1:]), ids[:i]...)
}

// OtherVoters is Others without the spares.
func (m *Map) OtherVoters() []uint64 {
	return slices.DeleteFunc(m.Others(), func(node uint64) bool { return !m.IsVoter(node) })
}

// NodeOf returns the member that a replica id belongs to, or 0.
func (m *Map) NodeOf(replica uint64) uint64 { return NodeOf(m.Members(), replica) }

// NodeOf returns the member that a replica id belongs to, or 0. All replica ids of a node share the lower 32 bits of its id.
func NodeOf(members map[uint64]string, replica uint64) uint64 {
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

// Removed reports whether the cluster has removed this node.
func (m *Map) Removed() bool {
	table := m.Table()
	if table == nil {
		return false
	}
	_, member := table.Member(m.self)
	return !member
}

// AddressOf returns where a member is dialed now.
func (m *Map) AddressOf(node uint64) string {
	return cmp.Or(m.peers.View(node).Address, m.Members()[node])
}

// SameIDs reports whether two lists of members have the same ids, whatever their addresses.
func SameIDs(a, b map[uint64]string) bool {
	return maps.EqualFunc(a, b, func(_, _ string) bool { return true })
}

// RaftAddresses returns the address by which Dragonboat knows each member. Dragonboat panics if it sees two addresses for one replica,
// so these never change for a directory with data. The caller must not change the map.
func (m *Map) RaftAddresses() map[uint64]string {
	if r := m.view.Load(); r != nil {
		return r.names
	}
	if names := m.ChosenRaftAddresses(); names != nil {
		return names
	}
	return m.Members()
}

// ChosenRaftAddresses returns the argument of SetRaftAddresses, or nil before that call.
func (m *Map) ChosenRaftAddresses() map[uint64]string {
	if names := m.fixedNames.Load(); names != nil {
		return *names
	}
	return nil
}

// SetRaftAddresses sets the addresses by which Dragonboat knows fixed members. The node calls it just before Dragonboat starts.
func (m *Map) SetRaftAddresses(names map[uint64]string) { m.fixedNames.Store(&names) }

// StageOf describes the role of a member, or the change of its role, in a few words.
func StageOf(m membership.Member) string {
	switch {
	case m.Role == membership.Removing:
		return "being removed"
	case m.Role == membership.Promoting:
		return "being promoted"
	case m.Demoting:
		return "handing over its vote"
	case m.Leaving:
		return "leaving"
	case m.Role == membership.Spare:
		return "spare"
	}
	return "voter"
}
