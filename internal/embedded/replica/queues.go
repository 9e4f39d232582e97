package replica

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/consumer"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Queues answers questions about single queues of a replica: their lifetime, their revision, their next message and their overdue work.
type Queues struct {
	core
	leader  *Leadership
	isGroup bool // Replica.IsGroup
}

func queuesOf(r *Replica) *Queues { return &r.Queues }

var (
	callLifetime = newHostCall("life", queuesOf, (*Queues).lifetime)
	callCompare  = newHostCall("distance", queuesOf, (*Queues).compare)
	callOverdue  = newHostCall("arrears", queuesOf, (*Queues).overdue)
	callHead     = newHostCall("foremost", queuesOf, (*Queues).head)

	callUnsealed = newHostCall("unsealed", queuesOf, func(qs *Queues, ctx context.Context, id model.QueueID) (none, error) {
		return none{}, qs.state.Await(ctx, func(m *machine.Machine) bool { return m.Queues[id] == nil || !m.Queues[id].Sealed() })
	})
	callForwarded = newHostCall("forwarded", queuesOf, func(qs *Queues, ctx context.Context, id model.QueueID) (none, error) {
		return none{}, qs.state.Await(ctx, func(m *machine.Machine) bool { return m.Queues[id] == nil || !m.Queues[id].HasDying() })
	})
)

// Lifetime says how close a queue is to its deletion. It is the result of a host call, which fixes the names of its fields.
type Lifetime struct {
	Revision uint64               // of the queue's definition in the replica
	Ending   machine.DeleteReason // why the queue is about to be deleted, if it is
	Sealed   bool                 // a DeleteIf is under way
	Owes     bool                 // the queue has dead letters that have not been forwarded yet

	// Used is when the queue was last used, and Until is when it expires, both on the broker's clock. They are 0 if the queue is in use or
	// has no Expires.
	Used, Until model.Instant
}

// Lifetime returns the Lifetime of a queue.
func (qs *Queues) Lifetime(ctx context.Context, id model.QueueID) (Lifetime, error) {
	return callLifetime.do(ctx, qs, id)
}

func (qs *Queues) lifetime(_ context.Context, id model.QueueID) (l Lifetime, _ error) {
	found := qs.state.InQueue(id, func(q *machine.Queue) {
		l = Lifetime{Revision: q.Revision, Ending: q.DeleteReason(), Sealed: q.Sealed()}
		if until := q.UnusedUntil(); until != 0 {
			l.Until = until - qs.state.MachineLocked().Ahead
			l.Used = l.Until - model.Instant(q.Def.Expires)
			l.Owes = q.HasPendingDeadLetters(until)
		}
	})
	if !found && qs.isGroup { // the queue is deleted, which the metadata group on the calling node may not know yet
		l.Ending = machine.DeleteNoConsumers
	}
	return l, nil
}

// ReportEnding calls Hooks.QueueEnding for each queue that is ending or sealed. It is for a node that may have begun to lead the metadata
// group.
func (qs *Queues) ReportEnding() { qs.state.Look(func(*machine.Machine) { qs.reportEndingLocked() }) }

// reportEndingLocked is also needed after a replay or a snapshot, since the effects that led to such a state were not carried out.
func (qs *Queues) reportEndingLocked() {
	for _, q := range qs.state.MachineLocked().Order {
		if q.DeleteReason() != machine.DeleteNone || q.Sealed() {
			qs.env.On.QueueEnding(q.Def.ID)
		}
	}
}

// AwaitUnsealed returns when a queue is not sealed or is gone, or when the replica closes.
func (qs *Queues) AwaitUnsealed(ctx context.Context, id model.QueueID) error {
	_, err := callUnsealed.do(ctx, qs, id)
	return err
}

// awaitDeadLetters returns when the dead letters of a queue have been forwarded, when ctx ends, or after an error.
func (qs *Queues) awaitDeadLetters(ctx context.Context, id model.QueueID) {
	if qs.env.Mode.AnyNode() {
		_, _ = callForwarded.do(ctx, qs, id)
		return
	}
	qs.env.On.FlushDeadLetters(ctx) // this needs no timer, so it also ends under a test clock
}

// Update is a definition of a queue with its revision.
type Update struct {
	Def      model.QueueDef
	Revision uint64
}

// UpdateEffect says what an Update would do to a queue.
type UpdateEffect struct {
	Lacks      bool // the queue has an older revision
	EvictsMany bool // see Queues.EvictsMany
}

// Compare returns what an update would do.
func (qs *Queues) Compare(ctx context.Context, u Update) (UpdateEffect, error) {
	return callCompare.do(ctx, qs, u)
}

func (qs *Queues) compare(_ context.Context, u Update) (e UpdateEffect, _ error) {
	qs.state.InQueue(u.Def.ID, func(q *machine.Queue) { e.Lacks = q.Revision < u.Revision })
	e.EvictsMany = qs.EvictsMany(u.Def)
	return e, nil
}

// EvictsMany reports whether an update to def would evict so many messages that the queue should do it in steps.
func (qs *Queues) EvictsMany(def model.QueueDef) bool {
	qs.state.Lock()
	defer qs.state.Unlock()
	return qs.allKnowStepsLocked() && qs.state.MachineLocked().EvictsMany(def.ID, def.Settings)
}

// NeedsUpdate reports whether this node leads the replica, and a queue in it has an older definition than revision.
func (qs *Queues) NeedsUpdate(id model.QueueID, revision uint64) (needs bool) {
	qs.state.InQueue(id, func(q *machine.Queue) { needs = qs.leader.LeadingLocked() && qs.log.IsOpen() && q.Revision < revision })
	return needs
}

// Head returns the level and the arrival time of the message that a queue would deliver next. If the queue is empty, or no host replies
// soon, the result sorts after all messages.
func (qs *Queues) Head(ctx context.Context, id model.QueueID) backend.Delivery {
	if d, ok := callHead.tryUntil(ctx, qs, id); ok {
		return d
	}
	return backend.Delivery{Arrived: model.Never}
}

func (qs *Queues) head(_ context.Context, id model.QueueID) (backend.Delivery, error) {
	qs.state.Lock()
	defer qs.state.Unlock()
	return consumer.NextDelivery(qs.state.MachineLocked(), id), nil
}

// overdueWork is the result of callOverdue.
type overdueWork struct {
	Overdue []model.Overdue
}

// Overdue returns the work that was due before a time and has not been done, as after downtime. All times are on the broker's clock. It
// returns nothing if no host replies soon.
func (qs *Queues) Overdue(before model.Instant) []model.Overdue {
	work, _ := callOverdue.try(qs, before)
	return work.Overdue
}

func (qs *Queues) overdue(_ context.Context, before model.Instant) (work overdueWork, _ error) {
	qs.state.Lock()
	defer qs.state.Unlock()
	m := qs.state.MachineLocked()
	work.Overdue = m.Overdue(before + m.Ahead)
	for i := range work.Overdue {
		work.Overdue[i].Due -= m.Ahead
	}
	return work, nil
}
