package replica

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Apply implements engine.Machine. It runs on the log's goroutine.
func (r *Replica) Apply(bodies engine.Bodies, entries []engine.Entry) {
	r.mu.Lock()
	for i := range entries {
		e := &entries[i]
		if !r.metered {
			r.meterFromLocked(e.Cmd)
		}
		var res machine.Applied
		res, r.out = r.m.Apply(e.Ref, e.Cmd, r.out[:0])
		e.Answer = res.Answer
		r.index = e.Index
		if res.Kept > 0 {
			bodies.Keep(e.Ref, res.Kept)
		}
		r.runLocked(bodies, r.out)
		if r.m.Shared && r.Number == 1 {
			r.followDraftLocked(e.Cmd)
		}
	}
	for _, c := range r.cuts {
		c.recordLocked(entries)
	}
	if cap(r.out) > 1<<16 {
		r.out = nil
	}
	if !r.timer.checks && r.m.WaitsForWallClock() {
		r.setTimerLocked()
	}
	r.wakeTouchedLocked()
	r.copyClockLocked()
	r.weighLocked(r.m.MemoryChange())
	r.weighBodiesLocked(bodies)
	r.watchStepsLocked()
	r.noteChangesLocked(entries)
	if len(r.fullQueues) > 0 {
		r.admitAllLocked()
	}
	if len(r.flowWaits) > 0 {
		r.wakeSubmittersLocked()
	}
	if len(r.watches) > 0 {
		r.checkWatchesLocked(false)
	}
	if len(r.draining) > 0 {
		r.notifyIdleLocked()
	}
	if len(r.conditions) > 0 {
		r.checkConditionsLocked()
	}
	if len(r.feeds) > 0 {
		r.reviewFeedsLocked()
	}
	r.mu.Unlock()
}

// runLocked carries out effects. A follower carries out only those that concern its own store or, in a cluster where all nodes take calls,
// its own consumers.
func (r *Replica) runLocked(bodies engine.Bodies, effects []machine.Effect) {
	if r.arrivals.queues != nil {
		r.noteDeliveriesLocked(effects)
	}
	for i := range effects {
		e := &effects[i]
		switch {
		case e.Kind == machine.EffectFree:
			bodies.Free(e.Ref)
			if q := r.m.Queues[e.Queue]; q != nil && e.Reason != 0 && r.leading && r.Log != nil {
				r.env.On.Dropped(q.Def, e)
			}
			continue
		case e.Kind == machine.EffectTopology:
			r.env.On.Declared(r.m.Topology)
			continue
		case e.Kind == machine.EffectRetire: // the node that leads the metadata group acts on it
			r.env.On.Ending(e.Queue)
			continue
		case e.Kind == machine.EffectMembers:
			r.env.On.Members()
			r.announceLocked()
			continue
		case e.Kind == machine.EffectPlaced:
			r.announceLocked()
			continue
		case e.Kind == machine.EffectFlowEnd:
			r.flowWaits.wake(e.Seq)
			continue
		case e.Kind == machine.EffectDeleted:
			r.logDeletion(e, e.Cause())
			continue
		case r.Log == nil || !r.leading && !(e.Kind.ForConsumer() && e.Consumer.OfNode()): // leadLocked makes the machine order it again
			continue
		}
		switch e.Kind {
		case machine.EffectFree, machine.EffectTopology, machine.EffectRetire, machine.EffectMembers, machine.EffectPlaced,
			machine.EffectFlowEnd, machine.EffectDeleted: // handled above
		case machine.EffectFlowWarning:
			r.warnOfFlow(e)
		case machine.EffectEventBatch:
			r.env.On.Parcel(e.Queue, model.QueueID(e.Seq))
		case machine.EffectDeliver, machine.EffectActive, machine.EffectWithdraw, machine.EffectAbort, machine.EffectHold,
			machine.EffectRecall, machine.EffectGone:
			if c := r.consumers[e.Consumer]; c == nil {
				r.feedLocked(e)
			} else if !r.IsGuest() { // a guest's own replica is still catching up
				r.dispatchLocked(c, e)
			}
			if e.Kind == machine.EffectWithdraw && e.Ref != 0 && r.leading && r.env.Log.Enabled(context.Background(), slog.LevelDebug) {
				r.env.On.Dying(e) // the forwarder reads the message ID for the log
			}
		case machine.EffectForward:
			r.env.On.Dying(e)
		case machine.EffectScheduleDue:
			r.env.On.Due(model.ScheduleID(e.Seq))
		case machine.EffectWake:
			if r.session.resuming { // a tick would go by the clock of the previous session; leadLocked makes the machine ask again
				continue
			}
			r.timer.tick = e.At
			if r.timer.tick != 0 {
				r.timer.tick -= r.m.Ahead
			}
			r.setTimerLocked()
		}
	}
}

// dispatchLocked carries out an effect on a consumer.
func (r *Replica) dispatchLocked(c *Consumer, e *machine.Effect) {
	switch e.Kind { //nolint:exhaustive // runLocked has the other kinds
	case machine.EffectDeliver:
		r.deliverLocked(c, e, r.m.Ahead, r.m.Now)
	case machine.EffectActive:
		c.epoch.Store(e.Seq)
		c.wake()
	case machine.EffectWithdraw:
		c.push() // the delivery may be in incoming
		if e.Ref == 0 {
			c.withdraw(e.Tag, backend.ByCancel)
		} else {
			c.withdraw(e.Tag, backend.ByDeadline)
		}
	case machine.EffectAbort:
		if c.removedBy(backend.ByAbort, e.Tag) {
			c.listener.Notify(backend.Aborted, c.ticket(e.Tag, 0))
		}
	case machine.EffectHold: // a withdrawn delivery still holds its message group, and nobody settles one that Next has not taken
		if !c.removedBy(backend.ByCancel, e.Tag) { // an EffectAbort may follow
			c.endHoldLater(e.Tag)
		}
	case machine.EffectRecall:
		c.push() // the deliveries in incoming were requeued too
		c.recalled(e.Tag, e.Seq > 0)
	case machine.EffectGone:
		r.endLocked(c, engine.ErrQueueGone)
	}
}

// copyClockLocked copies the clock of the machine for code that must not take mu.
func (r *Replica) copyClockLocked() {
	if c := r.m.Clock; (int64(c.Ahead) != r.ahead.Load() || int64(c.Offset) != r.Offset.Load()) && !r.IsGuest() {
		r.ahead.Store(int64(c.Ahead))
		r.Offset.Store(int64(c.Offset))
	}
}

// noteChangesLocked wakes the goroutines that wait for what commands, or a snapshot, have just changed.
func (r *Replica) noteChangesLocked(entries []engine.Entry) {
	changed := r.m.Shared && !r.shared
	r.shared = r.shared || r.m.Shared
	if r.Number == 1 {
		changed = r.env.Mode.Applied(r.m, entries, r.leading) || changed
	}
	if changed {
		r.announceLocked()
	}
}

// deliverLocked stages a delivery in c.incoming, until wakeTouchedLocked. ahead and now are those of the machine.
func (r *Replica) deliverLocked(c *Consumer, e *machine.Effect, ahead, now model.Instant) {
	if len(c.incoming) == 0 {
		r.touched = append(r.touched, c)
	}
	c.incoming = append(c.incoming, c.deliveryOf(e, ahead))
	c.lastTag = e.Tag
	l := &c.incoming[len(c.incoming)-1]
	l.Recall = recallAt(l.Deadline, e.At-now)
	if l.Recall < c.alarm {
		r.setAlarmLocked(c, l.Recall)
	}
}

// wakeTouchedLocked wakes each consumer once for all the deliveries of a batch.
func (r *Replica) wakeTouchedLocked() {
	for i, c := range r.touched {
		if r.m.Shared {
			c.acksDue.Store(int64(r.acksDueLocked(c)))
		}
		c.push()
		c.wake()
		r.touched[i] = nil
	}
	r.touched = r.touched[:0]
}

// reportEndingLocked tells the expirer which queues are ending. It is for states that were not reached by applying commands, and so
// produced no effect.
func (r *Replica) reportEndingLocked() {
	for _, q := range r.m.Order {
		if q.DeleteReason() != machine.DeleteNone || q.Sealed() {
			r.env.On.Ending(q.Def.ID)
		}
	}
}

// ReportEnding is reportEndingLocked for a node that may have begun to lead the metadata group.
func (r *Replica) ReportEnding() { r.Look(func(*machine.Machine) { r.reportEndingLocked() }) }
