package replica

import (
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// logDeletion logs a machine.EffectDeleted. In a cluster the leader does, which may not act as such yet right after a start.
func (r *Replica) logDeletion(e *machine.Effect, cause string) {
	if r.Log != nil && r.IsLeader() {
		r.env.Log.Warn("a queue is deleted with messages in it", "queue", e.Note, "count", e.Seq, "reason", cause)
	}
}

// logClosedLocked logs the deletion of a queue that goes with its replica. why is the reason for closing that.
func (r *Replica) logClosedLocked(why error) {
	gone := errors.Is(why, engine.ErrQueueGone)
	for _, q := range r.m.Order {
		switch e := r.m.Deletion(q); {
		case e.Seq == 0:
		case gone:
			r.logDeletion(&e, e.Cause())
		case r.InMemory && r.Base == nil:
			r.logDeletion(&e, "it is transient, and the broker closes")
		}
	}
}
