package machine

import "github.com/boursemq/bourse/internal/model"

// GroupsOpen returns when a rate next unblocks a message group, if messages outside paused groups are ready and none can be delivered.
// Otherwise it returns 0. It scans a bounded number of buckets, and ignores whether their groups wait, so the time may be too early.
func (q *Queue) GroupsOpen() model.Instant {
	if !q.groups.HasRates() || q.ready.Len() == q.groups.PausedReady() || q.servable() {
		return 0
	}
	return q.groups.NextOpening()
}
