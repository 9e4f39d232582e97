package replicaset

import (
	"context"
	"encoding/binary"
	"maps"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// replicasByQueue is immutable once it is stored, so readers need no lock.
type replicasByQueue map[model.QueueID]*replica.Replica

// overlays are the open overlays. An overlay is a replica in memory that holds the transient messages of a durable queue, whose own replica
// is its base.
type overlays struct {
	open atomic.Pointer[replicasByQueue] // nil: none. Stored under mu
	mu   invariant.Mutex                 // taken after the lock of a base, and before that of an overlay
}

func (o *overlays) load() replicasByQueue {
	if open := o.open.Load(); open != nil {
		return *open
	}
	return nil
}

// FitsOverlay reports whether the transient message m may go to the queue's overlay. It may not if a setting spans all messages of the
// queue.
func FitsOverlay(d *model.QueueDef, m *model.Message) bool {
	return !d.Transient && isIndependent(d, m)
}

// isIndependent reports whether no feature relates m to the other messages of its queue. Only then does Message.Transient take effect.
func isIndependent(d *model.QueueDef, m *model.Message) bool {
	return m.GroupID == "" && !d.Limited() && !d.SingleActiveConsumer && d.Expires == 0 &&
		d.Dedup == (model.Dedup{}) && d.Inbox == (model.InboxMemory{}) && d.Fairness == (model.Fairness{}) &&
		d.Rate == (model.Rate{}) && d.Status.Window == 0 && d.Shards == 0 && d.Concurrency == 0 && !d.QuorumPriorities && !d.IsDelayQueue()
}

// ConfirmsEarly reports whether the transient message m, which goes to targets, is confirmed before it is replicated.
func (rs *Set) ConfirmsEarly(m *model.Message, targets []model.QueueID) bool {
	if !rs.MayConfirmEarly() {
		return false
	}
	t := rs.env.Routes.Load()
	for _, id := range targets {
		def, ok := t.QueueByID(id)
		if t.IsLocal(id) && def.Overflow == model.DropHead && isBelowMaxBytes(&def, m, len(targets)) {
			def.MaxMessages = 0 // such a limit refuses nothing
			def.MaxBytes = 0
		}
		if ok && !isIndependent(&def, m) { // a queue that has just been deleted must not make the publish wait for the others
			return false
		}
	}
	return true
}

// isBelowMaxBytes reports whether m certainly fits into the empty queue. A queue counts the whole command, which lists all targets.
func isBelowMaxBytes(d *model.QueueDef, m *model.Message, targets int) bool {
	const fixedBytes = 192 // more than the header, the ID, the stamp and the times take
	return d.MaxBytes == 0 || int64(m.Size()+fixedBytes+targets*binary.MaxVarintLen64) <= d.MaxBytes
}

// MayConfirmEarly reports whether this node has the option, holds its lease, and can follow its cluster.
func (rs *Set) MayConfirmEarly() bool {
	return rs.env.FastTransient && rs.Mode.AnyNode() && !rs.Mode.mayBeStale() && rs.Mode.DiskFullErr() == nil && rs.env.CheckOpen() == nil
}

// Overlay returns the overlay of a queue, or nil if it is not open.
func (rs *Set) Overlay(id model.QueueID) *replica.Replica {
	return rs.overlays.load()[id]
}

// openOverlay returns the overlay of a queue, and opens it if necessary.
func (rs *Set) openOverlay(def model.QueueDef, base *replica.Replica) (*replica.Replica, error) {
	if r := rs.Overlay(def.ID); r != nil {
		return r, nil
	}
	r, made, err := rs.makeOverlay(def, base)
	if err != nil || !made {
		return r, err
	}
	rs.SyncOverlay(def.ID)
	// A subscription that attaches from now on finds the overlay by itself. Those that exist already are merged with it here.
	for _, sub := range base.Consumers.Subscriptions(def.ID) {
		sub.MergeWith(r.Consumers)
	}
	return r, nil
}

func (rs *Set) makeOverlay(def model.QueueDef, base *replica.Replica) (r *replica.Replica, made bool, err error) {
	rs.overlays.mu.Lock()
	defer rs.overlays.mu.Unlock()
	open := rs.overlays.load()
	if r := open[def.ID]; r != nil {
		return r, false, nil
	}
	// Whoever changes one of these conditions calls closeOverlays afterwards, which waits for mu. So no overlay is left open.
	switch _, ok := rs.env.Routes.Load().QueueByID(def.ID); {
	case rs.env.Closing.Load():
		return nil, false, rs.env.Closed()
	case !ok:
		return nil, false, engine.ErrQueueGone
	case !base.Leader.Elected():
		return nil, false, rs.env.LostLog
	}
	first := backend.TransientSeq + localengine.NewSkip().Seq(1) // locators of earlier overlays must find nothing
	r = replica.OpenInMemory(rs.env, def.ID, machine.NewQueueMachine(replica.OverlaySettings(def), first), base)
	now := make(replicasByQueue, len(open)+1)
	maps.Copy(now, open)
	now[def.ID] = r
	rs.overlays.open.Store(&now)
	return r, true, nil
}

// closeOverlays closes the overlays for which gone returns true.
func (rs *Set) closeOverlays(why error, gone func(id model.QueueID, r *replica.Replica) bool) {
	rs.overlays.mu.Lock()
	defer rs.overlays.mu.Unlock()
	before := rs.overlays.open.Load()
	if before == nil {
		return
	}
	stay := make(replicasByQueue, len(*before))
	for id, r := range *before {
		if gone(id, r) {
			rs.closeReplica(r, why)
		} else {
			stay[id] = r
		}
	}
	if len(stay) < len(*before) {
		rs.overlays.open.Store(&stay)
	}
}

// closeOverlaysBut closes the overlays of queues that are not in t. The broker must already route by t.
func (rs *Set) closeOverlaysBut(t *topology.Topology) {
	rs.closeOverlays(engine.ErrQueueGone, func(id model.QueueID, _ *replica.Replica) bool {
		_, ok := t.QueueByID(id)
		return !ok
	})
}

// SyncOverlay copies the settings of a queue, and whether it is paused, to its overlay. It is called whenever one of them may have changed,
// and may be called concurrently.
func (rs *Set) SyncOverlay(id model.QueueID) {
	if r := rs.Overlay(id); r != nil {
		r.Overlay.CopySettings(id)
	}
}

// PurgeOverlay purges the overlay of a queue, and returns the number of removed messages.
func (rs *Set) PurgeOverlay(ctx context.Context, id model.QueueID) (int, error) {
	r := rs.Overlay(id)
	if r == nil {
		return 0, nil
	}
	a, err := r.LongCommands.Purge(ctx, id)
	if err != nil {
		return 0, err
	}
	invariant.Check(a.Code >= machine.AnswerNumber, "an overlay does not know its queue")
	return int(a.Code - machine.AnswerNumber), nil
}
