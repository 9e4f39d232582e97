package machine

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the statistics of message groups, which the broker reads between two commands. Nothing here changes the queue.

// Groups returns the number of message groups that have a backlog.
func (q *Queue) Groups() int { return q.groups.Backlogs() }

// LargestGroups returns the n message groups with the largest backlogs, in the order of model.CompareGroups. If equal groups compete for
// the last places, those that have had their size longest get them.
func (q *Queue) LargestGroups(n int, now model.Instant) []model.GroupStats {
	n = min(n, q.groups.Backlogs())
	if n <= 0 {
		return nil
	}
	largest := make([]model.GroupStats, 0, n)
	for name := range q.groups.Largest {
		largest = append(largest, q.GroupStats(name, now))
		if len(largest) == n {
			break
		}
	}
	slices.SortFunc(largest, model.CompareGroups)
	return largest
}

// GroupStats returns the statistics of one message group, which need not exist, in logarithmic time.
func (q *Queue) GroupStats(name string, now model.Instant) model.GroupStats {
	s := q.groups.Stats(name)
	if q.journals != nil {
		s.Suspended = q.journals.SuspendedIn(name)
	}
	if s.Ready > 0 {
		e := q.firstOf(q.groups.Find(name))
		s.Oldest = max(0, time.Duration(now-e.Arrived))
	}
	if s.Delayed == 0 {
		return s
	}
	if d, ok := q.oldestBackoff(name); ok {
		s.Oldest = max(s.Oldest, time.Duration(now-d.Arrived))
	}
	return s
}

// oldestBackoff returns the oldest message of a group that is in a backoff. A message with a group never gets a new seq, so the lowest seq
// has arrived first.
func (q *Queue) oldestBackoff(name string) (d delayed, found bool) {
	seq, ok := q.groups.FirstBackoff(name)
	if !ok {
		return d, false
	}
	return btree.Get(q.delayed, delayed{q.delayOf(seq), Entry{Seq: seq}})
}
