package machine

import (
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file changes queues that are in use. The metadata group has the last word on the settings of a queue. Where queues have logs of
// their own, the metadata group numbers the changes, and each comes into the log of the queue by a CmdQueueUpdate. Whenever a replica opens
// such a log, it starts with the queue as it was first declared. The settings then change only by that log, so that all replicas
// treat each message by the same settings.

// AppendUpdate appends a command that changes a queue or a schedule in the metadata group: session, one declaration.
func AppendUpdate(dst []byte, at model.Instant, session model.SessionID, d model.Declaration) []byte {
	return model.AppendDeclarations(wire.AppendUint64(model.AppendHeader(dst, model.CmdUpdate, at), uint64(session)),
		[]model.Declaration{d})
}

// AppendQueueUpdate appends a command that brings a change into the log of the queue: queue id, number of the change, the settings.
func AppendQueueUpdate(dst []byte, at model.Instant, def model.QueueDef, revision uint64) []byte {
	dst = model.AppendHeader(dst, model.CmdQueueUpdate, at)
	dst = wire.AppendUvarint(dst, uint64(def.ID))
	dst = wire.AppendUvarint(dst, revision)
	return model.AppendDeclarations(dst, []model.Declaration{def.Settings})
}

// decodeUpdated reads the settings of one queue, or a schedule.
func decodeUpdated(r *wire.Reader) model.Declaration {
	if ds := model.DecodeDeclarations(r); len(ds) == 1 {
		switch ds[0].(type) {
		case model.Settings, model.Schedule:
			return ds[0]
		}
	}
	r.Fail()
	return nil
}

func decodeOneQueue(r *wire.Reader) model.Settings {
	d, ok := decodeUpdated(r).(model.Settings)
	if !ok {
		r.Fail()
	}
	return d
}

// UpdateSchedule changes a schedule.
func (m *Machine) updateSchedule(d model.Schedule, out []Effect) (engine.Answer, []Effect) {
	out = m.deleteExpired(out)
	next, err := m.Topology.UpdateSchedule(d)
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if next == m.Topology {
		return engine.Answer{Code: AnswerOK}, out
	}
	return engine.Answer{Code: AnswerOK}, append(m.adopt(next, out), Effect{Kind: EffectTopology})
}

// update changes a queue in the metadata group, and the queue itself if it is here.
func (m *Machine) update(session model.SessionID, d model.Settings, inSteps bool, out []Effect) (engine.Answer, []Effect) {
	out = m.deleteExpired(out)
	if err := m.Topology.AnyLockedFor(session, []model.Declaration{d}); err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	next, _, err := m.Topology.Update(d)
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if next == m.Topology {
		return engine.Answer{Code: AnswerOK}, out
	}
	m.Topology = next
	return engine.Answer{Code: AnswerOK}, append(m.updateHere(next.QueuesOf(d.Name), inSteps, out), Effect{Kind: EffectTopology})
}

// updateHere gives queues the settings that the metadata group has just given them, as far as they are in this machine.
func (m *Machine) updateHere(changed []model.QueueDef, inSteps bool, out []Effect) []Effect {
	for _, def := range changed {
		if q := m.queue(def.ID); q != nil {
			q.update(def.Settings, inSteps)
			out = m.advance(q, out)
		}
	}
	return out
}

// updateQueue brings a change of the metadata group into the log of the queue. One that is not newer than the last does nothing.
func (m *Machine) updateQueue(id model.QueueID, revision uint64, d model.Settings, inSteps bool, out []Effect) (engine.Answer, []Effect) {
	q := m.queue(id)
	if q == nil || q.lifetime.deleteReason == DeleteNoConsumers {
		return engine.Answer{Code: AnswerGone}, out
	}
	if m.Role.Declares() || revision <= q.Revision {
		return engine.Answer{Code: AnswerStale}, out
	}
	if err := d.ValidateStored(); err != nil || d.Name != q.Def.Name {
		wrong := engine.Invalid("Queue", "is not %q: %s", q.Def.Name, errtext.Unnamed(fmt.Sprint(err)))
		return engine.Answer{Code: AnswerError, Data: appendError(nil, wrong)}, out
	}
	q.Revision = revision
	if q.Sealed() {
		// for those who wait
		q.sealed = 0
		out = append(out, Effect{Kind: EffectPlaced})
	}
	q.update(d.WithDefaults(), inSteps)
	if m.Role == RoleQueue {
		m.Topology = topology.OfQueue(q.Def)
	}
	return engine.Answer{Code: AnswerOK}, m.advance(q, out)
}

// updatedHere reports whether q was changed since it was declared.
func (m *Machine) updatedHere(q *Queue) bool {
	return q.Revision > 0 || m.Topology.Revision(q.Def.ID) > 0
}

// update gives q the settings d, which have their defaults. Every message stays where it is:
//
//   - A TTL counts from the arrival of each message that waits, as if it had always been set. expire finds messages that have waited too
//     long.
//   - With fewer priorities, messages above the highest level join it, in order of arrival. With more of them, messages keep their level.
//   - A message group that has more messages at work than a lower GroupConcurrency allows goes on when it has fewer.
//   - Deliveries keep their deadlines, and pauses their end.
//   - A rate allows as many deliveries at once as the one before it did, in whole deliveries and up to its Burst; without one before, it
//     allows all of its Burst.
//   - Another GroupRate allows each message group all of its Burst.
//   - The retry limit applies when a message fails the next time.
//   - An id is remembered for the new window, from when its message came. Ids above a lower limit are forgotten, and all are if one of
//     Window, UntilDone and UntilStarted takes the place of another. The inbox is likewise, from when a message was done.
//   - An outcome is remembered for the new window. A queue that gets a StatusMemory knows the messages that come from then on.
//   - With RulesJobs, what Dedup, Inbox and Status remember outlasts switching them off, see disabledsettings.go.
//   - The lifetime starts anew.
//
// If it was prepared (prepare.go), it does not go over the messages that wait.
func (q *Queue) update(d model.Settings, evictInSteps bool) {
	had := q.Def.Settings
	q.swapIn(q.prepareUpdate(d, q.now))
	q.retain(q.retainedAfter(&d))
	q.Def.Settings = d
	q.renew()
	q.updateStatus()
	q.updateEviction(&had, evictInSteps)
	q.updateRate(had.Rate)
	if d.GroupRate != had.GroupRate {
		q.buckets = nil
	}
	if d.Priorities < had.Priorities {
		for _, dv := range q.ledger.slots {
			if dv != nil {
				dv.Entry = clamp(&d, dv.Entry)
			}
		}
	}
	if d.TTL != had.TTL || d.Priorities < had.Priorities {
		btree.AscendGreaterOrEqual(q.expiring, expiring{at: q.now + 1}, func(x expiring) bool {
			e, _ := q.ready.Find(x.level, x.seq)
			q.noteNoWait(x, e)
			return x.at == q.now+1
		})
	}
}
