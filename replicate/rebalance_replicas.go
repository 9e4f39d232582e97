package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// keeper starts and deletes the replicas of a node as the layout says, and carries out the moves of the groups that the node leads. Its
// methods may be called concurrently.
type keeper struct {
	env  keeperEnv
	wake chan struct{} // capacity 1

	mu     sync.Mutex // guards movers; taken before the lock of the registry
	movers map[*shardLog]*mover
}

// keeperEnv is what a keeper needs from its node.
type keeperEnv struct {
	NodeID   uint64
	Timing   timings
	Cluster  *clusterMap
	Stopper  *stopper
	Host     *raftHost
	Groups   *registry
	Steps    *stepper
	Reporter *reporter

	// Exit is told of an error after which the node cannot go on. It usually ends the process.
	Exit func(error)

	// Moving is called before each step of a move. It is for tests, and may be nil.
	Moving func(membership.Step)
}

// newKeeper returns the keeper of a node.
func newKeeper(env keeperEnv) *keeper {
	return &keeper{env: env, wake: make(chan struct{}, 1), movers: map[*shardLog]*mover{}}
}

// poke makes watchSeats look at the layout now.
func (k *keeper) poke() { signal(k.wake) }

// moverOf returns the mover of a log. When it creates one, it drops those of the logs that have been closed.
func (k *keeper) moverOf(l *shardLog) *mover {
	k.mu.Lock()
	defer k.mu.Unlock()
	m := k.movers[l]
	if m == nil {
		maps.DeleteFunc(k.movers, func(old *shardLog, _ *mover) bool { return k.env.Groups.anyLog(old.id()) != old })
		m = &mover{env: &k.env, log: l}
		k.movers[l] = m
	}
	return m
}

// wantedReplica returns the id of the replica that this node should have in a group, or 0.
func (k *keeper) wantedReplica(g *layout.Group) uint64 {
	self := membership.Member{Node: k.env.NodeID}
	seat, ok := g.SeatOf(self.Node, self.GenerationOf(k.env.Cluster.memberReplica(1)))
	if ok && seat.Replica == 0 {
		return k.env.Cluster.memberReplica(g.ID)
	}
	return seat.Replica
}

// watchSeats follows the layout until ctx ends.
func (k *keeper) watchSeats(ctx context.Context) {
	for current := false; ctx.Err() == nil; {
		pause := k.env.Timing.election()
		if first := k.env.Groups.logOf(1); first != nil && k.env.Cluster.placed() {
			if !current {
				try, cancel := context.WithTimeout(ctx, k.env.Timing.election())
				current = first.CatchUp(try) == nil
				cancel()
			}
			k.env.Reporter.exchangeReports()
			for _, l := range k.env.Groups.allLogs() {
				l.refreshHost()
				if current && k.needsTending(l) {
					pause = k.env.Timing.RTT
					if l.tryTend() {
						k.env.Stopper.Go(func() { // it ends with ctx; Close waits for it
							defer l.endTend()
							k.tend(ctx, l)
						})
					}
				}
			}
		}
		select {
		case <-k.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// needsTending reports whether a log is out of line with the layout.
func (k *keeper) needsTending(l *shardLog) bool {
	g := k.env.Cluster.groupLayout(l.id())
	if g == nil {
		return false
	}
	has := l.ownReplica()
	return has != k.wantedReplica(g) || has != 0 && (l.proxied() || k.moverOf(l).hasSteps(g))
}

// tend takes the next step of a log towards the layout. The caller holds the lock of tryTend.
func (k *keeper) tend(ctx context.Context, l *shardLog) {
	closing := l.isClosing()
	g := k.env.Cluster.groupLayout(l.id())
	var err error
	switch has, wanted := l.ownReplica(), k.wantedReplica(g); {
	case closing:
	case has != wanted && has != 0:
		err = l.deleteReplica(ctx, has)
	case has != wanted:
		err = l.createReplica(ctx, wanted)
	case has != 0 && l.proxied():
		if !l.isSettling() && l.reads(ctx) {
			l.settle()
		}
	case has != 0:
		k.moverOf(l).takeStep(ctx, g)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, bourse.ErrClosed) {
		k.env.Exit(fmt.Errorf("replicate: move the replica of shard %d: %w", l.id(), err))
	}
}
