package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Repair brings back messages that were acked behind a gap, and the gap may hide a purge or a raised limit. A queue may thus end up above
// its length limits, and would evict messages that were never delivered. So the repaired backlog causes no eviction, and is not evicted.

// repairedBacklog is what is left of the messages that a queue had when it was repaired. It is the zero value if none is to be spared.
type repairedBacklog struct {
	below           uint64 // their numbers are lower than this
	messages, bytes int64
}

// limitRepaired adapts the limits of q to the end of the repair.
func (s *Salvager) limitRepaired(q *Queue) {
	if s.unmatched.mayHaveLeft(q, 0) && q.Def.Rate.Deliveries != 0 { // the deliveries behind the gap may have used all tokens
		q.throttle.bucket = q.Def.Rate.BucketWith(0, s.M.Now)
	}
	messages, bytes := q.Length()
	exceeds := q.Def.Exceeds(messages+int64(q.ledger.Len()), bytes+q.ledger.Bytes())
	if q.Def.Evicts() && q.Size() > 0 && (exceeds || s.unmatched.mayRepeat(q) && q.Def.Limited()) {
		s.M.SetRules(RulesLatest)
		q.repaired = repairedBacklog{below: q.NextSeq, messages: int64(q.Size()), bytes: int64(q.bytesIn - q.bytesGone)}
	}
}

// sparedBelow returns the lowest number that q may evict. Before RulesOutages that is any, although evicting a repaired message makes no
// room, so that one publish can evict them all.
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

func (*Machine) decodeRepaired(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	q.repaired = repairedBacklog{below: r.Uvarint(), messages: r.Varint(), bytes: r.Varint()}
}
