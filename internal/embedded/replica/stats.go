package replica

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
)

// UnackedByOwner returns how many messages of the overlay r each consumer of its queue holds. r may be nil.
func (r *Replica) UnackedByOwner(id model.QueueID) map[model.ConsumerID]int {
	held := map[model.ConsumerID]int{}
	r.inQueue(id, func(q *machine.Queue) {
		for stats := range q.Consumers {
			if c := r.consumers[stats.ID]; c != nil && c.outer != nil {
				held[c.outer.id] = stats.Unacked
			}
		}
	})
	return held
}

// askStats returns the statistics of some queues, with an empty name for those that are missing.
var askStats = newQuestion("stats", func(r *Replica, _ context.Context, ids []model.QueueID) ([]backend.QueueStats, error) {
	all, now := make([]backend.QueueStats, len(ids)), r.env.Now()
	for i, id := range ids {
		r.ownStats(id, now, &all[i])
	}
	return all, nil
})

// RefreshStats asks a host for what QueueStats returns at a guest. If none answers soon, the earlier figures stay.
func (r *Replica) RefreshStats(ids []model.QueueID) {
	all, ok := askStats.glance(r, ids)
	t := r.env.Routes.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.heard == nil {
		r.heard = map[model.QueueID]backend.QueueStats{}
	}
	maps.DeleteFunc(r.heard, func(id model.QueueID, _ backend.QueueStats) bool { return t.Deleted(id) })
	for i, id := range ids {
		stats := r.heard[id]
		stats.Stale = true
		if ok && i < len(all) {
			stats = all[i]
		}
		r.heard[id] = stats
	}
}

// QueueStats fills in the statistics of a queue. It returns false if the replica does not have the queue. r may be nil.
func (r *Replica) QueueStats(id model.QueueID, now model.Instant, stats *backend.QueueStats) bool {
	if !r.IsGuest() && r.ownStats(id, now, stats) {
		return true
	}
	if !r.IsGuest() {
		return false
	}
	def, ok := r.env.Routes.Load().QueueByID(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	heard, asked := r.heard[id]
	*stats = heard
	stats.Waiting = r.waitersLocked(id)
	stats.Name = def.Name
	stats.Stale = heard.Stale || !asked
	return ok
}

func (r *Replica) ownStats(id model.QueueID, now model.Instant, stats *backend.QueueStats) bool {
	return r.inQueue(id, func(q *machine.Queue) {
		now += r.m.Ahead
		*stats = backend.QueueStats{
			Stats: q.Stats(), Name: q.Def.Name, Count: q.Count, Levels: q.Levels(now), Oldest: q.Oldest(now), Epoch: q.Epoch(),
			MaxMessages: q.Def.MaxMessages, MaxBytes: q.Def.MaxBytes, Waiting: r.waitersLocked(id),
			HeldUntil: clock.WallTime(cmp.Or(q.RateLimitedUntil(now), q.GroupsOpen()), r.m.Offset), Paused: q.Paused(),
		}
		stats.Length, stats.LengthBytes = q.Length()
	})
}

// Messages returns how many messages a queue holds, in any state. r may be nil.
func (r *Replica) Messages(id model.QueueID) (n int) {
	r.inQueue(id, func(q *machine.Queue) {
		holds := q.Stats()
		n = holds.Ready + holds.Unacked + holds.Delayed + holds.Dying
	})
	return n
}

var askConsumers = newQuestion("consumers", func(r *Replica, _ context.Context, id model.QueueID) (all []model.ConsumerStats, _ error) {
	r.inQueue(id, func(q *machine.Queue) { all = slices.Collect(q.Consumers) })
	return all, nil
})

// ConsumerStats returns the consumers of a queue. r may be nil.
func (r *Replica) ConsumerStats(id model.QueueID) (all []model.ConsumerStats) {
	if r != nil {
		all, _ = askConsumers.glance(r, id)
	}
	return all
}

// NodeStats returns the nodes that have a session in the metadata group, by ascending number.
func (r *Replica) NodeStats(now model.Instant) (all []backend.NodeStats) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.m.Leases(func(node uint64, session uint32, until model.Instant) {
		all = append(all, backend.NodeStats{Node: node, Session: session, Lease: max(0, time.Duration(until-now-r.m.Ahead))})
	})
	return all
}

// meters has the figures of backend.Activity. Machines keep their own counts, which are moved here on request and before they close.
type meters struct {
	Confirms meter.Stopwatch
	Failed   atomic.Uint64
	Queues   meter.Queues
}

// collectBatch is how many queues Collect visits each time it takes the lock.
const collectBatch = 64

// Collect moves the counts of the machine to the meters. If queues are deleted meanwhile it may skip another queue, whose counts are
// collected the next time.
func (r *Replica) Collect() {
	for from, more := 0, true; more; from += collectBatch {
		r.mu.Lock()
		more = from+collectBatch < len(r.m.Order)
		r.collectLocked(r.m.Order[min(from, len(r.m.Order)):min(from+collectBatch, len(r.m.Order))])
		r.mu.Unlock()
	}
}

// collectLocked is Collect for some queues, and for those that were deleted.
func (r *Replica) collectLocked(queues []*machine.Queue) {
	if r.metered {
		r.env.Meters.Queues.Collect(r.env.Routes.Load(), &r.m.Deleted, machine.CollectAll(queues))
	}
}

// meterFromLocked begins to count unless the log is still replayed. cmd is nil when the log has just been opened.
func (r *Replica) meterFromLocked(cmd []byte) {
	if r.env.Mode.IsNew(cmd) {
		r.metered = true
		r.m.ForgetActivity()
	}
}
