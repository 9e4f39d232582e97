package clustermap

import (
	"slices"

	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// ReplicaID returns the id of this node in a group.
func (c *Map) ReplicaID(groupID uint64) uint64 {
	if id, ok := c.replicas.Load(groupID); ok {
		return id.(uint64) //nolint:errcheck // nothing else is stored
	}
	return c.MemberReplicaID(groupID)
}

// MemberReplicaID is ReplicaID for a replica that this node has as a member, and not by the layout.
func (c *Map) MemberReplicaID(groupID uint64) uint64 {
	if slices.Contains(c.owner.Joined, groupID) || slices.Contains(c.owner.Joined, datadir.AllGroups) {
		return c.owner.Replica
	}
	return c.self
}

// SetOwner notes whose log the directory holds. The node calls it just before Dragonboat starts.
func (c *Map) SetOwner(o datadir.Owner) { c.owner = o }

// SetReplicaID notes the id of this node's replica in a group of a placed cluster.
func (c *Map) SetReplicaID(groupID, id uint64) { c.replicas.Store(groupID, id) }

// AddedAsVoter reports whether Replace has added this node's replica to a group, which makes the replica a voter from the start.
func (c *Map) AddedAsVoter(groupID uint64) bool {
	return slices.Contains(c.owner.Joined, groupID)
}
