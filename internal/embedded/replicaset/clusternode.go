package replicaset

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// clusterNode is the mode of a node in a cluster.
// session.go describes the node's session, clustertime.go the cluster time, and timeofday.go the wall clocks.
type clusterNode struct {
	modeBase
	node    direct.ClusterNode // fixed, as are all fields above listening
	clocks  *clock.Majority
	startID uint64        // random; with it, the node gets its session back after its lease has lapsed
	started model.Instant // on the scale of Clock.Own
	done    chan struct{} // closed when run has returned; nil: it was not started
	wakeup  chan struct{} // capacity 1; sent by wake, received by run
	live    chan struct{} // closed, under the first replica's lock, when its log has the time of a running cluster

	clocksChanged chan struct{} // capacity 1; received by findTime

	listening    atomic.Bool   // the first replica has caught up, so further commands are recent
	running      atomic.Bool   // a recent command came from a node that knows the time
	ticks        atomic.Uint64 // number of recent commands that carried a time
	foundExpired atomic.Bool   // OwnsDelivery has found the lease expired since the last join
	lapses       atomic.Uint32 // how often the lease has lapsed
	outageEnded  atomic.Int64  // see OutageEnded
	ready        atomic.Bool   // calls need not wait, see AwaitReady
	knowsTime    atomic.Bool   // this node has learned the cluster time since it started
	anyNode      atomic.Bool   // all nodes take calls
	trustedUntil atomic.Int64  // when the lease stops being trusted, on the scale of leaseNow

	traffic          traffic
	cutOffs          cutOffs
	unconfirmed      unconfirmed              // owned by the goroutine that closes the broker
	startedInLog     model.Instant            // started, in the time of the metadata group; owned by run
	rules            machine.Rules            // of the metadata group, as Applied last saw them; guarded by its lock
	inDoubt          []uint32                 // the same for Machine.SessionsInDoubt
	receiptCursor    map[uint64]model.Receipt // by replica, where dropReceipts continues; owned by the goroutine of checkReceipts
	receiptChecks    sync.WaitGroup           // has the goroutine of checkReceipts
	checkingReceipts atomic.Bool              // the goroutine of checkReceipts is running
	mu               invariant.Mutex          // guards below; a leaf
	changed          chan struct{}            // closed and replaced when ready changes
	joined           uint32                   // the session; 0 before the first, and while the lease has lapsed
	latest           uint32                   // the last value of joined other than 0
	consumers        uint32                   // consumer IDs issued in the session
	sessionCtx       context.Context          // ends when the lease lapses; nil before the first session
	endSession       context.CancelFunc
}

const (
	tickInterval = time.Second // between two ticks of the metadata group
	renewAfter   = 5           // a lease is renewed when a fifth of it has passed
)

func newClusterNode(base modeBase, node direct.ClusterNode) *clusterNode {
	m := &clusterNode{
		modeBase: base, node: node, startID: brokerenv.RandomID(), started: base.env.Clock.Own(),
		receiptCursor: map[uint64]model.Receipt{},
		wakeup:        make(chan struct{}, 1), changed: make(chan struct{}), live: make(chan struct{}),
		clocksChanged: make(chan struct{}, 1),
	}
	m.cutOffs.node = m
	m.cutOffs.wake = make(chan struct{}, 1)
	m.clocks = clock.NewMajority(base.env.Clock, func() {
		chans.Notify(m.clocksChanged)
		m.wake() // a test's clock may stand still, and then there are no ticks
	})
	direct.PartsOf(node).ShareClocks(m.clocks)
	return m
}

func (*clusterNode) Alone() bool                  { return false }
func (*clusterNode) ExpectCheckpointGrowth(int64) {}
func (m *clusterNode) AnyNode() bool              { return m.anyNode.Load() }
func (*clusterNode) SyncsFirst() bool             { return true }

func (m *clusterNode) Traits() backend.Traits {
	return backend.Traits{Waits: true, Resumes: m.anyNode.Load(), Lapses: m.lapses.Load()}
}

// awaitServing does not wait, because serving needs a quorum.
func (*clusterNode) awaitServing(context.Context, *replica.Replica) error { return nil }

// IsNew goes by the timestamp of cmd, because a node replays its logs after they are open.
func (m *clusterNode) IsNew(cmd []byte) bool {
	return cmd != nil && machine.TimeOf(cmd) >= m.started+m.env.Clock.Skew()
}

func (m *clusterNode) Lease(uint64, *machine.Machine) time.Duration { return m.node.Lease() }

func (m *clusterNode) Grouping() (g topology.Grouping) {
	if !m.anyNode.Load() || !m.set.SeparateLogs {
		return g
	}
	g.MaxGroups = m.node.Groups()
	if perNode := m.groupsPerNode(); perNode > 0 {
		g.MaxGroups = perNode
		g.PerNode = true
	}
	g.Replicas, _ = m.set.replicas()
	g.Local = m.env.FastTransient
	for _, r := range m.set.All() {
		load, _ := m.node.Progress(r.Log.Number())
		if _, stalled := m.set.hosts(r.Log.Number()); stalled {
			load = topology.Stalled
		}
		if r.IsGroup && load >= 1 {
			g.Loads = append(g.Loads, topology.Load{Group: r.Log.Number(), Commands: uint32(load)})
		}
	}
	return g
}

// groupsPerNode returns the default number of Raft groups of a new cluster. It returns 0 if ClusterNode.Groups applies instead.
func (m *clusterNode) groupsPerNode() int {
	isNew := false
	m.set.First.State.Look(func(state *machine.Machine) { isNew = state.GroupsPerNode() })
	if isNew {
		return m.node.DefaultGroups()
	}
	return 0
}

func (m *clusterNode) HandOver() { m.node.HandOver() }

func (m *clusterNode) AwaitReadyUnlessFull(ctx context.Context) error {
	if !m.Joining() {
		return nil
	}
	return m.UnlessDiskFull(ctx, m.AwaitReady)
}

// AwaitReady returns when this node has a session. Without a quorum it waits until ctx ends.
func (m *clusterNode) AwaitReady(ctx context.Context) error {
	for !m.ready.Load() {
		m.mu.Lock()
		changed, ready := m.changed, m.ready.Load()
		m.mu.Unlock()
		if ready {
			break
		}
		select {
		case <-changed:
		case <-m.env.Running.Done():
			return m.env.Closed()
		case <-ctx.Done():
			if full := m.DiskFullErr(); full != nil {
				return errtext.Errorf("%w: %w: %w", engine.ErrNoQuorum, full, ctx.Err())
			}
			return errtext.Errorf("%w: %w", engine.ErrNoQuorum, ctx.Err())
		}
	}
	return nil
}

func (m *clusterNode) Joining() bool { return !m.ready.Load() }

func (m *clusterNode) setReady(ready bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ready.Store(ready)
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *clusterNode) wake() {
	chans.Notify(m.wakeup)
}

// sleep waits for d or until wake. It returns false if the broker is closing.
func (m *clusterNode) sleep(d time.Duration) bool {
	ctx, end := m.withTimeout(model.Instant(d))
	defer end()
	select {
	case <-ctx.Done():
	case <-m.wakeup:
	}
	return m.env.Running.Err() == nil
}

// withTimeout returns a context that ends after d on the broker's clock, or when the broker closes.
func (m *clusterNode) withTimeout(d model.Instant) (ctx context.Context, end func()) {
	ctx, cancel := context.WithCancel(m.env.Running)
	stop := m.env.Clock.AfterFunc(time.Duration(d), cancel)
	return ctx, func() { stop(); cancel() }
}
