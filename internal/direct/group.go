package direct

import (
	"iter"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/storage"
)

// GroupLog is the log of a Raft group on one node.
type GroupLog interface {
	logapi.Asker

	// Pin calls f while no method of the Machine is running. All commands that have references at that moment stay readable until
	// Pinned.Release. Pin does not copy them.
	Pin(f func()) (logapi.Pinned, error)
	// Flush refuses further proposals, and waits for the accepted ones as Close does. The replica goes on voting, so that nodes can stop
	// together.
	Flush()
	// Unconfirmed yields the commands that the log has given up when it closed.
	Unconfirmed() iter.Seq[[]byte]
	// JustHandedOver reports whether this node has taken the leadership over a moment ago, from a leader whose Replica.Serves was true.
	// The group has then paused for no longer than an election timeout.
	JustHandedOver() bool

	// The other methods concern the whole node, and the broker calls them on the log of the metadata group.

	// AwaitOthers waits for a limited time while other nodes that are stopping need this one. All logs must be flushed.
	AwaitOthers()
	// Hurry makes the logs that are closing stop waiting for a quorum that they lack.
	Hurry()
	// Keep durably replaces the data that the node keeps for its next start, and with nil deletes it. Kept returns it.
	Keep(data []byte) error
	Kept() ([]byte, error)

	// The remaining methods do not block, and only liveness depends on them.

	// InTouchWith reports whether messages pass in both directions between this node and another.
	InTouchWith(node uint64) bool
	// OthersHaveLeases reports whether another node says that it has a lease.
	OthersHaveLeases() bool
	// ReportOverfull passes the result of admit.Gate.Overfull to the other nodes.
	ReportOverfull(queues []model.QueueID)
	// OverfullElsewhere returns what the nodes that are up have reported, in ascending order. changed is closed when that may be outdated.
	OverfullElsewhere() (queues []model.QueueID, changed <-chan struct{})
}

// Replica is the machine that a broker gives its engine. The methods declared here, except Superseded, may be called at any time, and
// describe the state as of the last Apply.
type Replica interface {
	logapi.Sharer

	// Redactor returns what removes erased data from the commands that a scrub keeps, or nil if nothing was ever erased.
	Redactor() storage.Redactor
	// Contents describes the state for the plan of a revival.
	Contents() engine.ReplicaContents
	// AppendRevival appends the first command of a revived log.
	AppendRevival(dst []byte) []byte
	// Superseded says that a revival has begun. All proposals of this node have ended, and what it has seen of the log may be undone.
	Superseded()
	// Serves reports whether the broker leads the group, has renewed the leases that its election calls for, and is not impaired.
	Serves() bool

	// The node calls the other methods on the replica of the metadata group.

	logapi.QueueLister
	// Features returns the features that the log has enabled.
	Features() []engine.Feature
	// Shards returns the other Raft groups in use, whether open or not.
	Shards() []uint64
	// Needs returns a Need for each group that Shards returns, in ascending order.
	Needs() []logapi.Need
	// Apart returns sets of groups that different nodes should lead: the Raft groups of each queue with Queue.Shards.
	Apart() [][]uint64
	// Joining reports whether the broker has no lease.
	Joining() bool
}
