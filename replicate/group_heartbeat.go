package replicate

import (
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Dragonboat sends no heartbeat to non-voting replicas while a linearizable read is pending. Such a replica depends on heartbeats: if it
// has missed the last entry that it was sent, only its answer to a heartbeat makes the leader send more. So steady reads would keep a
// spare, or the target of a move, from ever catching up. A leader therefore puts heartbeats for these replicas into its hellos too.

// heartbeat says that a replica leads a group in a term. The names are short since a hello may list many of them.
type heartbeat struct {
	Shard  uint64 `json:"s"`
	Term   uint64 `json:"t"`
	Leader uint64 `json:"l"` // its replica id
}

// maxHeartbeats keeps a hello below helloMost.
const maxHeartbeats = 128

// heartbeatsFor lists the groups that this node leads and in which a member has a non-voting replica.
func (n *Node) heartbeatsFor(member uint64) []heartbeat {
	if !n.running() || n.transport.table() == nil {
		return nil
	}
	var all []heartbeat
	for _, l := range n.openLogs() {
		if len(all) == maxHeartbeats || !n.isNonVotingIn(l.shard, member) {
			continue
		}
		leader, term, known, err := n.host.GetLeaderID(l.shard)
		if err == nil && known && leader == n.replicaID(l.shard) {
			all = append(all, heartbeat{Shard: l.shard, Term: term, Leader: leader})
		}
	}
	return all
}

func (n *Node) isNonVotingIn(shard, member uint64) bool {
	if g := n.groupLayout(shard); g != nil {
		return g.Move != nil && g.Move.To.Node == member
	}
	return !n.isVoter(member)
}

// deliverHeartbeats passes the heartbeats of a hello to this node's replicas. They commit nothing, so they are safe however late they come.
func (c *inbound) deliverHeartbeats(all []heartbeat) error {
	n := c.t.node
	if n == nil || !n.running() {
		return nil
	}
	batch := pb.MessageBatch{DeploymentId: c.t.host.DeploymentID, BinVer: raftio.TransportBinVersion}
	for _, beat := range all {
		// Dragonboat would take a message without a term for one of its own.
		if beat.Term == 0 || c.t.nodeOf(beat.Leader) != c.from.node || n.logOf(beat.Shard) == nil {
			continue
		}
		batch.Requests = append(batch.Requests, pb.Message{
			Type: pb.Heartbeat, ShardID: beat.Shard, From: beat.Leader, To: n.replicaID(beat.Shard), Term: beat.Term,
		})
	}
	return c.deliver(batch)
}
