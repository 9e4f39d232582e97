package logapi

import "github.com/boursemq/bourse/engine"

// Monitor is an optional extension of Member that knows the state of all members.
type Monitor interface {
	Member
	// Report returns this node's latest view of the cluster. It does not wait for the network, and may be called concurrently and after
	// Close. The caller owns the slices.
	Report() Report
}

// Report is the state of a cluster as one node sees it.
type Report struct {
	Members  []engine.MemberStats // all members, sorted by Node
	Problems []engine.Problem     // sorted by Node and Kind
	// Voters is the target number of voters. It is 0 if the members are fixed, and before this node has joined.
	Voters int
	// Replicas is the default of Queue.Replicas. It is 0 if every member stores every queue.
	Replicas int
	// Moves lists the replicas that are being moved, by Raft group. While MovesPaused is set no further move starts.
	Moves       []engine.Move
	MovesPaused bool
	// NotReady says why this node should get no traffic: it cannot reach a quorum, has not caught up, or is new and has yet to take
	// over a vote or replicas. It is empty if the node is ready.
	NotReady string
	// NotSafeToStop says why stopping this node would stall the cluster. It is empty if the other members keep a caught-up quorum.
	NotSafeToStop string
	// NeededBy lists the Raft groups with queues that would lose their majority if this node stopped.
	NeededBy []uint64
	// Elections counts the new leaders that this node has seen in its Raft groups since it started.
	Elections uint64
}

// Limited is an optional extension of Member that knows when its disks are low on space. Its methods may be called concurrently.
type Limited interface {
	Member
	// Scarce reports whether publishes currently fail with ErrDiskFull. Commands that free space should then be small.
	Scarce() bool
	// Degraded returns an error that matches ErrDiskFull while this node has no space to follow the logs, or too few members have
	// space to form a majority. Otherwise it returns nil.
	Degraded() error
}
