package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// This file has what the statistics say about message groups that are paused or have limits. The age of a backlog leaves out paused groups,
// which wait on purpose. Otherwise one paused tenant would raise the alert for a queue that is behind, and so hide whether it is.

// ConfiguredGroups returns up to n message groups that are paused or have limits, in the order of their names, from behind after.
func (q *Queue) ConfiguredGroups(after string, n int, now model.Instant) (found []model.GroupStats) {
	if q.controls == nil || n <= 0 {
		return nil
	}
	btree.AscendGreaterOrEqual(q.controls.byName, groupControl{name: after}, func(c groupControl) bool {
		if c.name != after {
			found = append(found, q.GroupStats(c.name, now))
		}
		return len(found) < n
	})
	return found
}

func (q *Queue) pausedGroups() int {
	if q.controls == nil {
		return 0
	}
	return q.controls.paused
}

// pausedReady returns how many ready messages belong to paused groups.
func (q *Queue) pausedReady() int {
	if q.groups == nil {
		return 0
	}
	return q.groups.pausedReady
}

// inPausedGroup reports whether e, in any state, belongs to a paused group.
func (q *Queue) inPausedGroup(e Entry) bool {
	return q.pausedGroups() > 0 && q.controls.of(q.optionalOf(e).group).paused
}

// firstAtLimit returns the first message of the group that was served longest ago, among those that wait for a limit and are not paused.
// It scans a bounded number of groups, so it finds none behind thousands that have only unacked messages or backoffs.
func (q *Queue) firstAtLimit() (e Entry, found bool) {
	left := stepLimit
	btree.AscendGreaterOrEqual(q.groups.positions, groupPosition{level: noLevel}, func(at groupPosition) bool {
		if at.group.ready > 0 {
			first := q.groups.first(at.group)
			e, found = q.ready.Find(first.level, first.seq)
		}
		left--
		return !found && left > 0
	})
	return e, found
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
