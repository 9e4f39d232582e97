package replica

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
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
func (r *Replica) inQueue(id machine.QueueID, f func(q *machine.Queue)) bool {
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
func (r *Replica) ScheduleState(id machine.ScheduleID) (a machine.ScheduleState, ahead, shown machine.Instant, ok bool) {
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
func (r *Replica) ScheduleStates() (all []machine.ScheduleState, offset machine.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for def := range r.m.Topology.Schedules {
		all = append(all, *r.m.Schedule(def.ID))
	}
	return all, r.m.Offset
}

// SettingsOr returns the definition of a queue in this replica, or def if it is gone. Update waits for this copy, and not for the metadata
// group at each node.
func (r *Replica) SettingsOr(def machine.QueueDef) machine.QueueDef {
	r.inQueue(def.ID, func(q *machine.Queue) { def = q.Def })
	return def
}

// Sealed returns the revision of a queue's definition in this replica, and whether a DeleteIf has sealed the queue. r may be nil.
func (r *Replica) Sealed(id machine.QueueID) (revision uint64, sealed bool) {
	r.inQueue(id, func(q *machine.Queue) { revision, sealed = q.Revision, q.Sealed() })
	return revision, sealed
}

// AwaitUnsealed returns when a queue is not sealed, is gone, or the replica closes.
func (r *Replica) AwaitUnsealed(ctx context.Context, id machine.QueueID) error {
	for {
		var sealed bool
		changed := r.Look(func(m *machine.Machine) { sealed = !r.closing && m.Queues[id] != nil && m.Queues[id].Sealed() })
		if !sealed {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Ending returns the revision of a queue's definition in this replica, and why the queue is ending there.
func (r *Replica) Ending(id machine.QueueID) (revision uint64, why machine.Ending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q := r.m.Queues[id]; q != nil {
		return q.Revision, q.Ending()
	}
	if r.IsGroup {
		return 0, machine.EndsLeft // the metadata group on this node may not know yet
	}
	return 0, machine.EndsNot
}

// Behind reports whether this replica is led here and a queue in it has an older definition than revision.
func (r *Replica) Behind(id machine.QueueID, revision uint64) (behind bool) {
	r.inQueue(id, func(q *machine.Queue) { behind = r.leading && r.Log != nil && q.Revision < revision })
	return behind
}

// Lacks reports whether a queue in this replica has an older definition than revision.
func (r *Replica) Lacks(id machine.QueueID, revision uint64) (lacks bool) {
	r.inQueue(id, func(q *machine.Queue) { lacks = q.Revision < revision })
	return lacks
}

// IsOver reports whether the session of a node has ended, as far as this replica of the metadata group knows.
func (r *Replica) IsOver(session uint32) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Over(session)
}

// nowLocked returns the time that the machine would have if it got a command now.
func (r *Replica) nowLocked() machine.Instant { return max(r.m.Now, r.env.Now()+r.m.Ahead) }

// Track returns what a queue knows of a message id, or false if the replica does not have the queue.
func (r *Replica) Track(queue machine.QueueID, id string) (t backend.Tracked, ok bool) {
	ok = r.inQueue(queue, func(q *machine.Queue) { t = r.trackLocked(q, id) })
	return t, ok
}

func (r *Replica) trackLocked(q *machine.Queue, id string) backend.Tracked {
	t := backend.Tracked{QueueID: q.Def.ID, Offset: r.m.Offset, Tracks: q.Def.Status.Window != 0, KnowsAll: q.KnowsAll()}
	t.Status, t.Found = q.Status(id, r.nowLocked())
	return t
}

// Finished returns a page of the listed outcomes of one queue, once they are durable.
func (r *Replica) Finished(ctx context.Context, queue machine.QueueID, req *backend.FinishedRequest) (page backend.FinishedPage, _ error) {
	err := engine.ErrNotFound
	r.inQueue(queue, func(q *machine.Queue) {
		if err = backend.ErrNoList; !q.Def.Status.List {
			return
		}
		found, next := q.Finished(req.Before, req.Only, req.Limit, r.nowLocked())
		for _, f := range found {
			page.Jobs = append(page.Jobs, backend.Finished{Finished: f, Offset: r.m.Offset})
		}
		page.Next, err = next, nil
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
			all = append(all, machine.OwnLog(def.ID))
		}
	}
	return all
}

// Apart returns sets of Raft groups whose leaders should be on different nodes: for each sharded queue, the groups of its shards. Package
// replicate asks the metadata group for them.
func (r *Replica) Apart() [][]uint64 { return r.topology().Apart() }

func (r *Replica) topology() *machine.Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Topology
}

// Foremost returns the level and arrival of the message that a queue would deliver next. An empty queue sorts after all others.
func (r *Replica) Foremost(id machine.QueueID) backend.Delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.foremostLocked(id)
}

func (r *Replica) foremostLocked(id machine.QueueID) backend.Delivery {
	if q := r.m.Queues[id]; q != nil {
		if e, ok := q.Foremost(r.m.Now); ok {
			return backend.Delivery{Level: e.Level, Arrived: e.Arrived - r.m.Ahead}
		}
	}
	return backend.Delivery{Arrived: machine.Never}
}
