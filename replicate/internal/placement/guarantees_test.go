package placement

import (
	"slices"
)

// Goal: what must hold once the planner has nothing more to do. Method: it is computed from the true state of the world, without noise,
// and with the numbers of the requirement and not those of the planner.

const (
	mostOverMean = 1.5
	besideOne    = 0.1 // of the mean: what a node may have beside a group that leaves less than that up to mostOverMean
	leastShare   = 0.9
)

type measure func(*simGroup) float64

func loadOf(g *simGroup) float64  { return g.Load }
func bytesOf(g *simGroup) float64 { return float64(g.Bytes) }
func one(*simGroup) float64       { return 1 }

// staying returns the nodes that may keep replicas, and the running groups of each.
func (w *world) staying() (nodes []uint64, groups map[uint64][]*simGroup) {
	for _, n := range w.nodes {
		if w.stays(n.ID) {
			nodes = append(nodes, n.ID)
		}
	}
	groups = map[uint64][]*simGroup{}
	for _, g := range w.running() {
		for _, id := range g.Replicas {
			groups[id] = append(groups[id], g)
		}
	}
	return nodes, groups
}

// mean returns the mean of a node once all running groups have the replicas that they want.
func (w *world) mean(of measure) (mean float64) {
	nodes, _ := w.staying()
	for _, g := range w.running() {
		mean += of(g) * float64(g.Want) / float64(len(nodes))
	}
	return mean
}

func sum(groups []*simGroup, of measure) (all, largest float64) {
	for _, g := range groups {
		all, largest = all+of(g), max(largest, of(g))
	}
	return all, largest
}

// allowed returns the most that a node may have, given its largest group. Groups cannot be split, which is the only excuse.
func allowed(mean, largest float64) float64 { return max(mostOverMean*mean, largest+besideOne*mean) }

// checkReplicas checks that all running groups have the replicas that they want, on nodes that stay, and that the others are named.
func (w *world) checkReplicas() {
	nodes, _ := w.staying()
	var stopped []uint64
	for _, g := range w.groups {
		switch gone := slices.ContainsFunc(g.Replicas, func(id uint64) bool { return !w.stays(id) }); {
		case !w.majority(g.Replicas):
			stopped = append(stopped, g.ID)
		case g.Want > len(nodes):
			if !slices.Contains(w.plan.NoNode, g.ID) {
				w.fail("group %d cannot have %d replicas, and is not named", g.ID, g.Want)
			}
		case gone || len(g.Replicas) != g.Want:
			w.fail("not healed: group %d wants %d replicas, and is on %v", g.ID, g.Want, g.Replicas)
		}
	}
	if !slices.Equal(stopped, w.plan.NoMajority) {
		w.fail("groups without a majority: %v; named: %v", stopped, w.plan.NoMajority)
	}
}

// checkZones checks that no zone with a spare node has two replicas of a group fewer than another zone.
func (w *world) checkZones() {
	nodes, _ := w.staying()
	for _, g := range w.running() {
		if w.zones == 0 || g.Want > len(nodes) {
			continue
		}
		in, most := map[string]int{}, 0
		for _, id := range g.Replicas {
			in[w.node(id).Zone]++
			most = max(most, in[w.node(id).Zone])
		}
		for _, id := range nodes {
			if !slices.Contains(g.Replicas, id) && in[w.node(id).Zone]+2 <= most {
				w.fail("zones not apart: group %d has %v, and node %d is free", g.ID, in, id)
			}
		}
	}
}

// checkBalance returns the busiest node as a multiple of the mean, without those that have the excuse of one large group.
func (w *world) checkBalance(what string, of measure) (busiest float64) {
	nodes, groups := w.staying()
	mean := w.mean(of)
	for _, id := range nodes {
		all, largest := sum(groups[id], of)
		if all > allowed(mean, largest) {
			w.fail("unbalanced: node %d has %.2f times the mean of %s, and its largest group %.2f", id, all/mean, what, largest/mean)
		}
		if allowed(mean, largest) == mostOverMean*mean {
			busiest = max(busiest, all/mean)
		}
	}
	return busiest
}

// shares returns by zone the replicas that a node is due. Separation can force a zone to take as many replicas as each other zone,
// whatever its size, so the nodes of a large zone are due less than the mean.
func (w *world) shares() map[string]int {
	nodes, _ := w.staying()
	mean, sizes, shares := w.mean(one), w.zoneSizes(), map[string]int{}
	for zone, size := range sizes {
		shares[zone] = int(leastShare * mean * min(1, float64(len(nodes))/float64(len(sizes)*size)))
	}
	return shares
}

func (w *world) zoneSizes() map[string]int {
	sizes := map[string]int{}
	for _, n := range w.nodes {
		if w.stays(n.ID) {
			sizes[n.Zone]++
		}
	}
	return sizes
}

// checkShares checks that each node has its share of the replicas, or else of the load or the bytes.
func (w *world) checkShares() {
	nodes, groups := w.staying()
	meanLoad, meanBytes, shares := w.mean(loadOf), w.mean(bytesOf), w.shares()
	for _, id := range nodes {
		load, _ := sum(groups[id], loadOf)
		bytes, _ := sum(groups[id], bytesOf)
		if load < meanLoad && bytes < meanBytes && len(groups[id]) < shares[w.node(id).Zone] {
			w.fail("no share: node %d has %d of %d replicas, %.2f of the mean load, %.2f of the mean bytes",
				id, len(groups[id]), shares[w.node(id).Zone], load/meanLoad, bytes/meanBytes)
		}
	}
}
