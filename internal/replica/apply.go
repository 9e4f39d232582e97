package replica

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
)

// Apply implements Machine. It runs on the log's goroutine.
func (s *Replica) Apply(bodies engine.Bodies, entries []engine.Entry) {
	s.mu.Lock()
	for i := range entries {
		e := &entries[i]
		if !s.metered {
			s.meterFromLocked(e.Cmd)
		}
		var res machine.Applied
		res, s.out = s.m.Apply(e.Ref, e.Cmd, s.out[:0])
		e.Answer, s.index = res.Answer, e.Index
		if res.Kept > 0 {
			bodies.Keep(e.Ref, res.Kept)
		}
		s.run(bodies, s.out)
		if s.m.Shared && s.Number == 1 {
			s.followDraftLocked(e.Cmd)
		}
	}
	if cap(s.out) > 1<<16 {
		s.out = nil
	}
	if !s.timer.checks && s.m.WaitsForDay() {
		s.setTimerLocked()
	}
	s.wakeTouchedLocked()
	s.reckonLocked()
	s.weighLocked(s.m.Weigh())
	s.weighBodiesLocked(bodies)
	s.watchStepsLocked()
	s.noteChangesLocked(entries)
	if len(s.fullQueues) > 0 {
		s.letAllInLocked()
	}
	if len(s.draining) > 0 {
		s.tellIdleLocked()
	}
	s.mu.Unlock()
}

// run carries out the effects. If this replica does not lead, it carries out only those that concern its own store, and
// its own consumers in a cluster where those need not be at the leader.
func (s *Replica) run(bodies engine.Bodies, effects []machine.Effect) {
	if s.arrivals.queues != nil {
		s.noteDeliveriesLocked(effects)
	}
	for i := range effects {
		e := &effects[i]
		switch {
		case e.Kind == machine.EffectFree:
			bodies.Free(e.Ref)
			if q := s.m.Queues[e.Queue]; q != nil && e.Reason != 0 && s.leading && s.Log != nil {
				s.env.On.Dropped(q.Def, e)
			}
			continue
		case e.Kind == machine.EffectTopology:
			s.env.On.Declared(s.m.Topology)
			continue
		case e.Kind == machine.EffectRetire: // the node that leads the catalogue acts on it
			s.env.On.Ending(e.Queue)
			continue
		case e.Kind == machine.EffectMembers:
			s.env.On.Members()
			s.announceLocked()
			continue
		case e.Kind == machine.EffectPlaced:
			s.announceLocked()
			continue
		case s.Log == nil || !s.leading && !(e.Kind.ForConsumer() && e.Consumer.OfNode()): // leadLocked makes the machine order it again
			continue
		}
		switch e.Kind {
		case machine.EffectFree, machine.EffectTopology, machine.EffectRetire, machine.EffectMembers, machine.EffectPlaced: // done above
		case machine.EffectDeliver, machine.EffectActive, machine.EffectWithdraw, machine.EffectAbort, machine.EffectHold,
			machine.EffectRecall, machine.EffectGone:
			if sub := s.subs[e.Consumer]; sub != nil {
				s.dispatchLocked(sub, e)
			}
			if e.Kind == machine.EffectWithdraw && e.Ref != 0 && s.leading && s.env.Log.Enabled(context.Background(), slog.LevelDebug) {
				s.env.On.Dying(e) // the forwarder reads the message ID for the log
			}
		case machine.EffectForward:
			s.env.On.Dying(e)
		case machine.EffectFire:
			s.env.On.Due(machine.ScheduleID(e.Seq))
		case machine.EffectWake:
			if s.session.resuming { // a tick would go by the clock of the previous session; leadLocked makes the machine ask again
				continue
			}
			if s.timer.tick = e.At; s.timer.tick != 0 {
				s.timer.tick -= s.m.Ahead
			}
			s.setTimerLocked()
		}
	}
}

// dispatchLocked carries out an effect on a consumer.
func (s *Replica) dispatchLocked(sub *Consumer, e *machine.Effect) {
	switch e.Kind { //nolint:exhaustive // run has the other kinds
	case machine.EffectDeliver:
		s.lendLocked(sub, e)
	case machine.EffectActive:
		sub.epoch.Store(e.Seq)
	case machine.EffectWithdraw:
		sub.push() // the delivery may be in incoming
		if sub.withdraw(e.Tag); e.Ref == 0 {
			sub.removedBy(backend.ByCancel, e.Tag)
		}
	case machine.EffectAbort:
		if sub.removedBy(backend.ByAbort, e.Tag) {
			sub.listener.Notify(backend.Aborted, sub.ticket(e.Tag, 0))
		}
	case machine.EffectHold: // a withdrawn delivery still holds its message group, and nobody settles one that Next has not taken
		if !sub.removedBy(backend.ByCancel, e.Tag) { // an EffectAbort may follow
			sub.endHoldLater(e.Tag)
		}
	case machine.EffectRecall:
		sub.push() // the deliveries in incoming were requeued too
		sub.recalled(e.Tag, e.Seq > 0)
	case machine.EffectGone:
		s.endLocked(sub, engine.ErrQueueGone)
	}
}

// reckonLocked copies the clock of the machine for code that must not take mu.
func (s *Replica) reckonLocked() {
	if c := s.m.Clock; int64(c.Ahead) != s.ahead.Load() || int64(c.Offset) != s.Offset.Load() {
		s.ahead.Store(int64(c.Ahead))
		s.Offset.Store(int64(c.Offset))
	}
}

// noteChangesLocked wakes those who wait for what commands, or a snapshot, have just changed.
func (s *Replica) noteChangesLocked(entries []engine.Entry) {
	changed := s.m.Shared && !s.shared
	s.shared = s.shared || s.m.Shared
	if s.Number == 1 {
		changed = s.env.Mode.Applied(s.m, entries, s.leading) || changed
	}
	if changed {
		s.announceLocked()
	}
}

// lendLocked sends a delivery to its subscription.
func (s *Replica) lendLocked(sub *Consumer, e *machine.Effect) {
	if len(sub.incoming) == 0 {
		s.touched = append(s.touched, sub)
	}
	sub.incoming = append(sub.incoming, sub.deliveryOf(e, s.m.Ahead))
	sub.lastTag = e.Tag
	l := &sub.incoming[len(sub.incoming)-1]
	if l.Recall = recallAt(l.Deadline, e.At-s.m.Now); l.Recall < sub.alarm {
		s.setAlarmLocked(sub, l.Recall)
	}
}

// wakeTouchedLocked wakes each consumer once for everything that a batch brought it.
func (s *Replica) wakeTouchedLocked() {
	for i, sub := range s.touched {
		sub.push()
		sub.wake()
		s.touched[i] = nil
	}
	s.touched = s.touched[:0]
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

// ReportEnding is reportEndingLocked for a node that may have begun to lead the metadata group.
func (s *Replica) ReportEnding() { s.Look(func(*machine.Machine) { s.reportEndingLocked() }) }
