package machine

import (
	"fmt"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
)

// This file changes queues that are in use. The metadata group has the last word on the settings of a queue. Where queues have logs of
// their own, the metadata group numbers the changes, and each comes into the log of the queue by a CmdQueueUpdate. Whenever a replica opens
// such a log, it starts with the queue as it was first declared. The settings then change only by that log, so that all replicas
// treat each message by the same settings.

// mutable sets the fields that Broker.Update can change. The others are fixed when a queue is declared: its name, Transient, Exclusive,
// AutoDelete, DeleteOnCancel, AtomicSet, Shards, Note, AllowGet, and SingleActiveConsumer, since several consumers might hold messages
// when it is set.
var mutable = []func(q *Settings, to *Settings){
	func(q, to *Settings) { q.Priorities = to.Priorities },
	func(q, to *Settings) {
		q.Fairness = to.Fairness
		q.BumpOnRedelivery = to.BumpOnRedelivery
	},
	func(q, to *Settings) {
		q.MaxMessages = to.MaxMessages
		q.MaxBytes = to.MaxBytes
		q.Overflow = to.Overflow
	},
	func(q, to *Settings) { q.MaxRetries = to.MaxRetries },
	func(q, to *Settings) { q.Retry = to.Retry },
	func(q, to *Settings) { q.AckDeadline = to.AckDeadline },
	func(q, to *Settings) { q.TTL = to.TTL },
	func(q, to *Settings) { q.GroupConcurrency = to.GroupConcurrency },
	func(q, to *Settings) { q.Rate = to.Rate },
	func(q, to *Settings) { q.DeadLetter = to.DeadLetter },
	func(q, to *Settings) { q.Dedup = to.Dedup },
	func(q, to *Settings) { q.Inbox = to.Inbox },
	func(q, to *Settings) { q.Status = to.Status },
	func(q, to *Settings) { q.Expires = to.Expires },
	func(q, to *Settings) {
		q.Concurrency = to.Concurrency
		q.GroupRate = to.GroupRate
	},
	func(q, to *Settings) { q.BackoffFreesGroup = to.BackoffFreesGroup },
	func(q, to *Settings) { q.Replicas = to.Replicas },
}

// updated is a queue whose settings were changed since it was declared.
type updated struct {
	id       QueueID
	revision uint64 // how often it was changed
	declared Settings
}

// update changes the queue of d's name to d, or all its partitions. Fields that are not mutable must be the same already. It returns t
// itself if nothing changes. Errors: an *InvalidError; ErrNotFound; a *PreconditionError with every field that cannot be changed.
func (t *Topology) update(d Settings) (*Topology, QueueDef, error) {
	if err := d.Validate(); err != nil {
		return t, QueueDef{}, err
	}
	have, ok := t.Named(d.Name)
	if !ok {
		return t, QueueDef{}, errtext.Errorf("queue %q: %w", d.Name, engine.ErrNotFound)
	}
	d = d.WithDefaults()
	to := have.Settings
	for _, set := range mutable {
		set(&to, &d)
	}
	if err := d.compare(to); err != nil {
		return t, QueueDef{}, err
	}
	if to.Equal(have.Settings) {
		return t, have, nil
	}
	next := t.clone()
	for _, def := range t.QueuesOf(d.Name) {
		change := updated{def.ID, t.Revision(def.ID) + 1, t.Declared(def)}
		to.Name = def.Name
		next.putUpdated(&QueueDef{def.ID, to}, change)
	}
	have, _ = next.Named(d.Name)
	return next, have, nil
}

// putUpdated stores a queue that was changed.
func (t *Topology) putUpdated(def *QueueDef, change updated) {
	t.put(def)
	btree.ReplaceOrInsert(t.updated, change)
}

// Revision returns how often the settings of a queue were changed.
func (t *Topology) Revision(id QueueID) uint64 {
	change, _ := btree.Find(t.updated, updated{id: id})
	return change.revision
}

// Changes yields the queues that were changed since they were declared, with the number of their changes, in the order of their ids.
func (t *Topology) Changes(yield func(def QueueDef, revision uint64) bool) {
	btree.Ascend(t.updated, func(change updated) bool {
		def, _ := t.QueueByID(change.id)
		return yield(def, change.revision)
	})
}

// Declared returns the settings with which def was first declared.
func (t *Topology) Declared(def QueueDef) Settings {
	if change, ok := btree.Find(t.updated, updated{id: def.ID}); ok {
		return change.declared
	}
	return def.Settings
}

// appendRevision appends how often a queue was changed and, if it was, its first settings.
func (t *Topology) appendRevision(dst []byte, id QueueID) []byte {
	change, ok := btree.Find(t.updated, updated{id: id})
	dst = wire.AppendUvarint(dst, change.revision)
	if ok {
		dst = change.declared.appendTo(dst)
	}
	return dst
}

// decodeRevision reads what appendRevision wrote for def, and stores it. It returns false if the queue was never changed.
func (t *Topology) decodeRevision(r *wire.Reader, def *QueueDef) bool {
	change := updated{id: def.ID, revision: r.Uvarint()}
	if change.revision == 0 {
		return false
	}
	change.declared = decodeQueue(r)
	q := change.declared
	if r.Err() != nil || q.Name != def.Name || !q.Equal(q.WithDefaults()) || q.validateStored() != nil {
		r.Fail()
		return false
	}
	btree.ReplaceOrInsert(t.updated, change)
	return true
}

// AppendUpdate appends a command that changes a queue or a schedule in the metadata group: session, one declaration.
func AppendUpdate(dst []byte, at Instant, session SessionID, d Declaration) []byte {
	return AppendDeclarations(wire.AppendUint64(AppendHeader(dst, CmdUpdate, at), uint64(session)), []Declaration{d})
}

// AppendQueueUpdate appends a command that brings a change into the log of the queue: queue id, number of the change, the settings.
func AppendQueueUpdate(dst []byte, at Instant, def QueueDef, revision uint64) []byte {
	dst = AppendHeader(dst, CmdQueueUpdate, at)
	dst = wire.AppendUvarint(dst, uint64(def.ID))
	dst = wire.AppendUvarint(dst, revision)
	return AppendDeclarations(dst, []Declaration{def.Settings})
}

// decodeUpdated reads the settings of one queue, or a schedule.
func decodeUpdated(r *wire.Reader) Declaration {
	if ds := decodeDeclarations(r); len(ds) == 1 {
		switch ds[0].(type) {
		case Settings, Schedule:
			return ds[0]
		}
	}
	r.Fail()
	return nil
}

func decodeOneQueue(r *wire.Reader) Settings {
	d, ok := decodeUpdated(r).(Settings)
	if !ok {
		r.Fail()
	}
	return d
}

// updateSchedule changes a schedule.
func (m *Machine) updateSchedule(d Schedule, out []Effect) (engine.Answer, []Effect) {
	out = m.sweep(out)
	next, err := m.Topology.updateSchedule(d)
	if err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	if next == m.Topology {
		return engine.Answer{Code: AnswerOK}, out
	}
	return engine.Answer{Code: AnswerOK}, append(m.adopt(next, out), Effect{Kind: EffectTopology})
}

// update changes a queue in the metadata group, and the queue itself if it is here.
func (m *Machine) update(session SessionID, d Settings, inSteps bool, out []Effect) (engine.Answer, []Effect) {
	out = m.sweep(out)
	if err := m.Topology.AnyLockedFor(session, []Declaration{d}); err != nil {
		return engine.Answer{Code: AnswerError, Data: appendError(nil, err)}, out
	}
	next, _, err := m.Topology.update(d)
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
func (m *Machine) updateHere(changed []QueueDef, inSteps bool, out []Effect) []Effect {
	for _, def := range changed {
		if q := m.at(def.ID); q != nil {
			q.update(def.Settings, inSteps)
			out = m.touch(q, out)
		}
	}
	return out
}

// updateQueue brings a change of the metadata group into the log of the queue. One that is not newer than the last does nothing.
func (m *Machine) updateQueue(id QueueID, revision uint64, d Settings, inSteps bool, out []Effect) (engine.Answer, []Effect) {
	q := m.at(id)
	if q == nil || q.lifetime.ending == EndsLeft {
		return engine.Answer{Code: AnswerGone}, out
	}
	if m.Role.Declares() || revision <= q.Revision {
		return engine.Answer{Code: AnswerStale}, out
	}
	if err := d.validateStored(); err != nil || d.Name != q.Def.Name {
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
		m.Topology = topologyOf(q.Def)
	}
	return engine.Answer{Code: AnswerOK}, m.touch(q, out)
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
//   - With RulesJobs, what Dedup, Inbox and Status remember outlasts switching them off, see retained.go.
//   - The lifetime starts anew.
//
// If it was prepared (prepare.go), it does not go over the messages that wait.
func (q *Queue) update(d Settings, evictInSteps bool) {
	had := q.Def.Settings
	q.swapIn(q.prepareUpdate(d, q.now))
	q.retain(q.retainedAfter(&d))
	q.Def.Settings = d
	q.renew()
	q.updateStatus()
	q.updateEviction(&had, evictInSteps)
	q.rerate(had.Rate)
	if d.GroupRate != had.GroupRate {
		q.buckets = nil
	}
	if d.Priorities < had.Priorities {
		for _, ln := range q.ledger.slots {
			if ln != nil {
				ln.Entry = d.clamp(ln.Entry)
			}
		}
	}
	if d.TTL != had.TTL || d.Priorities < had.Priorities {
		btree.AscendGreaterOrEqual(q.expiring, expiring{at: q.now + 1}, func(x expiring) bool {
			e, _ := q.ready.find(x.level, x.seq)
			q.mayLapse(x, e)
			return x.at == q.now+1
		})
	}
}
