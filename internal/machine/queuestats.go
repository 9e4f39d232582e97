package machine

import (
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

// This file has the statistics that the broker reads from a queue between two commands. Nothing here changes the state of the queue.

// Stats returns what q holds now. The totals are in Count.
func (q *Queue) Stats() model.Stats {
	suspended, _ := q.suspendedTotals()
	return model.Stats{
		Ready: q.ready.Len(), Unacked: q.ledger.Len(), Delayed: btree.Len(q.delayed), Suspended: suspended, Dying: btree.Len(q.dying),
		Bytes:     q.ready.Bytes() + q.ledger.Bytes() + q.delayedBytes + q.dyingBytes,
		Consumers: q.consumers.Subscribed(), IDs: q.ids.Len(), InboxIDs: q.inbox.Len(),
		PausedGroups: q.groups.PausedGroups(), PausedReady: q.groups.PausedReady(), Retrying: q.retrying,
	}
}

// isRetrying reports whether the delayed message e counts in Stats.Retrying. It goes by the state alone, so that a restart does not change
// the count. A message that has failed therefore counts even if its latest delivery was released.
func (q *Queue) isRetrying(e *Entry) bool { return e.Failures > 0 && !q.isSuspended(e) }

// countRetrying adds e, which enters or leaves the delayed messages, n times to Stats.Retrying if it belongs there.
func (q *Queue) countRetrying(e *Entry, n int) {
	if q.isRetrying(e) {
		q.retrying += n
	}
}

// Deliverable returns an upper bound for the messages that a consumer with room would get at the time now. It is 0 only if there are none:
// the queue is empty, paused or at a limit, or all ready messages belong to blocked message groups.
func (q *Queue) Deliverable(now model.Instant) int {
	most := q.ready.Len() - q.groups.PausedReady()
	if q.Def.Concurrency != 0 {
		most = min(most, q.Def.Concurrency-q.ledger.Len())
	}
	switch {
	case most <= 0 || q.throttle.paused || !q.servable() || q.RateLimitedUntil(now) != 0:
		return 0
	case q.Def.Rate.Deliveries != 0:
		return min(most, max(q.Def.Rate.Tokens(q.throttle.bucket, now), 1))
	}
	return most
}

// Levels returns the state of each level at the time now, from level 0. It returns nil for a queue with one level.
func (q *Queue) Levels(now model.Instant) []model.LevelStats {
	if q.Def.Priorities < 2 {
		return nil
	}
	all := make([]model.LevelStats, q.Def.Priorities)
	for i := range q.ready.Levels() {
		all[i].Ready = q.ready.LenAt(i)
		if e, ok := q.firstUnpausedAt(i); ok {
			all[i].Oldest = max(0, time.Duration(now-e.Arrived))
		}
	}
	return all
}

// Oldest returns how long the next message to be served has waited, or 0 if no message is ready. It leaves out paused groups.
func (q *Queue) Oldest(now model.Instant) time.Duration {
	next, ok := q.nextUnpaused(now)
	if !ok {
		return 0
	}
	return max(0, time.Duration(now-next.Arrived))
}

// nextUnpaused is Head without the messages of paused groups.
func (q *Queue) nextUnpaused(now model.Instant) (Entry, bool) {
	next, ok := q.Head(now)
	if ok && q.inPausedGroup(next) { // then all groups are blocked
		return q.firstAtLimit()
	}
	return next, ok
}
