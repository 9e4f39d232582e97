package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// redeliveries counts the deliveries of messages that have been delivered before. No command depends on it.
//
// Under RulesOutages it is part of the state, so all nodes of a cluster report the same number. Under earlier rules it is in no snapshot,
// which the previous release must be able to read, and it starts at 0 with the process.
type redeliveries uint64

const redeliveriesSection = 19

// Redelivered returns how many deliveries of q were not the first of their message.
func (q *Queue) Redelivered() uint64 { return uint64(q.redeliveries) }

func (q *Queue) hasRedeliveries() bool { return q.rules.storesRedeliveries() && q.redeliveries > 0 }

func (q *Queue) viewRedeliveries() func(*sectionWriter) {
	n := q.Redelivered()
	return func(w *sectionWriter) { *w.buf = wire.AppendUvarint(*w.buf, n) }
}

func (*Machine) decodeRedeliveries(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	q.redeliveries = redeliveries(r.Uvarint())
}
