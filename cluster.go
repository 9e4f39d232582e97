package bourse

import "context"

// RemoveNode starts to remove a member from the cluster, whether it is running or permanently lost. node is a MemberStats.Node, and may be
// this node. RemoveNode returns nil once the request is durable; the removal then survives the crash of any node. The member's Change in
// Stats().Cluster.Members shows the progress, and the member disappears from that list when it is removed. A running node then shuts its
// broker down. A spare takes the place of a removed voter.
//
// Errors: ErrUnsafeChange if too few voters would be running afterwards, ErrNotFound if there is no such member, ErrNoQuorum, ErrClosed,
// or an *InvalidError for a single process and for a cluster with fixed members. After ErrUnknownOutcome, repeat the call.
func (b *Broker) RemoveNode(ctx context.Context, node uint64) error {
	if err := b.backend.RemoveNode(b.guard.Shield(ctx), node); err != nil {
		return errorf("remove node %s: %w", b.nodeName(ctx, node), err)
	}
	return nil
}

// CancelRemoval keeps a member that RemoveNode or a Leave of package replicate has begun to remove. The moves that drain the node stop, and
// a Leave that waits returns an error. A spare that has taken the node's vote meanwhile makes one voter too many, so one voter becomes a
// spare. CancelRemoval returns nil once that is durable, and also if the member is not being removed. It does not keep the cluster from
// replacing a member that stays down.
//
// A removal can be cancelled while the member's Stage is engine.StageLeaving, which lasts until it has neither replicas nor a needed vote.
//
// Errors: ErrRemovalFinal after that, ErrOldMember, and those of RemoveNode. After ErrUnknownOutcome, repeat the call.
func (b *Broker) CancelRemoval(ctx context.Context, node uint64) error {
	if err := b.backend.CancelRemoval(b.guard.Shield(ctx), node); err != nil {
		return errorf("cancel the removal of node %s: %w", b.nodeName(ctx, node), err)
	}
	return nil
}

// SetVoters sets how many members of the cluster vote: 1, 3, 5 or 7. It returns nil once the number is durable. While voters are missing,
// spares are promoted as soon as they have caught up. Voters beyond the number become spares, one at a time, while they keep serving. To
// shrink a cluster, call SetVoters first and then RemoveNode.
//
// Errors: an *InvalidError for another number, for a single process and for a cluster with fixed members; ErrNoQuorum or ErrClosed. After
// ErrUnknownOutcome, repeat the call.
func (b *Broker) SetVoters(ctx context.Context, voters int) error {
	if err := b.backend.SetVoters(b.guard.Shield(ctx), voters); err != nil {
		return errorf("set the number of voters to %d: %w", voters, err)
	}
	return nil
}

// Rebalance makes a cluster store each queue on some of its nodes, and sets the default of Queue.Replicas: 1, 3 or 5. A cluster that stores
// every queue on every member then removes the surplus replicas and spreads the others, a few at a time. It cannot return to storing every
// queue everywhere, or to a release without replica placement. Rebalance returns nil once the setting is durable. ClusterStats.Moves shows
// the progress.
//
// Errors: an *InvalidError for another number, for a single process and for a cluster with fixed members; ErrOldMember, ErrNoQuorum or
// ErrClosed. After ErrUnknownOutcome, repeat the call.
func (b *Broker) Rebalance(ctx context.Context, replicas int) error {
	if err := b.backend.Rebalance(b.guard.Shield(ctx), replicas); err != nil {
		return errorf("rebalance to %d replicas: %w", replicas, err)
	}
	return nil
}

// PauseMoves stops or resumes the moves of replicas between nodes. Moves that have begun are completed. While moves are paused, lost
// replicas are not rebuilt either, and a node that stores queues cannot be removed. It returns nil once the setting is durable.
//
// Errors: an *InvalidError if every member stores every queue; ErrNoQuorum or ErrClosed. After ErrUnknownOutcome, repeat the call.
func (b *Broker) PauseMoves(ctx context.Context, paused bool) error {
	if err := b.backend.PauseMoves(b.guard.Shield(ctx), paused); err != nil {
		return errorf("pause or resume moves: %w", err)
	}
	return nil
}

// nodeName returns what an error calls a node. That is its id if the broker is in another process and does not answer.
func (b *Broker) nodeName(ctx context.Context, node uint64) string {
	stats, _ := b.StatsContext(ctx) // after an error it has no members
	return stats.Cluster.NodeName(node)
}
