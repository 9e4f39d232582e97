package revive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// plan is an engine.GroupRevival with what it was derived from.
type plan struct {
	engine.GroupRevival

	group    *layout.Group
	survivor layout.Slot
}

// Plan implements direct.ClusterNode.PlanRevival.
func (r *Reviver) Plan(ctx context.Context, groupID uint64) (engine.GroupRevival, error) {
	if err := r.catchUp(ctx); err != nil {
		return engine.GroupRevival{}, err
	}
	p, err := r.plan(ctx, groupID)
	return p.GroupRevival, err
}

// plan asks again for a while if only other nodes see a majority, since a leader takes some time to notice that it has lost it.
func (r *Reviver) plan(ctx context.Context, groupID uint64) (plan, error) {
	for began := time.Now(); ; {
		g, table, stalled := r.env.Cluster.GroupLayout(groupID), r.env.Cluster.Table(), r.env.Cluster.Stalled(groupID)
		if g == nil {
			return plan{}, engine.Invalid("queue", "has no replicas yet, so there is nothing to revive; start more nodes")
		}
		if g.Move == nil && !stalled {
			return plan{}, notStopped(r.env.Cluster.Name(r.env.NodeID))
		}
		heard, err := r.askAll(ctx, g)
		if err != nil {
			return plan{}, err
		}
		disputed := stalled && slices.ContainsFunc(slices.Collect(maps.Values(heard)), func(t testimony) bool { return t.Majority })
		if !disputed || time.Since(began) > r.env.Timing.Leaderless() {
			return choose(g, table, heard, r.env.Cluster.Names())
		}
		if err := r.env.Stopper.SleepContext(ctx, r.env.Timing.Election()); err != nil {
			return plan{}, err
		}
	}
}

func notStopped(witness string) error {
	return engine.Invalid("queue", "is not stopped: node %s reaches a majority of its replicas, so a revival would only lose messages. "+
		"Lost replicas are rebuilt by themselves; if another node cannot use the queue, repair the network", witness)
}

// askAll returns the testimonies of the members that are up. Those with a slot in the group must answer, since they may have more than the
// others.
func (r *Reviver) askAll(ctx context.Context, g *layout.Group) (map[uint64]testimony, error) {
	down := func(node uint64) bool { return !r.env.Cluster.MayBeUp(node) }
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(r.env.Cluster.Members())), down)
	answers, errs := make([]testimony, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		asking.Go(func() { answers[i], errs[i] = r.ask(ctx, node, g.ID) }) // it ends with ctx; waited for below
	}
	asking.Wait()
	heard := map[uint64]testimony{}
	for i, node := range nodes {
		if errs[i] == nil {
			heard[node] = answers[i]
		} else if ctx.Err() != nil || slices.ContainsFunc(g.Occupied(), func(s layout.Slot) bool { return s.Node == node }) {
			return nil, fmt.Errorf("%w: node %s cannot describe its replica now; try again: %w",
				bourse.ErrNoQuorum, r.env.Cluster.Name(node), cmp.Or(ctx.Err(), errs[i]))
		}
	}
	return heard, nil
}

func (r *Reviver) ask(ctx context.Context, node, groupID uint64) (t testimony, _ error) {
	if node == r.env.NodeID {
		return r.inspect(groupID)
	}
	reply, err := r.env.Transport.Call(ctx, r.env.Cluster.AddressOf(node), transport.Call{Inspect: groupID})
	if err != nil {
		return t, err
	}
	if reply.Node != node {
		return t, fmt.Errorf("node %s answers at its address", r.env.Cluster.Name(reply.Node))
	}
	err = json.Unmarshal(reply.Inspected, &t)
	return t, err
}

// choose makes the plan for a group from the testimonies of the nodes that are up.
func choose(g *layout.Group, table *membership.Table, heard map[uint64]testimony, names engine.NodeNames) (plan, error) {
	p := plan{GroupRevival: engine.GroupRevival{Group: g.ID, Begun: g.IsReviving()}, group: g}
	seen := uint64(0)
	for _, node := range slices.Sorted(maps.Keys(heard)) {
		if heard[node].Majority {
			return plan{}, notStopped(names.Of(node))
		}
		seen = max(seen, heard[node].Seen)
	}
	var best testimony
	var present []uint64 // replica ids
	for _, slot := range g.Occupied() {
		t, up := heard[slot.Node]
		switch {
		case up && g.Revival != nil && !g.IsReviving() && t.Replica == g.Revival.Survivor.Replica:
			return plan{}, fmt.Errorf("%w: node %s is completing a revival; try again", bourse.ErrNoQuorum, names.Of(slot.Node))
		case !up || !slot.Live(table) || t.Replica == 0 || !slot.Is(t.Replica):
			p.Missing = append(p.Missing, slot.Node)
			continue
		case t.OldStore:
			return plan{}, engine.Invalid("queue", "has a replica on node %s in a Pebble store, which cannot be "+
				"revived; %s", names.Of(slot.Node), otherRemedies)
		case mayContinue(g, slot, t) && cmp.Or(cmp.Compare(t.Term, best.Term), cmp.Compare(t.Index, best.Index)) > 0:
			best = t
			p.survivor = slot
			p.survivor.Replica = t.Replica
		}
		present = append(present, t.Replica)
		p.Behind = append(p.Behind, slot.Node)
	}
	p.Survivor = p.survivor.Node
	p.Behind = slices.DeleteFunc(p.Behind, func(node uint64) bool { return node == p.Survivor })
	absent := slices.DeleteFunc(slices.Clone(best.Voters), func(id uint64) bool { return slices.Contains(present, id) })
	switch {
	case p.Survivor == 0:
		return plan{}, engine.Invalid("queue", "has no surviving replica in Raft group %d. Start one of the nodes %s with its volume; "+
			"if those are lost, delete the queue and declare it again, or restore a backup", g.ID, names.List(p.Missing))
	case g.Move != nil && !g.IsReviving() && 2*len(absent) < len(best.Voters): // during a move only the log says who votes
		return plan{}, notStopped(names.Of(p.Survivor))
	}
	p.ReplicaContents = best.Contents
	p.Unapplied = best.Unapplied
	if lost := seen - min(seen, best.Applied+best.Unapplied); lost < raftentry.RevivalCommands/2 {
		p.KnownLost = lost // otherwise the survivor has yet to apply an earlier revival
	}
	sum := sha256.Sum256(fmt.Append(nil, table.Cluster, g.ID, g.Version, best.Replica, best.Term, best.Index, p.Missing))
	p.ID = fmt.Sprintf("%x", sum[:8])
	return p, nil
}

const otherRemedies = "start the missing nodes with their volumes, delete the queue, or stop all nodes and recover the cluster"

// mayContinue reports whether a replica can be the survivor. It must be a voter, and must not have voted for its own removal. Otherwise a
// missing replica could be the only voter, and would commit without any message that the fence could drop.
func mayContinue(g *layout.Group, slot layout.Slot, t testimony) bool {
	return !t.Removed && (slices.Contains(g.Slots, slot) || slices.Contains(t.Voters, t.Replica))
}
