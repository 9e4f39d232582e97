// Package engine is the interface between a broker and what orders and stores its commands. The broker encodes commands
// and applies them. An Engine puts the commands of each shard into one order and makes them durable. The engine of a
// single process writes one log in a directory; package replicate runs one Raft group for each shard.
//
// Programs that only use a broker do not need this package. An engine of your own must pass the tests in
// internal/enginetest.
package engine

import (
	"context"
	"io"
	"time"
)

// Engine supplies ordered, durable logs. A shard is a part of the broker's queues that has its own log. The tests in
// internal/enginetest check what an implementation must do.
type Engine interface {
	// Open recovers the shard's state into m, and returns the log, to which commands can then be proposed. To recover
	// it calls Restore with the newest snapshot, if there is one, and then Apply with the commands after it. ctx limits
	// the recovery only. Opening a shard twice is an error. An engine of several nodes may return before this replica
	// has caught up; Lead(true) says that it has.
	Open(ctx context.Context, shard uint64, m Machine) (Log, error)

	// Placement says how the broker distributes its queues over shards.
	Placement() Placement

	// Close closes every open log and releases the resources of the engine. Calling it again does nothing.
	Close() error
}

// Member is an Engine that is one of several nodes, all of which can propose to every shard. An engine of several nodes
// that is no Member accepts proposals only where the shard is led. Entry.Index is the same on all replicas.
type Member interface {
	Engine
	// Node returns the number of this node. It is not 0, and no other node has it.
	Node() uint64
	// Upgraded reports whether it is certain that all nodes run a release that is a Member.
	Upgraded() bool
	// Share makes the logs of this node accept proposals whether it leads or not, and whether or not it reaches the
	// others. The broker calls it when it knows from the first shard that all nodes can read what then gets into the
	// logs.
	Share()
	// Leader returns the number of the node that leads an open shard, as far as this one knows. 0: it knows none.
	Leader(shard uint64) uint64
	// Lease is how long a node may be out of touch before the others take back what its consumers hold.
	Lease() time.Duration
	// Slept is for how long the computer was suspended since a fixed moment, as far as Go's monotonic clock has missed that.
	Slept() time.Duration
	// Groups is over how many shards the broker spreads new queues, 1 or more.
	Groups() int
}

// Balancer is a Member that moves leaders between the nodes. A Member need not implement it. Its methods may be called
// concurrently, and after Close.
type Balancer interface {
	Member
	// HandOver begins to hand the shards that this node leads to other nodes, and returns at once. The logs go on
	// accepting proposals. The broker calls it when it begins to shut down, perhaps more than once.
	HandOver()
	// Progress returns the commands a second that this node has lately applied to a shard, and how many entries of the
	// shard's log it has stored and not applied yet. Both are 0 if the shard is not open.
	Progress(shard uint64) (load float64, lag uint64)
}

// Placement says how the queues of a broker are distributed over the shards of an Engine.
type Placement int

const (
	// OneShard puts all queues into shard 1. A publish to several queues, and the move of a dead message, are then one
	// entry of one log.
	OneShard Placement = iota
	// ShardPerQueue puts all declarations into shard 1, and each queue into a shard of its own. With a Member, queues
	// share shards from Member.Groups on.
	ShardPerQueue
)

// Log is the ordered log of one shard. Its methods may be called concurrently.
type Log interface {
	// Propose asks the log to order p, to make it durable if p requires that, and to apply it. If it returns nil p.Done
	// will be called exactly once. If it returns an error nothing was proposed, and Done is not called.
	//
	// Accepted proposals of one goroutine are applied in the order of the calls. Propose may block briefly for room in
	// the log's buffers, never for a sync. An engine may refuse a command that is too large for it, with an
	// *InvalidError.
	Propose(p Proposal) error

	// Read appends the command at ref to dst, and verifies its checksum. size is the length of the command if the
	// caller knows it, and else 0; knowing it saves a second read. Only a ref with references (see Bodies.Keep) may be
	// read. The error for any other is up to the engine.
	Read(ref Ref, size int, dst []byte) ([]byte, error)

	// Close stops the log in good order. Before it returns, everything that was proposed is either applied or refused,
	// and Done was called for it.
	Close() error
}

// Follower is a Log whose replica may know less than others. A log of one process need not implement it.
type Follower interface {
	Log
	// CatchUp returns when this replica has applied all that was committed before the call.
	CatchUp(ctx context.Context) error
	// Behind reports whether the replica may have missed much: no CatchUp has succeeded since it was last out of touch
	// with the others.
	Behind() bool
}

// Proposal is one command on its way into a log.
type Proposal interface {
	// AppendTo appends the encoded command to dst. It is called once, inside Propose.
	AppendTo(dst []byte) []byte

	// Durable reports whether the command must be on stable storage before it is applied. Any other command is written
	// before it is applied, and synced together with the next durable one.
	Durable() bool

	// Done receives the machine's answer, or an error. If the error matches ErrUnknownOutcome the command may be in the
	// log, or may still get into it. After any other error, such as ErrNotLeader, it is certainly not in the log and
	// never will be.
	//
	// Done runs after Apply, in log order, on the log's goroutine. It must neither block nor call Propose. The answer's
	// Data is valid during the call only.
	Done(a Answer, err error)
}

// Ref is the address that a Log gave to a command. Zero is no address. Refs are part of a machine's snapshot, so a log
// with several replicas gives a command the same one on each.
type Ref uint64

// Answer is the machine's answer to a command. It is the same on every replica.
type Answer struct {
	Code uint64
	Data []byte // not changed by the machine before the next Apply
}

// Entry is one command in the order of a log.
type Entry struct {
	Index  uint64 // position in the shard's order; increases, but not always by one
	Ref    Ref    // where the log stores Cmd, for Bodies and Log.Read
	Cmd    []byte // the command; valid during Apply only
	Answer Answer // set by Apply
}

// Bodies counts the references to the commands of a log. A command is referenced while it holds the body of a message
// that still exists. Bodies is passed to Apply and Restore, and is valid during the call only.
type Bodies interface {
	// Keep adds n references to the command at ref.
	Keep(ref Ref, n int)
	// Free removes one reference. The log may forget a command without references once the removal itself is durable.
	Free(ref Ref)
}

// Weighed is a Bodies of a Member that takes memory beyond some bytes for each command. That counts against the broker's limit.
type Weighed interface {
	// Memory returns these bytes, for the whole log. Without references it is 0.
	Memory() int64
}

// Catalogue is the Machine of the first shard, if it knows of the others. An engine asks it when a node is replaced.
type Catalogue interface {
	// Shards returns the other shards that are in use after the last Apply, open or not. It may be called at any time.
	Shards() []uint64
}

// Machine is the state that a Log applies its commands to. The log calls its methods one at a time, in log order. Only
// the WriteTo of a snapshot may run at the same time as later calls.
type Machine interface {
	// Apply applies entries and sets their answers. Equal state and equal entries give equal state and answers, on
	// every replica and after every restart.
	Apply(bodies Bodies, entries []Entry)

	// Lead tells the machine whether to act on the outside. It is called with true once recovery is complete and this
	// replica leads, and with false when the replica stops leading or the log has failed. The local log leads until it
	// fails. No method is called after Log.Close.
	Lead(leading bool)

	// Snapshot captures the state after the last Apply. It must be quick. The returned value is written later, at the
	// same time as further calls of Apply.
	Snapshot() (io.WriterTo, error)

	// Restore replaces the state by one that a snapshot wrote, and calls bodies.Keep for every reference in it.
	Restore(bodies Bodies, r io.Reader) error
}
