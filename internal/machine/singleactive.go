package machine

import (
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
)

// Epoch returns the epoch of the active consumer; 0 if there is none.
func (q *Queue) Epoch() uint64 {
	if q.consumers.Active() == nil {
		return 0
	}
	return uint64(q.Def.ID)<<32 | uint64(q.consumers.EpochCount())
}

// EpochOf returns the epoch of a consumer if it is the active one, and else 0.
func (q *Queue) EpochOf(id model.ConsumerID) uint64 {
	if a := q.consumers.Active(); a == nil || a.ID() != id {
		return 0
	}
	return q.Epoch()
}

// elect makes a consumer the active one if the queue needs one and has none, or if the active one has to be replaced.
func (q *Queue) elect(out []Effect) []Effect {
	if !q.Def.SingleActiveConsumer {
		return out
	}
	c := q.successor()
	if c == nil {
		return out
	}
	q.consumers.Activate(c)
	return append(out, Effect{Kind: EffectActive, Queue: q.Def.ID, Consumer: c.ID(), Seq: q.Epoch()})
}

// successor returns the consumer that becomes the active one now, or nil.
func (q *Queue) successor() *ledger.Consumer {
	switch active := q.consumers.Active(); {
	case active == nil:
		return q.consumers.Candidate()
	case active.Unacked() == 0 && active.Requeue() == ledger.RequeueNone:
		return q.challenger()
	}
	return nil
}

// challenger returns the consumer that replaces the active one when that has settled its messages, or nil. The active one gets no more
// messages meanwhile. RabbitMQ's quorum queues do this for a consumer of a higher priority.
//
// Both must be AMQP consumers. A subscription in Go keeps its epoch until it ends, and must get it by a command that is fsynced.
func (q *Queue) challenger() *ledger.Consumer {
	if !q.consumers.IsOutranked() || !q.rules.replacesActiveConsumer() || !q.Def.IsQuorum() {
		return nil
	}
	return q.consumers.Challenger()
}
