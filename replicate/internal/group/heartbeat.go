package group

import (
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// Dragonboat sends no heartbeat to non-voting replicas while a linearizable read is pending. Such a replica depends on heartbeats: if it
// has missed the last entry that it was sent, only its answer to a heartbeat makes the leader send more. So steady reads would keep a
// spare, or the target of a move, from ever catching up. A leader therefore puts heartbeats for these replicas into its hellos too.

// maxHeartbeats keeps a hello below peers.MaxHelloBytes.
const maxHeartbeats = 128

// HeartbeatsFor lists the groups that this node leads and in which a member has a non-voting replica.
func (r *Registry) HeartbeatsFor(member uint64) []peers.Heartbeat {
	if !r.env.Host.Running() || r.env.Cluster.Table() == nil {
		return nil
	}
	var all []peers.Heartbeat
	for _, l := range r.AllHosted() {
		if len(all) == maxHeartbeats || !r.isNonVotingIn(l.groupID, member) {
			continue
		}
		leader, term, known, err := r.env.Host.NodeHost().GetLeaderID(l.groupID)
		if err == nil && known && leader == r.env.Cluster.ReplicaID(l.groupID) {
			all = append(all, peers.Heartbeat{Group: l.groupID, Term: term, Leader: leader})
		}
	}
	return all
}

func (r *Registry) isNonVotingIn(groupID, member uint64) bool {
	if g := r.env.Cluster.GroupLayout(groupID); g != nil {
		return g.Move != nil && g.Move.To.Node == member
	}
	return !r.env.Cluster.IsVoter(member)
}

// Heartbeats turns the heartbeats in the hello of a member into messages for this node's replicas. The messages carry no commit index, so
// they are safe however late they arrive.
func (r *Registry) Heartbeats(from uint64, all []peers.Heartbeat) (messages []pb.Message) {
	if !r.env.Host.Running() {
		return nil
	}
	for _, beat := range all {
		// Dragonboat would treat a message without a term as a local one.
		if beat.Term == 0 || r.env.Cluster.NodeOf(beat.Leader) != from || r.Hosted(beat.Group) == nil {
			continue
		}
		messages = append(messages, pb.Message{
			Type: pb.Heartbeat, ShardID: beat.Group, From: beat.Leader, To: r.env.Cluster.ReplicaID(beat.Group), Term: beat.Term,
		})
	}
	return messages
}
