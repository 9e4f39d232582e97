package bourse

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// mode is what differs between a single process, a cluster, and an engine that takes calls only at the leader of a queue. modeOf chooses it
// once, and no other code asks what kind of engine there is.
type mode interface {
	replicaMode

	// start is called when the first replica is open, and stop when the broker closes.
	start()
	stop()

	// awaitServing waits for a replica that was opened at the start, if the broker must not be used before.
	awaitServing(ctx context.Context, s *shard) error

	// handOver lets other nodes take the lead, since this broker is about to close.
	handOver()

	// session identifies this broker as the owner of exclusive queues.
	session() machine.SessionID

	// grouping is what the metadata group needs to choose Raft groups for new queues.
	grouping() machine.Grouping

	// unsure reports whether this node may have missed much, because it has not joined or its lease may be over.
	unsure() bool

	// ascertain returns the result of a look at the topology, for calls without a context. An error counts only if that is current.
	ascertain(look func() error) error

	// confirmRoutes says that this node routes by a topology with so many changes of bindings. awaitRoutes waits until all nodes do.
	confirmRoutes(reroutes uint64)
	awaitRoutes(ctx context.Context, reroutes uint64) error

	// need returns nil if the broker can use a feature for field. It is called after enter.
	need(ctx context.Context, f engine.Feature, field string) error

	// degraded returns an ErrDiskFull while this node has no disk space to follow its cluster.
	degraded() error

	// report adds the figures of the engine to stats, and groupOf those of a replica: its leader and its Raft group, or zeros.
	report(stats *backend.Stats, now instant)
	groupOf(s *shard) (leader, group uint64)

	health() backend.Health
	traits() backend.Traits

	// files returns the engine whose files can be backed up and compacted here, or nil.
	files() *local.Engine
}

// modeOf returns the mode for the engine of p, and sets what the replicas need to know of it.
func modeOf(p *placement) mode {
	base := leaderOnly{b: p.b, p: p, id: machine.SessionID(RandomID() | 1)}
	p.b.lostLog, p.b.on.members = ErrNotLeader, func() {}
	switch e := p.engine.(type) {
	case *local.Engine:
		p.b.lostLog = ErrStorage
		return &single{base, e}
	case engine.Member:
		m := newMembership(base, e)
		p.b.on.members = m.wake
		return m
	}
	return &base
}
