package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Look calls f with the machine, under the lock. The channel is closed when the leader, the sessions, the rules or the placed queues
// change afterwards.
func (s *Replica) Look(f func(m *machine.Machine)) (changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.m)
	return s.changed
}

// inQueue calls f with a queue under the lock. It returns false if the replica does not have the queue. s may be nil.
func (s *Replica) inQueue(id machine.QueueID, f func(q *machine.Queue)) bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[id]
	if q != nil {
		f(q)
	}
	return q != nil
}

// ScheduleState returns a copy of a schedule's state, and whether the schedule exists. ahead is by how much its times are
// ahead of the broker's, and shown by how much the wall clock is ahead of its times.
func (s *Replica) ScheduleState(id machine.ScheduleID) (a machine.ScheduleState, ahead, shown machine.Instant, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.m.Schedule(id)
	if found == nil {
		return a, 0, 0, false
	}
	wall := found.Wall(s.m.Offset)
	return *found, s.m.Ahead + wall, s.m.Offset - wall, true
}

// ScheduleStates returns copies of the states of all schedules, by name, and the Offset of the machine.
func (s *Replica) ScheduleStates() (all []machine.ScheduleState, offset machine.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for def := range s.m.Topology.Schedules {
		all = append(all, *s.m.Schedule(def.ID))
	}
	return all, s.m.Offset
}

// SettingsOr returns a queue as its shard has it, or def if it is gone. Update waits for the shard, and not for each node's catalogue.
func (s *Replica) SettingsOr(def machine.QueueDef) machine.QueueDef {
	s.inQueue(def.ID, func(q *machine.Queue) { def = q.Def })
	return def
}

// Ending returns the revision of a queue's definition in this shard, and why the queue is ending there.
func (s *Replica) Ending(id machine.QueueID) (revision uint64, why machine.Ending) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.m.Queues[id]; q != nil {
		return q.Revision, q.Ending()
	}
	if s.IsGroup {
		return 0, machine.EndsLeft // the catalogue here may not know yet
	}
	return 0, machine.EndsNot
}

// Behind reports whether this shard is led here and a queue in it has an older definition than revision.
func (s *Replica) Behind(id machine.QueueID, revision uint64) (behind bool) {
	s.inQueue(id, func(q *machine.Queue) { behind = s.leading && s.Log != nil && q.Revision < revision })
	return behind
}

// Lacks reports whether a queue in this replica has an older definition than revision.
func (s *Replica) Lacks(id machine.QueueID, revision uint64) (lacks bool) {
	s.inQueue(id, func(q *machine.Queue) { lacks = q.Revision < revision })
	return lacks
}

// IsOver reports whether the session of a node has ended, as far as the catalogue here knows.
func (s *Replica) IsOver(session uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Over(session)
}

// nowLocked returns the time that the machine would have if it got a command now.
func (s *Replica) nowLocked() machine.Instant { return max(s.m.Now, s.env.Now()+s.m.Ahead) }

// Track returns what a queue knows of a message id, or false if the replica does not have the queue.
func (s *Replica) Track(queue machine.QueueID, id string) (t backend.Tracked, ok bool) {
	ok = s.inQueue(queue, func(q *machine.Queue) {
		t = backend.Tracked{QueueID: queue, Offset: s.m.Offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
		t.Status, t.Found = q.Status(id, s.nowLocked())
	})
	return t, ok
}

func (s *Replica) Rules() machine.Rules {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rules()
}

// Features implements engine.Featured.
func (s *Replica) Features() []engine.Feature {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Features()
}

// Shards implements engine.Catalogue.
func (s *Replica) Shards() (all []uint64) {
	t := s.topology()
	for _, plan := range t.Plans() {
		all = append(all, plan.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			all = append(all, machine.OwnShard(def.ID))
		}
	}
	return all
}

// Apart returns sets of shards whose leaders should be on different nodes: for each whole the Raft groups of its partitions. The engine
// on Raft asks the catalogue for them.
func (s *Replica) Apart() [][]uint64 { return s.topology().Apart() }

func (s *Replica) topology() *machine.Topology {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Topology
}

// Foremost is what a queue would deliver next, with its level and arrival. If there is nothing it comes after
// everything else.
func (s *Replica) Foremost(id machine.QueueID) backend.Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.foremostLocked(id)
}

func (s *Replica) foremostLocked(id machine.QueueID) backend.Delivery {
	if q := s.m.Queues[id]; q != nil {
		if e, ok := q.Foremost(s.m.Now); ok {
			return backend.Delivery{Level: e.Level, Arrived: e.Arrived - s.m.Ahead}
		}
	}
	return backend.Delivery{Arrived: machine.Never}
}
