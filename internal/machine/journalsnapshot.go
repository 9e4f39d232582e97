package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/wire"
)

// In a snapshot with durableLayout, the journals of a queue precede its messages, because they decide whether a message expires and
// whether it counts against its group. The section of a queue with journals selects that layout, and holds only journal.Table.durable.

func (q *Queue) hasJournals() bool {
	return q.journals != nil && (q.journals.IsDurable() || q.journals.Len() > 0)
}

// journalTally counts the messages of a queue that have a journal, and those of them that are suspended.
type journalTally struct{ all, suspended int }

func (t *journalTally) add(q *Queue, e *Entry) {
	j := q.journalOf(e)
	t.all += int(bit(j.Journal != ""))
	t.suspended += int(bit(j.Suspended))
}

// matches reports whether each journal of q belongs to a counted message, and each suspended message is delayed.
func (t *journalTally) matches(q *Queue) bool {
	return q.journals == nil || t.all == q.journals.Len() && t.suspended == q.journals.Suspended()
}

func (q *Queue) viewDurable() func(*sectionWriter) {
	durable := q.journals.IsDurable()
	return func(w *sectionWriter) { *w.buf = wire.AppendBool(*w.buf, durable) }
}

func (*Machine) decodeDurable(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	if s := q.makeJournals(); r.Bool() {
		s.MarkDurable()
	}
}

func (q *Queue) hasExtendedJournals() bool { return q.journals != nil && q.journals.IsExtended() }

// viewExtendedJournals returns the section for journal.Table.extended, which has no content.
func (*Queue) viewExtendedJournals() func(*sectionWriter) { return func(*sectionWriter) {} }

func (*Machine) decodeExtendedJournals(q *Queue, _ *wire.Reader, _ func(engine.Ref)) {
	q.makeJournals().MarkExtended()
}

// checkJournals tests the invariants of journals. found has counted all messages of q.
func (q *Queue) checkJournals(found journalTally) {
	s := q.journals
	if s == nil {
		return
	}
	invariant.Check(found.matches(q), "journals 1: %+v, but %d journals and %d suspended", found, s.Len(), s.Suspended())
	var all []journal.Suspension
	for d := range btree.All(q.delayed) {
		if q.isSuspended(&d.Entry) {
			all = append(all, journal.Suspension{Group: q.optionalOf(d.Entry).group, Size: d.Size})
		}
	}
	s.Check(all)
}
