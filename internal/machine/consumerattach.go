package machine

import (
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

// attachWith is attach, and calls complete, unless that is nil, before the consumer gets its first delivery.
func (m *Machine) attachWith(c Attach, complete func(*ledger.Consumer), out []Effect) (uint64, []Effect) {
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
		added.MakeExclusive()
	}
	if complete != nil {
		complete(added)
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
