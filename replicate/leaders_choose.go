package replicate

import (
	"cmp"
	"slices"
)

// weightOf returns the load of a group, or 0 if that is too small to matter.
func weightOf(s seat) float64 {
	if s.load < busyLoad {
		return 0
	}
	return s.load
}

// tally returns how many groups each node leads, and their weight.
func tally(seats []seat) (count map[uint64]int, weight map[uint64]float64) {
	count = map[uint64]int{}
	weight = map[uint64]float64{}
	for _, s := range seats {
		count[s.leader]++
		weight[s.leader] += weightOf(s)
	}
	return count, weight
}

// crowding returns for groups of the sets how a move to the node self would change the sum, over all sets and nodes, of the squares of what
// a node leads of a set. It is given in halves.
func crowding(self uint64, seats []seat, sets [][]uint64) map[uint64]int {
	leaders, change := map[uint64]uint64{}, map[uint64]int{}
	for _, s := range seats {
		leaders[s.groupID] = s.leader
	}
	for _, set := range sets {
		count := map[uint64]int{}
		for _, groupID := range set {
			count[leaders[groupID]]++
		}
		for _, groupID := range set {
			change[groupID] += count[self] + 1 - count[leaders[groupID]]
		}
	}
	return change
}

// choose returns the group that the node self should take over; 0: none. Load comes first, then the sets that are to be apart, then the
// number of groups.
//
// A move for load lowers the sum of the squares of the nodes' weights. A move for a set does not raise that, and lowers the sum of
// crowding. A move for numbers raises neither, and lowers the sum of the squares of the nodes' counts. So under a steady load the moves
// come to an end.
func choose(self uint64, seats []seat, sets ...[]uint64) uint64 {
	if slices.ContainsFunc(seats, func(s seat) bool { return s.lags || s.leader == 0 }) {
		return 0
	}
	count, weight := tally(seats)
	crowds := crowding(self, seats, sets)
	var forLoad, forCount []seat
	for _, s := range seats {
		switch after := weight[self] + weightOf(s); {
		case s.stays || s.leader == self:
		case weightOf(s) > 0 && after <= loadShare*weight[s.leader]:
			forLoad = append(forLoad, s)
		case weightOf(s) > 0 && after > weight[s.leader]:
		case crowds[s.groupID] < 0, crowds[s.groupID] == 0 && count[s.leader] >= count[self]+2:
			forCount = append(forCount, s)
		}
	}
	gain := func(s seat) float64 { return weightOf(s) * (weight[s.leader] - weight[self] - weightOf(s)) }
	switch {
	case len(forLoad) > 0:
		return slices.MaxFunc(forLoad, func(a, b seat) int { return cmp.Compare(gain(a), gain(b)) }).groupID
	case len(forCount) > 0:
		return slices.MinFunc(forCount, func(a, b seat) int {
			return cmp.Or(crowds[a.groupID]-crowds[b.groupID], count[b.leader]-count[a.leader], cmp.Compare(weightOf(a), weightOf(b)))
		}).groupID
	}
	return 0
}

// successors returns for each group that the node self leads which of the other voters should get it.
func successors(self uint64, othersIn func(groupID uint64) []uint64, seats []seat) map[uint64]uint64 {
	count, weight := tally(seats)
	next := map[uint64]uint64{}
	for _, s := range slices.SortedStableFunc(slices.Values(seats), func(a, b seat) int { return cmp.Compare(weightOf(b), weightOf(a)) }) {
		if s.leader != self {
			continue
		}
		others := othersIn(s.groupID)
		if len(others) == 0 {
			continue
		}
		to := slices.MinFunc(others, func(a, b uint64) int {
			if weightOf(s) > 0 && weight[a] != weight[b] {
				return cmp.Compare(weight[a], weight[b])
			}
			return count[a] - count[b]
		})
		next[s.groupID] = to
		count[to]++
		weight[to] += weightOf(s)
	}
	return next
}

const (
	busyLoad  = 100 // commands a second; a lower load counts as none
	loadShare = 0.8 // a move for load must leave the taker with this share of what the giver had, or less
)
