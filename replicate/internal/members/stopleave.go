package members

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// ErrStillMember is replicate.ErrStillMember.
var ErrStillMember = errors.New("the node remains a member")

// LeaveOnStop removes this node if the cluster can spare it, as replicate.Node.LeaveOnStop describes.
func (d *Departure) LeaveOnStop(ctx context.Context) error {
	defer d.beginLeave(ctx)()
	d.stopping.Add(1)
	err := d.removeIfSurplus(ctx)
	d.stopping.Add(-1)
	if err == nil || d.draining.Load() {
		return d.awaitLeft(ctx)
	}
	d.cancelTentative(ctx)
	if m, member := d.own(); !member || m.Role == membership.Removing { // a confirmation whose outcome was unknown has taken effect
		return d.awaitLeft(ctx)
	}
	return fmt.Errorf("replicate: node %s does not leave: %w: %w", d.env.Cluster.Name(d.env.NodeID), ErrStillMember, err)
}

// own returns what the table says about this node. member is true while the members are fixed.
func (d *Departure) own() (_ membership.Member, member bool) {
	if table := d.env.Cluster.Table(); table != nil {
		return table.Member(d.env.NodeID)
	}
	return membership.Member{}, true
}

// removeIfSurplus asks for a tentative removal, and confirms it when nothing is in its way. It returns nil once the removal no longer
// depends on this node.
func (d *Departure) removeIfSurplus(ctx context.Context) error {
	if m, member := d.own(); !member || m.Leaving && !m.Tentative {
		return nil
	}
	if d.env.Cluster.Table() == nil {
		return errors.New("its cluster has fixed members, or has not formed yet")
	}
	if err := d.changeOwn(ctx, (*membership.Table).RemoveTentatively); err != nil {
		return err
	}
	// If all nodes were told to stop, this wait lets the others do so before anything is final.
	confirmAt := time.Now().Add(2 * d.env.Timing.Election())
	for {
		m, member := d.own()
		switch {
		case member && !m.Leaving:
			return ErrCancelled
		case !m.Tentative:
			return nil
		}
		err := d.env.Cluster.Table().CheckSurplus(d.env.NodeID, d.env.Coordinator.Statuses(), d.env.Coordinator.mostReplicas())
		if err == nil && time.Now().After(confirmAt) {
			err = d.changeOwn(ctx, (*membership.Table).ConfirmRemoval)
		}
		if errors.Is(err, membership.ErrUnsafe) {
			return err
		}
		if err := d.env.Stopper.SleepContext(ctx, 2*d.env.Timing.RTT); err != nil {
			return fmt.Errorf("it was still %s: %w", d.ownChange(), err)
		}
	}
}

// ownRequest is a method of membership.Table by which a node that is being stopped changes its own removal.
type ownRequest func(_ *membership.Table, node uint64, _ membership.Statuses, replicas int) (*membership.Table, error)

// changeOwn commits a request. It tries the request on the known table first, so a refusal needs no majority. Raft may drop a request
// while the voters change, so it tries again for up to a lease, but only while this node reaches a majority.
func (d *Departure) changeOwn(ctx context.Context, request ownRequest) error {
	change := func(table *membership.Table) (*membership.Table, error) {
		return request(table, d.env.NodeID, d.env.Coordinator.Statuses(), d.env.Coordinator.mostReplicas())
	}
	known := d.env.Cluster.Table()
	if next, err := change(known); err != nil || next == known {
		return err
	}
	giveUp := time.Now().Add(d.env.Timing.Lease())
	for {
		attempt, cancel := context.WithTimeout(ctx, d.env.Timing.Request())
		_, err := d.env.Tables.Change(attempt, change)
		unanswered := err != nil && attempt.Err() != nil && ctx.Err() == nil
		cancel()
		if now := time.Now(); !unanswered || now.After(giveUp) || !d.env.Health.Census(now).HasMajority() {
			return err
		}
	}
}

// cancelTentative cancels a tentative removal of this node for which no call waits. A failure does no harm: the coordinator cancels the
// removal once the node is down, and FollowTable tries again while it runs.
func (d *Departure) cancelTentative(ctx context.Context) {
	abandoned := func(table *membership.Table) bool {
		m, _ := table.Member(d.env.NodeID)
		return m.Tentative && d.stopping.Load() == 0
	}
	if table := d.env.Cluster.Table(); table == nil || !abandoned(table) || !d.env.Health.Census(time.Now()).HasMajority() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, d.env.Timing.Election())
	defer cancel()
	_, _ = d.env.Tables.Change(ctx, func(table *membership.Table) (*membership.Table, error) {
		if !abandoned(table) {
			return table, nil
		}
		return table.CancelRemoval(d.env.NodeID)
	})
}
