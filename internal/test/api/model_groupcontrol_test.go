package api_test

import (
	"maps"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal and method as in model_reference_test.go, for the pause and the concurrency of one message group. The reference model of
// internal/machine draws its rate.

type refControl struct {
	paused      bool
	concurrency int
}

func (s *sequence) controlGroup() {
	name, group := one(s.t, "queue", allQueues), one(s.t, "group", []string{"g", "g", "h"})
	q := s.ref.queue(name)
	if q == nil {
		s.same(s.b.PauseGroup(ctx, name, group), bourse.ErrNotFound, "pause %s of %s", group, name)
		return
	}
	c := q.controls[group]
	switch action := one(s.t, "action", []string{"pause", "pause", "resume", "limit"}); action {
	case "pause":
		require.NoError(s.t, s.b.PauseGroup(ctx, name, group))
		c.paused = true
	case "resume":
		require.NoError(s.t, s.b.ResumeGroup(ctx, name, group))
		c.paused = false
	default:
		c.concurrency = one(s.t, "concurrency", []int{0, 1, 3, bourse.NoLimit})
		require.NoError(s.t, s.b.SetGroupLimits(ctx, name, group, bourse.GroupLimits{Concurrency: c.concurrency}))
	}
	if q.controls == nil {
		q.controls = map[string]refControl{}
	}
	q.controls[group] = c
	maps.DeleteFunc(q.controls, func(_ string, c refControl) bool { return c == refControl{} })
	s.ref.dispatch(q)

	listed, err := s.b.ConfiguredGroups(ctx, name, "", 10)
	require.NoError(s.t, err)
	got := map[string]refControl{}
	for _, g := range listed {
		got[g.ID] = refControl{g.Paused, g.Limits.Concurrency}
	}
	require.Equal(s.t, q.controls, got)
}

func (q *refQueue) pausedReady() (n int) {
	for _, e := range q.ready {
		if q.controls[e.group].paused {
			n++
		}
	}
	return n
}

// addPausedGroups completes the statistics of q.
func (q *refQueue) addPausedGroups(s *bourse.QueueStats, now time.Time) {
	s.PausedReady = q.pausedReady()
	for _, c := range q.controls {
		if c.paused {
			s.PausedGroups++
		}
	}
	for level := range s.Levels {
		var first *refEntry
		for _, e := range q.ready {
			if e.level == level && (first == nil || e.seq < first.seq) {
				first = e
			}
		}
		if first == nil || !q.controls[first.group].paused {
			continue
		}
		s.Levels[level].Oldest = 0
		for _, e := range q.heads() {
			if e.level == level {
				s.Levels[level].Oldest = now.Sub(e.arrived)
			}
		}
	}
}
