package replicate

import "context"

// Replicas is only for brokers.
func (n *Node) Replicas() (usual, most int) { return n.placer.Replicas() }

// Hosts is for brokers. Programs use QueueStats.Nodes.
func (n *Node) Hosts(groupID uint64) (nodes []uint64, stalled bool) { return n.placer.Hosts(groupID) }

// AwaitHosts is only for brokers.
func (n *Node) AwaitHosts(ctx context.Context, groupID uint64, hosts int) error {
	return n.unlessFailed(func() error { return n.placer.AwaitHosts(ctx, groupID, hosts) })
}

// Rebalance is for brokers. Programs use Broker.Rebalance, which first makes sure that all members support it.
func (n *Node) Rebalance(ctx context.Context, replicas int) error {
	return n.unlessFailed(func() error { return n.placer.Rebalance(ctx, replicas) })
}

// PauseMoves is for brokers. Programs use Broker.PauseMoves.
func (n *Node) PauseMoves(ctx context.Context, paused bool) error {
	return n.unlessFailed(func() error { return n.placer.PauseMoves(ctx, paused) })
}
