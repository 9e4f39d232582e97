package disruption

import (
	"context"
	"log/slog"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Guard maintains what the member table says about newcomers and stops. Its methods may be called concurrently.
type Guard struct {
	env Env

	// turn has capacity 1. Whoever changes this node's membership.Stop sends to it before, and receives afterwards. That guards the next two
	// fields too.
	turn      chan struct{}
	askedAt   time.Time // when a call of Reserve last looked at the table
	heldUntil time.Time // the end of the reservation that Reserve has returned; zero if this process has had none

	learned map[membership.Stop]time.Time // when each reservation was first seen; owned by Run
}

// Env is what a Guard needs from its node.
type Env struct {
	// These are from the node's Config.
	NodeID       uint64
	Joins        bool
	ReplaceAfter time.Duration
	Timing       timing.Timeouts
	Logger       *slog.Logger

	Cluster  *clustermap.Map
	Peers    *peers.Table
	Problems *problems.List
	Stopper  *stopper.Stopper
	Disk     *diskhealth.Meter
	Health   *health.Monitor
	Tables   *members.Tables
	Groups   *group.Registry

	// Features returns the features that the cluster has started.
	Features func() []engine.Feature

	// Announce sends a hello to all members now, and wakes the node's own coordinator.
	Announce func()
}

// New returns the guard of a node.
func New(env Env) *Guard { return &Guard{env: env, turn: make(chan struct{}, 1)} }

// Run establishes this node if it is a newcomer, ends requests and reservations, and looks for problems, until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	watch := problemWatch{g: g, began: time.Now(), grace: max(3*time.Second, 3*g.env.Timing.Election())}
	for g.env.Stopper.SleepContext(ctx, 4*g.env.Timing.RTT) == nil {
		watch.round(time.Now())
		table := g.env.Cluster.Table()
		if table == nil {
			continue
		}
		self, _ := table.Member(g.env.NodeID)
		if self.Newcomer && g.isEstablished(table) {
			g.change(ctx, g.establish)
		}
		if self.Stop.Asked != 0 {
			g.endOwnStop(ctx, table, self.Stop)
		}
		g.endOtherStops(ctx, table)
		g.recordShutdowns(ctx)
	}
}

// change commits a change of the table in the background. After an error the next round of Run tries again.
func (g *Guard) change(ctx context.Context, change func(*membership.Table) *membership.Table) {
	_, _ = g.commit(ctx, change)
}

// commit gives up after the time of one request, so that its caller notices a lost majority.
func (g *Guard) commit(ctx context.Context, change func(*membership.Table) *membership.Table) (*membership.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, g.env.Timing.Request())
	defer cancel()
	return g.env.Tables.Change(ctx, func(table *membership.Table) (*membership.Table, error) { return change(table), nil })
}

func (g *Guard) isEstablished(table *membership.Table) bool {
	s := g.safety(table)
	return s.Nodes[g.env.NodeID].State == engine.MemberUp && g.duty(s).Waits == ""
}

// establish checks again, since only now are the table and the layout known to be the committed ones.
func (g *Guard) establish(table *membership.Table) *membership.Table {
	if !g.isEstablished(table) {
		return table
	}
	return table.Establish(g.env.NodeID)
}

// endOwnStop ends an entry that no caller relies on any more. That of an earlier process ends once the node has caught up. A caller that
// asks again within the time of a request keeps its place.
func (g *Guard) endOwnStop(ctx context.Context, table *membership.Table, stop membership.Stop) {
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	default:
		return
	}
	if time.Since(g.askedAt) < g.env.Timing.Request() || time.Now().Before(g.heldUntil) {
		return
	}
	if g.safety(table).Nodes[g.env.NodeID].State == engine.MemberUp {
		g.change(ctx, func(table *membership.Table) *membership.Table { return table.EndStop(g.env.NodeID, stop) })
	}
}

// endOtherStops ends the reservations that have expired, and the requests of members that are down. Every node keeps the time, so that a
// new leader does not start it anew.
func (g *Guard) endOtherStops(ctx context.Context, table *membership.Table) {
	before := g.learned
	g.learned = nil
	for _, m := range table.Members {
		if m.Stop.Asked == 0 {
			continue
		}
		if g.learned == nil {
			g.learned = map[membership.Stop]time.Time{}
		}
		at, known := before[m.Stop]
		if !known {
			at = time.Now()
		}
		g.learned[m.Stop] = at
		if g.env.Groups.Leader(1) != g.env.NodeID {
			continue
		}
		expired := !m.Stop.Waits() && time.Since(at) >= m.Stop.For()
		if expired || m.Stop.Waits() && !g.env.Cluster.MayBeUp(m.Node) {
			g.change(ctx, func(table *membership.Table) *membership.Table { return table.EndStop(m.Node, m.Stop) })
		}
	}
}
