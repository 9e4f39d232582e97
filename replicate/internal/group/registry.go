package group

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
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/proxy"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/rounds"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Registry has the open logs of a node. Its methods may be called concurrently.
type Registry struct {
	env   Env
	cache bodystore.Cache
	early earlyMessages

	shared    atomic.Bool   // set by Share
	leaving   atomic.Bool   // set by Leave
	elections atomic.Uint64 // see Elections
	pins      atomic.Int64  // results of Log.Pin that are not released

	hurried atomic.Pointer[time.Time] // when Log.Hurry was first called; nil before

	mu      sync.Mutex      // guards the maps; leaf
	hosted  map[uint64]*Log // logs that have a replica on this node
	proxied map[uint64]*Log // logs without a replica on this node
	dormant map[uint64]*Log // logs that were opened before Dragonboat started, until they wake up
}

// Env is what the logs of a node need from it.
type Env struct {
	NodeID uint64
	Dir    string
	Timing timing.Timeouts
	Logger *slog.Logger

	Host       Host
	Cluster    *clustermap.Map
	Peers      *peers.Table
	Space      *diskspace.Monitor
	Pacer      *rounds.Pacer
	Proxies    *proxy.Pool
	Compaction *compaction.Compactor
	Stopper    *stopper.Stopper
	Events     Events

	// AdoptTable makes a member table the node's current one, if it is newer. The table may be nil.
	AdoptTable func(*membership.Table)

	// Inject passes messages to the node's replicas as if another node had sent them.
	Inject func([]pb.Message)

	// Draining reports whether the node is being removed. A replica then keeps voting after its log is closed.
	Draining func() bool

	// AwaitOthers is disruption.JointStop.Await.
	AwaitOthers func(hurried func() bool)

	// ReportOverfull sets Hello.Overfull. It does not block.
	ReportOverfull func([]model.QueueID)

	// OtherMembers returns the error for a Config.Members that differs from the members that the cluster was formed with.
	OtherMembers func() error

	// Corrupt is told of corrupt data, and Exit of an error after which the node cannot go on. Both may return. Abandon is Exit for a
	// goroutine of Dragonboat, and does not return.
	Corrupt func(error)
	Exit    func(error)
	Abandon func(error)

	// Disk says whether the node has failed, and Shortages whether it can create files. Both may be nil.
	Disk      *diskhealth.Meter
	Shortages *shortage.Watch

	// These two are for tests, and may be nil. ReplicaConfig changes the settings of a replica before it starts. Applied is called when
	// the machine of a group has applied its commands up to an index.
	ReplicaConfig func(*config.Config)
	Applied       func(group, index uint64, m logapi.Machine)

	KeptLogBytes int64 // see fsm.Env
}

// Host is what the logs need from Dragonboat. rafthost.Host implements it, and describes the methods.
type Host interface {
	Running() bool
	Started() <-chan struct{}
	NodeHost() *dragonboat.NodeHost
	StartReplica(members map[uint64]string, join bool, machine sm.IConcurrentStateMachine, settings config.Config) error
	LogStore() *raftlog.Store
	Propose(s *client.Session, entry []byte, timeout time.Duration) (*dragonboat.RequestState, error)
	ReadIndex(ctx context.Context, groupID uint64) error
	LeaderOf(groupID uint64) (leader, term uint64, known bool, err error)
	TransferTo(groupID, node uint64) error
}

// Events wakes the parts of the node that follow its groups. No method may block.
type Events interface {
	// LogOpened is called when a log has been opened.
	LogOpened()

	// ReplicaChanged is called when a dormant log has woken up, and when this node has become the leader of a group of a placed cluster.
	ReplicaChanged()

	// LeaderUpdated is called when Dragonboat reports a new term or leader of a group. known is false during an election.
	LeaderUpdated(groupID, term, leader uint64, known bool)

	// TableApplied is called when the metadata group has applied a member table.
	TableApplied()

	// LayoutChanged is called when the cluster map has a new layout.
	LayoutChanged()
}

// NewRegistry returns a registry without logs.
func NewRegistry(env Env) *Registry {
	return &Registry{env: env, hosted: map[uint64]*Log{}, proxied: map[uint64]*Log{}, dormant: map[uint64]*Log{}}
}

// Open opens the log of a group, as replicate.Node.Open describes.
func (r *Registry) Open(ctx context.Context, groupID uint64, m direct.Replica) (*Log, error) {
	if err := cmp.Or(r.env.Disk.Failure(), ctx.Err()); err != nil {
		return nil, err
	}
	if groupID == 0 {
		return nil, &bourse.InvalidError{Field: "shard", Reason: "must not be 0"}
	}
	l, into := newLog(r, groupID, m), r.hosted
	stores, err := false, error(nil)
	if !r.env.Host.Running() {
		into = r.dormant
		l.dormant = r.env.Host.Started()
	} else {
		stores, err = r.prepareLog(l)
		if err != nil {
			return nil, err
		} else if !stores {
			into = r.proxied
		}
	}
	l.replicaMu.Lock()
	defer l.replicaMu.Unlock()
	if !r.env.Stopper.BeginCall() {
		return nil, r.env.orFailure(bourse.ErrClosed)
	}
	defer r.env.Stopper.EndCall()
	r.mu.Lock()
	if r.hosted[groupID] != nil || r.proxied[groupID] != nil || r.dormant[groupID] != nil {
		r.mu.Unlock()
		return nil, errors.New("it is already open")
	}
	into[groupID] = l // before the start, so that LeaderUpdated misses no leader
	r.mu.Unlock()
	if stores {
		if err := r.attach(ctx, l); err != nil {
			l.replica.Detach()
			r.forget(l)
			close(l.ended) // a failure or a Close may have found the log meanwhile
			return nil, r.env.orFailure(err)
		}
	}
	go l.run() // until Close, which waits for it
	l.Poke()
	r.env.Events.LogOpened()
	return l, nil
}

func (r *Registry) forget(l *Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, logs := range []map[uint64]*Log{r.hosted, r.proxied, r.dormant} {
		if logs[l.groupID] == l {
			delete(logs, l.groupID)
		}
	}
}

// Hosted returns the open log of a group if this node has a replica of it, and otherwise nil.
func (r *Registry) Hosted(groupID uint64) *Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hosted[groupID]
}

// Replica returns this node's replica of an open group, or nil if it has none.
func (r *Registry) Replica(groupID uint64) *fsm.Replica {
	if l := r.Hosted(groupID); l != nil {
		return l.replica
	}
	return nil
}

// Find returns the open log of a group, whether it is hosted or proxied. It returns nil for a log that is dormant or not open.
func (r *Registry) Find(groupID uint64) *Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.hosted[groupID]; l != nil {
		return l
	}
	return r.proxied[groupID]
}

// AllHosted returns the logs that have a replica on this node, by ascending group.
func (r *Registry) AllHosted() []*Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.hosted), func(a, b *Log) int { return cmp.Compare(a.groupID, b.groupID) })
}

// All returns the hosted and the proxied logs, in no particular order.
func (r *Registry) All() []*Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Values(r.hosted)), maps.Values(r.proxied))
}

// allOpen is All with the dormant logs.
func (r *Registry) allOpen() []*Log {
	r.mu.Lock()
	defer r.mu.Unlock()
	logs := slices.AppendSeq(slices.Collect(maps.Values(r.hosted)), maps.Values(r.dormant))
	return slices.AppendSeq(logs, maps.Values(r.proxied))
}

// Leader returns the node that leads an open group, as far as this node knows. It is 0 if this node knows none.
func (r *Registry) Leader(groupID uint64) uint64 {
	if l := r.Find(groupID); l != nil && l.Proxied() {
		leader, _ := l.client.Leader()
		return leader
	}
	leader, _, known, err := r.env.Host.LeaderOf(groupID)
	if err != nil || !known {
		return 0
	}
	return leader
}

// Needs returns what the queues ask of their groups, as far as the metadata group is applied here.
func (r *Registry) Needs() []logapi.Need {
	if first := r.Hosted(1); first != nil {
		return first.replica.Needs()
	}
	return nil
}

// ProposeOnce proposes an entry that belongs to no stream, and reports whether it was applied. It does not retry.
func (r *Registry) ProposeOnce(ctx context.Context, groupID uint64, payload []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, r.env.Timing.Request()/2)
	defer cancel()
	result, err := r.env.Host.NodeHost().SyncPropose(ctx, r.env.Host.NodeHost().GetNoOPSession(groupID), payload)
	return err == nil && result.Value == fsm.ResultApplied
}

// CompactionPolicies returns the compaction policies of the groups of which this node has a replica.
func (r *Registry) CompactionPolicies() (all []*compaction.Policy) {
	for _, l := range r.AllHosted() {
		all = append(all, l.compaction)
	}
	return all
}

// Share makes the logs accept proposals whether this node leads or not. All members must be able to read streams by then.
func (r *Registry) Share() {
	if r.shared.CompareAndSwap(false, true) {
		r.PokeAll()
	}
}

// IsShared reports whether Share has been called.
func (r *Registry) IsShared() bool { return r.shared.Load() }

// Leave makes this node hand over each group that it leads, now and from now on. successors says which node should get which group.
func (r *Registry) Leave(successors map[uint64]uint64) {
	logs := r.AllHosted()
	for _, l := range logs {
		l.handover.NameSuccessor(successors[l.groupID])
	}
	r.leaving.Store(true)
	for _, l := range logs {
		l.Poke()
	}
}

// IsLeaving reports whether Leave has been called.
func (r *Registry) IsLeaving() bool { return r.leaving.Load() }

// PokeAll makes each log check what there is to do.
func (r *Registry) PokeAll() {
	for _, l := range r.All() {
		l.Poke()
	}
}

// LeaderUpdated implements raftio.IRaftEventListener. Dragonboat calls it on a goroutine that all groups share.
func (r *Registry) LeaderUpdated(info raftio.LeaderInfo) {
	l := r.Hosted(info.ShardID)
	if l == nil {
		return
	}
	leader := r.env.Cluster.NodeOf(info.LeaderID)
	l.leaderChanges.Add(1)
	l.mu.Lock()
	if leader != 0 && info.Term > l.electedIn {
		l.electedIn = info.Term
		r.elections.Add(1)
	}
	l.hint = hint{term: info.Term, leader: leader}
	l.termScope.end()
	l.mu.Unlock()
	l.Poke()
	r.env.Events.LeaderUpdated(info.ShardID, info.Term, leader, info.LeaderID != 0)
}

// Reconnected makes the replicas that follow a node repeat their requests now, since a lost connection may have taken them along. Their
// timeouts would add seconds to the pause, and a lease could lapse meanwhile.
func (r *Registry) Reconnected(node uint64) {
	for _, l := range r.AllHosted() {
		l.mu.Lock()
		follows := l.hint.leader == node
		l.mu.Unlock()
		if follows {
			l.reconnected.Store(true)
			l.EndTerm()
			l.Poke()
		}
	}
}

// Elections returns how many new leaders the replicas of this node have seen.
func (r *Registry) Elections() uint64 { return r.elections.Load() }

// layoutApplied is called with each new layout of the metadata group.
func (r *Registry) layoutApplied(l *layout.Layout) {
	r.env.Cluster.SetLayout(l)
	r.pokeRevived(l)
	r.env.Events.LayoutChanged()
}

// Progress returns the throughput of an open group in commands per second, and how many entries its replica has not applied yet.
func (r *Registry) Progress(groupID uint64) (load float64, lag uint64) {
	l := r.Hosted(groupID)
	if l == nil || l.Proxied() {
		return r.env.Cluster.LedGroup(groupID).Load, 0
	}
	return math.Round(100*l.load()) / 100, l.Lag() // rounded, so that the load of an idle group comes to zero
}
