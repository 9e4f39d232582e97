package disruption

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/safety"
)

// Shutdown is a node's part in Broker.Shutdown. It tells the others that the node ends in good order, and keeps the node running until no
// majority depends on it.
//
// Two nodes that stop at the same moment must not count on each other. So each decides only when the member table has its own shutdown,
// and thereby all earlier ones.
//
// Its methods may be called concurrently.
type Shutdown struct {
	guard *Guard
	begin func() time.Time // announces the shutdown once, and returns when that was
}

// NewShutdown returns the state of a node that is not shutting down.
func NewShutdown(guard *Guard) *Shutdown {
	s := &Shutdown{guard: guard}
	s.begin = sync.OnceValue(func() time.Time {
		s.announce(membership.Stopped)
		return time.Now()
	})
	return s
}

func (s *Shutdown) announce(state membership.Shutdown) (changed bool) {
	changed = s.guard.env.Cluster.SetOwnShutdown(state)
	if changed {
		s.guard.env.Announce()
	}
	return changed
}

var (
	errPaused  = errors.New("moves are paused")
	errNoMoves = errors.New("no other node takes over; check that one has caught up and has disk space")
)

// stallLeases is after how many leases without a move or another change a node gives up its handover.
const stallLeases = 3

// Await returns nil when the node may stop. Otherwise the error matches members.ErrStillMember.
func (s *Shutdown) Await(ctx context.Context) error {
	env := &s.guard.env
	if s.applied() == nil || !slices.Contains(env.Features(), engine.FeatureSafeDefaults) {
		return nil
	}
	// If all nodes were told to stop, this wait lets the others say so before any data moves.
	settledAt := s.begin().Add(2 * env.Timing.Election())
	var version uint64
	var changedAt time.Time
	for {
		applied := s.applied() // before the layout, which then has all moves that began before the shutdown was recorded
		if applied == nil {
			return nil
		}
		now, c := time.Now(), s.guard.safety(env.Cluster.Table())
		if c.Table.Version != version || slices.ContainsFunc(c.Layout.All(), func(g layout.Group) bool { return g.Move != nil }) {
			version = c.Table.Version
			changedAt = now
		}
		burden, settled := c.Burden(env.NodeID), now.After(settledAt)
		recorded := applied.ShutdownOf(env.NodeID) != membership.NoShutdown
		var why error
		switch {
		case burden == safety.Burden{}:
			if recorded || settled || ctx.Err() != nil || c.Remaining() == 0 || c.WhyNoMajority() != "" {
				return nil
			}
		case ctx.Err() != nil:
			why = ctx.Err()
		case !settled:
		case now.Sub(settledAt) < env.Timing.Lease() && env.Cluster.OwnShutdown() == membership.Stopped && s.othersMayStop():
		case burden.Groups > 0 && c.Layout.Paused:
			why = errPaused
		case now.Sub(changedAt) >= stallLeases*env.Timing.Lease():
			why = errNoMoves
		case s.announce(membership.HandingOver):
			env.Logger.Info("a majority depends on this node, so it hands over before it stops", "what", burden.String())
		}
		if why != nil {
			s.announce(membership.Stopped)
			return fmt.Errorf("node %s has not handed over %v (%w): %w with its data, and the cluster needs it back on the same "+
				"directory", c.Names.Of(env.NodeID), burden, why, members.ErrStillMember)
		}
		_ = env.Stopper.SleepContext(ctx, env.Timing.RTT/5) // the next round sees both causes
	}
}

// End is called when the broker has stopped. If the whole cluster is being stopped, nobody can record the last shutdowns. So the node
// notes which members have not crashed, and Guard.recordShutdowns makes up for it after the next start.
func (s *Shutdown) End() {
	env := &s.guard.env
	if env.Cluster.OwnShutdown() == membership.NoShutdown || env.Cluster.Removed() {
		return
	}
	stopped, running := slices.Clone(env.Tables.Stopped()), 0
	for _, m := range env.Health.Census(time.Now()).All() {
		if m.Votes && m.State != engine.MemberLeaving && env.Cluster.IsVoter(m.Node) {
			running++
		}
		if m.Node != env.NodeID && (m.Votes || m.Shutdown != membership.NoShutdown) && !slices.Contains(stopped, m.Node) {
			stopped = append(stopped, m.Node)
		}
	}
	if 2*running <= len(env.Cluster.Voters()) && len(stopped) > 0 {
		env.Tables.SetStopped(stopped)
	}
}

// recordShutdowns commits what Shutdown.End has noted in an earlier process, for the members that have not come back.
func (g *Guard) recordShutdowns(ctx context.Context) {
	stopped := g.env.Tables.Stopped()
	if stopped == nil || g.env.Cluster.OwnShutdown() != membership.NoShutdown || !g.env.Health.CaughtUp(time.Now()) {
		return
	}
	away := slices.DeleteFunc(slices.Clone(stopped), func(node uint64) bool { return !g.env.Peers.View(node).Heard.IsZero() })
	if _, err := g.commit(ctx, func(table *membership.Table) *membership.Table { return table.WithStopped(away) }); err == nil {
		g.env.Tables.SetStopped(nil)
	}
}

// othersMayStop reports whether a member that could take over seems about to stop too.
func (s *Shutdown) othersMayStop() bool {
	env := &s.guard.env
	return slices.ContainsFunc(env.Cluster.Others(), func(node uint64) bool { return mayStopNext(env.Peers.View(node)) })
}

// applied returns the member table as far as the metadata group is applied here. It is nil if the members are fixed, and if the node is
// closing, being removed, or unable to vote.
func (s *Shutdown) applied() *membership.Table {
	env := &s.guard.env
	table, first := env.Cluster.Table(), env.Groups.Hosted(1)
	if table == nil || first == nil || first.IsClosing() || env.Stopper.Stopped() || env.Disk.Failure() != nil ||
		env.Disk.Status().State.Unusable() {
		return nil
	}
	if m, member := table.Member(env.NodeID); !member || m.Role == membership.Removing {
		return nil
	}
	if logged := first.Replica().MemberTable(); logged != nil {
		return logged
	}
	return table // the first table of a new cluster is in no log
}
