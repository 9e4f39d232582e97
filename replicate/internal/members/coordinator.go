package members

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Coordinator carries out changes of the membership. While its node leads the metadata group, it brings every Raft group in line with the
// member table, and then commits the table's next version. It keeps no state that a successor would need, so a new leader simply continues.
// Two nodes that both believe that they lead do no harm: the table changes by compare-and-swap, and so does the membership of a group.
//
// Its methods may be called concurrently.
type Coordinator struct {
	env      CoordinatorEnv
	timeouts membership.Timeouts
	wake     chan struct{}                     // capacity 1
	progress atomic.Pointer[map[uint64]string] // see peers.ProgressReport.Changes; never modified

	mu        sync.Mutex           // guards downSince and upSince; leaf
	downSince map[uint64]time.Time // when each unresponsive member was first seen to be down
	upSince   map[uint64]time.Time // since when each member is up and has caught up

	// settled has, for each group, the version of the table that the group is known to match. Only Run uses it.
	settled map[uint64]uint64
	names   nameWatch // only Run uses it
}

// CoordinatorEnv is what a coordinator needs from its node.
type CoordinatorEnv struct {
	// These are from the node's Config.
	NodeID       uint64
	Joins        bool
	Expect       int
	ReplaceAfter time.Duration
	Timing       timing.Timeouts

	Cluster  *clustermap.Map
	Peers    *peers.Table
	Stopper  *stopper.Stopper
	Identity *fencing.Tracker
	Host     *rafthost.Host
	Groups   *group.Registry
	Health   *health.Monitor
	Tables   *Tables
	Steps    *Stepper
	Planner  Planner

	// EachRound is called at the start of each round, whether the node leads or not.
	EachRound func()

	// Restoration returns what the first table of a filled directory records. It may be nil.
	Restoration func() membership.Restoration
}

// Planner decides where the replicas of a placed cluster are. The coordinator calls it on its own goroutine.
type Planner interface {
	// Plan changes the layout if that is due.
	Plan(ctx context.Context, table *membership.Table, seen membership.Statuses, timeouts membership.Timeouts)

	// Reset is called while the node does not lead the metadata group.
	Reset()
}

// NewCoordinator returns the coordinator of a node.
func NewCoordinator(env CoordinatorEnv) *Coordinator {
	timeouts := membership.Timeouts{Absent: max(env.ReplaceAfter, 0), Brief: 20 * env.Timing.Election(), Return: env.Timing.Return()}
	timeouts.Steady = 3 * timeouts.Brief
	if timeouts.Absent > 0 {
		timeouts.Steady = min(timeouts.Steady, timeouts.Absent)
	}
	return &Coordinator{
		env:       env,
		timeouts:  timeouts,
		wake:      make(chan struct{}, 1),
		downSince: map[uint64]time.Time{},
		upSince:   map[uint64]time.Time{},
	}
}

// Poke makes the coordinator begin a round now.
func (c *Coordinator) Poke() { chans.Notify(c.wake) }

// InProgress describes the changes that are under way, by member. It is nil unless this node is the coordinator.
func (c *Coordinator) InProgress() map[uint64]string {
	if texts := c.progress.Load(); texts != nil {
		return *texts
	}
	return nil
}

// changesAtOnce is the maximum number of groups that are changed in parallel.
const changesAtOnce = 16

// Run follows the table until ctx ends, and changes the Raft groups while this node leads the metadata group.
func (c *Coordinator) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed, pause := c.env.Peers.Changed(), c.env.Timing.Election()
		first := c.env.Groups.Hosted(1)
		if first != nil {
			c.env.Tables.Adopt(first.Replica().MemberTable())
		}
		seen := c.Statuses()
		c.env.EachRound()
		c.names.follow(&c.env.Tables.env)
		if first == nil || !c.coordinates() {
			c.settled = nil
			c.env.Planner.Reset()
			c.progress.Store(nil)
		} else if c.reconcile(ctx, seen) {
			changed = nil
			pause = c.env.Timing.RTT
		}
		select {
		case <-changed:
		case <-c.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// coordinates reports whether this node is the coordinator. A node that is being demoted is not: it would not see its own replicas removed.
// One that is giving up its leaderships is only during Broker.Shutdown, since all voters may be waiting to hand over.
func (c *Coordinator) coordinates() bool {
	closing := c.env.Groups.IsLeaving() && c.env.Cluster.OwnShutdown() == membership.NoShutdown
	if !c.env.Groups.IsShared() || c.env.Groups.Leader(1) != c.env.NodeID || closing {
		return false
	}
	_, demoting := c.env.Cluster.DemotedReplicaID()
	return !demoting
}

// reconcile does one round of the leader's work, and reports whether more is to be done.
func (c *Coordinator) reconcile(ctx context.Context, seen membership.Statuses) (busy bool) {
	table, first := c.env.Cluster.Table(), c.env.Groups.Hosted(1)
	if table == nil {
		table, _ = c.firstTable(seen, 0)
		if table != nil {
			c.env.Tables.propose(ctx, table)
		}
		return table != nil
	}
	if first == nil {
		return false
	}
	if applied := first.Replica().MemberTable(); table.Version > 1 && (applied == nil || applied.Version < table.Version) {
		return true // until the replica has applied this table, it may not know all groups
	}
	if next := table.NextByShutdown(seen); next != table {
		c.env.Tables.propose(ctx, next)
		return true
	}
	if next := table.NextByName(seen, c.env.Timing.Lease()); next != table {
		c.env.Tables.propose(ctx, next)
		return true
	}
	groups := []uint64{}
	if table.Replicas != 0 {
		c.env.Planner.Plan(ctx, table, seen, c.timeouts)
	} else {
		groups = first.Machine().Shards()
	}
	left := c.alignGroups(ctx, table, groups, seen, true)
	// A member stays in the metadata group until it has left all other groups, because only the metadata group tells it which groups exist.
	for node := range c.alignGroups(ctx, table, []uint64{1}, seen, !slices.ContainsFunc(table.Members, func(m membership.Member) bool {
		return m.Role == membership.Removing && !m.Paused && left[m.Node] > 0
	})) {
		left[node]++
	}
	unsettled, progress := map[uint64]bool{}, map[uint64]string{}
	for _, m := range table.Members {
		unsettled[m.Node] = left[m.Node] > 0
		if text := changeText(table, m, seen, len(groups)+1-left[m.Node], len(groups)+1); text != "" {
			progress[m.Node] = text
		}
		busy = busy || unsettled[m.Node] && !m.Paused && (seen[m.Node].Up || m.Role == membership.Removing || m.Demoting)
	}
	c.progress.Store(&progress)
	if next := table.Next(c.Statuses(), unsettled, c.timeouts); next != table {
		c.env.Tables.propose(ctx, next)
		return true
	}
	return busy
}

// firstTable returns the first table of a cluster that began with fixed members, once all members run with Config.Join. The member except
// need not, as long as it is down. Until then the table is nil, and fixed lists the members that are still missing.
func (c *Coordinator) firstTable(seen membership.Statuses, except uint64) (_ *membership.Table, fixed []uint64) {
	addresses := map[uint64]string{}
	for _, node := range slices.Sorted(maps.Keys(c.env.Cluster.Members())) {
		addresses[node] = c.env.Cluster.Members()[node]
		if seen[node].Up && seen[node].Expect != 0 {
			addresses[node] = seen[node].Address
		} else if node != except || seen[node].Up {
			fixed = append(fixed, node)
		}
	}
	record, _ := c.env.Identity.State()
	if fixed != nil || record.Cluster == 0 || !c.env.Groups.IsShared() {
		return nil, fixed
	}
	first := membership.First(record.Cluster, c.env.Cluster.RaftAddresses(), addresses, c.env.Expect)
	if c.env.Restoration != nil {
		first.Restored = c.env.Restoration()
	}
	return first, nil
}

// alignGroups takes all steps that are possible now in the given groups. It returns, for each member, the number of groups in which a step
// remains. If removes is false, it postpones the removal of members.
func (c *Coordinator) alignGroups(
	ctx context.Context, table *membership.Table, groups []uint64, seen membership.Statuses, removes bool,
) map[uint64]int {
	left := map[uint64]int{}
	if c.settled == nil {
		c.settled = map[uint64]uint64{}
	}
	groups = slices.DeleteFunc(slices.Clone(groups), func(groupID uint64) bool { return c.settled[groupID] == table.Version })
	for some := range slices.Chunk(groups, changesAtOnce) {
		unsettled := make([][]uint64, len(some))
		var steps sync.WaitGroup
		for i, groupID := range some {
			steps.Go(func() { unsettled[i] = c.align(ctx, table, groupID, seen, removes) })
		}
		steps.Wait()
		for i, groupID := range some {
			if len(unsettled[i]) == 0 {
				c.settled[groupID] = table.Version
			}
			for _, node := range slices.Compact(slices.Sorted(slices.Values(unsettled[i]))) {
				left[node]++
			}
		}
	}
	return left
}

// align takes steps in one group until none is possible, and returns the members for which a step remains.
func (c *Coordinator) align(ctx context.Context, table *membership.Table, groupID uint64, seen membership.Statuses, removes bool) []uint64 {
	ctx, cancel := context.WithTimeout(ctx, c.env.Timing.Request())
	defer cancel()
	// A request that was sent to an earlier leader is never answered, so give up when the term ends.
	if l := c.env.Groups.Hosted(groupID); l != nil {
		termCtx := l.TermContext()
		defer context.AfterFunc(termCtx, cancel)()
	}
	for {
		actual, err := c.env.Host.NodeHost().SyncGetShardMembership(ctx, groupID)
		if err != nil {
			return slices.Collect(maps.Keys(seen))
		}
		step, unsettled := table.Step(membership.Group{Voters: actual.Nodes, Spares: actual.NonVotings, Removed: actual.Removed}, seen)
		if step.Action == membership.None {
			return append(unsettled, c.env.Steps.ForgetStreams(ctx, table, groupID)...)
		}
		if step.Action == membership.Remove && !removes || c.env.Steps.Take(ctx, groupID, step, actual.ConfigChangeID) != nil {
			return unsettled
		}
	}
}

// changeText returns the engine.MemberStats.Change of a member. Its replicas match the table in done groups out of all.
func changeText(table *membership.Table, m membership.Member, seen membership.Statuses, done, all int) string {
	groups := fmt.Sprintf("%d of %d Raft groups done", done, all)
	switch s := seen[m.Node]; {
	case m.Role == membership.Promoting:
		return "being promoted: " + groups
	case m.Demoting && m.Paused:
		return "waiting to hand over its vote, until more voters are up"
	case m.Demoting:
		return "handing over its vote: " + groups
	case m.Role == membership.Removing && !m.Paused && s.Up && !s.Drained:
		return "being removed: its broker is shutting down"
	case m.Role == membership.Removing && !m.Paused:
		return "being removed: " + groups
	case m.Leaving && table.Obstacle(m, seen) != "":
		return "waiting to be removed: " + table.Obstacle(m, seen)
	case m.Leaving:
		return "waiting to be removed"
	case m.Role == membership.Spare && done < all:
		return "joining: " + groups
	case m.Role == membership.Spare && s.Up && len(table.Founders()) < table.Voters:
		return "catching up to become a voter"
	}
	return ""
}
