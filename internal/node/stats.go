package node

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/machine"
)

// Stats implements backend.Querier.
func (b *Node) Stats() backend.Stats {
	now := b.Now()
	out := backend.Stats{
		Published: b.published.Load(), Unroutable: b.unroutable.Load(), Parked: b.forwarder.parked.Load(),
		Pending: int(b.Gate.Pending().Count()), Memory: b.Gate.Usage(), Schedules: b.scheduleStats(),
	}
	b.Mode.Report(&out, now)
	m := &out.Memory
	m.Used = m.Waiting + m.Transient + m.IDs + m.Pending + m.Cached + m.ReadAhead
	t := b.Routes.Load()
	out.Queues = make([]backend.QueueStats, 0, t.QueueCount())
	for def := range t.AllNamed {
		if q, ok := b.namedStats(&def, now); ok {
			out.Queues = append(out.Queues, q)
		}
	}
	return out
}

// QueueStats implements backend.Querier.
func (b *Node) QueueStats(queue string) (backend.QueueStats, bool) {
	def, ok := b.Routes.Load().Named(queue)
	if !ok {
		return backend.QueueStats{}, false
	}
	return b.namedStats(&def, b.Now())
}

// namedStats returns the statistics of a result of Topology.Named.
func (b *Node) namedStats(def *machine.QueueDef, now machine.Instant) (backend.QueueStats, bool) {
	if !def.IsWhole() {
		return b.queueStats(def.ID, now)
	}
	shards := make([]backend.QueueStats, def.Shards)
	for i := range shards {
		var ok bool
		if shards[i], ok = b.queueStats(def.ID+machine.QueueID(i), now); !ok {
			return backend.QueueStats{}, false
		}
	}
	return backend.QueueStats{Name: def.Name, Shards: shards}, true
}

func (b *Node) queueStats(id machine.QueueID, now machine.Instant) (stats backend.QueueStats, ok bool) {
	s := b.Placement.Of(id)
	if !s.QueueStats(id, now, &stats) {
		return stats, false
	}
	stats.Leader, stats.Group = b.Mode.GroupOf(s)
	if overlay := b.Placement.Overlay(id); overlay != nil {
		stats.Overlay = new(backend.QueueStats)
		overlay.QueueStats(id, now, stats.Overlay)
	}
	return stats, true
}

// Consumers implements backend.Querier.
func (b *Node) Consumers(queue string) (all []machine.ConsumerStats) {
	for _, def := range b.Routes.Load().QueuesOf(queue) {
		transient := b.Placement.Overlay(def.ID).UnackedByOwner(def.ID)
		for _, c := range b.Placement.Of(def.ID).ConsumerStats(def.ID) {
			c.Unacked += transient[c.ID]
			all = append(all, c)
		}
	}
	return all
}

func (b *Node) scheduleStats() (all []backend.ScheduleStats) {
	states, offset := b.Placement.First.ScheduleStates()
	for i := range states {
		a := &states[i]
		s := backend.ScheduleStats{Name: a.Name, Fired: a.Fired, Skipped: a.Skipped, Unroutable: a.Unroutable}
		s.Waiting, s.NoRoute, s.Held = b.scheduler.waiting(a), b.noRoute(&a.Schedule), b.scheduler.wait.holds(a)
		if a.Due == 0 { // the scheduler has not come to it yet; this may read the file of a time zone
			if tt, bad := cron.New(a.Schedule, a.Since); bad == nil {
				a.Due = cron.Decide(a, &tt, a.Since).Next
			}
		}
		if a.Due != 0 && a.Due != machine.Never {
			s.Next = machine.WallTime(a.Due, offset-a.Wall(offset))
		}
		s.Last = machine.WallTime(a.Last, offset-a.Wall(offset))
		all = append(all, s)
	}
	return all
}

// Health implements backend.Querier.
func (b *Node) Health() backend.Health { return b.Mode.Health() }
