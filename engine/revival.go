package engine

import (
	"context"
	"time"
)

// RevivalPlan says how a stopped queue would continue from a surviving replica, and what that may lose.
type RevivalPlan struct {
	// ID identifies this plan. It changes with the replicas that are up, and with their contents.
	ID string
	// Groups has the Raft group of the queue. For a queue with Shards it has each stopped group that has a surviving replica.
	Groups []GroupRevival
	// Report is the plan and its consequences for an operator, as paragraphs of one line each.
	Report []string
}

// GroupRevival is the part of a RevivalPlan for one Raft group.
type GroupRevival struct {
	Group    uint64
	ID       string   // identifies this part of the plan
	Survivor uint64   // the node whose replica continues
	Missing  []uint64 // the nodes whose replicas are given up, since they are down or have lost their data
	Behind   []uint64 // the nodes that are up, and whose replicas have nothing that the survivor lacks
	Begun    bool     // an earlier revival has stopped all replicas, and has not completed; this plan would replace it

	ReplicaContents

	// Unapplied counts the commands at the end of the survivor's log that it has not applied. They may have been confirmed, so they are
	// kept. ReplicaContents does not include them.
	Unapplied uint64
	// KnownLost is a lower bound for the commands that the group has applied and the survivor lacks, from what the running nodes have seen.
	// A publish is one command, and so is a list of acks.
	KnownLost uint64
}

// ReplicaContents is what one replica of a Raft group holds.
type ReplicaContents struct {
	LastActive time.Time // of its last command; zero if there was none
	Queues     []RevivedQueue
}

// RevivedQueue is a queue or a shard, with its messages in the surviving replica.
type RevivedQueue struct {
	Name                           string
	Ready, Unacked, Delayed, Dying int
}

// Reviver is an optional extension of Placer that can continue a Raft group without a majority from one of its replicas. With a Reviver,
// each Machine is a Revivable. The caller must have checked that FeatureNamedNodes is enabled. The methods may be called concurrently.
type Reviver interface {
	Placer

	// PlanRevival asks the nodes for their replicas of a group, and changes nothing. Errors: an *InvalidError with the remedy if the group
	// is not stopped or has no surviving replica, ErrNoQuorum or ErrClosed.
	PlanRevival(ctx context.Context, shard uint64) (GroupRevival, error)

	// Revive carries out plans, given the GroupRevival.ID for each group, and returns when the groups work. It changes nothing unless all
	// plans are still current. A repeated call waits for the first. Errors are those of PlanRevival, and ErrUnknownOutcome.
	Revive(ctx context.Context, plans map[uint64]string) error
}

// Revivable is a Machine whose log may continue from an earlier state than the one that this node has seen.
type Revivable interface {
	Sharer

	// Contents describes the state as of the last Apply. It may be called at any time.
	Contents() ReplicaContents

	// AppendRevival appends the first command of a revived log. It may be called at any time.
	AppendRevival(dst []byte) []byte

	// Superseded says that a revival has begun. All proposals of this node have ended, and what it has seen of the log may be undone.
	Superseded()
}
