package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// Repair brings back messages that were acked behind a gap. They may put a queue above its length limits, which would then evict messages
// that were never delivered, such as those of a lower priority. So the repaired backlog causes no eviction.

// repairedBacklog has the totals of all that had entered a queue when it was repaired. It is the zero value if nothing is to be spared.
type repairedBacklog struct{ enqueued, bytesIn uint64 }

// Finish ends the repair.
func (s *Salvager) Finish() {
	for _, q := range s.M.Order {
		mayHaveRepeats := s.skipped || s.Redelivered > 0 || q.Count.Delivered > 0 || len(q.consumers.all) > 0
		messages, bytes := q.Length()
		if s.afterGap && mayHaveRepeats && q.Def.Evicts() && q.Def.Exceeds(messages+int64(q.ledger.n), bytes+q.ledger.bytes) {
			s.M.SetRules(RulesLatest)
			q.repaired = repairedBacklog{enqueued: q.Count.Enqueued, bytesIn: q.bytesIn}
		}
	}
}

// repairedLeft estimates what is left of the repaired backlog, by counting each message that has gone since as a part of it.
func (q *Queue) repairedLeft() (messages, bytes int64) {
	messages = int64(q.repaired.enqueued) - (int64(q.Count.Enqueued) - int64(q.Size()))
	if messages <= 0 {
		return 0, 0
	}
	return messages, max(int64(q.repaired.bytesIn)-int64(q.bytesGone), 0)
}

// lengthForEviction is Length without the repaired backlog.
func (q *Queue) lengthForEviction() (messages, bytes int64) {
	messages, bytes = q.Length()
	if q.repaired.enqueued == 0 {
		return messages, bytes
	}
	spared, sparedBytes := q.repairedLeft()
	return messages - spared, bytes - sparedBytes
}

func (q *Queue) hasRepaired() bool {
	messages, _ := q.repairedLeft()
	return q.repaired.enqueued != 0 && messages > 0
}

func (q *Queue) viewRepaired() func(*sectionWriter) {
	x := q.repaired
	return func(w *sectionWriter) { *w.buf = wire.AppendUvarint(wire.AppendUvarint(*w.buf, x.enqueued), x.bytesIn) }
}

func (*Machine) decodeRepaired(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	q.repaired = repairedBacklog{enqueued: r.Uvarint(), bytesIn: r.Uvarint()}
}
