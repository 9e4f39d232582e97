package replicaset

import (
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Mode is what differs between a single process, a cluster, and an engine that takes calls only at a queue's leader. modeOf chooses it
// once. What an engine can do beyond its mode is not in here: the code that needs an optional interface of package engine, such as Placer,
// asks the engine for it, and Set.SeparateLogs says whether queues have logs of their own.
type Mode interface {
	replica.Mode

	// AwaitReadyUnlessFull is AwaitReady for a user's call. It fails if a full disk is the reason for the wait.
	AwaitReadyUnlessFull(ctx context.Context) error

	// Need waits until the cluster has started a feature, and fails if a member lacks it. field names, for the error, what needs it.
	Need(ctx context.Context, f engine.Feature, field string) error

	// start is called when the first replica is open, and stop when the broker closes.
	start()
	stop()

	// awaitServing is called for each replica that is opened at the start. It waits until consumers can attach, if the broker must not be
	// used before that.
	awaitServing(ctx context.Context, r *replica.Replica) error

	// HandOver lets other nodes take over leadership, because this broker is about to close.
	HandOver()

	backend.CloseLimiter

	// unconfirmedErr is called when all replicas are closed. It says which acks, nacks and rejects may not hold.
	unconfirmedErr() error

	// Session identifies this broker as the owner of exclusive queues.
	Session() model.SessionID

	// Grouping is what the metadata group needs to choose Raft groups for new queues.
	Grouping() topology.Grouping

	// mayBeStale reports whether this node may be far behind, because it has not joined or its lease may have expired.
	mayBeStale() bool

	// LookUpCurrent runs a lookup, and waits a few seconds at most. It returns the lookup's error only if the topology is known to be
	// current.
	LookUpCurrent(ctx context.Context, look func() error) error

	// confirmRoutes announces that this node routes by a topology whose Reroutes, the number of changes of bindings, has that value.
	// AwaitRoutes waits until all nodes do.
	confirmRoutes(reroutes uint64)
	AwaitRoutes(ctx context.Context, reroutes uint64) error

	// DiskFullErr returns an error that matches ErrDiskFull while this node has no disk space to follow its cluster, and nil otherwise.
	DiskFullErr() error

	// AddStats adds the engine's statistics. AddQueueStats adds the Raft group of a queue in r, its leader and its nodes.
	AddStats(stats *backend.Stats, now model.Instant)
	AddQueueStats(r *replica.Replica, stats *backend.QueueStats)

	Health() backend.Health
	Traits() backend.Traits

	// Backup and Compact implement those of the broker, or return an *InvalidError if the engine cannot.
	Backup(ctx context.Context, w io.Writer) error
	Compact(ctx context.Context) error
}

// modeOf returns the mode for the engine of rs, and fills in the fields of the Env that depend on it.
func modeOf(rs *Set) Mode {
	base := leaderOnly{env: rs.env, set: rs, id: model.SessionID(brokerenv.RandomID() | 1)}
	rs.env.LostLog = engine.ErrNotLeader
	rs.env.On.SessionsChanged = func() {}
	if e, ok := rs.engine.(*localengine.Engine); ok {
		rs.env.LostLog = engine.ErrStorage
		rs.env.Disk = e.Disk()
		rs.env.Ownership = e.Offsite().Ownership()
		rs.env.TracesStarts = e.TracesStarts()
		return &singleProcess{leaderOnly: base, engine: e}
	}
	if rs.Node != nil {
		parts := direct.PartsOf(rs.Node)
		rs.env.Disk = parts.Disk
		rs.env.FastTransient = parts.FastTransient
		rs.locals.link = parts.Link
		m := newClusterNode(base, rs.Node)
		rs.locals.self = m
		rs.env.On.SessionsChanged = m.wake
		return m
	}
	return &base
}
