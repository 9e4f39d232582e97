package clustermap

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// ReplicaID returns the id of this node in a group.
func (m *Map) ReplicaID(groupID uint64) uint64 {
	if id, ok := m.replicas.Load(groupID); ok {
		return id.(uint64) //nolint:errcheck // nothing else is stored
	}
	return m.MemberReplicaID(groupID)
}

// MemberReplicaID returns the replica id that this node has in a group as a member of the cluster. Unlike ReplicaID it ignores ids that the
// layout or a demotion has issued.
func (m *Map) MemberReplicaID(groupID uint64) uint64 {
	if slices.Contains(m.owner.Joined, groupID) || slices.Contains(m.owner.Joined, datadir.AllGroups) {
		return m.owner.Replica
	}
	return m.self
}

// SetOwner notes whose log the directory holds. The node calls it just before Dragonboat starts.
func (m *Map) SetOwner(o datadir.Owner) { m.owner = o }

// SetReplicaID notes the id of this node's replica in a group, if that is not MemberReplicaID.
func (m *Map) SetReplicaID(groupID, id uint64) { m.replicas.Store(groupID, id) }

// AddedAsVoter reports whether Replace has added this node's replica to a group, which makes the replica a voter from the start.
func (m *Map) AddedAsVoter(groupID uint64) bool {
	return slices.Contains(m.owner.Joined, groupID) && m.ReplicaID(groupID) == m.owner.Replica
}

// DemotedReplicaID returns the replica id that this node has got by its last demotion, and whether that demotion is still under way. The
// id is 0 if the data in the directory was never demoted. Dragonboat must have started.
func (m *Map) DemotedReplicaID() (id uint64, demoting bool) {
	view := m.view.Load()
	if view == nil || view.own.Demoted == 0 || m.generationOf(m.MemberReplicaID(1)) != view.own.Generation {
		return 0, false
	}
	return view.own.Replica(), view.own.Demoting
}

// IsFromDemotion reports whether a replica id is one that a demotion has given to the data in this node's directory.
func (m *Map) IsFromDemotion(replica uint64) bool {
	return uint32(replica) == uint32(m.self) && layout.IssuedAt(m.self, replica) == 0 && m.Supersedes(replica, m.MemberReplicaID(1))
}

// Supersedes reports whether a later table has given this node the replica id a than the id b.
func (m *Map) Supersedes(a, b uint64) bool { return m.generationOf(a) > m.generationOf(b) }

func (m *Map) generationOf(replica uint64) uint64 {
	return membership.Member{Node: m.self}.GenerationOf(replica)
}
