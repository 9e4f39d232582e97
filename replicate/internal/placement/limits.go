package placement

import (
	"math"
	"slices"
)

// Load and bytes of a node, as multiples of the mean. A node sheds replicas above highMark, and is given replicas only up to fillMark. The
// gap is the hysteresis: noise below that size cannot make a node shed what it was given.
const (
	highMark   = 1.45 // a little below the promised 1.5, since a measurement may be too low
	fillMark   = 1.2
	zoneMark   = 1.25 // replaces highMark, as a multiple of the fair share, in a zone so small that its nodes must have more than the mean
	largeGroup = 0.2  // a group above this takes a node from the mean beyond fillMark, so it may fit only where others are shed
	besideHot  = 0.05 // what a node keeps beside a group that is above highMark alone
)

const (
	diskHigh = 0.9 // of its disk: a node sheds replicas above this, and no move takes it there
	diskFill = 0.8 // balancing fills a disk up to this

	// shareMark is the part of its fair number of replicas up to which a node is filled. With 1, every failure would start a second wave
	// of moves, to even out the first.
	shareMark = 0.9
)

// negligible is the lower bound for the mean of a node, so that differences in a nearly idle cluster move nothing. Its load equals busyLoad
// in package leaders.
var negligible = amounts{load: 100, bytes: 256 << 20, count: 1}

type limits struct {
	fair       amounts // what the node would have under perfect balance; for load and bytes at least the mean
	high, fill amounts
	share      float64 // replicas
}

func (w *workingCopy) limitsOf(n *node, fair amounts) limits {
	m := limits{fair: fair, share: math.Floor(shareMark*fair[count] + 1e-6)} // the bisection may end just below a whole number
	for _, r := range measured {
		m.fair[r] = max(fair[r], w.mean[r])
		m.high[r] = max(highMark*w.mean[r], zoneMark*fair[r])
		m.fill[r] = m.high[r] * fillMark / highMark
	}
	m.fill[bytes] = min(m.fill[bytes], diskFill*n.disk)
	return m
}

// fairShares sets w.mean, and returns by zone what each of its nodes has under perfect balance, once all groups have their replicas.
func (w *workingCopy) fairShares() (fair [MaxNodes]amounts) {
	var nodes [MaxNodes]float64 // by zone
	for _, n := range w.nodes {
		nodes[n.zone]++
	}
	totals := make([]amounts, len(w.nodes)+1) // of one replica of each group, by the number of replicas
	for _, g := range w.groups {
		replicas := g.Want
		if !g.majority {
			replicas = g.count(func(n *node) bool { return !n.departs })
		}
		for r, size := range g.size {
			totals[min(replicas, len(w.nodes))][r] += size
		}
	}
	for replicas, total := range totals {
		if replicas == 0 || total[count] == 0 {
			continue
		}
		perNode := spread(float64(replicas), nodes[:])
		for r := range total {
			w.mean[r] += total[r] * float64(replicas) / float64(len(w.nodes))
			for zone := range fair {
				fair[zone][r] += total[r] * perNode[zone]
			}
		}
	}
	for r := range w.mean {
		w.mean[r] = max(w.mean[r], negligible[r])
	}
	return fair
}

// spread returns, for each zone, the fraction of the groups with the given number of replicas that each of its nodes holds. Separation
// comes first: it gives each zone level or level+1 replicas of a group, or as many as it has nodes. Within those bounds all nodes get the
// same. For example, three replicas in zones of 2, 4 and 4 nodes give 1/2, 1/4 and 1/4.
func spread(replicas float64, nodes []float64) []float64 {
	inZones := func(each func(nodes float64) float64) (sum float64) {
		for _, n := range nodes {
			if n > 0 {
				sum += each(n)
			}
		}
		return sum
	}
	level := 0.0
	for inZones(func(n float64) float64 { return min(n, level+1) }) < replicas {
		level++
	}
	inZone := func(n, fraction float64) float64 { return min(max(fraction*n, level), level+1, n) }
	low, high := 0.0, 1.0
	for range 40 {
		if middle := (low + high) / 2; inZones(func(n float64) float64 { return inZone(n, middle) }) < replicas {
			low = middle
		} else {
			high = middle
		}
	}
	perNode := slices.Clone(nodes)
	for zone, n := range nodes {
		if n > 0 {
			perNode[zone] = inZone(n, high) / n
		}
	}
	return perNode
}

// limit returns the amount above which a node sheds replicas. A group cannot be split, so a group that is too large for any node raises the
// limit.
func (w *workingCopy) limit(n *node, r resource) float64 {
	limit := n.high[r]
	if n.has[r] > limit {
		limit = max(limit, n.largest(r).size[r]+besideHot*w.mean[r])
	}
	return limit
}

func (n *node) largest(r resource) (largest *group) {
	for _, g := range n.groups {
		if largest == nil || g.size[r] > largest.size[r] {
			largest = g
		}
	}
	return largest
}

// short reports whether a node has less than its share of replicas. A node that has its share of load or bytes does not count as short.
func (n *node) short() bool {
	return n.has[count] < n.share && n.has[load] < n.fair[load] && n.has[bytes] < n.fair[bytes]
}

// hasRoom reports whether a replica can be stored on a node, whatever that does to the balance.
func (n *node) hasRoom(g *group) bool { return n.free-g.size[bytes] > (1-diskHigh)*n.disk }

func (n *node) crowdsDisk(g *group) bool { return n.has[bytes]+g.size[bytes] > diskFill*n.disk }

// fit says what a further replica does to a node.
type fit int

const (
	fits      fit = iota
	displaces     // the node may have to shed small groups
	overloads     // it may have to shed large ones
)

func (w *workingCopy) fit(n *node, g *group) fit {
	if n.crowdsDisk(g) {
		return overloads
	}
	worst := fits
	for _, r := range measured {
		switch almostNothing := besideHot / 2 * w.mean[r]; {
		case n.has[r]+g.size[r] <= n.fill[r], n.has[r] <= almostNothing:
		case n.large[r]+g.size[r] <= n.fill[r], n.large[r] <= almostNothing:
			worst = displaces
		default:
			return overloads
		}
	}
	return worst
}

// displaced returns how many groups a node has to shed at least, to be within its limits with a further replica. A large group counts
// twice, since it may displace others in turn.
func (w *workingCopy) displaced(n *node, g *group) (most float64) {
	sizes := make([]float64, len(n.groups))
	for _, r := range measured {
		for i, other := range n.groups {
			sizes[i] = other.size[r]
		}
		slices.Sort(sizes)
		room, shed := max(n.high[r]-g.size[r], besideHot*w.mean[r]), 0.0
		for _, size := range sizes {
			room -= size
			if room < 0 {
				shed += 1 + last(size > largeGroup*w.mean[r])
			}
		}
		most = max(most, shed)
	}
	return most
}
