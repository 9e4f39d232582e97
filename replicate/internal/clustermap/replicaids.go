package clustermap

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// ReplicaID returns the id of this node in a group.
func (m *Map) ReplicaID(groupID uint64) uint64 {
	if id, ok := m.replicas.Load(groupID); ok {
		return id.(uint64) //nolint:errcheck // nothing else is stored
	}
	return m.MemberReplicaID(groupID)
}

// MemberReplicaID returns the replica id that this node has in a group as a member of the cluster. Unlike ReplicaID it ignores ids that the
// layout has issued.
func (m *Map) MemberReplicaID(groupID uint64) uint64 {
	if slices.Contains(m.owner.Joined, groupID) || slices.Contains(m.owner.Joined, datadir.AllGroups) {
		return m.owner.Replica
	}
	return m.self
}

// SetOwner notes whose log the directory holds. The node calls it just before Dragonboat starts.
func (m *Map) SetOwner(o datadir.Owner) { m.owner = o }

// SetReplicaID notes the id of this node's replica in a group of a placed cluster.
func (m *Map) SetReplicaID(groupID, id uint64) { m.replicas.Store(groupID, id) }

// AddedAsVoter reports whether Replace has added this node's replica to a group, which makes the replica a voter from the start.
func (m *Map) AddedAsVoter(groupID uint64) bool {
	return slices.Contains(m.owner.Joined, groupID)
}
