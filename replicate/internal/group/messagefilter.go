package group

import (
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// AppliedIndex returns the last entry that this node's replica of a group has applied, or 0.
func (r *Registry) AppliedIndex(groupID uint64) uint64 {
	if l := r.Hosted(groupID); l != nil {
		return l.replica.AppliedIndex()
	}
	return 0
}

// DropWhileRestoring drops the entries for replicas that are restoring a snapshot. Dragonboat would keep such entries in memory, and at 64
// MiB make the leader stop all proposals. The leader sends dropped entries again later.
func (r *Registry) DropWhileRestoring(all []pb.Message) []pb.Message {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		l := r.hosted[m.ShardID]
		return m.Type == pb.Replicate && l != nil && l.replica.IsRestoring()
	})
}

// CheckCommit checks the commit index in a heartbeat for a replica. Dragonboat panics if a heartbeat commits entries that are not in the
// log, so such a message must be dropped. A leader never sends a commit index beyond what the follower has acknowledged, so this node must
// have lost entries in that case. The result forgotten reports such a loss.
func (r *Registry) CheckCommit(groupID, replicaID, commit uint64) (drop, forgotten bool) {
	l := r.Hosted(groupID)
	if l == nil {
		return false, false
	}
	reader := l.reader.Load()
	switch {
	case reader == nil:
		return true, false // it cannot be checked yet
	case commit <= l.AppliedIndex() || replicaID != r.env.Cluster.ReplicaID(groupID):
		return false, false
	}
	_, last := (*reader).GetRange()
	return commit > last, commit > last
}
