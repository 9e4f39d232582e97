package replica

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
	"github.com/boursemq/bourse/internal/model"
)

// Stats reads the statistics of queues and consumers, and moves the machine's counters to the broker's Meters.
type Stats struct {
	core
	backpressure *Backpressure
	problems     *problemWatch

	// The replica lock guards the fields below.
	counting bool                                 // the replay is over, so what the machine counts is new activity
	remote   map[model.QueueID]backend.QueueStats // at a proxy, what Refresh last got from a host
}

// Meters has the figures of backend.Activity. Each machine keeps its own counters, which are moved here on request, and before the machine
// is closed or replaced.
type Meters struct {
	Confirms meter.Stopwatch
	Failed   atomic.Uint64
	Queues   meter.Queues

	EndedFlows [model.FlowCancelled + 1]atomic.Uint64 // by their outcome
}

func statsOf(r *Replica) *Stats { return &r.Stats }

var (
	// callStats returns the statistics of some queues. Those of a missing queue have an empty name.
	callStats = newHostCall("stats", statsOf, func(s *Stats, _ context.Context, ids []model.QueueID) ([]backend.QueueStats, error) {
		all, now := make([]backend.QueueStats, len(ids)), s.env.Now()
		groups := backend.GroupsOfQueue
		if len(ids) > model.MaxShards { // these are not the shards of one queue
			groups = backend.GroupsOfEach
		}
		for i, id := range ids {
			s.readLocal(id, now, groups, &all[i])
		}
		return all, nil
	})
	callConsumers = newHostCall("consumers", statsOf,
		func(s *Stats, _ context.Context, id model.QueueID) (all []model.ConsumerStats, _ error) {
			s.state.InQueue(id, func(q *machine.Queue) { all = slices.Collect(q.Consumers) })
			return all, nil
		})
)

// Refresh gets from a host the statistics that Queue returns at a proxy. If no host replies soon, the earlier figures stay and are marked
// as stale.
func (s *Stats) Refresh(ids []model.QueueID) {
	all, ok := callStats.try(s, ids)
	t := s.env.Routes.Load()
	s.state.Lock()
	defer s.state.Unlock()
	if s.remote == nil {
		s.remote = map[model.QueueID]backend.QueueStats{}
	}
	maps.DeleteFunc(s.remote, func(id model.QueueID, _ backend.QueueStats) bool { return t.Deleted(id) })
	for i, id := range ids {
		stats := s.remote[id]
		stats.Stale = true
		if ok && i < len(all) {
			stats = all[i]
		}
		s.remote[id] = stats
	}
}

// FailsAtHost asks a host whether a queue has a long backlog with jobs in backoff. It returns false if no host replies in time.
func (s *Stats) FailsAtHost(ctx context.Context, id model.QueueID) bool {
	all, ok := callStats.tryUntil(ctx, s, []model.QueueID{id})
	if !ok || len(all) == 0 {
		return false
	}
	q := &all[0]
	return q.Retrying > 0 && q.Ready+q.Unacked+q.Delayed+q.Dying >= model.LongBacklogMessages
}

// becomeHostLocked is called when the replica has become a host. What it has applied to catch up is no activity of the present.
func (s *Stats) becomeHostLocked() {
	s.remote = nil
	s.state.MachineLocked().ForgetActivity()
}

// Queue fills in the statistics of a queue, with up to that many message groups. It returns false if the replica does not have the queue.
func (s *Stats) Queue(id model.QueueID, now model.Instant, groups int, stats *backend.QueueStats) bool {
	if !s.state.IsProxy() && s.readLocal(id, now, groups, stats) {
		return true
	}
	if !s.state.IsProxy() { // checked again, since the replica may have moved away meanwhile
		return false
	}
	def, ok := s.env.Routes.Load().QueueByID(id)
	s.state.Lock()
	defer s.state.Unlock()
	remote, refreshed := s.remote[id]
	*stats = remote
	stats.LargestGroups = remote.LargestGroups[:min(groups, len(remote.LargestGroups))]
	stats.Waiting = s.backpressure.blockedLocked(id)
	stats.Name = def.Name
	stats.Stale = remote.Stale || !refreshed
	return ok
}

func (s *Stats) readLocal(id model.QueueID, now model.Instant, groups int, stats *backend.QueueStats) bool {
	var problems []machine.Problem
	found := s.state.InQueue(id, func(q *machine.Queue) {
		m := s.state.MachineLocked()
		now += m.Ahead
		*stats = backend.QueueStats{
			Stats: q.Stats(), Name: q.Def.Name, Count: q.Counters(), Levels: q.Levels(now), Oldest: q.Oldest(now), Epoch: q.Epoch(),
			MaxMessages: q.Def.MaxMessages, MaxBytes: q.Def.MaxBytes, Waiting: s.backpressure.blockedLocked(id),
			HeldUntil: clock.WallTime(cmp.Or(q.RateLimitedUntil(now), q.GroupsOpen()), m.Offset), Paused: q.Paused(),
			Groups: q.Groups(), LargestGroups: q.LargestGroups(groups, now),
		}
		stats.Length, stats.LengthBytes = q.Length()
		stats.Redelivered = q.Redelivered()
		stats.Flows = q.FlowSummary(now)
		stats.NotDue = stats.Oldest - q.Lag(now)
		problems = s.problems.findLocked(q, now)
	})
	stats.Problems = s.problems.withJobIDs(id, problems)
	return found
}

// Messages returns how many messages a queue holds, in any state. It asks no host.
func (s *Stats) Messages(id model.QueueID) (n int) {
	s.state.InQueue(id, func(q *machine.Queue) {
		counts := q.Stats()
		n = counts.Ready + counts.Unacked + counts.Delayed + counts.Dying
	})
	return n
}

// Consumers returns the consumers of a queue on all nodes, or false if no host replies soon.
func (s *Stats) Consumers(id model.QueueID) ([]model.ConsumerStats, bool) {
	return callConsumers.try(s, id)
}

// collectBatch is how many queues Collect visits each time it takes the lock.
const collectBatch = 64

// Collect moves the machine's counters to the Meters. If queues are deleted meanwhile it may skip another queue, whose counters are then
// collected the next time.
func (s *Stats) Collect() {
	for from, more := 0, true; more; from += collectBatch {
		s.state.Lock()
		queues := s.state.MachineLocked().Order
		more = from+collectBatch < len(queues)
		s.collectLocked(queues[min(from, len(queues)):min(from+collectBatch, len(queues))])
		s.state.Unlock()
	}
}

// collectAllLocked is Collect in one piece.
func (s *Stats) collectAllLocked() { s.collectLocked(s.state.MachineLocked().Order) }

// collectLocked collects the counters of some queues, and those of deleted queues.
func (s *Stats) collectLocked(queues []*machine.Queue) {
	if s.counting && !s.state.IsProxy() {
		s.env.Meters.Queues.Collect(s.env.Routes.Load(), &s.state.MachineLocked().Deleted, machine.CollectAll(queues))
	}
}

func (s *Stats) countingLocked() bool { return s.counting }

// beginCountingLocked begins to count with cmd, unless that is still part of the replay. cmd is nil when the log has just been opened.
func (s *Stats) beginCountingLocked(cmd []byte) {
	if s.env.Mode.IsNew(cmd) {
		s.counting = true
		s.state.MachineLocked().ForgetActivity()
	}
}
