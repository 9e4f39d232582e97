package replicate

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// The leader of a group carries out its moves, since only a replica can change the members of a group.

// mover is the state of that.
type mover struct {
	aligned atomic.Pointer[alignment] // at which nothing was left to do
	yieldTo atomic.Uint64             // the node that should lead, since this one is to be removed; taken by run
	ceiling atomic.Uint64             // see withoutOwnRemoval; 0: none

	// guarded by shardLog.tending
	yields  int
	yieldAt time.Time // no further attempt to hand over before
}

// alignment names a state of the layout of a group and of the members.
type alignment struct{ group, table uint64 }

// hasSteps reports whether this node leads the group, and has not yet found it in line with the layout.
func (l *shardLog) hasSteps(g *layout.Group) bool {
	at := l.mover.aligned.Load()
	leader, _ := l.ledBy()
	return leader == l.node.cfg.NodeID && (at == nil || *at != alignment{g.Version, l.node.transport.table().Version})
}

// takeStep takes the steps that are possible now. It pauses if one has to wait.
func (l *shardLog) takeStep(ctx context.Context, g *layout.Group) {
	n := l.node
	table := n.transport.table()
	try, cancel := context.WithTimeout(ctx, 2*n.timeout())
	defer cancel()
	l.mu.Lock()
	reign := l.reign.current()
	l.mu.Unlock()
	defer context.AfterFunc(reign, cancel)() // a request that went to an earlier leader is never answered
	for more := true; more; {
		actual, err := n.host.SyncGetShardMembership(try, l.shard)
		if err != nil {
			break
		}
		members := membership.Group{Voters: actual.Nodes, Spares: actual.NonVotings, Removed: actual.Removed}
		switch step, outcome := g.Step(members, table, n.mayBeUp); {
		case outcome != layout.Open:
			ended := g.Ended(outcome == layout.Complete, time.Now().UnixMilli())
			if n.proposeLayout(ctx, layout.Change{Groups: []layout.Group{ended}}) {
				return
			}
			more = false
		case step.Action == membership.None:
			more = false
			if g.Move == nil && n.forgetStreams(try, table, l.shard) == nil {
				l.mover.yields = 0
				l.mover.aligned.Store(&alignment{g.Version, table.Version})
				return
			}
		case step.Action == membership.Remove && step.Node == n.cfg.NodeID:
			l.yield(g.Occupied())
			more = false
		case step.Action == membership.Promote && g.Move.From.Node == n.cfg.NodeID && l.yield(g.Seats):
			// A leader goes before the promotion if it can. The group then has an even number of voters for two commits only.
			more = false
		default:
			if hook := n.placing.stepping; hook != nil {
				hook(step)
			}
			more = n.take(try, l.shard, step, actual.ConfigChangeID) == nil
		}
	}
	_ = n.pauseFor(ctx, 2*n.cfg.RTT)
}

// yield hands the lead to another of some voters, the last one first, since the removal of a leader would cost an election. It returns
// false if none is up.
func (l *shardLog) yield(voters []layout.Seat) bool {
	n, m, now := l.node, &l.mover, time.Now()
	others := slices.DeleteFunc(slices.Clone(voters), func(s layout.Seat) bool { return s.Node == n.cfg.NodeID || !n.mayBeUp(s.Node) })
	if now.Before(m.yieldAt) || len(others) == 0 {
		return len(others) > 0
	}
	to := others[len(others)-1-m.yields/2%len(others)].Node
	m.yields++
	if m.yields%2 == 1 {
		m.yieldTo.Store(to)
		l.poke()
	} else {
		_ = n.transfer(l.shard, to) // for a group that takes no notes; it is repeated
	}
	m.yieldAt = now.Add(n.attempt())
	return true
}

// withoutOwnRemoval is withoutCommits for a group that goes down to one replica. This node's replica applies what comes before its removal,
// and runs until the layout says that the move is complete.
func (n *Node) withoutOwnRemoval(all []pb.Message) []pb.Message {
	current := n.placing.layout.Load()
	for i := range all {
		m := &all[i]
		if current == nil || m.Type != pb.Replicate && m.Type != pb.Heartbeat {
			continue
		}
		g := current.Group(m.ShardID)
		if g == nil || g.Move == nil || g.Move.From.Node != n.cfg.NodeID || len(g.Occupied()) != 2 {
			continue
		}
		l := n.logOf(m.ShardID)
		if l == nil {
			continue
		}
		for _, e := range m.Entries {
			var change pb.ConfigChange
			changes := e.Type == pb.ConfigChangeEntry && change.Unmarshal(e.Cmd) == nil
			if changes && change.Type == pb.RemoveNode && change.ReplicaID == m.To {
				l.mover.ceiling.Store(e.Index - 1)
			} else if e.Index == l.mover.ceiling.Load()+1 { // another leader has overwritten the removal
				l.mover.ceiling.Store(0)
			}
		}
		if ceiling := l.mover.ceiling.Load(); ceiling != 0 {
			m.Commit = min(m.Commit, ceiling)
		}
	}
	return all
}
