package members

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// drainTimeout is how long handlers may keep running when another node removes this one.
const drainTimeout = 30 * time.Second

// Departure is the state of this node's own removal. The node shuts its broker down, but its replicas keep voting until they are removed.
type Departure struct {
	env     DepartureEnv
	removed chan struct{} // fixed; closed when the node learns that it was removed
	done    chan struct{} // fixed; closed when the drain has closed the node

	draining atomic.Bool
	drained  atomic.Bool
	overdue  atomic.Bool  // a call of Leave has timed out during the drain, so Close does not wait
	stopping atomic.Int32 // the calls of LeaveOnStop that wait to confirm a tentative removal

	mu       sync.Mutex // guards below; leaf
	shutdown func(context.Context) error
	leaveCtx context.Context // the context of a running call of Leave, or nil
}

// DepartureEnv is what a departure needs from its node.
type DepartureEnv struct {
	NodeID      uint64
	Dir         string
	Timing      timing.Timeouts
	Logger      *slog.Logger
	Cluster     *clustermap.Map
	Peers       *peers.Table
	Problems    *problems.List
	Stopper     *stopper.Stopper
	Identity    *fencing.Tracker
	Host        *rafthost.Host
	Groups      *group.Registry
	Health      *health.Monitor
	Tables      *Tables
	Coordinator *Coordinator

	// Announce sends a hello to all members now.
	Announce func()

	// IsOnlyRelay reports whether no other node can relay some broken link.
	IsOnlyRelay func() bool

	// HandOver starts to transfer the node's leaderships to other nodes.
	HandOver func()

	// Close closes the node. It calls AwaitRemoval first.
	Close func() error
}

// NewDeparture returns the state of a node that is not being removed.
func NewDeparture(env DepartureEnv) *Departure {
	return &Departure{env: env, removed: make(chan struct{}), done: make(chan struct{})}
}

// IsDraining reports whether the node has begun to shut its broker down because it is being removed.
func (d *Departure) IsDraining() bool { return d.draining.Load() }

// IsDrained reports whether that shutdown is complete.
func (d *Departure) IsDrained() bool { return d.drained.Load() }

// OnRemoval sets the function that shuts the broker down when the node is being removed.
func (d *Departure) OnRemoval(shutdown func(context.Context) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.shutdown = shutdown
}

// Removed returns a channel that is closed when this node learns that it was removed from the cluster.
func (d *Departure) Removed() <-chan struct{} { return d.removed }

// Leave removes this node from the cluster, as replicate.Node.Leave describes.
func (d *Departure) Leave(ctx context.Context) error {
	defer d.beginLeave(ctx)()
	if !d.draining.Load() {
		if err := d.env.Coordinator.Remove(ctx, d.env.NodeID); err != nil && !d.draining.Load() {
			return fmt.Errorf("replicate: leave as node %s: %w", d.env.Cluster.Name(d.env.NodeID), err)
		}
	}
	return d.awaitLeft(ctx)
}

// beginLeave makes a drain use ctx, until end is called.
func (d *Departure) beginLeave(ctx context.Context) (end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leaveCtx = ctx
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.leaveCtx = nil
	}
}

// awaitLeft waits for the end of this node's removal, which the table has already.
func (d *Departure) awaitLeft(ctx context.Context) error {
	name := d.env.Cluster.Name(d.env.NodeID)
	for stop := d.env.Stopper.Done(); ; {
		changed := d.env.Peers.Changed()
		if m, member := d.own(); member && !m.Leaving {
			return fmt.Errorf("replicate: node %s remains a member: %w", name, ErrCancelled)
		}
		select {
		case <-changed:
			continue
		case <-stop:
			if d.draining.Load() {
				stop = nil
				continue
			}
		case <-d.done:
			if chans.IsClosed(d.removed) {
				return nil
			}
		case <-ctx.Done():
			d.overdue.Store(d.draining.Load())
			return fmt.Errorf("replicate: node %s has not left yet, and its removal continues (%s): %w", name, d.ownChange(), ctx.Err())
		}
		return fmt.Errorf("replicate: node %s has not left yet, and the others continue its removal: %w", name, bourse.ErrClosed)
	}
}

// ownChange describes how far this node's removal has come.
func (d *Departure) ownChange() string {
	members := d.env.Health.Report().Members
	return members[slices.IndexFunc(members, func(m engine.MemberStats) bool { return m.Node == d.env.NodeID })].Change
}

// FollowTable acts on what the table says about this node: it reports a removal, and starts the shutdown. Only one goroutine may call it.
func (d *Departure) FollowTable() {
	table := d.env.Cluster.Table()
	if table == nil {
		return
	}
	m, member := table.Member(d.env.NodeID)
	if !member && !chans.IsClosed(d.removed) {
		text := fmt.Sprintf("node %s was removed from the cluster, and takes no calls. Stop it. If it is started again, it joins as a "+
			"new node, unless Config.NoRejoin is set", d.env.Cluster.Name(d.env.NodeID))
		if d.env.Cluster.Replaced() {
			text = fmt.Sprintf("node %s was away for so long that the cluster has replaced it, and takes no calls. Start it again: "+
				"it then joins as a new node", d.env.Cluster.Name(d.env.NodeID))
		}
		if d.draining.Load() && !d.env.Cluster.Replaced() {
			d.env.Logger.Info("this node has left the cluster")
		} else {
			d.env.Problems.Raise(problems.Removed, d.env.NodeID, text)
		}
		close(d.removed)
	}
	// The table has a newer generation than this node's replicas. So a request to rejoin, which the node had given up, has taken effect
	// after all, and the data must no longer vote.
	if member && d.env.Host.Running() && m.GenerationOf(d.env.Cluster.MemberReplicaID(1)) < m.Generation {
		d.env.Identity.Consult(func(rules *identity.Node) { rules.Forget(0) })
	}
	d.cancelTentative(d.env.Stopper.Context())
	if (!member || m.Role == membership.Removing) && !d.env.Stopper.Stopped() && d.draining.CompareAndSwap(false, true) {
		go d.drain() // drain ends by closing the node, so Close cannot wait for it
	}
}

// drain shuts the broker down, which closes the node.
func (d *Departure) drain() {
	defer close(d.done)
	// After a restart, this node's replicas may have to vote on their own removal. So the broker gets a moment to open them.
	limit := time.Now().Add(2 * d.env.Timing.Request())
	for time.Now().Before(limit) && !d.mayDrain() && d.env.Stopper.Sleep(d.env.Timing.RTT) {
		continue
	}
	d.awaitBackups()
	d.mu.Lock()
	shutdown, ctx := d.shutdown, d.leaveCtx
	d.mu.Unlock()
	if ctx == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), drainTimeout)
		defer cancel()
	}
	if shutdown != nil {
		d.env.Logger.Info("this node is being removed from the cluster, and shuts its broker down")
		if err := shutdown(ctx); err != nil {
			d.env.Logger.Warn("the broker of a removed node has not shut down cleanly", "err", err)
		}
	}
	_ = d.env.Close() // the broker has reported the error
}

// backupTimeout is the longest time for which backups delay the removal of a node. Other changes of the members wait meanwhile.
const backupTimeout = 10 * time.Minute

// awaitBackups waits for the backups that read from this node, since the shutdown would end them. A call of Leave keeps half of its time
// for the shutdown and the removal.
func (d *Departure) awaitBackups() {
	if !d.env.Groups.HasPins() || d.env.Cluster.Removed() {
		return
	}
	d.mu.Lock()
	ctx := cmp.Or(d.leaveCtx, context.Background())
	d.mu.Unlock()
	limit := backupTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	d.env.Logger.Info("this node is being removed from the cluster, and waits for the backups that read from it", "limit", limit)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for d.env.Groups.HasPins() && d.env.Stopper.SleepContext(ctx, d.env.Timing.RTT) == nil {
		continue
	}
}

// mayDrain reports whether the broker is open, and the node has caught up or was removed already.
func (d *Departure) mayDrain() bool {
	d.mu.Lock()
	opened := d.shutdown != nil
	d.mu.Unlock()
	caughtUp := d.env.Health.CaughtUp(time.Now())
	return opened && (caughtUp || d.env.Cluster.Removed())
}

// AwaitRemoval keeps the replicas of a node that is being removed running until the removal is complete. It gives up when Leave does, or
// after a minute if nobody has called Leave; the others then remove the node as if it were dead. Time as the only relay of a link does not
// count. If the node is not being removed, AwaitRemoval returns at once.
func (d *Departure) AwaitRemoval() {
	if !d.draining.Load() {
		return
	}
	d.env.HandOver()
	d.drained.Store(true)
	d.env.Announce()
	for began, turn := time.Now(), 0; !chans.IsClosed(d.removed); turn++ {
		d.mu.Lock()
		waiting := d.leaveCtx != nil
		d.mu.Unlock()
		if d.env.IsOnlyRelay() {
			began = time.Now()
		}
		if !waiting && (d.overdue.Load() || time.Since(began) > 12*d.env.Timing.Leaderless()) {
			return
		}
		d.transferLeaderships(turn)
		select {
		case <-d.removed:
		case <-time.After(d.env.Timing.Transfer() / 2):
		}
	}
}

// transferLeaderships hands over the groups that this node still leads, or has won, after its broker has shut down. It tries the other
// voters in turn, because one of them may be down.
func (d *Departure) transferLeaderships(turn int) {
	others := d.env.Cluster.OtherVoters()
	if !d.env.Host.Running() || len(others) == 0 {
		return
	}
	if info := d.env.Host.NodeHost().GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}); info != nil {
		for _, s := range info.ShardInfoList {
			if d.env.Groups.Leader(s.ShardID) == d.env.NodeID {
				_ = d.env.Host.TransferTo(s.ShardID, others[turn/2%len(others)]) // the next turn tries again
			}
		}
	}
}

// HideCommits keeps the second of two voters from applying its own removal, which would stop its replica. If the remaining voter crashed
// before storing that the removal is committed, it would need the vote of the stopped replica for ever.
func (d *Departure) HideCommits(all []pb.Message) []pb.Message {
	if d.drained.Load() && len(d.env.Cluster.OtherVoters()) == 1 {
		for i := range all {
			if m := &all[i]; m.Type == pb.Replicate || m.Type == pb.Heartbeat {
				m.Commit = 0
			}
		}
	}
	return all
}
