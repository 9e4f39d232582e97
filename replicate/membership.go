package replicate

import (
	"context"

	"github.com/boursemq/bourse/replicate/internal/members"
)

var (
	// ErrRemovalCancelled ends a Leave or LeaveOnStop whose removal was cancelled. The node remains a member.
	ErrRemovalCancelled = members.ErrCancelled

	// ErrStillMember means that LeaveOnStop has not removed the node, and that no removal is pending. From Broker.Shutdown it means that
	// the node could not hand over although a majority depends on it. Either way, keep its directory.
	ErrStillMember = members.ErrStillMember
)

// Leave removes this node from the cluster, and returns when the node is removed and closed. To restart a node, use
// Broker.Shutdown instead.
//
// If the node votes and a spare is running, the spare first catches up and takes its place; the broker keeps working meanwhile. Then the
// node shuts its broker down as Broker.Shutdown does with ctx, so do not call Leave from a handler. Afterwards you can delete the node's
// directory.
//
// Errors are those of Remove. If ctx ends after the request was accepted, the error says what the removal waits for, and the removal
// continues, even if the process stops. After CancelRemoval the error matches ErrRemovalCancelled, and the broker keeps working.
//
// Leave shrinks the cluster as long as a majority remains. So in a handler of SIGTERM, call Broker.Shutdown or LeaveOnStop instead.
func (n *Node) Leave(ctx context.Context) error {
	return n.unlessFailed(func() error { return n.departure.Leave(ctx) })
}

// LeaveOnStop is Leave for a process that has been told to stop, and cannot know whether the other nodes were told so too. The node leaves
// only if enough other nodes keep running for the wanted voters and for the replicas of the queues, both the default number and each
// Queue.Replicas. So stopping all nodes, at once or in turn, never takes the cluster below those numbers.
//
// Otherwise it returns promptly with an error that matches ErrStillMember and says why. It does so too if ctx ends while the node's
// replicas still move. No removal is then pending, and the broker keeps working: call Broker.Shutdown, and keep the directory. Any other
// error is one of Leave, for a removal that continues.
func (n *Node) LeaveOnStop(ctx context.Context) error {
	return n.unlessFailed(func() error { return n.departure.LeaveOnStop(ctx) })
}

// CancelRemoval is for brokers. Programs use bourse.Broker.CancelRemoval.
func (n *Node) CancelRemoval(ctx context.Context, node uint64) error {
	return n.unlessFailed(func() error { return n.coordinator.CancelRemoval(ctx, node) })
}

// Remove starts to remove a member, whether it is running or dead. It returns nil once the request is durable, and
// ClusterStats.Members shows the progress. A running member shuts its broker down when its turn has come, see Leave.
//
// Errors: bourse.ErrUnsafeChange if too few running voters would be left or the node is the only relay of a broken link, bourse.ErrNotFound
// for an unknown node, bourse.ErrNoQuorum if ctx ends without a majority, bourse.ErrClosed, or a *bourse.InvalidError if the cluster has
// fixed members or the node has no broker.
func (n *Node) Remove(ctx context.Context, node uint64) error {
	return n.unlessFailed(func() error { return n.coordinator.Remove(ctx, node) })
}

// SetVoters sets how many members vote: 1, 3, 5 or 7. Spares are promoted, one at a time, as soon as they have caught up, and voters
// beyond the number become spares. Errors are those of Remove.
func (n *Node) SetVoters(ctx context.Context, voters int) error {
	return n.unlessFailed(func() error { return n.coordinator.SetVoters(ctx, voters) })
}

// Removed returns a channel that is closed when this node learns that it was removed from the cluster: by Leave, by an operator, or after
// Config.ReplaceAfter. Its broker is closed then, or is about to be.
func (n *Node) Removed() <-chan struct{} { return n.departure.Removed() }

// Replaced reports whether the cluster has removed this node by itself, because the node was paused or cut off for Config.ReplaceAfter.
// After Close, Start with the same Config joins the cluster as a new node. After any other removal it does so too, unless
// Config.NoRejoin is set; but a program should then stay stopped, since somebody has asked for the removal.
func (n *Node) Replaced() bool { return n.cluster.Replaced() }

// OnRemoval is only for brokers.
func (n *Node) OnRemoval(shutdown func(context.Context) error) { n.departure.OnRemoval(shutdown) }
