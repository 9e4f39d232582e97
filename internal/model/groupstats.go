package model

import (
	"cmp"
	"slices"
	"time"
)

// GroupStats is the source of bourse.GroupStats, which describes the fields.
type GroupStats struct {
	ID                               string
	Backlog, Ready, Delayed, Unacked int
	Suspended                        int
	Oldest                           time.Duration
	Paused                           bool
	Limits                           GroupLimits
}

// GroupLimits is bourse.GroupLimits.
type GroupLimits struct {
	Concurrency int
	Rate        Rate
}

// CompareGroups orders message groups by their backlogs, largest first, and equal ones by ID.
func CompareGroups(a, b GroupStats) int {
	return cmp.Or(cmp.Compare(b.Backlog, a.Backlog), cmp.Compare(a.ID, b.ID))
}

// MergeGroups returns the n largest message groups in the lists of a queue's shards. A group is in several lists only if its messages
// were published to shards by name. Its figures are then added up. An empty ID is one that a server has withheld.
func MergeGroups(n int, lists [][]GroupStats) []GroupStats {
	if len(lists) == 1 {
		return lists[0]
	}
	all := slices.Concat(lists...)
	slices.SortStableFunc(all, func(a, b GroupStats) int { return cmp.Compare(a.ID, b.ID) })
	merged := all[:0]
	for _, g := range all {
		if len(merged) == 0 || merged[len(merged)-1].ID != g.ID || g.ID == "" {
			merged = append(merged, g)
			continue
		}
		sum := &merged[len(merged)-1]
		sum.Backlog += g.Backlog
		sum.Ready += g.Ready
		sum.Delayed += g.Delayed
		sum.Suspended += g.Suspended
		sum.Unacked += g.Unacked
		sum.Oldest = max(sum.Oldest, g.Oldest)
	}
	slices.SortFunc(merged, CompareGroups)
	return merged[:min(n, len(merged))]
}
