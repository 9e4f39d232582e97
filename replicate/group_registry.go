package replicate

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
)

// registry has the open logs of a node. Its methods may be called concurrently.
type registry struct {
	env   groupEnv
	cache blockCache

	shared  atomic.Bool // see share
	leaving atomic.Bool // see leave

	mu      sync.Mutex           // guards below; leaf
	logs    map[uint64]*shardLog // those that have a replica
	guests  map[uint64]*shardLog // those that have none
	dormant map[uint64]*shardLog // those that were opened before Dragonboat started, and are in neither of the other maps yet
}

// groupEnv is what the logs of a node need from it.
type groupEnv struct {
	NodeID uint64
	Timing timings
	Logger *slog.Logger

	Host       groupHost
	Cluster    *clusterMap
	Space      *space
	Proxies    *passages
	Compaction *compaction
	Stopper    *stopper
	Events     groupEvents

	// AdoptTable makes a member table the node's current one, if it is newer. The table may be nil.
	AdoptTable func(*membership.Table)

	// Draining reports whether the node is being removed. A replica then keeps voting after its log is closed.
	Draining func() bool

	// OtherMembers returns the error for a Config.Members that differs from the members that the cluster was formed with.
	OtherMembers func() error

	// Corrupt is told of corrupt data, and Exit of an error after which the node cannot go on. Both usually end the process.
	Corrupt func(error)
	Exit    func(error)

	// These two are for tests, and may be nil. ReplicaConfig changes the settings of a replica before it starts. Applied is called when
	// the machine of a group has applied its commands up to an index.
	ReplicaConfig func(*config.Config)
	Applied       func(group, index uint64, m bourse.Machine)
}

// groupHost is what the logs need from Dragonboat. raftHost implements it, and describes the methods.
type groupHost interface {
	running() bool
	started() <-chan struct{}
	nodeHost() *dragonboat.NodeHost
	logStore() *raftlog.Store
	propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error)
	readIndex(ctx context.Context, groupID uint64) error
	leaderOf(groupID uint64) (leader, term uint64, known bool, err error)
	transferTo(groupID, node uint64) error
}

// groupEvents wakes the parts of the node that follow its groups. No method may block.
type groupEvents interface {
	// logOpened is called when a log has been opened.
	logOpened()

	// replicaChanged is called when a dormant log has woken up, and when this node has become the leader of a group of a placed cluster.
	replicaChanged()

	// leaderUpdated is called when Dragonboat reports a new term or leader of a group. known is false during an election.
	leaderUpdated(groupID, term, leader uint64, known bool)

	// tableApplied is called when the metadata group has applied a member table.
	tableApplied()

	// layoutChanged is called when the cluster map has a new layout.
	layoutChanged()
}

// newRegistry returns a registry without logs.
func newRegistry(env groupEnv) *registry {
	return &registry{env: env, logs: map[uint64]*shardLog{}, guests: map[uint64]*shardLog{}, dormant: map[uint64]*shardLog{}}
}

// open opens the log of a group, as replicate.Node.Open describes.
func (r *registry) open(ctx context.Context, groupID uint64, m bourse.Machine) (*shardLog, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if groupID == 0 {
		return nil, &bourse.InvalidError{Field: "shard", Reason: "must not be 0"}
	}
	l, into := newShardLog(r, groupID, m), r.logs
	stores, err := false, error(nil)
	if !r.env.Host.running() {
		into = r.dormant
		l.dormant = r.env.Host.started()
	} else {
		stores, err = r.prepareLog(l)
		if err != nil {
			return nil, err
		} else if !stores {
			into = r.guests
		}
	}
	l.tending.Lock()
	defer l.tending.Unlock()
	if !r.env.Stopper.BeginCall() {
		return nil, bourse.ErrClosed
	}
	defer r.env.Stopper.EndCall()
	r.mu.Lock()
	if r.logs[groupID] != nil || r.guests[groupID] != nil || r.dormant[groupID] != nil {
		r.mu.Unlock()
		return nil, errors.New("it is already open")
	}
	into[groupID] = l // before the start, so that LeaderUpdated misses no leader
	r.mu.Unlock()
	if stores {
		if err := r.attach(ctx, l); err != nil {
			l.replica.detach()
			r.forget(l)
			return nil, err
		}
	}
	go l.run() // until Close, which waits for it
	l.poke()
	r.env.Events.logOpened()
	return l, nil
}

func (r *registry) forget(l *shardLog) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, logs := range []map[uint64]*shardLog{r.logs, r.guests, r.dormant} {
		if logs[l.groupID] == l {
			delete(logs, l.groupID)
		}
	}
}

// logOf returns the open log of a group, or nil.
func (r *registry) logOf(groupID uint64) *shardLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logs[groupID]
}

// anyLog is logOf for a log that may have no replica.
func (r *registry) anyLog(groupID uint64) *shardLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.logs[groupID]; l != nil {
		return l
	}
	return r.guests[groupID]
}

// openLogs returns the logs by ascending group.
func (r *registry) openLogs() []*shardLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.logs), func(a, b *shardLog) int { return cmp.Compare(a.groupID, b.groupID) })
}

// allLogs is openLogs with those that have no replica.
func (r *registry) allLogs() []*shardLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Values(r.logs)), maps.Values(r.guests))
}

// leaderNode returns the node that leads an open group, as far as this node knows. It is 0 if this node knows none.
func (r *registry) leaderNode(groupID uint64) uint64 {
	if l := r.anyLog(groupID); l != nil && l.proxied() {
		leader, _ := l.guest.leader()
		return leader
	}
	leader, _, known, err := r.env.Host.leaderOf(groupID)
	if err != nil || !known {
		return 0
	}
	return leader
}

// needs returns what the queues ask of their groups, as far as the metadata group is applied here.
func (r *registry) needs() []engine.Need {
	if first := r.logOf(1); first != nil {
		return first.replica.needs()
	}
	return nil
}

// proposeOnce reports whether an entry that belongs to no stream was applied.
func (r *registry) proposeOnce(ctx context.Context, groupID uint64, payload []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, r.env.Timing.timeout()/2)
	defer cancel()
	result, err := r.env.Host.nodeHost().SyncPropose(ctx, r.env.Host.nodeHost().GetNoOPSession(groupID), payload)
	return err == nil && result.Value == verdictApplied
}

// compactors returns the compactors of the groups of which this node has a replica.
func (r *registry) compactors() (all []*compactor) {
	for _, l := range r.openLogs() {
		all = append(all, l.compactor)
	}
	return all
}

// share makes the logs accept proposals whether this node leads or not. All members must be able to read streams by then.
func (r *registry) share() {
	if r.shared.CompareAndSwap(false, true) {
		r.pokeAll()
	}
}

// isShared reports whether share has been called.
func (r *registry) isShared() bool { return r.shared.Load() }

// leave makes this node hand over each group that it leads, now and from now on. successors says which node should get which group.
func (r *registry) leave(successors map[uint64]uint64) {
	logs := r.openLogs()
	for _, l := range logs {
		l.handover.nameSuccessor(successors[l.groupID])
	}
	r.leaving.Store(true)
	for _, l := range logs {
		l.poke()
	}
}

// isLeaving reports whether leave has been called.
func (r *registry) isLeaving() bool { return r.leaving.Load() }

// pokeAll makes each log check what there is to do.
func (r *registry) pokeAll() {
	for _, l := range r.allLogs() {
		l.poke()
	}
}

// LeaderUpdated implements raftio.IRaftEventListener. Dragonboat calls it on a goroutine that all groups share.
func (r *registry) LeaderUpdated(info raftio.LeaderInfo) {
	l := r.logOf(info.ShardID)
	if l == nil {
		return
	}
	leader := r.env.Cluster.nodeOf(info.LeaderID)
	l.changes.Add(1)
	l.mu.Lock()
	l.hint = hint{term: info.Term, leader: leader}
	l.reign.end()
	l.mu.Unlock()
	l.poke()
	r.env.Events.leaderUpdated(info.ShardID, info.Term, leader, info.LeaderID != 0)
}

// layoutApplied is called with each new layout of the metadata group.
func (r *registry) layoutApplied(l *layout.Layout) {
	r.env.Cluster.setLayout(l)
	r.env.Events.layoutChanged()
}

// progress returns the throughput of an open group in commands per second, and how many entries its replica has not applied yet.
func (r *registry) progress(groupID uint64) (load float64, lag uint64) {
	l := r.logOf(groupID)
	if l == nil || l.proxied() {
		return r.env.Cluster.ledGroup(groupID).Load, 0
	}
	return math.Round(100*l.load()) / 100, l.lag() // rounded, so that the load of an idle group comes to zero
}
