package placement

import (
	"cmp"
	"slices"
)

// resource is something that replicas use up on their node.
type resource int

const (
	load resource = iota
	bytes
	count // of replicas
)

// measured lists the resources that groups use in different and changing amounts.
var measured = [...]resource{load, bytes}

type amounts [count + 1]float64

// suspectAfter is the number of failed moves in a row after which a node is avoided. One failure is as likely the fault of the sender.
const suspectAfter = 3

// workingCopy is a View that the planner modifies. It shows the cluster as it will be after the moves in flight and those planned so far,
// so that two moves never correct the same imbalance.
type workingCopy struct {
	Policy
	members []*node  // the nodes that are not leaving, by ascending id
	nodes   []*node  // the members that are not lost either, called the nodes that stay
	groups  []*group // by ascending id
	mean    amounts  // over the nodes that stay; never below the value of negligible

	byID   map[uint64]*node // includes the nodes that depart; never iterated
	shards map[uint64]int   // the number of shards, by queue; never iterated
}

type node struct {
	Node
	zone    int  // equal for the nodes of one zone
	up      bool // it counts towards a majority
	departs bool // it is leaving or lost, so its replicas need another node
	suspect bool // moves to it keep failing

	groups []*group
	shards map[uint64]int // the number of shards, by queue; never iterated
	has    amounts
	large  amounts // the part of has that comes from large groups
	disk   float64 // bytes of its replicas plus free bytes
	free   float64 // bytes, less those of incoming replicas; outgoing ones free nothing until they are gone
	moves  int     // in flight
	limits
}

type group struct {
	*Group
	size        amounts // of one replica
	on          []*node
	majority    bool // a majority of its current voters is up
	busy        bool // it takes no further move in this plan
	coolingDown bool // it has moved within Policy.Cooldown, so balancing skips it
}

func (v View) workingCopy() (*workingCopy, error) {
	if err := v.validate(); err != nil {
		return nil, err
	}
	w := &workingCopy{Policy: v.Policy.withDefaults(), byID: make(map[uint64]*node, len(v.Nodes)), shards: map[uint64]int{}}
	nodes := slices.SortedFunc(slices.Values(v.Nodes), func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	for i, in := range nodes {
		n := &node{Node: in, zone: i, up: in.AwaySince.IsZero(), free: float64(max(in.FreeBytes, 0))}
		if in.Zone != "" {
			n.zone = slices.IndexFunc(nodes, func(o Node) bool { return o.Zone == in.Zone })
		}
		n.departs = in.Leaving || !n.up && w.RebuildAfter > 0 && v.Now.Sub(in.AwaySince) >= w.RebuildAfter
		n.suspect = in.Failures >= suspectAfter && v.Now.Sub(in.FailedAt) < w.Cooldown
		n.disk = n.free
		w.byID[n.ID] = n
		if !n.Leaving {
			w.members = append(w.members, n)
		}
		if !n.departs {
			w.nodes = append(w.nodes, n)
		}
	}
	groups := make([]group, len(v.Groups))
	for i := range v.Groups {
		in, g := &v.Groups[i], &groups[i]
		*g = group{Group: in, size: amounts{in.Load, float64(in.Bytes), 1}, on: make([]*node, 0, len(in.Replicas)+1)}
		g.coolingDown = !in.MovedAt.IsZero() && v.Now.Sub(in.MovedAt) < w.Cooldown
		for _, id := range in.Replicas {
			g.on = append(g.on, w.node(id))
		}
		slices.SortFunc(g.on, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
		g.majority = g.margin() >= 0
		for _, queue := range in.ShardsOf {
			w.shards[queue]++
		}
		w.groups = append(w.groups, g)
	}
	slices.SortFunc(w.groups, func(a, b *group) int { return cmp.Compare(a.ID, b.ID) })
	fair := w.fairShares()
	for _, g := range w.groups {
		for _, n := range g.on {
			w.account(n, g, 1)
			n.groups = append(n.groups, g)
			n.disk = n.disk + g.size[bytes]
		}
	}
	for _, n := range w.nodes {
		n.limits = w.limitsOf(n, fair[n.zone])
	}
	return w, nil
}

// node returns the node with an id, and nil for 0. A node that the view lacks is lost.
func (w *workingCopy) node(id uint64) *node {
	n := w.byID[id]
	if n == nil && id != 0 {
		n = &node{Node: Node{ID: id}, zone: -1, departs: true}
		w.byID[id] = n
	}
	return n
}

func (w *workingCopy) account(n *node, g *group, sign float64) {
	for r, size := range g.size {
		n.has[r] += sign * size
		if size > largeGroup*w.mean[r] {
			n.large[r] += sign * size
		}
	}
	for _, queue := range g.ShardsOf {
		if n.shards == nil {
			n.shards = map[uint64]int{}
		}
		n.shards[queue] += int(sign)
	}
}

// apply changes the working copy as a move will. Either node may be nil, and either step may have been taken already.
func (w *workingCopy) apply(g *group, from, to *node) {
	if to != nil && !g.has(to) {
		g.on = append(g.on, to)
		to.groups = append(to.groups, g)
		to.free = to.free - g.size[bytes]
		w.account(to, g, 1)
	}
	if g.has(from) {
		g.on = slices.DeleteFunc(g.on, func(n *node) bool { return n == from })
		from.groups = slices.DeleteFunc(from.groups, func(o *group) bool { return o == g })
		w.account(from, g, -1)
	}
}

func (g *group) has(n *node) bool { return slices.Contains(g.on, n) }

func (g *group) count(is func(*node) bool) (replicas int) {
	for _, n := range g.on {
		if is(n) {
			replicas++
		}
	}
	return replicas
}

func (g *group) up() int { return g.count(func(n *node) bool { return n.up }) }

// margin returns how many more replicas may fail before the majority is lost. It is negative without a majority.
func (g *group) margin() int { return g.up() - (len(g.on)/2 + 1) }

// inZone returns how many replicas of the group stay in a zone, not counting the one on except.
func (g *group) inZone(zone int, except *node) int {
	return g.count(func(n *node) bool { return n.zone == zone && !n.departs && n != except })
}

func (n *node) id() uint64 {
	if n == nil {
		return 0
	}
	return n.ID
}

func ids(nodes []*node) []uint64 {
	all := make([]uint64, len(nodes))
	for i, n := range nodes {
		all[i] = n.ID
	}
	slices.Sort(all)
	return all
}
