package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Look calls f with the machine, under the lock. The channel is closed when the leader, the sessions, the rules or the placed queues change
// afterwards.
func (r *Replica) Look(f func(m *machine.Machine)) (changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r.m)
	return r.changed
}

// inQueue calls f with a queue under the lock. It returns false if the replica does not have the queue. r may be nil.
func (r *Replica) inQueue(id model.QueueID, f func(q *machine.Queue)) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.m.Queues[id]
	if q != nil {
		f(q)
	}
	return q != nil
}

// ScheduleState returns a copy of a schedule's state, and whether the schedule exists. Its times lead the broker's clock by ahead, and the
// wall clock leads them by shown.
func (r *Replica) ScheduleState(id model.ScheduleID) (a model.ScheduleState, ahead, shown model.Instant, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found := r.m.Schedule(id)
	if found == nil {
		return a, 0, 0, false
	}
	wall := found.Wall(r.m.Offset)
	return *found, r.m.Ahead + wall, r.m.Offset - wall, true
}

// ScheduleStates returns copies of the states of all schedules, by name, and the Offset of the machine.
func (r *Replica) ScheduleStates() (all []model.ScheduleState, offset model.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for def := range r.m.Topology.Schedules {
		all = append(all, *r.m.Schedule(def.ID))
	}
	return all, r.m.Offset
}

// SettingsOr returns the definition of a queue in this replica, or def if it is gone. Update waits for this copy, and not for the metadata
// group at each node.
func (r *Replica) SettingsOr(def model.QueueDef) model.QueueDef {
	if !r.IsGuest() {
		r.inQueue(def.ID, func(q *machine.Queue) { def = q.Def })
	} else if now, ok := r.env.Routes.Load().QueueByID(def.ID); ok {
		def = now
	}
	return def
}

// Life is how far a queue is from its deletion.
type Life struct {
	Revision uint64 // of its definition in the replica
	Ending   machine.DeleteReason
	Sealed   bool // by a DeleteIf
	Owes     bool // dead letters have yet to leave it

	// Used and Until are the start and the end of its lifetime, on the broker's clock. They are 0 while that does not run.
	Used, Until model.Instant
}

var askLife = newQuestion("life", func(r *Replica, _ context.Context, id model.QueueID) (l Life, _ error) {
	if !r.inQueue(id, func(q *machine.Queue) { l = r.lifeLocked(q) }) && r.IsGroup {
		l.Ending = machine.DeleteNoConsumers // the metadata group on the asking node may not know yet
	}
	return l, nil
})

func (r *Replica) lifeLocked(q *machine.Queue) Life {
	l := Life{Revision: q.Revision, Ending: q.DeleteReason(), Sealed: q.Sealed()}
	if until := q.UnusedUntil(); until != 0 {
		l.Until = until - r.m.Ahead
		l.Used = l.Until - model.Instant(q.Def.Expires)
		l.Owes = q.HasPendingDeadLetters(until)
	}
	return l
}

// Life returns the Life of a queue. r may be nil.
func (r *Replica) Life(ctx context.Context, id model.QueueID) (Life, error) {
	if r == nil {
		return Life{}, nil
	}
	return askLife.ask(ctx, r, id)
}

var askUnsealed = newQuestion("unsealed", func(r *Replica, ctx context.Context, id model.QueueID) (none, error) {
	return none{}, r.await(ctx, func(m *machine.Machine) bool { return m.Queues[id] == nil || !m.Queues[id].Sealed() })
})

// AwaitUnsealed returns when a queue is not sealed, is gone, or the replica closes.
func (r *Replica) AwaitUnsealed(ctx context.Context, id model.QueueID) error {
	_, err := askUnsealed.ask(ctx, r, id)
	return err
}

// Revised is a definition of a queue with its revision.
type Revised struct {
	Def      model.QueueDef
	Revision uint64
}

// Distance is what a Revised would change in a replica.
type Distance struct {
	Lacks      bool // the queue has an older revision
	EvictsMany bool
}

var askDistance = newQuestion("distance", func(r *Replica, _ context.Context, to Revised) (d Distance, _ error) {
	r.inQueue(to.Def.ID, func(q *machine.Queue) { d.Lacks = q.Revision < to.Revision })
	d.EvictsMany = r.EvictsMany(to.Def)
	return d, nil
})

// Distance compares a queue with a definition.
func (r *Replica) Distance(ctx context.Context, to Revised) (Distance, error) {
	return askDistance.ask(ctx, r, to)
}

// Behind reports whether this replica is led here and a queue in it has an older definition than revision.
func (r *Replica) Behind(id model.QueueID, revision uint64) (behind bool) {
	r.inQueue(id, func(q *machine.Queue) { behind = r.leading && r.Log != nil && q.Revision < revision })
	return behind
}

// IsOver reports whether the session of a node has ended, as far as this replica of the metadata group knows.
func (r *Replica) IsOver(session uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.SessionEnded(session)
}

// nowLocked returns the time that the machine would have if it got a command now.
func (r *Replica) nowLocked() model.Instant { return max(r.m.Now, r.env.Now()+r.m.Ahead) }

var askTrack = newQuestion("track", func(r *Replica, _ context.Context, m messageID) (t backend.Tracked, _ error) {
	if !r.inQueue(m.Queue, func(q *machine.Queue) { t = r.trackLocked(q, m.ID) }) {
		return t, engine.ErrNotFound
	}
	return t, nil
})

// Track returns what a queue knows of a message id. The error is ErrNotFound if the replica does not have the queue.
func (r *Replica) Track(ctx context.Context, queue model.QueueID, id string) (backend.Tracked, error) {
	return askTrack.ask(ctx, r, messageID{queue, id})
}

func (r *Replica) trackLocked(q *machine.Queue, id string) backend.Tracked {
	t := backend.Tracked{QueueID: q.Def.ID, Offset: r.m.Offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
	t.Status, t.Found = q.Status(id, r.nowLocked())
	return t
}

// Finished returns a page of the listed outcomes of one queue, once they are durable.
func (r *Replica) Finished(ctx context.Context, queue model.QueueID, req *backend.FinishedRequest) (backend.FinishedPage, error) {
	return askFinished.ask(ctx, r, finishedIn{queue, *req})
}

type finishedIn struct {
	Queue   model.QueueID
	Request backend.FinishedRequest
}

var askFinished = newQuestion("finished", (*Replica).finished)

func (r *Replica) finished(ctx context.Context, a finishedIn) (page backend.FinishedPage, _ error) {
	req, err := &a.Request, engine.ErrNotFound
	r.inQueue(a.Queue, func(q *machine.Queue) {
		err = backend.ErrNoList
		if !q.Def.Status.List {
			return
		}
		found, next := q.Finished(req.Before, req.Only, req.Limit, r.nowLocked())
		for _, f := range found {
			page.Jobs = append(page.Jobs, backend.Finished{Finished: f, Offset: r.m.Offset})
		}
		page.Next = next
		err = nil
	})
	if len(page.Jobs) > 0 {
		err = r.AwaitDurable(ctx, page.Jobs[0].Position.At)
	}
	return page, err
}

func (r *Replica) Rules() machine.Rules {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Rules()
}

// Features implements engine.Featured.
func (r *Replica) Features() []engine.Feature {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Features()
}

// Shards implements engine.Catalogue.
func (r *Replica) Shards() (all []uint64) {
	t := r.topology()
	for _, plan := range t.Plans() {
		all = append(all, plan.Group)
	}
	for def := range t.Queues {
		if t.Group(def.ID) == 0 {
			all = append(all, topology.OwnLog(def.ID))
		}
	}
	return all
}

// Needs implements engine.Needer.
func (r *Replica) Needs() []engine.Need { return r.topology().Needs() }

// ShardGroups returns sets of Raft groups whose leaders should be on different nodes: for each sharded queue, the groups of its shards.
// Package replicate asks the metadata group for them.
func (r *Replica) Apart() [][]uint64 { return r.topology().ShardGroups() }

func (r *Replica) topology() *topology.Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Topology
}

var askForemost = newQuestion("foremost", func(r *Replica, _ context.Context, id model.QueueID) (backend.Delivery, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.foremostLocked(id), nil
})

// Foremost returns the level and arrival of the message that a queue would deliver next. A queue that is empty, or whose hosts do not
// answer, sorts after all others.
func (r *Replica) Foremost(id model.QueueID) backend.Delivery {
	if d, ok := askForemost.glance(r, id); ok {
		return d
	}
	return backend.Delivery{Arrived: model.Never}
}

func (r *Replica) foremostLocked(id model.QueueID) backend.Delivery {
	if q := r.m.Queues[id]; q != nil {
		if e, ok := q.Head(r.m.Now); ok {
			return backend.Delivery{Level: e.Level, Arrived: e.Arrived - r.m.Ahead}
		}
	}
	return backend.Delivery{Arrived: model.Never}
}
