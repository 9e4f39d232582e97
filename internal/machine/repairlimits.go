package machine

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// A repair skips a corrupt part of the log, the gap. Messages that were acked after the gap can come back, and the gap may have held a
// purge or a raised limit. So a repaired queue can be above its length limits, and eviction would then remove messages that were never
// delivered.
//
// For example, a queue with MaxMessages 100 and DropHead has 80 messages, and the repair brings back 50 that were acked. The next publish
// would evict 31 of the 130. To prevent that, the messages that a queue has after a repair neither count towards eviction nor are evicted.
// The queue keeps all 130, and evicts only when it has more than 100 newer ones.

// repairedBacklog counts what is left of the messages that a queue had when it was repaired. It is the zero value if no message is exempt
// from eviction.
type repairedBacklog struct {
	below           uint64 // the messages with a lower sequence number belong to it
	messages, bytes int64
}

// limitRepaired is called for each queue at the end of a repair. It exempts the backlog from eviction if q is above its limits, or has
// limits and may have got messages back. It also empties the token bucket if deliveries may have gone unnoticed.
func (s *Salvager) limitRepaired(q *Queue) {
	if s.unmatched.mayHaveLeft(q, 0) && q.Def.Rate.Deliveries != 0 { // unnoticed deliveries may have used all tokens
		q.throttle.bucket = q.Def.Rate.BucketWith(0, s.M.Now)
	}
	messages, bytes := q.Length()
	exceeds := q.Def.Exceeds(messages+int64(q.ledger.Len()), bytes+q.ledger.Bytes())
	if q.Def.Evicts() && q.Size() > 0 && (exceeds || s.unmatched.mayRepeat(q) && q.Def.Limited()) {
		s.M.SetRules(RulesLatest)
		q.repaired = repairedBacklog{below: q.NextSeq, messages: int64(q.Size()), bytes: int64(q.bytesIn - q.bytesGone)}
	}
}

// sparedBelow returns the lowest sequence number that q may evict. Evicting a repaired message makes no room, since it does not count, so
// one publish could evict them all. Logs from before RulesOutages did allow that, and must replay unchanged.
func (q *Queue) sparedBelow() uint64 {
	if !q.rules.sparesRepaired() {
		return 0
	}
	return q.repaired.below
}

// remove is called for each message that leaves the queue.
func (x *repairedBacklog) remove(number uint64, size uint32) {
	if number >= x.below {
		return
	}
	x.messages--
	x.bytes = max(x.bytes-int64(size), 0) // an edit may have enlarged it
	if x.messages == 0 {
		*x = repairedBacklog{}
	}
}

// lengthForEviction is Length without the repaired backlog.
func (q *Queue) lengthForEviction() (messages, bytes int64) {
	messages, bytes = q.Length()
	return messages - q.repaired.messages, bytes - q.repaired.bytes
}

func (q *Queue) hasRepaired() bool { return q.repaired.messages > 0 }

func (q *Queue) viewRepaired() func(*sectionWriter) {
	x := q.repaired
	return func(w *sectionWriter) {
		*w.buf = wire.AppendVarint(wire.AppendVarint(wire.AppendUvarint(*w.buf, x.below), x.messages), x.bytes)
	}
}

func (*Machine) decodeRepaired(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	q.repaired = repairedBacklog{below: r.Uvarint(), messages: r.Varint(), bytes: r.Varint()}
}
