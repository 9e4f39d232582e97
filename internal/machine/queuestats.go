package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
)

// This file is what the broker asks of a queue between two commands. Nothing here changes the queue.

// Stats is what a queue holds at one moment.
type Stats struct {
	Ready     int   // messages that wait for a consumer
	Unacked   int   // messages that consumers hold
	Delayed   int   // messages that wait for a time
	Dying     int   // dead messages that are not in their dead-letter queues yet
	Bytes     int64 // size of all these messages
	Consumers int   // consumers that are sent messages; those of Get do not count
	IDs       int   // message ids that Settings.Dedup remembers; some may have expired
	InboxIDs  int   // likewise, ids that the inbox remembers
}

// Stats returns what q holds now. The totals are in Count.
func (q *Queue) Stats() Stats {
	return Stats{
		Ready: q.ready.n, Unacked: q.ledger.n, Delayed: btree.Len(q.delayed), Dying: btree.Len(q.dying),
		Bytes:     q.ready.bytes + q.ledger.bytes + q.delayedBytes + q.dyingBytes,
		Consumers: q.consumers(), IDs: q.ids.len(), InboxIDs: q.inbox.len(),
	}
}

// Deliverable returns an upper bound of the messages that a consumer with room would get at a time. It is 0 only if there are none: the
// queue is empty, paused or at a limit, or all ready messages belong to message groups that are held.
func (q *Queue) Deliverable(now Instant) int {
	most := q.ready.n
	if q.Def.Concurrency != 0 {
		most = min(most, q.Def.Concurrency-q.ledger.n)
	}
	switch {
	case most <= 0 || q.throttle.paused || !q.servable() || q.HeldUntil(now) != 0:
		return 0
	case q.Def.Rate.Deliveries != 0:
		return min(most, max(q.Def.Rate.holds(q.throttle.bucket, now), 1))
	}
	return most
}

// LevelStats is the state of one level of a queue with priorities.
type LevelStats struct {
	Ready  int           // messages that wait for a consumer
	Oldest time.Duration // how long the first of them has waited since it arrived; 0 if there is none
}

// Levels returns the state of each level at a time, from level 0; nil for a queue with one level.
func (q *Queue) Levels(now Instant) []LevelStats {
	if q.Def.Priorities < 2 {
		return nil
	}
	all := make([]LevelStats, q.Def.Priorities)
	for i := range q.ready.lines {
		all[i].Ready = q.ready.at(i)
		q.ready.from(i, 0, func(e Entry) bool {
			all[i].Oldest = max(0, time.Duration(now-e.Arrived))
			return false
		})
	}
	return all
}

// Oldest returns how long the message that is served next has waited at a time; 0 if none is ready.
func (q *Queue) Oldest(now Instant) time.Duration {
	next, ok := q.Foremost(now)
	if !ok {
		return 0
	}
	return max(0, time.Duration(now-next.Arrived))
}
