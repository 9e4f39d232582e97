package embedded

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A handler that waited for room in its own queue would stall its pool, and one that was refused would retry until its job died. So its
// messages exceed the limits of a queue with Block that depends on its pool; see admit.HandlerWaits.

// handlerTarget is a queue to which a handler publishes. It is the zero value if the publisher is no handler, if the queue does not have
// Block, or if a node of the cluster cannot read the commands that exceed a limit.
type handlerTarget struct {
	broker *Broker
	pool   backend.Pool
	queue  string // its declared name
}

func newHandlerTarget(b *Broker, pool backend.Pool, id model.QueueID) handlerTarget {
	if pool == "" {
		return handlerTarget{}
	}
	def, _ := b.Routes.Load().QueueByID(id)
	if !blocks(&def) || b.Replicas.First.State.Rules() < machine.RulesSafeDefaults {
		return handlerTarget{}
	}
	return handlerTarget{broker: b, pool: pool, queue: def.DeclaredName()}
}

// exceeds reports whether the messages need no room. It is for the calls that never wait at the queue.
func (t handlerTarget) exceeds() bool {
	return t.broker != nil && t.broker.HandlerWaits.DependsOn(t.queue, t.pool)
}

// beginWait returns false if the message needs no room. Otherwise the publish may wait, and endWait must follow.
func (t handlerTarget) beginWait() bool {
	return t.broker == nil || t.broker.HandlerWaits.Begin(t.queue, t.pool)
}

func (t handlerTarget) endWait() {
	if t.broker != nil {
		t.broker.HandlerWaits.End(t.queue, t.pool)
	}
}

// blockedHandler is the replica.BlockedPublish of a handler that waits for room.
type blockedHandler struct {
	*tally
	target handlerTarget
}

func (h blockedHandler) WaitEnded(queue model.QueueID, stored, duplicate bool, refusal machine.Refusal, err error) {
	h.target.endWait()
	h.tally.WaitEnded(queue, stored, duplicate, refusal, err)
}

// blockedAt returns the replica.BlockedPublish for a wait of t at a queue, and whether its message needs no room there.
func (t *tally) blockedAt(id model.QueueID) (_ replica.BlockedPublish, exceeds bool) {
	ctx := t.p.Patience()
	if ctx == nil {
		return t, false
	}
	target := newHandlerTarget(t.p.broker, backend.PoolOf(ctx), id)
	if target.broker == nil {
		return t, false
	}
	if !target.beginWait() {
		return t, true
	}
	return blockedHandler{t, target}, false
}

// exceeds reports whether the messages of tx need no room in a queue. Whoever acks a delivery with them counts as a handler of its queue.
func (tx *transaction) exceeds(ctx context.Context, id model.QueueID) bool {
	b := tx.broker
	if def, _ := b.Routes.Load().QueueByID(id); !blocks(&def) {
		return false
	}
	if newHandlerTarget(b, backend.PoolOf(b.Guard.Shield(ctx)), id).exceeds() {
		return true
	}
	return tx.ack.replica != nil && newHandlerTarget(b, backend.NewPool(b.QueueName(tx.ack.settle.Queue)), id).exceeds()
}
