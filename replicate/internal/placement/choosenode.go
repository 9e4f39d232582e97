package placement

import "slices"

// rank orders candidates: the lowest first element wins, then the second, and so on.
type rank [9]float64

// best keeps the candidate with the lowest rank, and among equals the first.
type best[T any] struct {
	choice T
	rank   rank
	found  bool
}

func (b *best[T]) offer(candidate T, r rank) {
	if !b.found || slices.Compare(r[:], b.rank[:]) < 0 {
		*b = best[T]{candidate, r, true}
	}
}

// last returns an element of a rank that puts the candidates for which a condition holds behind the others.
func last(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// cost returns how much a replica of the given size on a node adds to the sum, over all nodes and resources, of (amount ÷ mean)². So a busy
// group prefers a node with little load, and a large group prefers a node with few bytes.
func (w *workingCopy) cost(n *node, size amounts) (cost float64) {
	for r, mean := range w.mean {
		cost += size[r] * (2*n.has[r] + size[r]) / (mean * mean)
	}
	return cost
}

// accepts reports whether a replica can be built on a node that stays.
func (n *node) accepts(g *group) bool { return n.up && !g.has(n) && n.hasRoom(g) }

// destination returns the best node for a replica that replaces the one on from, which may be nil. It returns nil if no node accepts it.
//
// A node that is short of its share comes first, even if the throttle then makes the move wait: anywhere else the replica would cause a
// second move. For the same reason a replica that fits nowhere goes where it displaces the fewest others.
func (w *workingCopy) destination(g *group, from *node) *node {
	var to best[*node]
	for _, n := range w.nodes {
		if !n.accepts(g) {
			continue
		}
		r := rank{last(n.suspect), float64(g.inZone(n.zone, from)), 0, 0, 0, last(!n.short()), w.crowding(n, g), w.cost(n, g.size), -n.free}
		if f := w.fit(n, g); f != fits {
			r[2] = 1 + last(n.crowdsDisk(g))
			r[3] = w.displaced(n, g)
			r[4] = float64(f)
		}
		to.offer(n, r)
	}
	return to.choice
}

// dispensable returns the node whose replica a group needs least. A node that is down comes first, since removing its replica never costs
// the majority.
func (w *workingCopy) dispensable(g *group) *node {
	var from best[*node]
	for _, n := range g.on {
		from.offer(n, rank{
			last(n.up), last(!n.departs), -float64(g.inZone(n.zone, nil)), last(n.has[count] <= n.share), -w.cost(n, g.size),
		})
	}
	return from.choice
}

// founders returns the nodes for the replicas of a new group, or nil if no majority of them would be up. Among the nodes that zones allow,
// it prefers those with the fewest shards. Nodes that are away or full are the last resort: a cluster of three must accept queues with
// three replicas however long one node is away.
func (w *workingCopy) founders(size amounts, replicas int, shards map[*node]float64) []*node {
	trial := &group{}
	for range min(replicas, len(w.members)) {
		var next best[*node]
		for _, n := range w.members {
			if !trial.has(n) {
				next.offer(n, rank{
					last(!n.up) + last(n.departs), last(!n.hasRoom(trial)), last(n.suspect), float64(trial.inZone(n.zone, nil)),
					shards[n], last(n.has[bytes] > diskFill*n.disk), w.cost(n, size), -n.free,
				})
			}
		}
		trial.on = append(trial.on, next.choice)
	}
	if trial.margin() < 0 {
		return nil
	}
	return trial.on
}
