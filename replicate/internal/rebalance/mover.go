package rebalance

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// mover carries out the moves of one group while this node leads it, since only a replica can change the members of a group.
type mover struct {
	env *ReconcilerEnv
	log *group.Log

	doneAt    atomic.Pointer[versions] // the last versions at which no step was left
	maxCommit atomic.Uint64            // the highest commit index that HideOwnRemoval lets through; 0 means no limit
	limited   atomic.Uint64            // the replica to which maxCommit applies, since the log may get another one later

	// guarded by the lock of group.Log.TryLockReplica
	yields  int       // attempts to transfer the leadership so far
	yieldAt time.Time // the earliest time for the next attempt
}

// versions identifies a state of a group's layout and of the member table.
type versions struct{ group, table uint64 }

// hasSteps reports whether this node leads the group, and has not yet found that the group's members match the current layout.
func (m *mover) hasSteps(g *layout.Group) bool {
	at := m.doneAt.Load()
	leader, _ := m.log.LedBy()
	return leader == m.env.NodeID && (at == nil || *at != versions{g.Version, m.env.Cluster.Table().Version})
}

// takeStep takes the steps of a move that are possible now. If a step has to wait, it sleeps briefly before it returns.
func (m *mover) takeStep(ctx context.Context, g *layout.Group) {
	// A reservation that was committed before the move must count, and the node may not have taken that table over yet.
	table := m.env.Tables.Applied()
	try, cancel := context.WithTimeout(ctx, 2*m.env.Timing.Request())
	defer cancel()
	defer context.AfterFunc(m.log.TermContext(), cancel)() // a request that went to an earlier leader is never answered
	mayStop := func(node uint64) bool { return table.HoldsStop(node) || table.ShutdownOf(node) == membership.Stopped }
	staysUp := func(node uint64) bool { return m.env.Cluster.MayBeUp(node) && !mayStop(node) }
	for more := true; more; {
		actual, err := m.env.Host.NodeHost().SyncGetShardMembership(try, m.log.ID())
		if err != nil {
			break
		}
		members := membership.Group{Voters: actual.Nodes, Spares: actual.NonVotings, Removed: actual.Removed}
		switch step, outcome := g.Step(members, table, staysUp); {
		case outcome != layout.Open:
			ended := g.Ended(outcome == layout.Complete, time.Now().UnixMilli())
			if proposeLayout(ctx, m.env.Groups, layout.Change{Groups: []layout.Group{ended}}) {
				return
			}
			more = false
		case step.Action == membership.None:
			more = false
			if g.Move == nil && m.env.Steps.ForgetStreams(try, table, m.log.ID()) == nil {
				m.yields = 0
				m.doneAt.Store(&versions{g.Version, table.Version})
				return
			}
		case step.Action == membership.Promote && mayStop(step.Node): // the planner is about to cancel the move
			more = false
		case step.Action == membership.Remove && step.Node == m.env.NodeID:
			m.yield(g.Occupied())
			more = false
		case step.Action == membership.Promote && g.Move.From.Node == m.env.NodeID && m.yield(g.Slots):
			// A leader that is to be removed hands over before the promotion, if it can. The group then has an even number of voters for
			// only two commits.
			more = false
		default:
			if hook := m.env.Moving; hook != nil {
				hook(step)
			}
			more = m.env.Steps.Take(try, m.log.ID(), step, actual.ConfigChangeID) == nil
		}
	}
	select {
	case <-time.After(2 * m.env.Timing.RTT):
	case <-m.log.Done():
	case <-ctx.Done():
	}
}

// yield transfers the leadership to another of the voters, because removing a leader would cost an election. It tries the last voter first.
// It returns false if no other voter is up and keeps running.
func (m *mover) yield(voters []layout.Slot) bool {
	now, table := time.Now(), m.env.Cluster.Table()
	others := slices.DeleteFunc(slices.Clone(voters), func(s layout.Slot) bool {
		return s.Node == m.env.NodeID || !m.env.Cluster.MayBeUp(s.Node) || table.ShutdownOf(s.Node) != membership.NoShutdown
	})
	if slices.ContainsFunc(others, m.hasLease) { // a leader without one would commit nothing
		others = slices.DeleteFunc(others, func(s layout.Slot) bool { return !m.hasLease(s) })
	}
	if now.Before(m.yieldAt) || len(others) == 0 {
		return len(others) > 0
	}
	to := others[len(others)-1-m.yields/2%len(others)].Node
	m.yields++
	if m.yields%2 == 1 {
		m.log.YieldTo(to)
	} else {
		// Every second attempt asks Dragonboat directly, in case the group cannot commit the notes of a handover. A failed attempt is
		// repeated.
		_ = m.log.TransferTo(to)
	}
	m.yieldAt = now.Add(m.env.Timing.Transfer())
	return true
}

// hasLease reports whether the node of a slot says that it has a lease.
func (m *mover) hasLease(s layout.Slot) bool {
	h := m.env.Peers.View(s.Node).AcceptedHello()
	return h != nil && h.Leased
}

// HideOwnRemoval lowers the commit index in incoming messages, so that this node's replica does not apply its own removal from a group of
// two. If the other replica crashed before it had stored that commit, it would need this replica's vote. So this replica runs until the
// layout says that the move is complete. members.Departure.HideCommits does the same for a member that leaves.
func (r *Reconciler) HideOwnRemoval(all []pb.Message) []pb.Message {
	current := r.env.Cluster.Layout()
	for i := range all {
		m := &all[i]
		if current == nil || m.Type != pb.Replicate && m.Type != pb.Heartbeat {
			continue
		}
		g := current.Group(m.ShardID)
		if g == nil || g.Move == nil || g.Move.From.Node != r.env.NodeID || len(g.Occupied()) != 2 {
			continue
		}
		l := r.env.Groups.Hosted(m.ShardID)
		if l == nil {
			continue
		}
		r.moverOf(l).hideRemoval(m)
	}
	return all
}

// hideRemoval keeps the commit index of a message below the entry that removes its receiver, once such an entry has arrived.
func (m *mover) hideRemoval(message *pb.Message) {
	for _, e := range message.Entries {
		var change pb.ConfigChange
		changes := e.Type == pb.ConfigChangeEntry && change.Unmarshal(e.Cmd) == nil
		if changes && change.Type == pb.RemoveNode && change.ReplicaID == message.To {
			m.maxCommit.Store(e.Index - 1)
			m.limited.Store(message.To)
		} else if e.Index == m.maxCommit.Load()+1 { // another leader has overwritten the removal
			m.maxCommit.Store(0)
		}
	}
	if maxCommit := m.maxCommit.Load(); maxCommit != 0 && m.limited.Load() == message.To {
		message.Commit = min(message.Commit, maxCommit)
	}
}
