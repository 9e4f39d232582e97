package replica

import "github.com/boursemq/bourse/internal/machine"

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

// reportEndingLocked tells the expirer of the queues of this shard that are ending. It is for states that were not reached by
// applying commands, and so gave no effect.
func (s *Replica) reportEndingLocked() {
	for _, q := range s.m.Order {
		if q.Ending() != machine.EndsNot {
			s.env.On.Ending(q.Def.ID)
		}
	}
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

// WasOpened reports whether a broker has led this shard by the rules of earlier releases, and none by the new ones.
func (s *Replica) WasOpened() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.m.Shared && s.m.Opened()
}

// ReportEnding is reportEndingLocked for a node that may have begun to lead the metadata group.
func (s *Replica) ReportEnding() { s.Look(func(*machine.Machine) { s.reportEndingLocked() }) }

// nowLocked returns the time that the machine would have if it got a command now.
func (s *Replica) nowLocked() machine.Instant { return max(s.m.Now, s.env.Now()+s.m.Ahead) }
