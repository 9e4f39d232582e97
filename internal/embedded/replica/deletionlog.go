package replica

import (
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// logDeletion logs a machine.EffectDeleted. In a cluster only the elected leader logs it, even if it does not act as the leader yet, as
// right after a start.
func (r *Replica) logDeletion(e *machine.Effect, cause string) {
	if r.Log.IsOpen() && r.Leader.Elected() {
		r.env.Log.Warn("a queue is deleted with messages in it", "queue", e.Note, "count", e.Seq, "reason", cause)
	}
}

// logDeletionsAtCloseLocked logs the queues whose messages are lost because their replica closes. why is the argument of Close.
func (r *Replica) logDeletionsAtCloseLocked(why error) {
	gone := errors.Is(why, engine.ErrQueueGone)
	m := r.State.MachineLocked()
	for _, q := range m.Order {
		e := m.Deletion(q)
		switch {
		case e.Seq == 0: // the queue is empty
		case gone:
			r.logDeletion(&e, e.Cause())
		case r.Log.InMemory() && r.Base == nil:
			r.logDeletion(&e, "it is transient, and the broker closes")
		}
	}
}
