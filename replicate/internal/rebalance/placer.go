package rebalance

import (
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Placer answers a broker's questions about the layout, and carries out an operator's requests. Its methods may be called concurrently.
type Placer struct{ env PlacerEnv }

// PlacerEnv is what a Placer needs from its node.
type PlacerEnv struct {
	Timing      timing.Timeouts
	Cluster     *clustermap.Map
	Stopper     *stopper.Stopper
	Groups      *group.Registry
	Tables      *members.Tables
	Coordinator *members.Coordinator
	Planner     *Planner
}

// NewPlacer returns the placer of a node.
func NewPlacer(env PlacerEnv) *Placer { return &Placer{env: env} }

// Replicas returns the default number of replicas of a queue, and the most that a queue can have. The default is 0 if every member stores
// every queue.
func (p *Placer) Replicas() (usual, most int) {
	table := p.env.Cluster.Table()
	if table == nil {
		return 0, len(p.env.Cluster.Members())
	}
	for _, m := range table.Members {
		if !m.Leaving && (table.Replicas != 0 || m.Role == membership.Voter) {
			most++
		}
	}
	return table.Replicas, most
}

// Hosts returns the nodes that store a group of a placed cluster, and whether too few of them are up.
func (p *Placer) Hosts(groupID uint64) (nodes []uint64, stalled bool) {
	if groupID == 1 || !p.env.Cluster.Placed() {
		return nil, false
	}
	g := p.env.Cluster.GroupLayout(groupID)
	if g == nil {
		return []uint64{}, false
	}
	for _, s := range g.Slots {
		nodes = append(nodes, s.Node)
	}
	return nodes, p.env.Cluster.StalledAlone(groupID)
}

// AwaitHosts waits until a group has at least the given number of replicas.
func (p *Placer) AwaitHosts(ctx context.Context, groupID uint64, hosts int) error {
	for {
		changed := p.env.Cluster.LayoutChanged()
		if g := p.env.Cluster.GroupLayout(groupID); g != nil && g.Assured(p.env.Cluster.Table()) >= hosts {
			return nil
		}
		p.env.Planner.PlanSoon()
		p.env.Coordinator.Poke()
		select {
		case <-changed:
		case <-p.env.Stopper.Done():
			return bourse.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Rebalance sets the default number of replicas, and thereby makes the cluster a placed one.
func (p *Placer) Rebalance(ctx context.Context, replicas int) error {
	if !clustermap.ValidReplicas(replicas) {
		return engine.Invalid("replicas", "%d is not 1, 3 or 5", replicas)
	}
	for {
		err := p.env.Coordinator.Resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) {
			return table.WithReplicas(replicas)
		})
		if !errors.Is(err, membership.ErrChanging) {
			return err
		}
		if why := p.env.Stopper.SleepContext(ctx, p.env.Timing.RTT); why != nil {
			return fmt.Errorf("%w; try again when that is complete: %w", err, why)
		}
	}
}

// PauseMoves pauses or resumes the moves of replicas.
func (p *Placer) PauseMoves(ctx context.Context, paused bool) error {
	if _, err := p.env.Tables.Committed(ctx); errors.Is(err, members.ErrNoBroker) {
		return bourse.ErrClosed
	} else if err != nil {
		return err
	}
	if !p.env.Cluster.Placed() {
		return engine.Invalid("paused", "cannot be set, since every member stores every queue and no replica moves; see Broker.Rebalance")
	}
	for !proposeLayout(ctx, p.env.Groups, layout.Change{Paused: &paused}) {
		if err := p.env.Stopper.SleepContext(ctx, p.env.Timing.RTT); err != nil {
			return fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, err)
		}
	}
	return nil
}
