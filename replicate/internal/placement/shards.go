package placement

import (
	"math"
	"slices"
)

// shardMark is the multiple of its fair part of a queue's shards that a node may have, rounded up.
const shardMark = 1.5

// fairShards returns how many shards of a queue a node has under perfect balance.
func (w *workingCopy) fairShards(n *node, queue uint64) float64 {
	return float64(w.shards[queue]) * n.fair[count] / float64(len(w.groups))
}

// crowding ranks a node for a group: -1 if it lacks shards of the group's queues, 1 if it has its part, and 0 for a group without shards.
func (w *workingCopy) crowding(n *node, g *group) float64 {
	if len(g.ShardsOf) == 0 {
		return 0
	}
	over := 0.0
	for _, queue := range g.ShardsOf {
		over += float64(n.shards[queue]) + 0.5 - w.fairShards(n, queue)
	}
	return math.Copysign(1, over)
}

// hasSurplus reports whether a node has too many shards of a queue in a group, or would have after it has gained the group.
func (w *workingCopy) hasSurplus(n *node, g *group) bool {
	return slices.ContainsFunc(g.ShardsOf, func(queue uint64) bool {
		shards := n.shards[queue]
		if !g.has(n) {
			for _, other := range g.ShardsOf {
				shards += int(last(other == queue))
			}
		}
		return float64(shards) > math.Ceil(shardMark*w.fairShards(n, queue))
	})
}

// spreadShards starts one move away from a node that has too many shards of a queue, and reports whether it did.
func (p *planner) spreadShards() bool {
	for _, from := range p.nodes {
		if !from.up || p.throttled(from) || from.has[count] <= from.share {
			continue
		}
		var move best[option]
		for _, g := range from.groups {
			if !g.movable() || !p.hasSurplus(from, g) {
				continue
			}
			for _, to := range p.nodes {
				if to.mayTake(g, from) && p.fit(to, g) == fits && !p.hasSurplus(to, g) {
					move.offer(option{g, to}, rank{p.crowding(to, g), g.size[bytes], p.cost(to, g.size)})
				}
			}
		}
		if move.found && p.start(move.choice.group, from, move.choice.to, Shards) {
			return true
		}
	}
	return false
}
