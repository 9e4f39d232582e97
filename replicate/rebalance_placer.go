package replicate

import (
	"context"
	"errors"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// placing answers a broker's questions about the layout, and carries out an operator's requests. Its methods may be called concurrently.
type placing struct{ env placingEnv }

// placingEnv is what a placing needs from its node.
type placingEnv struct {
	Timing      timings
	Cluster     *clusterMap
	Stopper     *stopper
	Groups      *registry
	Tables      *tables
	Coordinator *changes
	Planner     *planning
}

// newPlacing returns the placer of a node.
func newPlacing(env placingEnv) *placing { return &placing{env: env} }

// Replicas returns the usual number of replicas of a queue, which is 0 if every member stores it, and the most that it can have.
func (p *placing) Replicas() (usual, most int) {
	table := p.env.Cluster.table()
	if table == nil {
		return 0, len(p.env.Cluster.members())
	}
	for _, m := range table.Members {
		if !m.Leaving && (table.Replicas != 0 || m.Role == membership.Voter) {
			most++
		}
	}
	return table.Replicas, most
}

// Hosts returns the nodes that store a group of a placed cluster, and whether too few of them are up.
func (p *placing) Hosts(groupID uint64) (nodes []uint64, stalled bool) {
	if groupID == 1 || !p.env.Cluster.placed() {
		return nil, false
	}
	g := p.env.Cluster.groupLayout(groupID)
	if g == nil {
		return []uint64{}, false
	}
	for _, s := range g.Seats {
		nodes = append(nodes, s.Node)
	}
	return nodes, p.env.Cluster.stalledAlone(groupID)
}

// AwaitHosts waits until a group has at least the given number of replicas.
func (p *placing) AwaitHosts(ctx context.Context, groupID uint64, hosts int) error {
	for {
		changed := p.env.Cluster.nextLayout()
		if g := p.env.Cluster.groupLayout(groupID); g != nil && g.Assured(p.env.Cluster.table()) >= hosts {
			return nil
		}
		p.env.Planner.planSoon()
		p.env.Coordinator.poke()
		select {
		case <-changed:
		case <-p.env.Stopper.done():
			return bourse.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Rebalance sets the usual number of replicas, and thereby makes the cluster a placed one.
func (p *placing) Rebalance(ctx context.Context, replicas int) error {
	if !validReplicas(replicas) {
		return engine.Invalid("replicas", "%d is not 1, 3 or 5", replicas)
	}
	for {
		err := p.env.Coordinator.resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) { return table.WithReplicas(replicas) })
		if !errors.Is(err, membership.ErrChanging) {
			return err
		}
		if why := p.env.Stopper.pauseFor(ctx, p.env.Timing.RTT); why != nil {
			return fmt.Errorf("%w; try again when that is complete: %w", err, why)
		}
	}
}

// PauseMoves pauses or resumes the moves of replicas.
func (p *placing) PauseMoves(ctx context.Context, paused bool) error {
	if _, err := p.env.Tables.currentTable(ctx); errors.Is(err, errNoBroker) {
		return bourse.ErrClosed
	} else if err != nil {
		return err
	}
	if !p.env.Cluster.placed() {
		return engine.Invalid("paused", "cannot be set, since every member stores every queue and no replica moves; see Broker.Rebalance")
	}
	for !proposeLayout(ctx, p.env.Groups, layout.Change{Paused: &paused}) {
		if err := p.env.Stopper.pauseFor(ctx, p.env.Timing.RTT); err != nil {
			return fmt.Errorf("%w: %w: %w", bourse.ErrNoQuorum, bourse.ErrUnknownOutcome, err)
		}
	}
	return nil
}
