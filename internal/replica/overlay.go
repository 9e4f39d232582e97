package replica

import "github.com/boursemq/bourse/internal/machine"

// FollowBase copies the settings of a queue, and whether it is paused, to its overlay s.
func (s *Replica) FollowBase(id machine.QueueID) {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	var def machine.QueueDef
	paused := false
	if !s.Base.inQueue(id, func(q *machine.Queue) { def, paused = OverlaySettings(q.Def), q.Paused() }) {
		return // the queue was deleted, and its transient part will be closed
	}
	s.mu.Lock()
	own := s.m.Queues[id]
	sameDef, samePause, revision := own.Def.Settings.Equal(def.Settings), own.Paused() == paused, own.Revision+1
	s.mu.Unlock()
	// An error means that the transient part has been closed.
	if !sameDef {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendQueueUpdate(dst, at, def, revision) })
	}
	if !samePause {
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendPause(dst, at, id, paused) })
	}
}

// OverlaySettings returns the settings for the transient part. Features that need all messages of the queue are off.
func OverlaySettings(d machine.QueueDef) machine.QueueDef {
	d.MaxMessages, d.MaxBytes, d.Overflow, d.Expires = 0, 0, 0, 0
	d.Dedup, d.Inbox, d.Status = machine.Dedup{}, machine.InboxMemory{}, machine.StatusMemory{}
	d.Fairness, d.Rate = machine.Fairness{}, machine.Rate{}
	return machine.QueueDef{ID: d.ID, Settings: d.Settings.WithDefaults()}
}
