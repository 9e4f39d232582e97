package layout

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/placement"
)

// ClusterState is what the leader of the metadata group knows when it plans.
type ClusterState struct {
	Now    time.Time
	Table  *membership.Table
	Nodes  []placement.Node // all members
	Needs  []logapi.Need    // the first is that of the parking queue
	Sizes  map[uint64]Size  // by group
	Policy placement.Policy
}

// Size is what one replica of a group costs.
type Size struct {
	Load  float64
	Bytes int64
}

// lostMark turns the node id of a slot that is not live into an id that no member has. Package placement then treats the slot as lost, and
// may give the member itself a new slot in the group.
const lostMark = 1 << 63

func (s ClusterState) nodeOf(slot Slot) uint64 {
	if slot.Node == 0 || slot.Live(s.Table) {
		return slot.Node
	}
	return slot.Node ^ lostMark
}

func (s ClusterState) up(node uint64) bool {
	return slices.ContainsFunc(s.Nodes, func(n placement.Node) bool { return n.ID == node && n.AwaySince.IsZero() })
}

// want returns how many slots a group should have. An empty group keeps what it has, since its next queue is not known, but an even
// number other than the default means that it has lost one.
func (s ClusterState) want(i int, g *Group) int {
	need, staying := s.Needs[i], 0
	for _, n := range s.Nodes {
		if !n.Leaving {
			staying++
		}
	}
	usual := 0
	if i > 0 && need.Queues == 0 && g != nil && len(g.Slots) != s.Table.Replicas {
		usual = len(g.Slots) | 1
	} else if i == 0 { // the parking queue cannot be deleted, so its loss would need a recovery
		usual = max(s.Table.Replicas, min(s.Table.Voters, 3))
	} else if need.Queues == 0 || need.Default {
		usual = s.Table.Replicas
	}
	return max(need.Replicas, min(usual, staying), 1)
}

// onVoters reports whether only voters may store a group.
func (s ClusterState) onVoters(g placement.Group) bool {
	return s.Table.OnVoters && g.Want <= s.Table.Voters && len(g.ShardsOf) == 0
}

// hosts returns the members as package placement is to see them: those that may not store a group count as leaving.
func (s ClusterState) hosts(onVoters bool) []placement.Node {
	nodes := slices.Clone(s.Nodes)
	for i, n := range nodes {
		m, _ := s.Table.Member(n.ID)
		nodes[i].Leaving = n.Leaving || m.Shutdown == membership.HandingOver || onVoters && m.Role == membership.Spare
	}
	return nodes
}

// Next returns the change that founds new groups, and starts and cancels moves. It has no groups if there is nothing to do.
func (l *Layout) Next(s ClusterState) (Change, error) {
	spread, spreadErr := l.next(s, false)
	confined, err := l.next(s, true)
	return Change{Groups: append(spread.Groups, confined.Groups...)}, cmp.Or(spreadErr, err)
}

// next is Next for the groups that only voters may store, or for the others.
func (l *Layout) next(s ClusterState, onVoters bool) (c Change, _ error) {
	view := placement.View{Now: s.Now, Nodes: s.hosts(onVoters), Paused: l != nil && l.Paused, Policy: s.Policy}
	var fresh []placement.Group
	for i, need := range s.Needs {
		g, size := l.Group(need.Group), s.Sizes[need.Group]
		in := placement.Group{ID: need.Group, Want: s.want(i, g), ShardsOf: need.ShardsOf, Quiet: i == 0}
		if s.onVoters(in) != onVoters {
			continue
		}
		if g == nil {
			fresh = append(fresh, in)
			continue
		}
		if dropping, ok := g.withoutLost(s); ok && !view.Paused {
			c.Groups = append(c.Groups, dropping)
		}
		for _, slot := range g.Slots {
			in.Replicas = append(in.Replicas, s.nodeOf(slot))
		}
		if m := g.Move; m != nil {
			in.Move = placement.Move{Group: g.ID, From: s.nodeOf(m.From), To: s.nodeOf(m.To), Reason: m.Reason}
		}
		in.Load = size.Load
		in.Bytes = size.Bytes
		if g.MovedAt != 0 {
			in.MovedAt = time.UnixMilli(g.MovedAt)
		}
		view.Groups = append(view.Groups, in)
	}
	if len(fresh)+len(view.Groups) == 0 {
		return c, nil
	}
	founders, err := view.Founders(fresh...)
	if err != nil {
		return c, err
	}
	for i, nodes := range founders {
		if 2*len(nodes) > fresh[i].Want { // while votes change hands, there may be too few nodes for a majority of its replicas
			c.Groups = append(c.Groups, s.found(fresh[i].ID, nodes))
		}
	}
	if len(c.Groups) > 0 { // plan in the next round, when the view includes these changes
		return c, nil
	}
	plan, err := view.Plan()
	for _, m := range plan.Cancel {
		if g := l.Group(m.Group).next(); !g.Move.Cancelled && !slices.Contains(plan.NoMajority, g.ID) {
			cancelled := *g.Move
			g.Move = &cancelled
			cancelled.Cancelled = true
			c.Groups = append(c.Groups, g)
		}
	}
	for _, m := range plan.Start {
		c.Groups = append(c.Groups, l.Group(m.Group).moving(m, s))
	}
	return c, err
}

func (s ClusterState) slot(node, version uint64) Slot {
	m, _ := s.Table.Member(node)
	return Slot{node, m.Generation, replicaID(node, version)}
}

func (s ClusterState) found(id uint64, nodes []uint64) Group {
	g := Group{ID: id, Version: 1, Founders: map[uint64]string{}}
	for _, node := range nodes {
		slot := s.slot(node, 1)
		m, _ := s.Table.Member(node)
		g.Slots = append(g.Slots, slot)
		g.Founders[slot.Replica] = m.Name
	}
	return g
}

func (g Group) moving(m placement.Move, s ClusterState) Group {
	g = g.next()
	g.Move = &Move{To: s.slot(m.To, g.Version), Reason: m.Reason, Since: s.Now.UnixMilli()}
	for _, slot := range g.Slots {
		if s.nodeOf(slot) == m.From {
			g.Move.From = slot
		}
	}
	return g
}

// withoutLost returns the group with a move that removes a slot whose data is gone. That costs no redundancy. It comes before the
// replacement, since Dragonboat allows only one replica of a group on a node.
func (g *Group) withoutLost(s ClusterState) (Group, bool) {
	i := slices.IndexFunc(g.Slots, func(slot Slot) bool { return !slot.Live(s.Table) })
	if i < 0 || g.Move != nil || !g.HasMajority(s.Table, s.up) {
		return Group{}, false
	}
	return g.moving(placement.Move{From: s.nodeOf(g.Slots[i]), Reason: placement.Rebuild}, s), true
}

// Holds returns for each member the number of groups that it stores. A group that has neither queues nor a majority does not count, so an
// operator gives up a lost node by deleting the queues that depend on it.
func (l *Layout) Holds(t *membership.Table, needs []logapi.Need, up func(node uint64) bool) map[uint64]int {
	holds := map[uint64]int{}
	for i, need := range needs {
		if g := l.Group(need.Group); g != nil && (i == 0 || need.Queues > 0 || g.HasMajority(t, up)) {
			for _, slot := range g.Occupied() {
				if slot.Live(t) {
					holds[slot.Node]++
				}
			}
		}
	}
	return holds
}
