package rebalance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Reconciler starts and deletes the replicas of a node as the layout says, and carries out the moves of the groups that the node leads. Its
// methods may be called concurrently.
type Reconciler struct {
	env  ReconcilerEnv
	wake chan struct{} // capacity 1

	mu     sync.Mutex // guards movers; taken before the lock of the registry
	movers map[*group.Log]*mover
}

// ReconcilerEnv is what a Reconciler needs from its node.
type ReconcilerEnv struct {
	NodeID   uint64
	Timing   timing.Timeouts
	Cluster  *clustermap.Map
	Peers    *peers.Table
	Stopper  *stopper.Stopper
	Host     *rafthost.Host
	Groups   *group.Registry
	Tables   *members.Tables
	Steps    *members.Stepper
	Reporter *Reporter

	// Supersede takes the place of group.Log.DeleteReplica for a replica that a revival has fenced.
	Supersede func(ctx context.Context, l *group.Log, g *layout.Group, wanted uint64) error

	// MayRescue and Rescue are for a group whose only replica the node has set aside with corrupt data.
	MayRescue func(g *layout.Group) bool
	Rescue    func(ctx context.Context, g *layout.Group)

	// Exit is told of an error after which the node cannot go on. It makes the node fail, and returns.
	Exit func(error)

	// Moving is called before each step of a move. It is for tests, and may be nil.
	Moving func(membership.Step)
}

// NewReconciler returns the reconciler of a node.
func NewReconciler(env ReconcilerEnv) *Reconciler {
	return &Reconciler{env: env, wake: make(chan struct{}, 1), movers: map[*group.Log]*mover{}}
}

// Poke makes Run look at the layout now.
func (r *Reconciler) Poke() { chans.Notify(r.wake) }

// moverOf returns the mover of a log. When it creates one, it drops those of the logs that have been closed.
func (r *Reconciler) moverOf(l *group.Log) *mover {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.movers[l]
	if m == nil {
		maps.DeleteFunc(r.movers, func(old *group.Log, _ *mover) bool { return r.env.Groups.Find(old.ID()) != old })
		m = &mover{env: &r.env, log: l}
		r.movers[l] = m
	}
	return m
}

// WantedReplica returns the id of the replica that this node should have in a group, or 0.
func (r *Reconciler) WantedReplica(g *layout.Group) uint64 {
	self := membership.Member{Node: r.env.NodeID}
	slot, ok := g.SlotOf(self.Node, self.GenerationOf(r.env.Cluster.MemberReplicaID(1)))
	if ok && slot.Replica == 0 {
		return r.env.Cluster.MemberReplicaID(g.ID)
	}
	return slot.Replica
}

// Run follows the layout until ctx ends.
func (r *Reconciler) Run(ctx context.Context) {
	for current := false; ctx.Err() == nil; {
		pause := r.env.Timing.Election()
		if first := r.env.Groups.Hosted(1); first != nil && r.env.Cluster.Placed() {
			if !current {
				try, cancel := context.WithTimeout(ctx, r.env.Timing.Election())
				current = first.CatchUp(try) == nil
				cancel()
			}
			r.env.Reporter.exchangeReports()
			for _, l := range r.env.Groups.All() {
				l.RefreshHost()
				if current && r.needsReconcile(l) {
					pause = r.env.Timing.RTT
					if l.TryLockReplica() {
						r.env.Stopper.Go(func() { // it ends with ctx; Close waits for it
							defer l.UnlockReplica()
							r.reconcile(ctx, l)
						})
					}
				}
			}
		}
		select {
		case <-r.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// needsReconcile reports whether a log's replica differs from the layout, has yet to take over from a host, or has steps of a move to take.
func (r *Reconciler) needsReconcile(l *group.Log) bool {
	g := r.env.Cluster.GroupLayout(l.ID())
	if g == nil {
		return false
	}
	has := l.ReplicaID()
	return has != r.WantedReplica(g) || has != 0 && (l.Proxied() || r.moverOf(l).hasSteps(g)) || r.env.MayRescue(g)
}

// reconcile takes the next step of a log towards the layout. The caller holds the lock of TryLockReplica.
func (r *Reconciler) reconcile(ctx context.Context, l *group.Log) {
	closing := l.IsClosing()
	stopping := r.env.Cluster.OwnShutdown() != membership.NoShutdown
	g := r.env.Cluster.GroupLayout(l.ID())
	var err error
	switch has, wanted := l.ReplicaID(), r.WantedReplica(g); {
	case closing:
	case r.env.MayRescue(g):
		r.env.Rescue(ctx, g)
	case has != wanted && has != 0 && g.Fences(r.env.NodeID, has):
		err = r.env.Supersede(ctx, l, g, wanted)
	case has != wanted && has != 0 && stopping: // the node that has taken over may be the next to go, so the next start deletes the data
		err = l.StopReplica(ctx)
	case has != wanted && stopping && r.env.Groups.StoredReplicaID(l.ID()) != 0: // a directory has one replica of a group
	case has != wanted && has != 0:
		err = l.DeleteReplica(ctx, has)
	case has != wanted:
		err = l.CreateReplica(ctx, wanted)
	case has != 0 && l.Proxied():
		if !l.TakeoverRequested() && l.VerifyCaughtUp(ctx, r.env.Timing.Request()) {
			l.RequestTakeover()
		}
	case has != 0:
		r.moverOf(l).takeStep(ctx, g)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, bourse.ErrClosed) {
		r.env.Exit(fmt.Errorf("replicate: move the replica of Raft group %d: %w", l.ID(), err))
	}
}
