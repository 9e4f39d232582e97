package replicate

import "fmt"

// Leader returns the NodeID of the node that leads an open group, as far as this node knows. It returns 0 if this node knows none.
func (n *Node) Leader(groupID uint64) uint64 { return n.groups.Leader(groupID) }

// MoveLeader requests a transfer of the leadership of a Raft group (see QueueStats.Shard) to member. It must be called on the group's
// current leader. The request may have no effect: check with Leader, and retry if necessary. Unless Config.KeepLeaders is set, leader
// balancing may move the leadership again later.
func (n *Node) MoveLeader(groupID, member uint64) error {
	if err := n.host.TransferTo(groupID, member); err != nil {
		return fmt.Errorf("replicate: move the leader of Raft group %d to %d: %w", groupID, member, err)
	}
	return nil
}

// HandOver starts to transfer this node's leaderships to other nodes, and returns immediately. From then on the node also gives up any
// leadership that it wins, but still accepts proposals. Broker.Shutdown and Close call it first. Before Share it has no effect: leaders
// then change when their logs are closed.
//
// HandOver also tells the other nodes that this one is about to stop. If they stop too, they keep a majority for its last acks.
func (n *Node) HandOver() {
	n.balancer.HandOver()
	n.announce()
}
