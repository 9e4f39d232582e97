package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// replicasByQueue maps queues to their transient parts. A stored map is never changed.
type replicasByQueue map[machine.QueueID]*replica.Replica

// overlays are the open transient parts.
type overlays struct {
	open atomic.Pointer[replicasByQueue] // nil: none. Stored under mu
	mu   invariant.Mutex                 // taken after the shard.mu of a durable queue, and before that of a transient part
}

// Admits reports whether the transient message m may be kept in the transient part of this queue.
func Admits(d *machine.QueueDef, m *machine.Message) bool {
	return !d.Transient && m.GroupID == "" && !d.Limited() && !d.SingleActiveConsumer && d.Expires == 0 &&
		d.Dedup == (machine.Dedup{}) && d.Inbox == (machine.InboxMemory{}) && d.Fairness == (machine.Fairness{}) &&
		d.Rate == (machine.Rate{}) && d.Status.Window == 0 && d.Shards == 0
}

// Overlay returns the transient part of a queue, or nil if it is not open.
func (p *Placement) Overlay(id machine.QueueID) *replica.Replica {
	if open := p.overlays.open.Load(); open != nil {
		return (*open)[id]
	}
	return nil
}

// Holding returns the shard that has message seq of a queue, or nil if that is not known here.
func (p *Placement) Holding(id machine.QueueID, seq uint64) *replica.Replica {
	if seq > backend.TransientSeq {
		return p.Overlay(id)
	}
	return p.Of(id)
}

// Toward returns the shard in which m is stored for a queue. The error is ErrQueueGone if the queue is not known here.
func (p *Placement) Toward(m *machine.Message, id machine.QueueID) (*replica.Replica, error) {
	return p.Within(p.Of(id), m, id)
}

// Within is toward for a queue whose shard was looked up before.
func (p *Placement) Within(s *replica.Replica, m *machine.Message, id machine.QueueID) (*replica.Replica, error) {
	if s == nil {
		return nil, engine.ErrQueueGone
	}
	if m.Transient && !p.env.Mode.AnyNode() {
		if def, ok := p.env.Routes.Load().QueueByID(id); ok && Admits(&def, m) {
			var err error
			if s, err = p.openOverlay(def, s); err != nil {
				return nil, err
			}
		}
	}
	if m.Timed() {
		s.KeepTime()
	}
	return s, nil
}

// openOverlay returns the transient part of a queue, whose own shard is base, and opens it if necessary.
func (p *Placement) openOverlay(def machine.QueueDef, base *replica.Replica) (*replica.Replica, error) {
	if s := p.Overlay(def.ID); s != nil {
		return s, nil
	}
	s, made, err := p.makeOverlay(def, base)
	if err != nil || !made {
		return s, err
	}
	p.SyncOverlay(def.ID)
	// Later subscriptions find the transient part by themselves, and earlier ones are found here.
	for _, sub := range base.Subscriptions(def.ID) {
		sub.MergeWith(s)
	}
	return s, nil
}

func (p *Placement) makeOverlay(def machine.QueueDef, base *replica.Replica) (s *replica.Replica, made bool, err error) {
	a := &p.overlays
	a.mu.Lock()
	defer a.mu.Unlock()
	open := replicasByQueue{}
	if before := a.open.Load(); before != nil {
		open = *before
	}
	if s := open[def.ID]; s != nil {
		return s, false, nil
	}
	// closeTransientParts is called after these conditions have changed, and waits for mu.
	switch _, ok := p.env.Routes.Load().QueueByID(def.ID); {
	case p.env.Closing.Load():
		return nil, false, engine.ErrClosed
	case !ok:
		return nil, false, engine.ErrQueueGone
	case !base.IsLeader():
		return nil, false, p.env.LostLog
	}
	s = replica.OpenInMemory(p.env, def.ID, machine.NewQueueMachine(replica.OverlaySettings(def), backend.TransientSeq+1), base)
	now := make(replicasByQueue, len(open)+1)
	for id, other := range open {
		now[id] = other
	}
	now[def.ID] = s
	a.open.Store(&now)
	return s, true, nil
}

// closeOverlays closes the transient parts for which gone returns true.
func (p *Placement) closeOverlays(why error, gone func(id machine.QueueID, s *replica.Replica) bool) {
	p.overlays.mu.Lock()
	defer p.overlays.mu.Unlock()
	before := p.overlays.open.Load()
	if before == nil {
		return
	}
	stay := make(replicasByQueue, len(*before))
	for id, s := range *before {
		if gone(id, s) {
			p.closeReplica(s, why)
		} else {
			stay[id] = s
		}
	}
	if len(stay) < len(*before) {
		p.overlays.open.Store(&stay)
	}
}

// closeOverlaysBut closes the transient parts of queues that are not in t. The broker must already route by t.
func (p *Placement) closeOverlaysBut(t *machine.Topology) {
	p.closeOverlays(engine.ErrQueueGone, func(id machine.QueueID, _ *replica.Replica) bool {
		_, ok := t.QueueByID(id)
		return !ok
	})
}

// SyncOverlay copies the settings of a queue, and whether it is paused, to its transient part. It is called
// whenever one of them may have changed, and may be called concurrently.
func (p *Placement) SyncOverlay(id machine.QueueID) {
	if s := p.Overlay(id); s != nil {
		s.FollowBase(id)
	}
}

// PurgeOverlay purges the transient part of a queue, and returns the number of removed messages.
func (p *Placement) PurgeOverlay(ctx context.Context, id machine.QueueID) (int, error) {
	s := p.Overlay(id)
	if s == nil {
		return 0, nil
	}
	a, err := s.Purge(ctx, id)
	if err != nil {
		return 0, err
	}
	invariant.Check(a.Code >= machine.AnswerNumber, "the transient part of a queue does not know it")
	return int(a.Code - machine.AnswerNumber), nil
}

// transientQueues are the shards of the transient queues. A program may have one for each request, so a change costs the same however many
// there are. Changes are made under the lock of the first shard, and reads take no lock.
type transientQueues struct {
	byQueue sync.Map // from queueID to *shard
	count   atomic.Int64
	newest  machine.QueueID // the last one that was added
}

// of returns the shard of a queue, or nil if that is not transient.
func (t *transientQueues) of(id machine.QueueID) *replica.Replica {
	if t.count.Load() == 0 {
		return nil
	}
	found, _ := t.byQueue.Load(id)
	s, _ := found.(*replica.Replica)
	return s
}

func (t *transientQueues) all(yield func(machine.QueueID, *replica.Replica) bool) {
	t.byQueue.Range(func(key, value any) bool {
		id, _ := key.(machine.QueueID) // it holds nothing else
		s, _ := value.(*replica.Replica)
		return yield(id, s)
	})
}

// followTransient opens a shard for each new transient queue of t, and closes those of deleted queues. It is called
// under the lock of the first shard, or before anything runs.
func (p *Placement) followTransient(t *machine.Topology) {
	if !p.First.IsOpen() {
		return // the log is being replayed, and this queue ended with an earlier process
	}
	open := &p.transientQueues
	newer, count := t.TransientsAfter(open.newest)
	for _, def := range newer {
		open.byQueue.Store(def.ID, replica.OpenInMemory(p.env, def.ID, machine.NewQueueMachine(def, 1), nil))
		open.count.Add(1)
		open.newest = def.ID
	}
	end := func(id machine.QueueID) {
		if s := open.of(id); s != nil && t.Deleted(id) {
			p.closeReplica(s, engine.ErrQueueGone)
			open.byQueue.Delete(id)
			open.count.Add(-1)
		}
	}
	for _, id := range t.EndedTransients() {
		end(id)
	}
	if open.count.Load() > int64(count) { // one command has made several changes
		for id := range open.all {
			end(id)
		}
	}
}

// closeReplica closes the shard of a transient queue, or a transient part, unless placement.close will do it. Its
// subscriptions have ended when it returns; the rest is done in the background. It may be called under the lock of the
// first shard, so the first shard's lock is never taken under that of s.
func (p *Placement) closeReplica(s *replica.Replica, why error) {
	s.EndAll(why)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.closing.Go(func() { _ = s.Close(why) }) // ends by itself; stop waits for it
	}
}
