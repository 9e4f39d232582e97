package disruption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// call is the field of the errors that say that this cluster cannot reserve anything.
const call = "Broker.ReserveStop"

// errUndecided means that an attempt has failed for a passing reason, such as an election.
var errUndecided = errors.New("the voters have not answered yet")

// Reserve does what direct.ClusterNode describes.
func (g *Guard) Reserve(ctx context.Context, opts engine.StopOptions) (engine.StopReservation, error) {
	if !g.env.Joins {
		return engine.StopReservation{}, engine.Invalid(call, "needs Config.Join; with fixed members, wait for the probe safe-to-stop "+
			"and stop one node at a time")
	}
	giveUp := time.Now().Add(g.env.Timing.Leaderless()) // with NoWait, a passing failure is still worth another attempt
	for last := errUndecided; ; {
		reservation, err := g.attempt(ctx, opts.For)
		undecided := errors.Is(err, errUndecided)
		if !undecided && !errors.Is(err, engine.ErrNotSafeToStop) {
			return reservation, err
		}
		if !undecided {
			last = err
		} else if !errors.Is(last, engine.ErrNotSafeToStop) {
			last = fmt.Errorf("%w: %w", engine.ErrNotSafeToStop, err)
		}
		if opts.NoWait && (!undecided || time.Now().After(giveUp)) {
			return reservation, last
		}
		if why := g.env.Stopper.SleepContext(ctx, 2*g.env.Timing.RTT); ctx.Err() != nil {
			return reservation, fmt.Errorf("%w: %w", last, ctx.Err())
		} else if why != nil {
			return reservation, why
		}
	}
}

// attempt gets the reservation if that is possible now, and otherwise makes sure that the node has its place among those that wait.
func (g *Guard) attempt(ctx context.Context, d time.Duration) (none engine.StopReservation, _ error) {
	hung := engine.StopReservation{
		Needless: fmt.Sprintf("the disk of node %s hangs, so the others count it as down already", g.env.Cluster.Name(g.env.NodeID)),
	}
	if g.env.Disk.Status().State == diskhealth.Hung { // whoever has the turn may be waiting for that disk
		return hung, nil
	}
	select {
	case <-g.env.Disk.Hangs():
		return hung, nil
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-ctx.Done():
		return none, errUndecided
	}
	defer func() { g.askedAt = time.Now() }()
	table := g.env.Cluster.Table()
	if why := g.whyNeedless(table); why != "" {
		return engine.StopReservation{Needless: why}, nil
	}
	if err := g.checkPossible(table); err != nil {
		return none, err
	}
	why := g.whyNotGrant(table)
	if self, _ := table.Member(g.env.NodeID); why != "" && self.Stop.Asked != 0 {
		return none, fmt.Errorf("%w: %s", engine.ErrNotSafeToStop, why)
	}
	until := time.Now().Add(max(d, time.Until(g.heldUntil))) // an earlier caller relies on its own time
	_, err := g.commit(ctx, func(table *membership.Table) *membership.Table {
		why = g.whyNotGrant(table)
		if why != "" {
			return table.AskStop(g.env.NodeID)
		}
		return table.GrantStop(g.env.NodeID, max(d, time.Until(until)))
	})
	if err == nil && why == "" {
		why = g.confirm(ctx)
	}
	if why != "" {
		return none, fmt.Errorf("%w: %s", engine.ErrNotSafeToStop, why)
	}
	if err != nil || !time.Now().Before(until) {
		return none, errUndecided
	}
	g.heldUntil = until
	return engine.StopReservation{For: time.Until(until)}, nil
}

// whyNeedless returns why no majority depends on this node, or "". table may be nil.
func (g *Guard) whyNeedless(table *membership.Table) string {
	name := g.env.Cluster.Name(g.env.NodeID)
	switch {
	case g.env.Cluster.Seeker() != nil, g.env.Cluster.Removed():
		return fmt.Sprintf("node %s is in no cluster", name)
	case g.env.Cluster.Held() != "":
		return fmt.Sprintf("node %s does not serve", name)
	case len(g.env.Cluster.Members()) == 1:
		return fmt.Sprintf("node %s is the only one, so no wait would keep the queues available", name)
	case table == nil:
		return ""
	}
	switch state := g.safety(table).Nodes[g.env.NodeID].State; {
	case state == engine.MemberJoining:
		return fmt.Sprintf("node %s does not vote, so the others count it as down already", name)
	case state == engine.MemberDegraded:
		return fmt.Sprintf("the disk of node %s is full, so the others count it as down already", name)
	}
	return ""
}

// checkPossible returns an error if waiting would not lead to a reservation.
func (g *Guard) checkPossible(table *membership.Table) error {
	if table == nil {
		return engine.Invalid(call, "needs all members to run with Config.Join; until then, wait for the probe safe-to-stop")
	}
	s := g.safety(table)
	if why := s.WhyNoMajority(); why != "" {
		return fmt.Errorf("%w: %s", engine.ErrNoQuorum, why)
	}
	if why := s.WhyNeverStop(g.env.NodeID, g.env.Timing.Lease()); why != "" {
		return fmt.Errorf("%w: %s", engine.ErrUnsafeChange, why)
	}
	return nil
}

// whyNotGrant also asks the probe, which knows whether the other members reach each other.
func (g *Guard) whyNotGrant(table *membership.Table) string {
	return cmp.Or(g.safety(table).WhyNotGrant(g.env.NodeID), g.env.Health.Report().NotSafeToStop)
}

// confirm waits until enough members have announced the reservation that was just committed. Otherwise it returns why they have not, and
// gives the reservation back unless an earlier caller relies on it.
func (g *Guard) confirm(ctx context.Context) (why string) {
	for limit := time.Now().Add(g.env.Timing.Request()); ; {
		why = g.safety(g.env.Cluster.Table()).WhyNotConfirm(g.env.NodeID)
		if why == "" {
			return ""
		}
		if time.Now().After(limit) || g.env.Stopper.SleepContext(ctx, g.env.Timing.RTT/5) != nil {
			break
		}
	}
	if !time.Now().Before(g.heldUntil) {
		g.change(ctx, func(table *membership.Table) *membership.Table { return table.RevokeStop(g.env.NodeID) })
	}
	return why
}
