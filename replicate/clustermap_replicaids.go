package replicate

import "slices"

// replicaID returns the id of this node in a group.
func (c *clusterMap) replicaID(groupID uint64) uint64 {
	if id, ok := c.replicas.Load(groupID); ok {
		return id.(uint64) //nolint:errcheck // nothing else is stored
	}
	return c.memberReplica(groupID)
}

// memberReplica is replicaID for a replica that this node has as a member, and not by the layout.
func (c *clusterMap) memberReplica(groupID uint64) uint64 {
	if slices.Contains(c.owner.joined, groupID) || slices.Contains(c.owner.joined, allGroups) {
		return c.owner.replica
	}
	return c.self
}

// setOwner notes whose log the directory holds. The node calls it just before Dragonboat starts.
func (c *clusterMap) setOwner(o owner) { c.owner = o }

// setReplicaID notes the id of this node's replica in a group of a placed cluster.
func (c *clusterMap) setReplicaID(groupID, id uint64) { c.replicas.Store(groupID, id) }

// addedAsVoter reports whether Replace has added this node's replica to a group, which makes the replica a voter from the start.
func (c *clusterMap) addedAsVoter(groupID uint64) bool {
	return slices.Contains(c.owner.joined, groupID)
}
