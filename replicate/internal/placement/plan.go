package placement

import (
	"cmp"
	"slices"
)

// Plan is what to do now. The caller owns its slices.
type Plan struct {
	Start  []Move // most urgent first; at most one for each group
	Cancel []Move // in flight, but no longer possible or safe: take no further step, and drop the new replica unless it votes already

	NoMajority []uint64 // groups that cannot change, or serve their queues, until nodes come back
	NoNode     []uint64 // groups that need another replica, for which no node is up and has room
	Waiting    int      // groups whose required move is held up by the throttle or the pause; balancing is not counted
}

// planner is the state of one call of View.Plan.
type planner struct {
	*workingCopy
	Plan
	slots int // moves that may still start
}

// Plan returns the next few moves. The caller records each as Group.Move before it starts it, and calls Plan again whenever it likes: a
// view that contains the moves of its own plan gives no move twice.
func (v View) Plan() (Plan, error) {
	w, err := v.workingCopy()
	if err != nil {
		return Plan{}, err
	}
	p := &planner{workingCopy: w, slots: w.ClusterMoves}
	p.applyMovesInFlight()
	if v.Paused {
		p.slots = 0
	}
	p.require()
	// A required move often evens out the nodes as well. And half of the slots stay free, so that a rebuild can start at once.
	p.slots -= w.ClusterMoves / 2
	if p.Waiting == 0 {
		p.balance()
	}
	return p.Plan, nil
}

// applyMovesInFlight applies the moves in flight to the working copy, and cancels those that cannot continue.
func (p *planner) applyMovesInFlight() {
	for _, g := range p.groups {
		if !g.majority {
			g.busy = true
			p.NoMajority = append(p.NoMajority, g.ID)
		}
		if g.Move == (Move{}) {
			continue
		}
		from, to := p.node(g.Move.From), p.node(g.Move.To)
		g.busy = true
		switch {
		case !g.mayContinue(from, to):
			p.Cancel = append(p.Cancel, g.Move)
		case g.majority: // without a majority the move is stuck, and must not use up a slot
			p.occupy(from, to)
			p.apply(g, from, to)
		}
	}
}

// mayContinue reports whether the remaining steps of a move are possible and safe.
func (g *group) mayContinue(from, to *node) bool {
	switch {
	case g.Move.Reason == Drain && from != nil && !from.departs && !g.has(to): // the removal of the node was cancelled
		return false
	case to == nil:
		return g.survivesRemoval(from)
	case g.has(to): // Dragonboat cannot demote it, so giving up would leave a replica too many
		return !g.majority || g.majorityWithout(from)
	}
	return g.majority && to.up && !to.departs
}

// require plans the moves that groups need.
func (p *planner) require() {
	type ranked struct {
		group *group
		rank  rank
	}
	var queue []ranked
	for _, g := range p.groups {
		if g.busy {
			continue
		}
		if d, ok := p.needOf(g); ok {
			queue = append(queue, ranked{g, p.urgency(d)})
		}
	}
	slices.SortFunc(queue, func(a, b ranked) int {
		return cmp.Or(slices.Compare(a.rank[:], b.rank[:]), cmp.Compare(a.group.ID, b.group.ID))
	})
	for _, next := range queue {
		g := next.group
		d, ok := p.needOf(g) // the moves before it have changed which replica should go, and where there is room
		if !ok {
			continue
		}
		g.busy = true
		switch {
		case d.adds && !slices.ContainsFunc(p.nodes, func(n *node) bool { return n.accepts(g) }):
			p.NoNode = append(p.NoNode, g.ID)
		case p.slots <= 0:
			p.Waiting++
		default:
			var to *node
			if d.adds {
				to = p.destination(g, d.from)
			}
			if !p.start(g, d.from, to, d.reason) {
				p.Waiting++
				p.apply(g, d.from, to) // it keeps its place, so that the next groups look elsewhere
			}
		}
	}
	slices.Sort(p.NoNode)
}

// start adds a move to the plan, unless the throttle forbids it.
func (p *planner) start(g *group, from, to *node, reason Reason) bool {
	if p.slots <= 0 || p.throttled(from) || p.throttled(to) {
		return false
	}
	p.Start = append(p.Start, Move{g.ID, from.id(), to.id(), reason})
	g.busy = true
	p.occupy(from, to)
	p.apply(g, from, to)
	return true
}

// throttled reports whether a node takes part in no further move. A node that is away does no work for one, so it has no limit.
func (p *planner) throttled(n *node) bool { return n != nil && n.up && n.moves >= p.NodeMoves }

func (p *planner) occupy(from, to *node) {
	p.slots--
	for _, n := range [...]*node{from, to} {
		if n != nil {
			n.moves++
		}
	}
}
