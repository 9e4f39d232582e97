package replica

import (
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// The overlay of a durable queue holds the queue's transient messages. It is a replica of its own on a log in memory, with the settings of
// the queue. Package replicaset opens it for the first transient message. It closes the overlay when the queue is deleted, when the broker
// closes, or when another node becomes the leader of the queue. The queue's own log never depends on the overlay, which is missing in a
// replay.
//
// A queue has no overlay if one of its features needs all messages in one place, or if all nodes of a cluster take calls. Transient
// messages are then stored like durable ones.

// OverlaySync keeps the settings of an overlay equal to those of its durable queue. Other replicas must not use it.
type OverlaySync struct {
	core
	base *replicastate.State // of the replica that has the durable queue

	mu invariant.Mutex // held by CopySettings, so that an older copy is not proposed after a newer one
}

// CopySettings copies the settings of the durable queue, and whether it is paused, to the overlay.
func (o *OverlaySync) CopySettings(id model.QueueID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var def model.QueueDef
	paused := false
	if !o.base.InQueue(id, func(q *machine.Queue) {
		def = OverlaySettings(q.Def)
		paused = q.Paused()
	}) {
		return // the queue was deleted, and its overlay will be closed
	}
	o.state.Lock()
	own := o.state.QueueLocked(id)
	sameDef, samePause, revision := own.Def.Settings.Equal(def.Settings), own.Paused() == paused, own.Revision+1
	o.state.Unlock()
	// An error means that the overlay has been closed.
	if !sameDef {
		_ = o.log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendQueueUpdate(dst, at, def, revision) })
	}
	if !samePause {
		_ = o.log.Post(func(dst []byte, at model.Instant) []byte { return machine.AppendPause(dst, at, id, paused) })
	}
}

// OverlaySettings returns the settings for the overlay of a queue. The features that need all messages of the queue are off.
func OverlaySettings(d model.QueueDef) model.QueueDef {
	d.MaxMessages = 0
	d.MaxBytes = 0
	d.Overflow = 0
	d.GroupMaxMessages = 0
	d.StrictLimits = false
	d.ZeroMessages = false
	d.ZeroBytes = false
	d.DeadLetterRefused = false
	d.QuorumPriorities = false
	d.Expires = 0
	d.Dedup = model.Dedup{}
	d.Inbox = model.InboxMemory{}
	d.Status = model.StatusMemory{}
	d.History = model.History{}
	d.Fairness = model.Fairness{}
	d.Rate = model.Rate{}
	d.Concurrency = 0
	return model.QueueDef{ID: d.ID, Settings: d.Settings.WithDefaults()}
}
