package api_test

import (
	"cmp"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal: the statistics of message groups are right after each step of TestModelAPI. Method: the reference counts its messages.

// groupStats returns the groups that have a backlog, largest first, without Unacked.
func (r *reference) groupStats(q *refQueue) (all []bourse.GroupStats) {
	for i, e := range slices.Concat(q.ready, q.delayed) {
		if e.group == "" {
			continue
		}
		at := slices.IndexFunc(all, func(g bourse.GroupStats) bool { return g.ID == e.group })
		if at < 0 {
			at = len(all)
			all = append(all, bourse.GroupStats{ID: e.group})
		}
		g, ready := &all[at], i < len(q.ready)
		g.Backlog++
		if ready {
			g.Ready++
		} else {
			g.Delayed++
		}
		if ready || e.deliveries > 0 {
			g.Oldest = max(g.Oldest, r.clock.Now().Sub(e.arrived))
		}
	}
	slices.SortFunc(all, func(a, b bourse.GroupStats) int { return cmp.Or(b.Backlog-a.Backlog, cmp.Compare(a.ID, b.ID)) })
	return all
}

// compareGroups compares the message groups of a queue with the reference, and removes them from stats.
func (s *sequence) compareGroups(stats *bourse.QueueStats) {
	want := s.ref.groupStats(s.ref.queue(stats.Name))
	require.Equal(s.t, len(want), stats.Groups, "groups of %s", stats.Name)
	require.Len(s.t, stats.LargestGroups, min(len(want), 1))
	if len(want) > 0 {
		require.Equal(s.t, want[0].Backlog, stats.LargestGroups[0].Backlog)
		largest, err := s.b.LargestGroups(ctx, stats.Name, bourse.MaxListedGroups)
		require.NoError(s.t, err)
		for i, g := range largest {
			alone, err := s.b.GroupStats(ctx, stats.Name, g.ID)
			require.NoError(s.t, err)
			require.Equal(s.t, g, alone)
			largest[i] = bourse.GroupStats{ID: g.ID, Backlog: g.Backlog, Ready: g.Ready, Delayed: g.Delayed, Oldest: g.Oldest}
		}
		require.Equal(s.t, want, largest)
	}
	stats.Groups = 0
	stats.LargestGroups = nil
}
