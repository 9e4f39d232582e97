package replicaset

import (
	"cmp"
	"context"
	"io"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Mode is what differs between a single process and a cluster. setMode chooses it once.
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
	Backup(ctx context.Context, w io.Writer) error
	Compact(ctx context.Context) error
}

// modeBase is the part that both modes share. It has no defaults for the methods of Mode, so that neither can forget one.
type modeBase struct {
	env *replica.Env
	set *Set
	id  model.SessionID // the session of a single process, and of a node until its cluster takes calls
}

// setMode sets Mode, and the other fields of rs and its Env that depend on the engine.
func (rs *Set) setMode() {
	base := modeBase{env: rs.env, set: rs, id: model.SessionID(brokerenv.RandomID() | 1)}
	if node := direct.NodeOf(rs.engine); node != nil {
		m, parts := newClusterNode(base, node), direct.PartsOf(node)
		rs.Mode = m
		rs.Node = node
		rs.Directory = node
		rs.locals.self = m
		rs.locals.link = parts.Link
		rs.env.LostLog = engine.ErrNotLeader
		rs.env.Disk = parts.Disk
		rs.env.FastTransient = parts.FastTransient
		rs.env.On.SessionsChanged = m.wake
		return
	}
	e, _ := rs.engine.Base().(*localengine.Engine) // NewBroker refuses any other
	rs.Mode = &singleProcess{modeBase: base, engine: e}
	rs.Directory = e
	rs.env.LostLog = engine.ErrStorage
	rs.env.Disk = e.Disk()
	rs.env.Uploader = e.Offsite()
	rs.env.Ownership = e.Offsite().Ownership()
	rs.env.TracesStarts = e.TracesStarts()
	rs.env.On.SessionsChanged = func() {}
}

// health combines the state of the disk with the report of a node, which is zero in a single process. If neither objects, whyNotReady
// decides.
func (m *modeBase) health(r logapi.Report, whyNotReady string) backend.Health {
	disk := m.env.Disk.Status().State
	if disk.Unusable() && r.Members == nil { // the report of a node names the node
		r.NotReady = "the disk " + disk.Summary()
	}
	why := cmp.Or(r.NotReady, whyNotReady)
	return backend.Health{
		Live: disk != diskhealth.Hung, Ready: why == "", SafeToStop: r.NotSafeToStop == "", WhyNotReady: why, WhyNotSafe: r.NotSafeToStop,
	}
}
