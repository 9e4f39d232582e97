package replicate

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// # Changing the members
//
// The leader of the metadata group brings every Raft group in line with the table, and then commits the table's next version. It keeps no
// state of its own, so a new leader just goes on. Two nodes that both believe to lead do no harm: the table changes by compare-and-swap,
// and so does the membership of a group.

// changes is the state of watchMembers.
type changes struct {
	wake     chan struct{}                     // fixed; capacity 1
	progress atomic.Pointer[map[uint64]string] // see progressReport.Changes; never modified

	// Tests set these before the start.
	patience  membership.Patience
	promoting func(node uint64)       // is called just before a replica is promoted
	proposing func(*membership.Table) // and before a table is proposed

	mu    sync.Mutex           // guards since; leaf
	since map[uint64]time.Time // when each member that does not answer was first seen so

	settled  map[uint64]uint64 // owned by watchMembers: by group, the version of the table that it is in line with
	planning planning          // likewise
}

// changesAtOnce limits the groups that are changed at the same time.
const changesAtOnce = 16

func (c *changes) prepare(cfg Config) {
	c.wake = make(chan struct{}, 1)
	c.since = map[uint64]time.Time{}
	c.patience = membership.Patience{Absent: max(cfg.ReplaceAfter, 0), Brief: 20 * cfg.election()}
}

// watchMembers follows the table until Close: it changes the Raft groups if this node leads, and drains this node when its turn has come.
func (n *Node) watchMembers() {
	if !n.cfg.joins() {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.spreading.Go(func() { <-n.stop; cancel() })    // Close waits for it
	n.spreading.Go(func() { n.watchJoin(ctx) })      // likewise
	n.spreading.Go(func() { n.checkAdvertise(ctx) }) // likewise
	n.spreading.Go(func() { n.watchSeats(ctx) })     // likewise
	t, c := n.transport, &n.changes
	for ctx.Err() == nil {
		changed, pause := t.peers.changed(), n.cfg.election()
		first := n.logOf(1)
		if first != nil {
			t.adopt(first.replica.table.Load())
		}
		seen := n.sight()
		n.followOwnFate()
		if first == nil || !n.shared.Load() || n.Leader(1) != n.cfg.NodeID || n.leaving.Load() {
			c.settled = nil
			c.planning = planning{}
			c.progress.Store(nil)
		} else if n.reconcile(ctx, seen) {
			changed = nil
			pause = n.cfg.RTT
		}
		select {
		case <-changed:
		case <-c.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// sight returns the status of all members.
func (n *Node) sight() membership.Sight {
	now, seen, c := time.Now(), membership.Sight{}, &n.changes
	all := n.census(now)
	defer n.countHolds(seen)
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := all.voters() >= all.majority()
	if !counts { // after an outage the slowest machine gets the full time to come back
		clear(c.since)
	}
	for _, m := range all.members {
		s := membership.Status{
			Up: m.votes, CaughtUp: m.State == engine.MemberUp, Drained: m.drained, Address: m.announced, Expect: m.expect, Zone: m.Zone,
		}
		// Something else that answers at its address is no sign of life.
		if m.State != engine.MemberDown && m.State != engine.MemberRefused {
			delete(c.since, m.Node)
		} else if since, down := c.since[m.Node]; down {
			s.DownFor = now.Sub(since)
		} else if counts {
			c.since[m.Node] = now
		}
		seen[m.Node] = s
	}
	maps.DeleteFunc(c.since, func(node uint64, _ time.Time) bool { _, member := seen[node]; return !member })
	return seen
}

// reconcile does one round of the leader's work, and reports whether more is to be done.
func (n *Node) reconcile(ctx context.Context, seen membership.Sight) (busy bool) {
	table, first := n.transport.table(), n.logOf(1)
	if table == nil {
		table, _ = n.firstTable(seen, 0)
		if table != nil {
			n.proposeTable(ctx, table)
		}
		return table != nil
	}
	if first == nil {
		return false
	}
	if applied := first.replica.table.Load(); table.Version > 1 && (applied == nil || applied.Version < table.Version) {
		return true // it would not know all groups that exist under this table
	}
	groups := []uint64{}
	if table.Replicas != 0 {
		n.plan(ctx, table, seen)
	} else if c, ok := first.replica.machine.(engine.Catalogue); ok {
		groups = c.Shards()
	}
	left := n.alignGroups(ctx, table, groups, seen, true)
	// A member stays in the metadata group until it has left all others, since that group tells it which they are.
	for node := range n.alignGroups(ctx, table, []uint64{1}, seen, !slices.ContainsFunc(table.Members, func(m membership.Member) bool {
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
		busy = busy || unsettled[m.Node] && !m.Paused && (seen[m.Node].Up || m.Role == membership.Removing)
	}
	n.changes.progress.Store(&progress)
	if next := table.Next(n.sight(), unsettled, n.changes.patience); next != table {
		n.proposeTable(ctx, next)
		return true
	}
	return busy
}

// firstTable returns the table for a cluster that began with fixed members, once all of them except one have Config.Join. Otherwise it
// returns the members that are in the way.
func (n *Node) firstTable(seen membership.Sight, except uint64) (_ *membership.Table, fixed []uint64) {
	addresses := map[uint64]string{}
	for _, node := range slices.Sorted(maps.Keys(n.members())) {
		addresses[node] = n.members()[node]
		if seen[node].Up && seen[node].Expect != 0 {
			addresses[node] = seen[node].Address
		} else if node != except || seen[node].Up {
			fixed = append(fixed, node)
		}
	}
	record, _ := n.transport.standing()
	if fixed != nil || record.Cluster == 0 || !n.shared.Load() {
		return nil, fixed
	}
	return membership.First(record.Cluster, n.libraryAddresses(), addresses, n.cfg.Expect), nil
}

// alignGroups takes the possible steps in some groups. It returns for each member in how many of them something is left to do.
func (n *Node) alignGroups(
	ctx context.Context, table *membership.Table, groups []uint64, seen membership.Sight, removes bool,
) map[uint64]int {
	c, left := &n.changes, map[uint64]int{}
	if c.settled == nil {
		c.settled = map[uint64]uint64{}
	}
	groups = slices.DeleteFunc(slices.Clone(groups), func(shard uint64) bool { return c.settled[shard] == table.Version })
	for some := range slices.Chunk(groups, changesAtOnce) {
		unsettled := make([][]uint64, len(some))
		var steps sync.WaitGroup
		for i, shard := range some {
			steps.Go(func() { unsettled[i] = n.align(ctx, table, shard, seen, removes) })
		}
		steps.Wait()
		for i, shard := range some {
			if len(unsettled[i]) == 0 {
				c.settled[shard] = table.Version
			}
			for _, node := range slices.Compact(slices.Sorted(slices.Values(unsettled[i]))) {
				left[node]++
			}
		}
	}
	return left
}

// align takes steps in one group until none is possible, and returns the members for which something is left to do.
func (n *Node) align(ctx context.Context, table *membership.Table, shard uint64, seen membership.Sight, removes bool) []uint64 {
	ctx, cancel := context.WithTimeout(ctx, n.timeout())
	defer cancel()
	if l := n.logOf(shard); l != nil { // a request that went to an earlier leader is never answered
		l.mu.Lock()
		reign := l.reign.current()
		l.mu.Unlock()
		defer context.AfterFunc(reign, cancel)()
	}
	for {
		actual, err := n.host.SyncGetShardMembership(ctx, shard)
		if err != nil {
			return slices.Collect(maps.Keys(seen))
		}
		step, unsettled := table.Step(membership.Group{Voters: actual.Nodes, Spares: actual.NonVotings, Removed: actual.Removed}, seen)
		if step.Action == membership.None {
			return append(unsettled, n.forgetStreams(ctx, table, shard)...)
		}
		if step.Action == membership.Remove && !removes || n.take(ctx, shard, step, actual.ConfigChangeID) != nil {
			return unsettled
		}
	}
}

// take makes one change in a group, unless its membership has changed since.
func (n *Node) take(ctx context.Context, shard uint64, step membership.Step, since uint64) error {
	switch step.Action {
	case membership.Add:
		return n.host.SyncRequestAddNonVoting(ctx, shard, step.Replica, step.Name, since)
	case membership.Promote:
		r, err := n.transport.call(ctx, n.transport.addressOf(step.Node), call{CatchUp: shard})
		if err != nil || r.Node != step.Node {
			return cmp.Or(err, fmt.Errorf("another node has the address of node %d", step.Node))
		}
		if hook := n.changes.promoting; hook != nil {
			hook(step.Node)
		}
		return n.host.SyncRequestAddReplica(ctx, shard, step.Replica, step.Name, since)
	case membership.Remove:
		if n.Leader(shard) == step.Node { // its removal would leave the group without a leader until an election
			return fmt.Errorf("node %d still leads", step.Node)
		}
	case membership.None, membership.Drop:
	}
	return n.host.SyncRequestDeleteReplica(ctx, shard, step.Replica, since)
}

// forgetStreams frees the places that former members have among the streams of a group. It returns those that still have one.
func (n *Node) forgetStreams(ctx context.Context, table *membership.Table, shard uint64) (left []uint64) {
	l := n.logOf(shard)
	if l == nil {
		return nil
	}
	l.replica.run.Lock()
	all := l.replica.position.streams
	l.replica.run.Unlock()
	for _, s := range all {
		_, gone := table.Former(s.node)
		if gone && !n.proposeOnce(ctx, shard, binary.LittleEndian.AppendUint64(bareBatch(batchForgets), s.node)) {
			left = append(left, s.node)
		}
	}
	return left
}

// changeText is engine.MemberStats.Change for a member whose replicas are as they should be in so many groups of all.
func changeText(table *membership.Table, m membership.Member, seen membership.Sight, done, all int) string {
	groups := fmt.Sprintf("%d of %d Raft groups done", done, all)
	switch s := seen[m.Node]; {
	case m.Role == membership.Promoting:
		return "being promoted: " + groups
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
