package machine

import (
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// This file updates queues that are in use. The metadata group is the authority for the settings of a queue. If queues have their own logs,
// the metadata group numbers the updates, and a CmdQueueUpdate carries each into the queue's log. A replica that opens such a log always
// starts with the settings of the first declaration. From there only that log changes them, so that all replicas apply the same settings to
// each message.

// AppendUpdate appends a command that changes a queue or a schedule in the metadata group: session, one declaration.
func AppendUpdate(dst []byte, at model.Instant, session model.SessionID, d model.Declaration) []byte {
	return model.AppendDeclarations(wire.AppendUint64(model.AppendHeader(dst, model.CmdUpdate, at), uint64(session)),
		[]model.Declaration{d})
}

// AppendQueueUpdate appends a command that carries an update into the queue's own log: the queue's id, the revision, and the settings.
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

// updateSchedule changes a schedule.
func (m *Machine) updateSchedule(d model.Schedule, out []Effect) (logapi.Answer, []Effect) {
	out = m.deleteExpired(out)
	next, err := m.Topology.UpdateSchedule(d)
	if err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if next == m.Topology {
		return logapi.Answer{Code: AnswerOK}, out
	}
	return logapi.Answer{Code: AnswerOK}, append(m.adopt(next, out), Effect{Kind: EffectTopology})
}

// update changes a queue in the metadata group, and the queue itself if it is here.
func (m *Machine) update(session model.SessionID, d model.Settings, inSteps bool, out []Effect) (logapi.Answer, []Effect) {
	out = m.deleteExpired(out)
	if err := m.Topology.AnyLockedFor(session, []model.Declaration{d}); err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if err := d.Validate(); err != nil && !m.rules.updatesParkingQueue() { // which also refuses ParkingQueue
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	next, _, err := m.Topology.Update(d)
	if err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if next == m.Topology {
		return logapi.Answer{Code: AnswerOK}, out
	}
	m.Topology = next
	return logapi.Answer{Code: AnswerOK}, append(m.updateHere(next.QueuesOf(d.Name), inSteps, out), Effect{Kind: EffectTopology})
}

// updateHere applies the settings that the metadata group has just changed to those of the queues that are in this machine.
func (m *Machine) updateHere(changed []model.QueueDef, inSteps bool, out []Effect) []Effect {
	for _, def := range changed {
		if q := m.queue(def.ID); q != nil {
			q.update(def.Settings, inSteps)
			out = m.advance(q, out)
		}
	}
	return out
}

// updateQueue applies an update from the metadata group in the queue's own log. It ignores a revision that is not newer than the last.
func (m *Machine) updateQueue(id model.QueueID, revision uint64, d model.Settings, inSteps bool, out []Effect) (logapi.Answer, []Effect) {
	q := m.queue(id)
	if q == nil || q.lifetime.deleteReason == DeleteNoConsumers {
		return logapi.Answer{Code: AnswerGone}, out
	}
	if m.Role.Declares() || revision <= q.Revision {
		return logapi.Answer{Code: AnswerStale}, out
	}
	if err := d.ValidateStored(); err != nil || d.Name != q.Def.Name {
		wrong := engine.Invalid("Queue", "is not %q: %s", q.Def.Name, errtext.Unnamed(fmt.Sprint(err)))
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, wrong)}, out
	}
	q.Revision = revision
	if q.Sealed() {
		// The effect wakes the callers that wait for the seal to end.
		q.sealed = 0
		out = append(out, Effect{Kind: EffectPlaced})
	}
	q.update(d.WithDefaults(), inSteps)
	if m.Role == RoleQueue {
		m.Topology = topology.OfQueue(q.Def)
	}
	return logapi.Answer{Code: AnswerOK}, m.advance(q, out)
}

// updatedHere reports whether q was changed since it was declared.
func (m *Machine) updatedHere(q *Queue) bool {
	return q.Revision > 0 || m.Topology.Revision(q.Def.ID) > 0
}

// update gives q the settings d, which have their defaults applied. Every message keeps its state:
//
//   - A new TTL counts from the arrival of each message, as if it had always been set. Those that have waited too long then expire.
//     With a new TTLGeneration it applies only to later messages, see messagettl.go.
//   - With fewer priorities, messages above the new highest level join that level, in order of arrival. With more, messages keep their
//     level.
//   - A message group with more messages in flight than a lower GroupConcurrency allows is blocked until it has fewer.
//   - Deliveries keep their deadlines, and backoffs keep their ends.
//   - A new Rate starts with the whole tokens that the old one had, up to its Burst. If there was no rate, it starts with its full Burst.
//   - A new GroupRate gives each message group its full Burst.
//   - A new retry limit applies at a message's next failure.
//   - An id is remembered for the new window, counted from the arrival of its message. Ids beyond a lower limit are forgotten. All ids are
//     forgotten if the update switches between Window, UntilDone and UntilStarted. The inbox behaves alike, and counts from when a message
//     was done.
//   - An outcome is remembered for the new window. A queue that gets a StatusMemory knows only the messages that arrive afterwards.
//   - From RulesJobs on, Dedup, Inbox and Status keep their data when they are disabled, see disabledsettings.go.
//   - The lifetime restarts.
//
// If the update was prepared (prepare.go), it does not visit the backlog.
func (q *Queue) update(d model.Settings, evictInSteps bool) {
	had := q.Def.Settings
	q.swapIn(q.prepareUpdate(d, q.now))
	q.retain(q.retainedAfter(&d))
	q.updateEarlierTTLs(&d)
	q.Def.Settings = d
	q.renew()
	q.updateStatus()
	q.updateHistory(&had)
	q.updateEviction(&had, evictInSteps)
	q.updateRate(had.Rate)
	if d.GroupRate != had.GroupRate {
		q.groups.DropBuckets()
	}
	if d.Priorities < had.Priorities {
		for _, dv := range q.ledger.Slots() {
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
