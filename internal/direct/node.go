package direct

import (
	"context"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/jobhealth"
	"github.com/boursemq/bourse/internal/logapi"
)

// ClusterNode is an engine that is one node of a cluster. Each log that it opens is a GroupLog, and each machine must be a Replica.
// Entry.Index is the same on all replicas. The methods may be called concurrently, and after Close. Package replicate documents those that
// have no comment here.
type ClusterNode interface {
	logapi.Engine
	Directory
	parts() Parts

	// Node returns this node's id, which is non-zero and unique in the cluster.
	Node() uint64
	ClusterID() uint64
	Lease() time.Duration
	// Slept returns for how long the computer has been suspended, excluding what Go's monotonic clock has counted.
	Slept() time.Duration
	Share()

	// Groups returns the number of Raft groups over which the broker spreads new queues, at least 1.
	Groups() int
	DefaultGroups() int
	// Leader returns the id of the node that leads an open Raft group, or 0 if this node knows of no leader.
	Leader(group uint64) uint64
	Progress(group uint64) (load float64, lag uint64)
	// HandOver starts transferring leadership of this node's Raft groups to other nodes, and does not block. The logs keep accepting
	// proposals. The broker calls it at the start of a shutdown, possibly more than once.
	HandOver()

	// Report returns this node's latest view of the cluster. It does not wait for the network. The caller owns the slices.
	Report() logapi.Report
	// Scarce reports whether publishes currently fail with ErrDiskFull. Commands that free space should then be small.
	Scarce() bool
	Degraded() error

	// Agree returns the features that the broker may enable, because members that lack them no longer receive commands. It also starts
	// the negotiation of features that all members now support, so a later call may return more, but never fewer. It does not block.
	Agree() []engine.Feature
	// Found is called when a cluster is founded, before its first command. It blocks until Agree includes every feature that no member is
	// known to lack, or until it gives up. Members that have not started yet are assumed to support all features.
	Found(ctx context.Context)
	// Lacking returns, in ascending order, the members that block a feature: they do not support it, hold it back, or are down.
	Lacking(engine.Feature) []uint64

	// These do what the methods of bourse.Broker describe. The broker has checked the limits of replicas and opts, and set opts.For.
	Remove(ctx context.Context, node uint64) error
	CancelRemoval(ctx context.Context, node uint64) error
	SetVoters(ctx context.Context, voters int) error
	Rebalance(ctx context.Context, replicas int) error
	PauseMoves(ctx context.Context, paused bool) error
	ReserveStop(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error)
	// OnRemoval registers the function that shuts the broker down when this node is removed. It is called at most once, on a goroutine of
	// its own, and must close the engine.
	OnRemoval(shutdown func(context.Context) error)

	// Replicas returns the default number of hosts of a group, which is 0 while every node stores every group, and the maximum number.
	Replicas() (defaultHosts, maxHosts int)
	// Hosts returns the nodes that store a group, ascending, or nil if all do. stalled reports that the group has lost its
	// majority while the metadata group has not.
	Hosts(group uint64) (nodes []uint64, stalled bool)
	// AwaitHosts returns nil when a group has at least the given number of hosts. Errors: ErrClosed or ctx.Err().
	AwaitHosts(ctx context.Context, group uint64, hosts int) error

	// PlanRevival asks the nodes for their replicas of a group without a majority, and changes nothing. Errors: an *InvalidError with the
	// remedy if the group is not stopped or has no surviving replica, ErrNoQuorum or ErrClosed.
	PlanRevival(ctx context.Context, group uint64) (engine.GroupRevival, error)
	// Revive carries out plans, given the GroupRevival.ID for each group, and returns when the groups work. It changes nothing unless all
	// plans are still current. A repeated call waits for the first. Errors are those of PlanRevival, and ErrUnknownOutcome.
	Revive(ctx context.Context, plans map[uint64]string) error
}

// Directory is the upkeep of an engine's files. The local engine implements it too.
type Directory interface {
	// Compact shrinks the directory to about the size of its contents, and blocks until that is done. The logs keep working.
	Compact(ctx context.Context) error
	// Scrub calls prepare, and then removes all freed commands from the files. It does neither if its last success was for the same erasure.
	Scrub(ctx context.Context, erasure uint64, prepare func() error) error
	// Headroom returns how many bytes the disk takes before publishes are refused.
	Headroom() int64
}

// Parts is what a broker needs of its node, and users do not.
type Parts struct {
	FastTransient bool
	Link          Link // a node without FastTransient has one too, since other nodes may have local queues
	Disk          *diskhealth.Meter
	// ShareClocks makes the node tell the argument about the clocks of the other nodes.
	ShareClocks func(*clock.Majority)
	// ShareJobProblems makes the nodes exchange the problems of their monitors.
	ShareJobProblems func(*jobhealth.Monitor)
	// PrepareStop tells the cluster of a Shutdown, and waits while the node hands over what a majority needs. It follows HandOver, may
	// be called again, and may be nil.
	PrepareStop func(context.Context) error
	// ExpectStop tells the cluster that a Shutdown may follow, since a Work waits for its last handlers. It blocks until a moment after
	// drained is closed, and may be nil.
	ExpectStop func(drained <-chan struct{})
}

// Handle gives its Parts to the ClusterNode that embeds it.
type Handle struct{ all Parts }

// NewHandle returns the handle for p.
func NewHandle(p Parts) Handle { return Handle{all: p} }

func (h *Handle) parts() Parts { return h.all } //nolint:unused // it completes the nodes of other packages

// PartsOf returns the parts of a node.
func PartsOf(n ClusterNode) Parts { return n.parts() }
