package groups

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// Stats returns the counts and limits of one group, which need not exist.
func (set *Set) Stats(name string) model.GroupStats {
	control := set.controls.of(name)
	s := model.GroupStats{ID: name, Paused: control.paused, Limits: control.limits}
	if g := set.Find(name); g != nil {
		s.Ready = g.ready
		s.Unacked = g.counted
	}
	if b := set.backlogOf(name); b != nil {
		s.Backlog = b.size()
		s.Delayed = int(b.delayed)
		s.Unacked -= int(b.blocking)
	}
	return s
}

// Backlog returns the number of ready and delayed messages of a group.
func (set *Set) Backlog(name string) int { return set.backlogOf(name).size() }

// Largest yields the names of the groups with a backlog, largest first. Among equals, those that have had their size longest come first.
func (set *Set) Largest(yield func(name string) bool) {
	for b := range set.backlogs.all {
		if !yield(b.name) {
			return
		}
	}
}

// Configured returns the names of up to n groups that are paused or have limits, in order, from behind after.
func (set *Set) Configured(after string, n int) (found []string) {
	if set.controls == nil || n <= 0 {
		return nil
	}
	btree.AscendGreaterOrEqual(set.controls.byName, groupControl{name: after}, func(c groupControl) bool {
		if c.name != after {
			found = append(found, c.name)
		}
		return len(found) < n
	})
	return found
}

// IsPaused reports whether a group is paused.
func (set *Set) IsPaused(name string) bool { return set.controls.of(name).paused }

// FirstAtLimit returns the group that was served longest ago among those that wait for a limit and are not paused, or nil. It scans a
// bounded number of groups, so it finds none behind thousands that have only unacked messages or backoffs.
func (set *Set) FirstAtLimit() (found *Group) {
	left := scanLimit
	btree.AscendGreaterOrEqual(set.order.positions, groupPosition{level: NoLevel}, func(at groupPosition) bool {
		if at.group.ready > 0 {
			found = at.group
		}
		left--
		return found == nil && left > 0
	})
	return found
}

// FirstBackoff returns the lowest seq among the messages of a group that are in a backoff.
func (set *Set) FirstBackoff(name string) (seq uint64, found bool) {
	btree.AscendGreaterOrEqual(set.backlogs.retries, groupRetry{group: name}, func(first groupRetry) bool {
		seq = first.seq
		found = first.group == name
		return false
	})
	return seq, found
}

// backoffScanLimit is the most messages or groups that WithBackoffs looks at.
const backoffScanLimit = 256

// PausedGroups returns how many groups are paused.
func (set *Set) PausedGroups() int {
	if set.controls == nil {
		return 0
	}
	return set.controls.paused
}

// PausedReady returns how many ready messages belong to paused groups.
func (set *Set) PausedReady() int {
	if set.order == nil {
		return 0
	}
	return set.order.pausedReady
}

// WithBackoffs yields the message groups that have a message in a backoff. If they are too many, it yields those among the largest
// groups, since most of the others have no message that could wait.
func (set *Set) WithBackoffs(yield func(name string) bool) {
	if btree.Len(set.backlogs.retries) <= backoffScanLimit {
		last := ""
		for r := range btree.All(set.backlogs.retries) {
			if r.group != last && !yield(r.group) {
				return
			}
			last = r.group
		}
		return
	}
	left := backoffScanLimit
	for b := range set.backlogs.all {
		left--
		if left < 0 || b.blocking > 0 && !yield(b.name) {
			return
		}
	}
}
