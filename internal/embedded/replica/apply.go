package replica

import (
	"context"
	"log/slog"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Apply implements logapi.Machine. It runs on the log's goroutine. It passes each command to machine.Machine.Apply, which changes the
// queues and returns effects, such as a delivery or a dead letter to forward. runEffectsLocked carries those out.
func (r *Replica) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	r.State.Lock()
	m := r.State.MachineLocked()
	for i := range entries {
		e := &entries[i]
		if !r.Stats.countingLocked() {
			r.Stats.beginCountingLocked(e.Cmd)
		}
		var res machine.Applied
		res, r.effects = m.Apply(e.Ref, e.Cmd, r.effects[:0])
		e.Answer = res.Answer
		r.State.SetIndexLocked(e.Index)
		if res.Kept > 0 {
			bodies.Keep(e.Ref, res.Kept)
			r.Flows.storedLocked(e)
		}
		r.runEffectsLocked(bodies, r.effects)
		if m.Shared && r.Log.Number() == MetadataNumber {
			r.Drafts.followLocked(e.Cmd)
		}
	}
	if cap(r.effects) > maxKeptEffects {
		r.effects = nil
	}
	// Each part of the replica now reacts to the whole batch. In a transient queue a batch is often one message, so the parts that are
	// usually idle begin with a check that the compiler can inline.
	r.Backups.recordLocked(entries)
	r.timer.appliedLocked()
	r.Consumers.FlushLocked()
	r.State.CopyClockLocked()
	r.memory.measureLocked(m)
	r.memory.countBodiesLocked(bodies)
	if local := r.Log.Local(); local != nil && local.InMemory() {
		r.memory.countLogLocked(m, local)
	}
	if r.env.History.Exists() {
		r.memory.countCommands(entries)
	}
	r.env.Erasures.Follow(m.LastErasure())
	r.LongCommands.appliedLocked()
	r.Leader.appliedLocked(entries)
	r.Backpressure.admitAllLocked()
	r.Flows.appliedLocked()
	r.Jobs.appliedLocked()
	r.problems.appliedLocked()
	r.Consumers.NotifyDrainedLocked()
	r.State.CheckConditionsLocked()
	r.feeds.AppliedLocked()
	r.State.Unlock()
}

// maxKeptEffects is the largest buffer of effects that Apply keeps for its next call.
const maxKeptEffects = 1 << 16

// runEffectsLocked carries out effects. The leader carries out all of them. A follower carries out only those that concern its own storage
// and its own view of the cluster and, if all nodes take calls, those on consumers. Open in package embedded sets the hooks in env.On that
// lead to its background workers.
func (r *Replica) runEffectsLocked(bodies logapi.Bodies, effects []machine.Effect) {
	if r.Arrivals.recordingLocked() {
		r.Arrivals.recordLocked(effects)
	}
	if r.env.Tracer != nil && r.Log.IsOpen() {
		r.traceLocked(effects)
	}
	leading, open := r.Leader.LeadingLocked(), r.Log.IsOpen()
	for i := range effects {
		e := &effects[i]
		switch {
		case e.Kind == machine.EffectFree:
			bodies.Free(e.Ref)
			fallthrough
		case e.Kind == machine.EffectDropped:
			if q := r.State.QueueLocked(e.Queue); q != nil && e.Reason != 0 && leading && open {
				r.env.On.DeadLetterDropped(q.Def, e)
			}
			continue
		case e.Kind == machine.EffectTopology:
			r.env.On.TopologyChanged(r.State.MachineLocked().Topology)
			continue
		case e.Kind == machine.EffectRetire: // the node that leads the metadata group acts on it
			r.env.On.QueueEnding(e.Queue)
			continue
		case e.Kind == machine.EffectMembers:
			r.env.On.SessionsChanged()
			r.State.AnnounceLocked()
			continue
		case e.Kind == machine.EffectPlaced:
			r.State.AnnounceLocked()
			continue
		case e.Kind == machine.EffectFlowEnd, e.Kind == machine.EffectFlowSync:
			r.Flows.wakeLocked(e.Seq)
			if e.Kind == machine.EffectFlowEnd && leading && r.Stats.countingLocked() {
				r.Flows.countEnd(e)
			}
			continue
		case e.Kind == machine.EffectDeleted:
			r.logDeletion(e, e.Cause())
			continue
		case !open || !leading && !(e.Kind.ForConsumer() && e.Consumer.OfNode()):
			continue // a new leader makes the machine repeat the effects that are still pending
		}
		switch e.Kind {
		case machine.EffectFree, machine.EffectTopology, machine.EffectRetire, machine.EffectMembers, machine.EffectPlaced,
			machine.EffectFlowEnd, machine.EffectFlowSync, machine.EffectDeleted, machine.EffectDropped: // handled above
		case machine.EffectFlowWarning:
			r.Flows.warn(e)
		case machine.EffectEventBatch:
			r.env.On.FlowEvents(e.Queue, model.QueueID(e.Seq))
		case machine.EffectDeliver, machine.EffectActive, machine.EffectWithdraw, machine.EffectAbort, machine.EffectHold,
			machine.EffectRecall, machine.EffectGone, machine.EffectOverdue:
			if !r.Consumers.DispatchLocked(e) {
				r.feeds.AddLocked(e)
			}
			if e.Kind == machine.EffectWithdraw && e.Ref != 0 && leading && r.env.Log.Enabled(context.Background(), slog.LevelDebug) {
				r.env.On.DeadlineMissed(e) // the forwarder reads the message, to log its ID
			}
		case machine.EffectForward:
			r.DeadLetters.reportLocked(e) // continues in forwarder.forward of package embedded
		case machine.EffectRest:
			r.proposeRest(e.Rest())
		case machine.EffectScheduleDue:
			r.env.On.ScheduleDue(model.ScheduleID(e.Seq))
		case machine.EffectWake:
			// The machine asks for a tick, for example at the end of a backoff; see timer. A tick must not use the clock of the previous
			// session, so the request is ignored until the new session is open. The machine then repeats it.
			if !r.Leader.resumingLocked() {
				r.timer.setTickLocked(e.At)
			}
		}
	}
}

// traceLocked passes the deliveries among some effects to the tracer of a test.
func (r *Replica) traceLocked(effects []machine.Effect) {
	for i := range effects {
		e := &effects[i]
		q := r.State.QueueLocked(e.Queue)
		if e.Kind != machine.EffectDeliver || q == nil || !r.env.Tracer.Traces(q.Def.DeclaredName()) {
			continue
		}
		d := backend.TracedDelivery{
			Queue: q.Def.DeclaredName(), Log: r.Log.Number(), Consumer: e.Consumer, Deliveries: e.Deliveries, Failures: e.Failures,
		}
		if _, err := r.Log.ReadMessage(nil, e.Ref, e.Part, e.Size, &d.Message); err == nil {
			r.env.Tracer.Delivers(d)
		}
	}
}

// proposeRest proposes c from a timer, because the log's own goroutine must not wait for room in the log.
func (r *Replica) proposeRest(c machine.Rest) {
	r.env.Clock.AfterFunc(0, func() {
		if !r.env.Closing.Load() {
			_ = r.Log.PostAs(commandlog.LikeAnAck, c.AppendTo) // after an error the job keeps its due time
		}
	})
}

// Lead implements logapi.Machine. It may be called before Opened.
func (r *Replica) Lead(leading bool) {
	if leading {
		r.Leader.win()
		return
	}
	r.Leader.lose()
	if !r.env.Mode.AnyNode() {
		r.Backpressure.endWaits(r.env.LostLog)
	}
	if r.Leader.logFailed() {
		r.Jobs.endWatches(r.env.LostLog)
	}
	r.env.On.Deposed(r)
}

// chooseRules, keepTime and stopTicksLocked implement leaderWork.

func (r *Replica) chooseRules() { r.env.Mode.SetRules(r) }

func (r *Replica) keepTime() { r.WallClock.Sync() }

func (r *Replica) stopTicksLocked() { r.timer.setTickLocked(0) }
