package replicaset

import (
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Mode is what differs between a single process, a cluster, and an engine that takes calls only at a queue's leader. modeOf chooses it
// once, and no other code asks what kind of engine there is.
type Mode interface {
	replica.Mode

	// Enter is AwaitEntry for a user's call: it fails if full disks are the reason for waiting.
	Enter(ctx context.Context) error

	// start is called when the first replica is open, and stop when the broker closes.
	start()
	stop()

	// awaitServing waits for a replica that was opened at the start, if the broker must not be used before.
	awaitServing(ctx context.Context, r *replica.Replica) error

	// HandOver lets other nodes take over leadership, because this broker is about to close.
	HandOver()

	// Session identifies this broker as the owner of exclusive queues.
	Session() model.SessionID

	// Grouping is what the metadata group needs to choose Raft groups for new queues.
	Grouping() topology.Grouping

	// unsure reports whether this node may be far behind, because it has not joined or its lease may have expired.
	unsure() bool

	// Ascertain runs a lookup for a call without a context. It returns the lookup's error only if the topology is current.
	Ascertain(look func() error) error

	// confirmRoutes announces that this node routes by a topology with that many binding changes. AwaitRoutes waits until all nodes do.
	confirmRoutes(reroutes uint64)
	AwaitRoutes(ctx context.Context, reroutes uint64) error

	// Degraded returns an ErrDiskFull while this node has no disk space to follow its cluster.
	Degraded() error

	// Report adds the engine's statistics. Locate adds the Raft group of a queue in r, its leader and its nodes.
	Report(stats *backend.Stats, now model.Instant)
	Locate(r *replica.Replica, stats *backend.QueueStats)

	Health() backend.Health
	Traits() backend.Traits

	// Backup and Compact implement those of the broker, or return an *InvalidError if the engine cannot.
	Backup(ctx context.Context, w io.Writer) error
	Compact(ctx context.Context) error
}

// modeOf returns the mode for the engine of p, and sets what the replicas need to know of it.
func modeOf(p *Placement) Mode {
	base := leaderOnly{env: p.env, p: p, id: model.SessionID(brokerenv.RandomID() | 1)}
	p.env.LostLog = engine.ErrNotLeader
	p.env.On.SessionsChanged = func() {}
	switch e := p.engine.(type) {
	case *localengine.Engine:
		p.env.LostLog = engine.ErrStorage
		return &single{base, e}
	case engine.Member:
		m := newMembership(base, e)
		p.env.On.SessionsChanged = m.wake
		return m
	}
	return &base
}
