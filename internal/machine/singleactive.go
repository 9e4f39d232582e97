package machine

import (
	"cmp"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// singleActive says which consumer of a queue with SingleActiveConsumer is served, and with which epoch. A consumer stays active until it
// is cancelled or detached. A detach requeues its messages, and elect chooses the next consumer before anything is delivered. All other
// consumers are on standby, and not eligible. Only an AMQP consumer of a quorum queue can lose its role in another way, see challenger.
//
// The epoch rises with each change of the active consumer, across restarts and redeclarations of a queue with that name. Its upper half is
// the id of the queue, which rises with each declaration and is never reused. Its lower half counts the changes. When that count is
// exhausted, no consumer becomes active any more.
//
// An epoch that a program has seen must not be issued again after a crash. So the broker makes attach and detach commands, which may change
// the active consumer, durable before they are applied.
type singleActive struct {
	active *consumer // nil: none
	count  uint32    // changes of the active consumer since the queue was declared
}

// Epoch returns the epoch of the active consumer; 0 if there is none.
func (q *Queue) Epoch() uint64 {
	if q.singleActive.active == nil {
		return 0
	}
	return uint64(q.Def.ID)<<32 | uint64(q.singleActive.count)
}

// EpochOf returns the epoch of a consumer if it is the active one, and else 0.
func (q *Queue) EpochOf(id model.ConsumerID) uint64 {
	if a := q.singleActive.active; a == nil || a.id != id {
		return 0
	}
	return q.Epoch()
}

// elect makes a consumer the active one if the queue needs one and has none, or if the active one has to give way.
func (q *Queue) elect(out []Effect) []Effect {
	if !q.Def.SingleActiveConsumer {
		return out
	}
	c := q.successor()
	if c == nil {
		return out
	}
	if former := q.singleActive.active; former != nil {
		q.deactivate(former)
		former.standby = true
		q.consumers.fix(former)
	}
	q.singleActive.count++
	q.singleActive.active = c
	c.standby = false
	q.consumers.fix(c)
	return append(out, Effect{Kind: EffectActive, Queue: q.Def.ID, Consumer: c.id, Seq: q.Epoch()})
}

// successor returns the consumer that becomes the active one now, or nil.
func (q *Queue) successor() *consumer {
	switch active := q.singleActive.active; {
	case active == nil:
		return q.candidate()
	case active.outstanding == 0 && active.requeue.why == requeueNone:
		return q.challenger()
	}
	return nil
}

// challenger returns the consumer that replaces the active one when that has settled its messages, or nil. The active one gets no more
// messages meanwhile. RabbitMQ's quorum queues do this for a consumer of a higher priority.
//
// Both must be AMQP consumers. A subscription in Go keeps its epoch until it ends, and must get it by a command that is fsynced.
func (q *Queue) challenger() (best *consumer) {
	active := q.singleActive.active
	if active == nil || active.priority >= q.consumers.topPriority || !active.id.OfAMQP() {
		return nil
	}
	if !q.rules.replacesActiveConsumer() || !q.Def.IsQuorum() || q.singleActive.count >= math.MaxUint32-epochsLost {
		return nil
	}
	for _, c := range q.consumers.all {
		if c.id.OfAMQP() && !c.pull && c.prefetch > 0 && c.priority > cmp.Or(best, active).priority {
			best = c
		}
	}
	return best
}

// candidate returns the consumer that would become the active one, or nil: the subscribed consumer with the highest priority, and among
// equals the one that attached first.
func (q *Queue) candidate() (best *consumer) {
	if q.singleActive.count == math.MaxUint32 {
		return nil
	}
	for _, c := range q.consumers.all {
		if !c.pull && c.prefetch > 0 && (best == nil || c.priority > best.priority) {
			best = c
		}
	}
	return best
}

// deactivate ends the active role of c, which was cancelled, or was detached or replaced and has no unacked messages left.
func (q *Queue) deactivate(c *consumer) {
	if q.singleActive.active == c {
		q.singleActive.active = nil
		q.skipEpochs(c)
	}
}

// onlyActiveHolds reports whether no subscribed consumer on standby has an unacked message.
func (q *Queue) onlyActiveHolds() bool {
	return !slices.ContainsFunc(q.consumers.all, func(c *consumer) bool { return c.standby && c.receives() && c.outstanding > 0 })
}

func (q *Queue) checkSingleActive() {
	a := &q.singleActive
	if !q.Def.SingleActiveConsumer {
		invariant.Check(*a == singleActive{}, "queue 14: %d changes of the active consumer", a.count)
		return
	}
	active := 0
	for _, c := range q.consumers.all {
		invariant.Check(c.standby == (c != a.active), "queue 14: consumer %x is on standby: %v", c.id, c.standby)
		if c == a.active {
			active++
		}
	}
	invariant.Check(q.onlyActiveHolds(), "queue 14: a consumer on standby holds a message")
	if a.active == nil {
		invariant.Check(q.candidate() == nil, "queue 14: no consumer is active, and there is a candidate")
		return
	}
	invariant.Check(active == 1 && a.active.receives() &&
		a.count > 0, "queue 14: consumer %x is active, by change %d", a.active.id, a.count)
}

// appendSingleActive appends the count, and the index of the active consumer in consumer set.all, from 1; 0: none.
func (q *Queue) appendSingleActive(dst []byte) []byte {
	if !q.Def.SingleActiveConsumer {
		return dst
	}
	place := slices.Index(q.consumers.all, q.singleActive.active) + 1
	return wire.AppendUvarint(wire.AppendUvarint(dst, uint64(q.singleActive.count)), uint64(place))
}

// decodeSingleActive reads what appendSingleActive wrote. The consumers must have been read before.
func (q *Queue) decodeSingleActive(r *wire.Reader) {
	if !q.Def.SingleActiveConsumer {
		return
	}
	a := &q.singleActive
	a.count = model.DecodeUint32(r)
	place := r.Uvarint()
	for _, c := range q.consumers.all {
		c.standby = true
	}
	if place == 0 {
		if q.candidate() != nil {
			r.Fail()
		}
		return
	}
	if place > uint64(len(q.consumers.all)) || a.count == 0 || !q.consumers.all[place-1].receives() {
		r.Fail()
		return
	}
	a.active = q.consumers.all[place-1]
	a.active.standby = false
}
