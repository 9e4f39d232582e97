package logapi

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// Reviver is an optional extension of Placer that can continue a Raft group without a majority from one of its replicas. With a Reviver,
// each Machine is a Revivable. The caller must have checked that FeatureNamedNodes is enabled. The methods may be called concurrently.
type Reviver interface {
	Placer

	// PlanRevival asks the nodes for their replicas of a group, and changes nothing. Errors: an *InvalidError with the remedy if the group
	// is not stopped or has no surviving replica, ErrNoQuorum or ErrClosed.
	PlanRevival(ctx context.Context, shard uint64) (engine.GroupRevival, error)

	// Revive carries out plans, given the GroupRevival.ID for each group, and returns when the groups work. It changes nothing unless all
	// plans are still current. A repeated call waits for the first. Errors are those of PlanRevival, and ErrUnknownOutcome.
	Revive(ctx context.Context, plans map[uint64]string) error
}

// Revivable is a Machine whose log may continue from an earlier state than the one that this node has seen.
type Revivable interface {
	Sharer

	// Contents describes the state as of the last Apply. It may be called at any time.
	Contents() engine.ReplicaContents

	// AppendRevival appends the first command of a revived log. It may be called at any time.
	AppendRevival(dst []byte) []byte

	// Superseded says that a revival has begun. All proposals of this node have ended, and what it has seen of the log may be undone.
	Superseded()
}
