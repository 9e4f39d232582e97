package leaders

import (
	"cmp"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/group"
)

// weightOf returns the load of a group, or 0 if that is too small to matter.
func weightOf(s group.View) float64 {
	if s.Load < busyLoad {
		return 0
	}
	return s.Load
}

// tally returns how many groups each node leads, and their weight.
func tally(views []group.View) (count map[uint64]int, weight map[uint64]float64) {
	count = map[uint64]int{}
	weight = map[uint64]float64{}
	for _, s := range views {
		count[s.Leader]++
		weight[s.Leader] += weightOf(s)
	}
	return count, weight
}

// crowding returns, for each group in the sets, how moving its leadership to self would change the crowding. The crowding is the sum, over
// all sets and nodes, of (groups of the set that the node leads)². The result is half the change.
func crowding(self uint64, views []group.View, sets [][]uint64) map[uint64]int {
	leaders, change := map[uint64]uint64{}, map[uint64]int{}
	for _, s := range views {
		leaders[s.GroupID] = s.Leader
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

// choose returns the group that the node self should take over, or 0. It balances the load first, then separates the groups of each set,
// and then balances the number of groups.
//
// A move for load lowers the sum of the squares of the nodes' weights. A move for a set does not raise that sum, and lowers the crowding. A
// move for numbers raises neither, and lowers the sum of the squares of the nodes' counts. So under a steady load the moves come to an end.
func choose(self uint64, views []group.View, sets ...[]uint64) uint64 {
	if slices.ContainsFunc(views, func(s group.View) bool { return s.Lags || s.Leader == 0 }) {
		return 0
	}
	count, weight := tally(views)
	crowds := crowding(self, views, sets)
	var forLoad, forCount []group.View
	for _, s := range views {
		switch after := weight[self] + weightOf(s); {
		case s.Stays || s.Leader == self:
		case weightOf(s) > 0 && after <= loadShare*weight[s.Leader]:
			forLoad = append(forLoad, s)
		case weightOf(s) > 0 && after > weight[s.Leader]:
		case crowds[s.GroupID] < 0, crowds[s.GroupID] == 0 && count[s.Leader] >= count[self]+2:
			forCount = append(forCount, s)
		}
	}
	gain := func(s group.View) float64 { return weightOf(s) * (weight[s.Leader] - weight[self] - weightOf(s)) }
	switch {
	case len(forLoad) > 0:
		return slices.MaxFunc(forLoad, func(a, b group.View) int { return cmp.Compare(gain(a), gain(b)) }).GroupID
	case len(forCount) > 0:
		return slices.MinFunc(forCount, func(a, b group.View) int {
			return cmp.Or(crowds[a.GroupID]-crowds[b.GroupID], count[b.Leader]-count[a.Leader], cmp.Compare(weightOf(a), weightOf(b)))
		}).GroupID
	}
	return 0
}

// successors returns for each group that the node self leads which of the other voters should get it.
func successors(self uint64, othersIn func(groupID uint64) []uint64, views []group.View) map[uint64]uint64 {
	count, weight := tally(views)
	next := map[uint64]uint64{}
	busiestFirst := func(a, b group.View) int { return cmp.Compare(weightOf(b), weightOf(a)) }
	for _, s := range slices.SortedStableFunc(slices.Values(views), busiestFirst) {
		if s.Leader != self {
			continue
		}
		others := othersIn(s.GroupID)
		if len(others) == 0 {
			continue
		}
		to := slices.MinFunc(others, func(a, b uint64) int {
			if weightOf(s) > 0 && weight[a] != weight[b] {
				return cmp.Compare(weight[a], weight[b])
			}
			return count[a] - count[b]
		})
		next[s.GroupID] = to
		count[to]++
		weight[to] += weightOf(s)
	}
	return next
}

const (
	busyLoad  = 100 // commands a second; a lower load counts as none
	loadShare = 0.8 // after a move for load, the new leader has at most this fraction of the old leader's load
)
