package bourse

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/logging"
)

// Stats is the state of a broker at one moment.
type Stats struct {
	Queues     []QueueStats    // by name; includes ParkingQueue
	Schedules  []ScheduleStats // by name
	Published  uint64          // messages confirmed since the broker was opened, including unroutable ones
	Unroutable uint64          // confirmed messages that were dropped because no queue was bound for them
	Pending    int             // unconfirmed publishes
	// Parked counts the dead letters since the broker was opened that went to ParkingQueue although the DeadLetter of
	// their queue names an exchange or a queue. Either that does not exist, or it led to no queue, or it led round in a
	// cycle. The Logger names the queues.
	Parked uint64
	// LogDropped counts the log records that the handler of Options.Logger did not get because it was too slow, and
	// those during which it panicked.
	LogDropped uint64
	Storage    StorageStats // of the local log; zero with another Engine
	Memory     MemoryStats
	Cluster    ClusterStats // zero for a broker that is alone
}

// Stats returns the state of the broker. It stops each queue for a moment, so call it every few seconds, not for each
// message.
func (b *Broker) Stats() Stats {
	s := b.backend.Stats()
	return Stats{
		Queues:    convertEach(s.Queues, queueStatsOf),
		Schedules: convertEach(s.Schedules, func(s *backend.ScheduleStats) ScheduleStats { return ScheduleStats(*s) }),
		Published: s.Published, Unroutable: s.Unroutable, Pending: s.Pending, Parked: s.Parked,
		LogDropped: s.LogDropped + logging.Dropped(b.log),
		Storage:    StorageStats(s.Storage), Memory: MemoryStats(s.Memory), Cluster: clusterStatsOf(&s.Cluster),
	}
}

// convertEach converts the elements of a slice. An empty one becomes nil.
func convertEach[From, To any](from []From, convert func(*From) To) (to []To) {
	to = slices.Grow(to, len(from))
	for i := range from {
		to = append(to, convert(&from[i]))
	}
	return to
}
