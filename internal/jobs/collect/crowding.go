package collect

import "github.com/boursemq/bourse/internal/model"

// crowding finds the groups whose calls stay small because other groups take the handlers. A queue serves its groups in turn, so with more
// groups than handlers each call of Handler.ByGroup gets one job. A group that has only a few jobs is no such case, so a group must come
// back with further small calls while the handlers are never free.
type crowding struct {
	smallCalls map[key]int // for lookup only
}

const (
	crowdedCalls  = 3      // small calls of a group that are no accident
	crowdedGroups = 10_000 // limits the memory; further groups are not counted
)

// note counts a call that starts because all handlers wait, and reports whether its group has had too many small ones.
func (s *crowding) note(to *call) bool {
	if to.group == "" || to.failures > 0 || 2*len(to.jobs) > to.size {
		return false
	}
	n, known := s.smallCalls[to.key]
	if !known && len(s.smallCalls) == crowdedGroups {
		return false
	}
	if s.smallCalls == nil {
		s.smallCalls = map[key]int{}
	}
	s.smallCalls[to.key] = n + 1
	return n+1 == crowdedCalls
}

// forget is called when handlers have been free.
func (s *crowding) forget() { s.smallCalls = nil }

// explainCrowding warns of the settings that keep a crowded call small. Raising only one of them would change nothing.
func (c *Collector) explainCrowding(h *Handler, jobs []*Job) {
	queue := jobs[0].Queue
	if q := jobs[0].Delivery.Settings(); q.GroupConcurrency != model.NoLimit && q.GroupConcurrency < h.Size {
		c.warn(h, queue, "Queue.GroupConcurrency", max(q.GroupConcurrency, 1))
	}
	if c.host.Warned.First(Warning{kind: h.Kind, setting: workConcurrency}) {
		c.host.Log.Warn("calls of HandleMany get few jobs, since Many.ByGroup shares the handlers among all groups with a backlog",
			"queue", queue, "kind", h.Kind, "size", h.Size, "jobs", len(jobs), "limit", c.host.Concurrency,
			"cure", workConcurrency+" of Size for each such group")
	}
}
