package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// detach removes a consumer, and requeues its messages at their old places. If failed is set, each counts a failure. In a paced machine,
// advance does the requeueing.
func (q *Queue) detach(id model.ConsumerID, failed bool, out []Effect) []Effect {
	c := q.consumers.Find(id)
	if c == nil || c.Detaching() {
		return out
	}
	q.endHolds(id, 0, lastTag)
	q.consumers.BeginDetach(c, failed)
	if q.share == 0 {
		out = q.requeueDeliveries(c, math.MaxInt, out)
	}
	return out
}

// recall requeues, without a failure, the deliveries that a consumer has not read from its buffer. If there are none, the consumer has
// caught up, and gets its full prefetch again. A consumer without a prefetch does not get one.
func (q *Queue) recall(r Recall, out []Effect) []Effect {
	q.endHolds(r.Consumer, r.From, lastTag)
	c := q.consumers.Find(r.Consumer)
	if c == nil || c.Requeue() != ledger.RequeueNone {
		return out
	}
	none := q.consumers.BeginRecall(&q.ledger, c, r.From, r.FullPrefetch)
	if none || q.share == 0 {
		out = q.requeueDeliveries(c, math.MaxInt, out)
	}
	return out
}

// requeueSome continues the pending requeues of all consumers, for up to most messages.
func (q *Queue) requeueSome(most int, out []Effect) []Effect {
	before := q.ledger.Len()
	for _, c := range slices.Clone(q.consumers.All()) {
		if left := most - (before - q.ledger.Len()); c.Requeue() != ledger.RequeueNone && (left > 0 || c.Unacked() == 0) {
			out = q.requeueDeliveries(c, left, out)
		}
	}
	return out
}

// requeueDeliveries is requeueSome for one consumer. Its oldest deliveries come first.
func (q *Queue) requeueDeliveries(c *ledger.Consumer, most int, out []Effect) []Effect {
	s := q.ledger.FirstToRequeue(c)
	for ; s != model.NoSlot && most > 0; most-- {
		next := q.ledger.At(s).NextOfHolder()
		if c.Requeue() == ledger.RequeueLost && q.heldBackCrashes(q.ledger.At(s)) == 0 {
			out = q.lose(s, out)
		} else {
			e := q.endUnsettled(s)
			if c.Requeue() == ledger.RequeueClosed && c.Requeued() == 0 { // the later ones may only have been prefetched
				q.health.NoteReturn(q.now, q.number(e), &e)
			}
			q.insertReady(e)
		}
		s = next
		c.NoteRequeued()
		q.work++
	}
	if s != model.NoSlot {
		return out
	}
	return q.finishRequeue(c, out)
}

// finishRequeue completes a detach or a recall.
func (q *Queue) finishRequeue(c *ledger.Consumer, out []Effect) []Effect {
	from, less, detached := q.consumers.FinishRequeue(c)
	if !detached {
		return append(out, Effect{Kind: EffectRecall, Queue: q.Def.ID, Consumer: c.ID(), Tag: from, Seq: uint64(less)})
	}
	q.orderConsumers()
	if c.Receives() {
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
	for _, c := range slices.Clone(q.consumers.All()) {
		out = q.detach(c.ID(), true, out)
	}
	return out
}
