package logapi

import (
	"context"
	"errors"
)

// Need describes the placement requirements of the queues in one Raft group.
type Need struct {
	Group    uint64
	Queues   int
	Queue    string   // the name of one of those with the highest Queue.Replicas, for messages
	Replicas int      // the highest Queue.Replicas among them
	Default  bool     // at least one queue uses the cluster's default of Queue.Replicas
	ShardsOf []uint64 // for each shard of a sharded queue in the group, a number that identifies that queue
}

// ErrMoved means that a node has changed from host to proxy of a group, or the reverse. The caller must check the node's role, and retry.
var ErrMoved = errors.New("bourse: the replica has moved")

// Asker is a Log whose state is on other nodes too, or only there. The nodes that store a group are its hosts. Any other node is a proxy:
// it proposes as a host does, but applies no commands, and forwards its queries.
type Asker interface {
	Log
	// CatchUp blocks until this replica has applied everything that was committed before the call.
	CatchUp(ctx context.Context) error
	// Behind reports whether the replica may be far behind: no CatchUp has succeeded since it last lost contact with the others.
	Behind() bool
	// Ask sends a query to Sharer.Answer at a host, and returns the response. The host has applied every command whose effects this node
	// has seen. If the host fails, Ask tries another, so a query must be idempotent. Errors: ErrMoved if this node is a host, ErrClosed, or
	// ErrNoQuorum when ctx ends.
	Ask(ctx context.Context, query []byte) ([]byte, error)
	// Reachable reports whether any host is up.
	Reachable() bool
	// Host returns one host, for a series of queries that must all go to the same node. Errors are those of Ask.
	Host(ctx context.Context) (Host, error)
	// Leader returns the node that leads the group, and also works on a host. It returns nil if this node is the leader, or if no leader is
	// known to be up.
	Leader() Host
}

// Host is a node that stores a group, as a proxy sees it. Its methods are those of Asker, but do not fail over: if the node fails, they
// return ErrMoved.
type Host interface {
	Ask(ctx context.Context, query []byte) ([]byte, error)
	CatchUp(ctx context.Context) error
}

// Sharer is a Machine that can serve proxies, and act as one. Its methods are called one at a time like those of Machine, unless their
// comments say otherwise.
type Sharer interface {
	Machine
	// Visit makes this node a proxy, and resets the machine to its initial state. The machine may still get commands and snapshots while a
	// new replica on this node catches up.
	Visit()
	// Host makes this node a host, once its replica has applied every command whose effects the proxy has seen.
	Host()
	// Receive passes a proxy the events that a Feed has collected at a host. The machine may retain the slice. Receive is called before the
	// Done of the commands that caused the events.
	Receive(events []byte) error

	// Session identifies the consumers of this node. It may be called at any time.
	Session() uint32
	// Feed starts to collect the events for the consumers of a proxy, such as deliveries. It calls wake, which must not block, when there
	// are new events. The result is nil if the machine is not ready. Restore and Visit invalidate all feeds.
	Feed(session uint32, wake func()) Feed
	// Answer answers the query of a proxy, and may block until ctx ends. It may be called at any time. The only error is ErrMoved.
	Answer(ctx context.Context, query []byte) ([]byte, error)
	// AnswerPinned is Answer for a node that is no host any more, so that a backup continues when its replica moves. It answers only the
	// queries about what is Pinned, and returns ErrMoved for all others.
	AnswerPinned(ctx context.Context, query []byte) ([]byte, error)
}

// Feed collects the events for one proxy.
type Feed interface {
	// Take returns a function that appends all events up to the last Apply. That function may read from the log, and may be called at any
	// time. It is nil if there are no events, unless always is set.
	Take(always bool) (appendTo func(dst []byte) []byte)
	// Close ends the feed. It may be called at any time.
	Close()
}
