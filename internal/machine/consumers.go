package machine

import (
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The limits on the consumers of a queue. They are constants, so that every replica gives the same answer.
const (
	MaxConsumers      = 20_000
	MaxConsumersFirst = 1000 // before RulesAMQPParity
)

func (m *Machine) maxConsumers() int {
	if !m.rules.allowsManyConsumers() {
		return MaxConsumersFirst
	}
	return MaxConsumers
}

// mayAttach reports whether id belongs to a session that can have consumers.
func (m *Machine) mayAttach(id model.ConsumerID) bool {
	return id.Session() == m.session || m.Shared && id.OfNode()
}

func (m *Machine) attach(c Attach, out []Effect) (uint64, []Effect) { return m.attachWith(c, nil, out) }

// attachWith is attach, and begins the lease, unless that is nil, before the consumer gets its first delivery.
func (m *Machine) attachWith(c Attach, lease *AttachLeased, out []Effect) (uint64, []Effect) {
	out = m.deleteExpired(out)
	q := m.queue(c.Queue)
	switch {
	case q == nil || q.lifetime.deleteReason != DeleteNone:
		return AnswerGone, out
	case !m.mayAttach(c.Consumer):
		return AnswerStale, out
	case q.sealed&model.OnlyUnused != 0 && c.Prefetch > 0 && q.consumers.Find(c.Consumer) == nil:
		return AnswerLater, out
	case len(q.consumers.All()) >= m.maxConsumers() && q.consumers.Find(c.Consumer) == nil:
		return AnswerTooMany, out
	case c.Prefetch > 0 && q.consumers.Find(c.Consumer) == nil && q.consumers.ConflictsWithExclusive(c.Exclusive):
		return AnswerHeld, out
	}
	q.attach(c.Consumer, c.Prefetch, c.Priority)
	added := q.consumers.Find(c.Consumer)
	if c.Exclusive {
		q.consumers.MakeExclusive(added)
	}
	if lease != nil {
		q.consumers.BeginLease(added, lease.ClientLease, lease.LastTag)
	}
	q.markUsed()
	return AnswerOK, m.advance(q, out)
}

// attach adds a consumer. If the consumer is already attached, only its prefetch changes. A consumer without a prefetch gets messages only
// by Take.
func (q *Queue) attach(id model.ConsumerID, prefetch, priority int32) {
	if c := q.consumers.Find(id); c != nil {
		q.consumers.ChangePrefetch(c, prefetch)
		return
	}
	q.consumers.Attach(ledger.Attachment{
		ID: id, Prefetch: prefetch, Priority: priority, Standby: q.Def.SingleActiveConsumer,
		ServedLast: id.OfAMQP() && q.rules.servesAMQPInTurn(),
	})
	q.orderConsumers()
	if prefetch > 0 {
		q.askForWake(0)
	}
}

// Attach adds a consumer to a queue. If the consumer is already attached, only its prefetch changes.
type Attach struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Prefetch int32
	Priority int32

	Exclusive bool // no other consumer may be attached; encoded as a last byte only if true
}

// AppendTo appends the command.
func (c Attach) AppendTo(dst []byte, at model.Instant) []byte {
	return c.appendFields(model.AppendHeader(dst, model.CmdAttach, at))
}

func (c Attach) appendFields(dst []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(c.Queue))
	dst = wire.AppendUvarint(dst, uint64(c.Consumer))
	dst = wire.AppendUvarint(dst, uint64(c.Prefetch))
	dst = wire.AppendVarint(dst, int64(c.Priority))
	if c.Exclusive {
		dst = wire.AppendBool(dst, true)
	}
	return dst
}

func decodeAttach(r *wire.Reader) (c Attach) {
	c.Queue = model.QueueID(r.Uvarint())
	c.Consumer = model.ConsumerID(r.Uvarint())
	c.Prefetch = ledger.DecodePrefetch(r)
	c.Priority = ledger.DecodeConsumerPriority(r)
	c.Exclusive = r.Len() > 0
	if c.Exclusive && !r.Bool() {
		r.Fail()
	}
	return c
}

// Consumers yields the subscribed consumers in the order in which they attached.
func (q *Queue) Consumers(yield func(model.ConsumerStats) bool) {
	q.consumers.Stats(yield)
}

// Subscribers is like Consumers, but includes the cancelled ones, which may still have unacked messages.
func (q *Queue) Subscribers(yield func(model.ConsumerID) bool) {
	for _, c := range q.consumers.All() {
		if !c.Pulls() && !yield(c.ID()) {
			return
		}
	}
}

// orderConsumers must follow each change of the rules or of the number of AMQP consumers.
func (q *Queue) orderConsumers() { q.consumers.Order(q.rules.servesAMQPInTurn()) }

// A cancelled consumer stays attached for the sake of its unacked messages, until it is detached. In every other respect it is gone: it
// gets no messages, is not counted, does not keep its queue alive, excludes no other consumer, and is not the active one.
//
// Only a cancel deletes a queue with Settings.DeleteOnCancel. Its messages therefore survive a shutdown, a crash and the loss of a node.

// Cancel is the command that cancels a consumer. It does nothing if the consumer is unknown or already cancelled.
type Cancel struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
}

// AppendTo appends the command.
func (c Cancel) AppendTo(dst []byte, at model.Instant) []byte {
	return wire.AppendUvarint(wire.AppendUvarint(model.AppendHeader(dst, model.CmdCancel, at), uint64(c.Queue)), uint64(c.Consumer))
}

func (m *Machine) cancelConsumer(r *wire.Reader, out []Effect) []Effect {
	q, id := m.queue(model.QueueID(r.Uvarint())), model.ConsumerID(r.Uvarint())
	mustDecode(model.CmdCancel, r.Done())
	if q == nil {
		return out
	}
	c := q.consumers.Find(id)
	if c == nil || !c.Receives() || c.Detaching() {
		return out
	}
	q.consumers.Cancel(c, q.Def.SingleActiveConsumer)
	out = q.consumerLeft(out)
	switch {
	case !q.Def.DeleteOnCancel || q.consumers.HasSubscribed() || q.lifetime.deleteReason != DeleteNone || q.awaited():
	case m.Role.Declares():
		q.lifetime.deleteReason = DeleteNoConsumers // so that EffectDeleted reports the cause
		return m.deleteQueue(q.Def, out)
	default:
		out = append(out, q.retireEffect())
		q.lifetime.deleteReason = DeleteNoConsumers
	}
	return m.advance(q, out)
}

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
	q.askForWake(0)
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
	for _, c := range slices.Clone(q.consumers.AllRequeueing()) {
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
