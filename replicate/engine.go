package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// This file has the methods through which a broker uses a node.

// Placement implements bourse.Engine.
func (n *Node) Placement() logapi.Placement { return logapi.ShardPerQueue }

// Base implements bourse.Engine.
func (n *Node) Base() logapi.Engine { return n }

// Open implements bourse.Engine. It starts this node's replica of the Raft group groupID, and returns when m is restored from the
// newest snapshot of the node. The log after the snapshot is applied once its commit index is
// known, which may require a quorum. Lead(true) tells m that it has caught up and that this node accepts proposals.
//
// While the node waits to form a cluster or to rejoin, Open returns at once, with a log that knows no leader. Its replica starts later.
func (n *Node) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	replica := direct.ReplicaOf(m)
	if replica == nil {
		return nil, fmt.Errorf("replicate: open Raft group %d: %T is not the machine of a broker", groupID, m)
	}
	l, err := n.groups.Open(ctx, groupID, replica)
	if err != nil {
		return nil, fmt.Errorf("replicate: open Raft group %d: %w", groupID, err)
	}
	return l, nil
}

// Node returns NodeID.
func (n *Node) Node() uint64 { return n.cfg.NodeID }

// Name returns the text by which messages and views refer to this node; see Config.Name.
func (n *Node) Name() string { return n.cluster.Name(n.cfg.NodeID) }

// SetDefinitions tells the other members a short text that identifies the users and policies which this node has from a file, such as a
// digest. While members that have set one disagree, the cluster has the problem other_definitions.
func (n *Node) SetDefinitions(digest string) { n.health.SetDefinitions(digest) }

// ClusterID returns the random number that the cluster chose when it formed, or 0 while this node does not know it. Clients of package
// remote tell clusters apart by it.
func (n *Node) ClusterID() uint64 {
	if !n.identity.HasBegun() {
		return 0
	}
	record, _ := n.identity.State()
	return record.Cluster
}

// Lease returns how long a node may be unreachable before the other nodes requeue its unacked deliveries.
func (n *Node) Lease() time.Duration { return n.cfg.timing().Lease() }

// Slept returns the total time that the machine has been suspended since it booted. It is always 0 on systems other than Linux.
func (n *Node) Slept() time.Duration { return n.suspends.Total() }

// DefaultGroups returns the default of Config.Groups for the present members, or 0 if that option is set. Only brokers call it.
func (n *Node) DefaultGroups() int {
	if !n.cfg.moreGroups {
		return 0
	}
	if table := n.cluster.Table(); table != nil && table.OnVoters {
		return max(minGroups, table.Voters)
	}
	return max(minGroups, n.cfg.Expect, len(n.cluster.Members()))
}

// Groups returns Config.Groups, or its default in a cluster that had queues before machine.RulesOutages.
func (n *Node) Groups() int {
	if n.cfg.moreGroups && n.cluster.Placed() {
		return placement.DefaultGroups(len(n.cluster.Members()))
	}
	return n.cfg.Groups
}

// Share makes the logs of this node accept proposals whether it leads or not. Brokers call it once they know that all members can read
// them.
func (n *Node) Share() { n.groups.Share() }

// Report is for brokers. Programs use Broker.StatsContext and Broker.Health, which call it.
func (n *Node) Report() logapi.Report { return n.guard.Report() }

// Progress returns the throughput of an open group on this node, in commands per second averaged over a few seconds, and its lag: the
// number of log entries that are stored but not yet applied.
func (n *Node) Progress(groupID uint64) (load float64, lag uint64) { return n.groups.Progress(groupID) }

// Agree is only for brokers.
func (n *Node) Agree() (agreed []engine.Feature) { return n.features.Agree() }

// Found is only for brokers.
func (n *Node) Found(ctx context.Context) { n.features.Found(ctx) }

// Lacking returns the members that block a feature, and none once all members have supported it.
func (n *Node) Lacking(feature engine.Feature) (members []uint64) { return n.features.Lacking(feature) }

// Features returns the features that the cluster has started, as far as this node has applied its log. An upgrade is complete when they
// equal engine.Features. The result is empty while no broker is open on the node.
func (n *Node) Features() []engine.Feature {
	first := n.groups.Hosted(1)
	if first == nil {
		return nil
	}
	return first.Machine().Features()
}

// Scarce reports whether publishes on this node get ErrDiskFull now.
func (n *Node) Scarce() bool { return n.space.Scarce() }

// Headroom returns how many bytes the disk takes before Scarce. The broker shortens the history of its jobs in time.
func (n *Node) Headroom() int64 { return n.space.Headroom() }

// Degraded returns an error that matches bourse.ErrDiskFull while this node has no disk space to keep up with the others, or while so many
// of the others have none that there is no majority. Otherwise it returns nil.
func (n *Node) Degraded() error { return n.space.Degraded() }

// Compact shrinks this node's directory to about the size of its contents; Broker.Compact calls it. It takes a snapshot of each group,
// copies the backlog out of log entries and segments that are at least one eighth garbage, and frees the rest. Other nodes are not
// affected. Log entries stay if a follower that is catching up still needs them, or if the group has no leader and is unchanged since its
// last snapshot.
//
// Compact blocks until it is done, while the node keeps working. An error leaves the directory intact, and keeps the progress so far.
// Errors: ErrDiskFull, ErrClosed, ErrStorage, a *storage.CorruptError for data that cannot be copied, or ctx.Err().
func (n *Node) Compact(ctx context.Context) error {
	return n.unlessFailed(func() error { return n.compaction.Compact(ctx) })
}

// Scrub calls prepare, and then removes all commands that no queue refers to from this node's directory. It does neither if its last
// success was for the same erasure. Only brokers call it, after EraseJob.
func (n *Node) Scrub(ctx context.Context, erasure uint64, prepare func() error) error {
	return n.unlessFailed(func() error { return n.compaction.Scrub(ctx, erasure, prepare) })
}
