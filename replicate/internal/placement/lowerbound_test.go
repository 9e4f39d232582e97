package placement

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// Goal: a number of copies that no planner can undercut, from a state of the world to one that meets the guarantees. Method: a copy puts
// one replica of one group on one node, so the copies can be counted in three ways. Each count ignores all other constraints, so each is a
// lower bound, and so is their maximum. Their sum would not be, since one copy can serve all three.
//
//   - By group: the replicas that it lacks, or has in the wrong zones.
//   - By the node that they reach: what it lacks of its share.
//   - By the node that they leave: what it must shed to get within the limit. Each of those is copied elsewhere, as is each lacking one.

// demand is the lower bound for one state.
type demand struct {
	least int            // by group, and by the nodes that copies leave
	had   map[uint64]int // replicas, by node
}

func (w *world) demand() demand {
	d, lacking, sizes := demand{had: map[uint64]int{}}, 0, w.zoneSizes()
	for _, g := range w.running() {
		in, left := map[string]int{}, 0
		for _, id := range g.Replicas {
			if w.stays(id) {
				in[w.node(id).Zone]++
				d.had[id]++
				left++
			}
		}
		// Each of Z zones ends with floor(Want/Z) to ceil(Want/Z) replicas. The sums do not depend on the order of the map.
		usable, missing := 0, 0
		for zone := range sizes {
			usable += min(in[zone], (g.Want+len(sizes)-1)/len(sizes))
			missing += max(0, g.Want/len(sizes)-in[zone])
		}
		d.least += max(g.Want-usable, missing)
		lacking += g.Want - left
	}
	d.least = max(d.least, lacking+w.mustShed(loadOf), lacking+w.mustShed(bytesOf))
	return d
}

// leastCopies completes the bound once the world has settled. A node with heavy groups is excused from its share of replicas, so a share
// counts only as far as the node has got it. That is the only use of the outcome, and it can only lower the bound.
func (w *world) leastCopies(d demand) int {
	nodes, groups := w.staying()
	arrivals, shares := 0, w.shares()
	for _, id := range nodes {
		arrivals += max(0, min(shares[w.node(id).Zone], len(groups[id]))-d.had[id])
	}
	return max(d.least, arrivals)
}

// isHot reports whether two groups of this size are too much for one node.
func isHot(size, mean float64) bool { return 2*size > mostOverMean*mean }

// mustShed returns how many replicas must leave nodes that stay, for all of those to be within the limit.
//
// A node ends with one hot group or none. For each choice the fewest replicas leave if the largest go first. Start from "none" on all
// nodes. Each replica of a hot group then needs a node of its own, and the cheapest such assignment is what all of them add at least.
// Zones, and whether the shed replicas fit anywhere, are ignored.
func (w *world) mustShed(of measure) (least int) {
	nodes, groups := w.staying()
	mean := w.mean(of)
	hot := func(g *simGroup) bool { return isHot(of(g), mean) }
	shed := func(id uint64, keeps *simGroup) (gone int) {
		room := mostOverMean * mean
		if keeps != nil {
			room = allowed(mean, of(keeps)) - of(keeps)
		}
		for _, g := range slices.SortedFunc(slices.Values(groups[id]), func(a, b *simGroup) int { return cmp.Compare(of(a), of(b)) }) {
			switch {
			case g == keeps:
			case hot(g) || of(g) > room:
				gone++
			default:
				room -= of(g)
			}
		}
		return gone
	}
	base := make([]int, len(nodes))
	for i, id := range nodes {
		base[i] = shed(id, nil)
		least += base[i]
	}
	var extra [][]int // by hot replica and node
	for _, g := range w.running() {
		if hot(g) {
			row := make([]int, len(nodes))
			for i, id := range nodes {
				row[i] = shed(id, g) - base[i]
			}
			extra = append(extra, slices.Repeat([][]int{row}, g.Want)...)
		}
	}
	return least + cheapestAssignment(extra)
}

// cheapestAssignment returns the least sum of one cost from each row, all in different columns. It adds one row after the other along the
// cheapest augmenting path, which it finds by Bellman-Ford.
func cheapestAssignment(costs [][]int) (total int) {
	if len(costs) == 0 {
		return 0
	}
	none := slices.Repeat([]int{-1}, len(costs[0]))
	owner := slices.Clone(none) // by column: its row
	for row := range costs {
		distance, previous := slices.Clone(costs[row]), slices.Clone(none)
		for changed := true; changed; {
			changed = false
			for taken, displaced := range owner {
				for column := 0; displaced >= 0 && column < len(owner); column++ {
					if d := distance[taken] - costs[displaced][taken] + costs[displaced][column]; d < distance[column] {
						distance[column] = d
						previous[column] = taken
						changed = true
					}
				}
			}
		}
		end := slices.Index(owner, -1)
		for column := range owner {
			if owner[column] < 0 && distance[column] < distance[end] {
				end = column
			}
		}
		for total += distance[end]; previous[end] >= 0; end = previous[end] {
			owner[end] = owner[previous[end]]
		}
		owner[end] = row
	}
	return total
}

// A bound that is too high would let a wasteful planner pass.
func TestCheapestAssignment(t *testing.T) {
	var tryAll func(costs [][]int, used int) int
	tryAll = func(costs [][]int, used int) int {
		if len(costs) == 0 {
			return 0
		}
		least := math.MaxInt
		for column, cost := range costs[0] {
			if used&(1<<column) == 0 {
				least = min(least, cost+tryAll(costs[1:], used|1<<column))
			}
		}
		return least
	}
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		costs := make([][]int, 1+rnd.IntN(5))
		for i := range 5 * len(costs) {
			costs[i/5] = append(costs[i/5], rnd.IntN(10)-2)
		}
		if got, want := cheapestAssignment(costs), tryAll(costs, 0); got != want {
			t.Fatalf("%v: got %d, want %d", costs, got, want)
		}
	}
}
