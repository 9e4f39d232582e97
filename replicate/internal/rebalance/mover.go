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

	aligned atomic.Pointer[alignment] // at which nothing was left to do
	ceiling atomic.Uint64             // see HideOwnRemoval; 0: none

	// guarded by the lock of group.Log.TryLockReplica
	yields  int
	yieldAt time.Time // no further attempt to hand over before
}

// alignment names a state of the layout of a group and of the members.
type alignment struct{ group, table uint64 }

// hasSteps reports whether this node leads the group, and has not yet found it in line with the layout.
func (m *mover) hasSteps(g *layout.Group) bool {
	at := m.aligned.Load()
	leader, _ := m.log.LedBy()
	return leader == m.env.NodeID && (at == nil || *at != alignment{g.Version, m.env.Cluster.Table().Version})
}

// takeStep takes the steps that are possible now. It pauses if one has to wait.
func (m *mover) takeStep(ctx context.Context, g *layout.Group) {
	table := m.env.Cluster.Table()
	try, cancel := context.WithTimeout(ctx, 2*m.env.Timing.Request())
	defer cancel()
	defer context.AfterFunc(m.log.TermContext(), cancel)() // a request that went to an earlier leader is never answered
	for more := true; more; {
		actual, err := m.env.Host.NodeHost().SyncGetShardMembership(try, m.log.ID())
		if err != nil {
			break
		}
		members := membership.Group{Voters: actual.Nodes, Spares: actual.NonVotings, Removed: actual.Removed}
		switch step, outcome := g.Step(members, table, m.env.Cluster.MayBeUp); {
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
				m.aligned.Store(&alignment{g.Version, table.Version})
				return
			}
		case step.Action == membership.Remove && step.Node == m.env.NodeID:
			m.yield(g.Occupied())
			more = false
		case step.Action == membership.Promote && g.Move.From.Node == m.env.NodeID && m.yield(g.Slots):
			// A leader goes before the promotion if it can. The group then has an even number of voters for two commits only.
			more = false
		default:
			if hook := m.env.Moving; hook != nil {
				hook(step)
			}
			more = m.env.Steps.Take(try, m.log.ID(), step, actual.ConfigChangeID) == nil
		}
	}
	_ = m.env.Stopper.SleepContext(ctx, 2*m.env.Timing.RTT)
}

// yield hands the lead to another of some voters, the last one first, since the removal of a leader would cost an election. It returns
// false if none is up.
func (m *mover) yield(voters []layout.Slot) bool {
	now := time.Now()
	others := slices.DeleteFunc(slices.Clone(voters), func(s layout.Slot) bool {
		return s.Node == m.env.NodeID || !m.env.Cluster.MayBeUp(s.Node)
	})
	if now.Before(m.yieldAt) || len(others) == 0 {
		return len(others) > 0
	}
	to := others[len(others)-1-m.yields/2%len(others)].Node
	m.yields++
	if m.yields%2 == 1 {
		m.log.YieldTo(to)
	} else {
		_ = m.log.TransferTo(to) // for a group that takes no notes; it is repeated
	}
	m.yieldAt = now.Add(m.env.Timing.Transfer())
	return true
}

// HideOwnRemoval is HideCommits for a group that goes down to one replica. This node's replica applies what comes before its removal,
// and runs until the layout says that the move is complete.
func (k *Reconciler) HideOwnRemoval(all []pb.Message) []pb.Message {
	current := k.env.Cluster.Layout()
	for i := range all {
		m := &all[i]
		if current == nil || m.Type != pb.Replicate && m.Type != pb.Heartbeat {
			continue
		}
		g := current.Group(m.ShardID)
		if g == nil || g.Move == nil || g.Move.From.Node != k.env.NodeID || len(g.Occupied()) != 2 {
			continue
		}
		l := k.env.Groups.Hosted(m.ShardID)
		if l == nil {
			continue
		}
		mv := k.moverOf(l)
		for _, e := range m.Entries {
			var change pb.ConfigChange
			changes := e.Type == pb.ConfigChangeEntry && change.Unmarshal(e.Cmd) == nil
			if changes && change.Type == pb.RemoveNode && change.ReplicaID == m.To {
				mv.ceiling.Store(e.Index - 1)
			} else if e.Index == mv.ceiling.Load()+1 { // another leader has overwritten the removal
				mv.ceiling.Store(0)
			}
		}
		if ceiling := mv.ceiling.Load(); ceiling != 0 {
			m.Commit = min(m.Commit, ceiling)
		}
	}
	return all
}
