package replicate

import pb "github.com/lni/dragonboat/v4/raftpb"

// Dragonboat sends no heartbeat to non-voting replicas while a linearizable read is pending. Such a replica depends on heartbeats: if it
// has missed the last entry that it was sent, only its answer to a heartbeat makes the leader send more. So steady reads would keep a
// spare, or the target of a move, from ever catching up. A leader therefore puts heartbeats for these replicas into its hellos too.

// maxHeartbeats keeps a hello below helloMost.
const maxHeartbeats = 128

// heartbeatsFor lists the groups that this node leads and in which a member has a non-voting replica.
func (r *registry) heartbeatsFor(member uint64) []heartbeat {
	if !r.env.Host.running() || r.env.Cluster.table() == nil {
		return nil
	}
	var all []heartbeat
	for _, l := range r.openLogs() {
		if len(all) == maxHeartbeats || !r.isNonVotingIn(l.groupID, member) {
			continue
		}
		leader, term, known, err := r.env.Host.nodeHost().GetLeaderID(l.groupID)
		if err == nil && known && leader == r.env.Cluster.replicaID(l.groupID) {
			all = append(all, heartbeat{Shard: l.groupID, Term: term, Leader: leader})
		}
	}
	return all
}

func (r *registry) isNonVotingIn(groupID, member uint64) bool {
	if g := r.env.Cluster.groupLayout(groupID); g != nil {
		return g.Move != nil && g.Move.To.Node == member
	}
	return !r.env.Cluster.isVoter(member)
}

// heartbeats turns the heartbeats in the hello of a member into messages for this node's replicas. They commit nothing, so they are safe
// however late they come.
func (r *registry) heartbeats(from uint64, all []heartbeat) (messages []pb.Message) {
	if !r.env.Host.running() {
		return nil
	}
	for _, beat := range all {
		// Dragonboat would take a message without a term for one of its own.
		if beat.Term == 0 || r.env.Cluster.nodeOf(beat.Leader) != from || r.logOf(beat.Shard) == nil {
			continue
		}
		messages = append(messages, pb.Message{
			Type: pb.Heartbeat, ShardID: beat.Shard, From: beat.Leader, To: r.env.Cluster.replicaID(beat.Shard), Term: beat.Term,
		})
	}
	return messages
}
