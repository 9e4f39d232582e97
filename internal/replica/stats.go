package replica

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/meter"
)

// UnackedByOwner returns how many messages of the overlay s each consumer of its queue holds. s may be nil.
func (s *Replica) UnackedByOwner(id machine.QueueID) map[machine.ConsumerID]int {
	held := map[machine.ConsumerID]int{}
	s.inQueue(id, func(q *machine.Queue) {
		for c := range q.Consumers {
			if part := s.subs[c.ID]; part != nil && part.outer != nil {
				held[part.outer.id] = c.Unacked
			}
		}
	})
	return held
}

// QueueStats fills in the statistics of a queue. It returns false if the replica does not have the queue. s may be nil.
func (s *Replica) QueueStats(id machine.QueueID, now machine.Instant, stats *backend.QueueStats) bool {
	return s.inQueue(id, func(q *machine.Queue) {
		now += s.m.Ahead
		*stats = backend.QueueStats{
			Stats: q.Stats(), Name: q.Def.Name, Count: q.Count, Levels: q.Levels(now), Oldest: q.Oldest(now), Epoch: q.Epoch(),
			MaxMessages: q.Def.MaxMessages, MaxBytes: q.Def.MaxBytes, Waiting: s.waitersLocked(id),
			Paused: q.Paused(), HeldUntil: machine.WallTime(q.HeldUntil(now), s.m.Offset),
		}
		stats.Length, stats.LengthBytes = q.Length()
	})
}

// Messages returns how many messages a queue holds, in any state. s may be nil.
func (s *Replica) Messages(id machine.QueueID) (n int) {
	s.inQueue(id, func(q *machine.Queue) {
		holds := q.Stats()
		n = holds.Ready + holds.Unacked + holds.Delayed + holds.Dying
	})
	return n
}

// ConsumerStats returns the consumers of a queue. s may be nil.
func (s *Replica) ConsumerStats(id machine.QueueID) (all []machine.ConsumerStats) {
	s.inQueue(id, func(q *machine.Queue) { all = slices.Collect(q.Consumers) })
	return all
}

// NodeStats returns the nodes that have a session in the metadata group, by ascending number.
func (s *Replica) NodeStats(now machine.Instant) (all []backend.NodeStats) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.m.Leases(func(node uint64, session uint32, until machine.Instant) {
		all = append(all, backend.NodeStats{Node: node, Session: session, Lease: max(0, time.Duration(until-now-s.m.Ahead))})
	})
	return all
}

// meters has the figures of backend.Activity. Machines count by themselves; their counts are moved here on request, and before they close.
type meters struct {
	Confirms meter.Stopwatch
	Failed   atomic.Uint64
	Queues   meter.Queues
}

// collectAtOnce is how many queues collect looks at while it holds the lock.
const collectAtOnce = 64

// Collect moves what the machine has counted to the meters. If queues are deleted meanwhile it may pass over another one,
// whose figures come the next time.
func (s *Replica) Collect() {
	for from, more := 0, true; more; from += collectAtOnce {
		s.mu.Lock()
		more = from+collectAtOnce < len(s.m.Order)
		s.collectLocked(s.m.Order[min(from, len(s.m.Order)):min(from+collectAtOnce, len(s.m.Order))])
		s.mu.Unlock()
	}
}

// collectLocked is collect for some queues, and for those that were deleted.
func (s *Replica) collectLocked(queues []*machine.Queue) {
	if s.metered {
		s.env.Meters.Queues.Collect(s.env.Routes.Load(), s.m, queues)
	}
}

// meterFromLocked begins to count unless the log is still replayed. cmd is nil when the log has just been opened.
func (s *Replica) meterFromLocked(cmd []byte) {
	if s.env.Mode.IsNew(cmd) {
		s.metered = true
		s.m.ForgetActivity()
	}
}
