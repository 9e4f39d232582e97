package logapi

import "github.com/boursemq/bourse/engine"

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
