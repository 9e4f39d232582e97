package engine

import "time"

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
