package machine

import "github.com/boursemq/bourse/internal/model"

// This file has what the statistics say about message groups that are paused or have limits. The age of a backlog leaves out paused groups,
// which wait on purpose. Otherwise one paused tenant would raise the alert for a queue that is behind, and so hide whether it is.

// ConfiguredGroups returns up to n message groups that are paused or have limits, in the order of their names, from behind after.
func (q *Queue) ConfiguredGroups(after string, n int, now model.Instant) (found []model.GroupStats) {
	for _, name := range q.groups.Configured(after, n) {
		found = append(found, q.GroupStats(name, now))
	}
	return found
}

// inPausedGroup reports whether e, in any state, belongs to a paused group.
func (q *Queue) inPausedGroup(e Entry) bool {
	return q.groups.PausedGroups() > 0 && q.groups.IsPaused(q.optionalOf(e).group)
}

// firstAtLimit returns the first message of the group that has waited longest for a limit, see groups.Set.FirstAtLimit.
func (q *Queue) firstAtLimit() (Entry, bool) {
	g := q.groups.FirstAtLimit()
	if g == nil {
		return Entry{}, false
	}
	return q.firstOf(g), true
}

// firstUnpausedAt returns the first ready message of a level. If its group is paused, it returns the message that the level serves next.
func (q *Queue) firstUnpausedAt(level int) (e Entry, found bool) {
	q.ready.From(level, 0, func(first Entry) bool {
		e = first
		found = true
		return false
	})
	if !found || !q.inPausedGroup(e) {
		return e, found
	}
	next, g := q.nextFrom(level)
	if next != level {
		return Entry{}, false
	}
	return q.firstAt(level, g), true
}
