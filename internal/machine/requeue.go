package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// requeueState says which messages of a consumer are being requeued. The consumer gets no other messages meanwhile. Only in a paced machine
// does that take more than one command.
type requeueState struct {
	why  requeueReason
	from uint64 // the lowest tag
	done int32  // how many have been requeued
}

// requeueReason says why the messages of a consumer are requeued. The values are part of the data format.
type requeueReason byte

const (
	requeueNone     requeueReason = iota
	requeueRecalled               // the consumer stays attached
	requeueClosed
	requeueLost // each message counts a failure, except a suspect that was not started
)

func (b requeueState) detaches() bool { return b.why >= requeueClosed }

func (r *consumerSet) setRequeue(c *consumer, back requeueState) {
	r.requeueing += int(bit(back.why != requeueNone)) - int(bit(c.requeue.why != requeueNone))
	c.requeue = back
	r.fix(c)
}

// detach removes a consumer, and requeues its messages at their old places. If failed is set, each counts a failure. In a paced machine,
// advance does the requeueing.
func (q *Queue) detach(id model.ConsumerID, failed bool, out []Effect) []Effect {
	c := q.consumers.find(id)
	if c == nil || c.requeue.detaches() {
		return out
	}
	q.endHolds(id, 0, lastTag)
	q.consumers.endOrphanhood(c)
	c.setPrefetch(0)
	q.consumers.setRequeue(c, requeueState{why: requeueClosed + requeueReason(bit(failed))})
	if q.share == 0 {
		out = q.requeueDeliveries(c, math.MaxInt, out)
	}
	return out
}

// recall requeues, without a failure, the deliveries that a consumer has not read from its buffer. If there are none, the consumer has
// caught up, and gets its full prefetch again. A consumer without a prefetch does not get one.
func (q *Queue) recall(r Recall, out []Effect) []Effect {
	q.endHolds(r.Consumer, r.From, lastTag)
	c := q.consumers.find(r.Consumer)
	if c == nil || c.requeue.why != requeueNone {
		return out
	}
	none := c.newest == model.NoSlot || q.ledger.slots[c.newest].tag < r.From
	if none && c.prefetch > 0 {
		c.prefetch = r.FullPrefetch
	}
	q.consumers.setRequeue(c, requeueState{why: requeueRecalled, from: r.From})
	if none || q.share == 0 {
		out = q.requeueDeliveries(c, math.MaxInt, out)
	}
	return out
}

// requeueSome continues the pending requeues of all consumers, for up to most messages.
func (q *Queue) requeueSome(most int, out []Effect) []Effect {
	before := q.ledger.n
	for _, c := range slices.Clone(q.consumers.all) {
		if left := most - (before - q.ledger.n); c.requeue.why != requeueNone && (left > 0 || c.outstanding == 0) {
			out = q.requeueDeliveries(c, left, out)
		}
	}
	return out
}

// requeueDeliveries is requeueSome for one consumer. Its oldest deliveries come first.
func (q *Queue) requeueDeliveries(c *consumer, most int, out []Effect) []Effect {
	s := c.oldest
	if s != model.NoSlot && q.ledger.slots[s].tag < c.requeue.from {
		s = model.NoSlot
		for t := c.newest; q.ledger.slots[t].tag >= c.requeue.from; t = q.ledger.slots[t].prevOfHolder {
			s = t
		}
	}
	for ; s != model.NoSlot && most > 0; most-- {
		next := q.ledger.slots[s].nextOfHolder
		if c.requeue.why == requeueLost && q.heldBackCrashes(q.ledger.slots[s]) == 0 {
			out = q.lose(s, out)
		} else {
			e := q.endUnsettled(s)
			if c.requeue.why == requeueClosed && c.requeue.done == 0 { // the later ones may only have been prefetched
				q.trackReturn(&e)
			}
			q.insertReady(e)
		}
		s = next
		c.requeue.done++
		q.work++
	}
	if s != model.NoSlot {
		return out
	}
	return q.finishRequeue(c, out)
}

// finishRequeue completes a detach or a recall. A recall shows that the consumer was sent more than it can handle. So its prefetch is
// lowered to the number of messages that it works on, plus half of those that were requeued, rounded up. It loses its window.
func (q *Queue) finishRequeue(c *consumer, out []Effect) []Effect {
	back, less := c.requeue, int32(0)
	if back.done > 0 {
		less = max(c.prefetch-c.outstanding-(back.done+1)/2, 0)
		c.window = 0
	}
	c.prefetch -= less
	q.consumers.setRequeue(c, requeueState{})
	if !back.detaches() {
		return append(out, Effect{Kind: EffectRecall, Queue: q.Def.ID, Consumer: c.id, Tag: back.from, Seq: uint64(less)})
	}
	q.consumers.detach(c)
	q.orderConsumers()
	q.deactivate(c)
	if c.receives() {
		out = q.consumerLeft(out)
	}
	return out
}

// recall requeues the deliveries that consumers have not read, before any of them can miss its deadline. It then delivers those messages to
// consumers with room.
func (m *Machine) recall(list []Recall, out []Effect) []Effect {
	for _, c := range list {
		if q := m.queue(c.Queue); q != nil {
			out = q.recall(c, out)
			if q.share > 0 {
				m.arm(q) // or the tick would visit q only on replicas with an early timer
			}
		}
	}
	out = m.tick(out)
	for _, c := range list {
		if q := m.queue(c.Queue); q != nil {
			out = m.advance(q, out)
		}
	}
	return out
}

// Detach removes a consumer and requeues its unacked messages. With Failed, that counts as a failure of each message.
type Detach struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Failed   bool
}

// AppendTo appends the command.
func (c Detach) AppendTo(dst []byte, at model.Instant) []byte {
	return c.appendFields(model.AppendHeader(dst, model.CmdDetach, at))
}

func (c Detach) appendFields(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	return wire.AppendBool(dst, c.Failed)
}

func decodeDetach(r *wire.Reader) Detach {
	return Detach{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Failed: r.Bool()}
}

// Recall requeues the deliveries of a consumer with tags from From on, see Queue.recall.
type Recall struct {
	Queue        model.QueueID
	Consumer     model.ConsumerID
	From         uint64
	FullPrefetch int32 // restored if the consumer has read all its deliveries
}

// AppendRecalls appends a tick with recalls: their count, then each recall. They share one command, so that no message is delivered to
// another consumer before all are requeued. The tick is applied last. If the process was suspended and both are late, deliveries that no
// consumer has read are therefore requeued before they can miss their deadline.
func AppendRecalls(dst []byte, at model.Instant, list []Recall) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdRecall, at), uint64(len(list)))
	for _, c := range list {
		dst = wire.AppendUvarint(dst, uint64(c.Queue))
		dst = wire.AppendUvarint(dst, uint64(c.Consumer))
		dst = wire.AppendUvarint(dst, c.From)
		dst = wire.AppendUvarint(dst, uint64(c.FullPrefetch))
	}
	return dst
}

func decodeRecalls(r *wire.Reader) []Recall {
	list := make([]Recall, r.Count(4))
	for i := range list {
		c := Recall{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), From: r.Uvarint()}
		most := r.Uvarint()
		if most > model.MaxPrefetch {
			r.Fail()
			return nil
		}
		c.FullPrefetch = int32(most)
		list[i] = c
	}
	return list
}

// loseAll detaches all consumers, including those with a lease. Each of their messages counts a failure.
func (q *Queue) loseAll(out []Effect) []Effect {
	for _, c := range slices.Clone(q.consumers.all) {
		out = q.detach(c.id, true, out)
	}
	return out
}
