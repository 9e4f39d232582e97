package members

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// Remove starts to remove a member, as replicate.Node.Remove describes.
func (c *Coordinator) Remove(ctx context.Context, node uint64) error {
	err := c.Resize(ctx, node, func(table *membership.Table) (*membership.Table, error) {
		if _, gone := table.Former(node); gone {
			return table, nil
		}
		if err := c.checkEnoughStay(table, node); err != nil {
			return nil, err
		}
		return table.Remove(node, c.Statuses())
	})
	switch {
	case errors.Is(err, membership.ErrUnsafe):
		return fmt.Errorf("%w: %w", bourse.ErrUnsafeChange, err)
	case errors.Is(err, membership.ErrUnknown):
		return fmt.Errorf("%w: the cluster has no member %d", bourse.ErrNotFound, node)
	}
	return err
}

// SetVoters sets how many members vote, as replicate.Node.SetVoters describes.
func (c *Coordinator) SetVoters(ctx context.Context, voters int) error {
	if voters < 1 || voters > membership.MaxVoters || voters%2 == 0 {
		return engine.Invalid("voters", "%d is not 1, 3, 5 or 7; an even number tolerates no more failures than the one below", voters)
	}
	return c.Resize(ctx, 0, func(table *membership.Table) (*membership.Table, error) { return table.WithVoters(voters), nil })
}

// Resize commits a change of the table that an operator has asked for. If the cluster is moving from fixed members to Config.Join, Resize
// first commits the first table. removes is the member that the change removes, or 0: the first table does not wait for that member if it
// is down.
func (c *Coordinator) Resize(ctx context.Context, removes uint64, change func(*membership.Table) (*membership.Table, error)) error {
	const move = "the members of this cluster are fixed. Restart every node with Config.Join and Config.Expect instead of Members"
	if !c.env.Joins {
		return engine.Invalid("Config.Members", move)
	}
	for c.env.Cluster.Seeker() != nil || !c.env.Groups.IsShared() {
		select {
		case <-time.After(c.env.Timing.RTT):
		case <-c.env.Stopper.Done():
			return bourse.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: %s", bourse.ErrNoQuorum, ctx.Err(), c.env.Health.Report().NotReady)
		}
	}
	var fixed []uint64
	_, err := c.env.Tables.Change(ctx, func(table *membership.Table) (first *membership.Table, _ error) {
		if table != nil {
			return table, nil
		}
		first, fixed = c.firstTable(c.Statuses(), removes)
		if first == nil {
			return nil, engine.Invalid("Config.Members", "%s; not done or not running: nodes %s", move, c.env.Cluster.Names().List(fixed))
		}
		return first, nil
	})
	if err == nil {
		_, err = c.env.Tables.Change(ctx, change)
	}
	if errors.Is(err, ErrNoBroker) {
		return bourse.ErrClosed
	}
	return err
}

// mostReplicas returns the highest Queue.Replicas of all queues.
func (c *Coordinator) mostReplicas() (most int) {
	for _, need := range c.env.Groups.Needs() {
		most = max(most, need.Replicas)
	}
	return most
}

// checkEnoughStay refuses to remove a node if a queue would have fewer replicas than it asks for.
func (c *Coordinator) checkEnoughStay(table *membership.Table, leaves uint64) error {
	staying, asked := 0, c.mostReplicas()
	for _, m := range table.Members {
		if m.Node != leaves && !m.Leaving && (table.Replicas != 0 || m.Role != membership.Removing) {
			staying++
		}
	}
	if _, member := table.Member(leaves); !member || staying >= asked {
		return nil
	}
	return fmt.Errorf("%w: without node %s only %d nodes would be left, and a queue asks for %d replicas. Add a node first, or lower "+
		"Queue.Replicas of %s", bourse.ErrUnsafeChange, c.env.Cluster.Name(leaves), staying, asked,
		logapi.ListQueues(c.queues().QueuesAbove(staying)))
}
