package bourse

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/cron"
	"github.com/boursemq/bourse/internal/machine"
)

// Stats implements backend.Querier.
func (b *node) Stats() backend.Stats {
	now := b.now()
	out := backend.Stats{
		Published: b.published.Load(), Unroutable: b.unroutable.Load(), Parked: b.forwarder.parked.Load(),
		Pending: int(b.inFlight.Pending().Count()), Memory: b.inFlight.Usage(), Schedules: b.scheduleStats(),
	}
	b.mode.report(&out, now)
	m := &out.Memory
	m.Used = m.Waiting + m.Transient + m.IDs + m.Pending + m.Cached + m.ReadAhead
	t := b.topology.Load()
	out.Queues = make([]backend.QueueStats, 0, t.QueueCount())
	for def := range t.AllNamed {
		if q, ok := b.namedStats(&def, now); ok {
			out.Queues = append(out.Queues, q)
		}
	}
	return out
}

// QueueStats implements backend.Querier.
func (b *node) QueueStats(queue string) (backend.QueueStats, bool) {
	def, ok := b.topology.Load().Named(queue)
	if !ok {
		return backend.QueueStats{}, false
	}
	return b.namedStats(&def, b.now())
}

// namedStats returns the statistics of a result of Topology.Named.
func (b *node) namedStats(def *machine.QueueDef, now instant) (backend.QueueStats, bool) {
	if !def.IsWhole() {
		return b.queueStats(def.ID, now)
	}
	shards := make([]backend.QueueStats, def.Shards)
	for i := range shards {
		var ok bool
		if shards[i], ok = b.queueStats(def.ID+queueID(i), now); !ok {
			return backend.QueueStats{}, false
		}
	}
	return backend.QueueStats{Name: def.Name, Shards: shards}, true
}

func (b *node) queueStats(id queueID, now instant) (stats backend.QueueStats, ok bool) {
	s := b.placement.of(id)
	if !s.queueStats(id, now, &stats) {
		return stats, false
	}
	stats.Leader, stats.Group = b.mode.groupOf(s)
	if overlay := b.placement.transientPart(id); overlay != nil {
		stats.Overlay = new(backend.QueueStats)
		overlay.queueStats(id, now, stats.Overlay)
	}
	return stats, true
}

// Consumers implements backend.Querier.
func (b *node) Consumers(queue string) (all []machine.ConsumerStats) {
	for _, def := range b.topology.Load().QueuesOf(queue) {
		transient := b.placement.transientPart(def.ID).unackedByOwner(def.ID)
		for _, c := range b.placement.of(def.ID).consumerStats(def.ID) {
			c.Unacked += transient[c.ID]
			all = append(all, c)
		}
	}
	return all
}

func (b *node) scheduleStats() (all []backend.ScheduleStats) {
	states, offset := b.placement.first.scheduleStates()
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
func (b *node) Health() backend.Health { return b.mode.health() }
