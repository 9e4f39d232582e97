package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// In a snapshot with durableLayout, the journals of a queue precede its messages, because they decide whether a message expires and
// whether it counts against its group. The section of a queue with journals selects that layout, and holds only journals.durable.

func (q *Queue) hasJournals() bool {
	return q.journals != nil && (q.journals.durable || btree.Len(q.journals.all) > 0)
}

// view returns a copy of the journals that later changes do not affect. s may be nil.
func (s *journals) view() *btree.Tree[journal] {
	if s == nil {
		return nil
	}
	return btree.Clone(s.all)
}

func (j journal) appendTo(dst []byte) []byte {
	return wire.AppendBool(wire.AppendString(wire.AppendUvarint(dst, j.number), string(j.Journal)), j.started)
}

// smallestJournal is the least number of bytes of a journal in a snapshot.
const smallestJournal = 11

func (q *Queue) decodeJournals(r *wire.Reader) {
	last := uint64(0)
	for range r.Count(smallestJournal) {
		j := journal{number: r.Uvarint(), Journal: model.Journal(r.String()), started: r.Bool()}
		_, j.suspended = j.Pending()
		if j.number <= last || !j.valid() {
			r.Fail()
			return
		}
		q.setJournal(j)
		last = j.number
	}
}

func (j journal) valid() bool {
	_, pending := j.Pending()
	return j.Valid() && j.Origin() != 0 && j.suspended == pending && (j.started || !pending) && (j.Started() || !j.started)
}

// journalTally counts the messages of a queue that have a journal, and those of them that are suspended.
type journalTally struct{ all, suspended int }

func (t *journalTally) add(q *Queue, e *Entry) {
	j := q.journalOf(e)
	t.all += int(bit(j.Journal != ""))
	t.suspended += int(bit(j.suspended))
}

// matches reports whether each journal of q belongs to a counted message, and each suspended message is delayed.
func (t *journalTally) matches(q *Queue) bool {
	return q.journals == nil || t.all == btree.Len(q.journals.all) && t.suspended == q.journals.suspended
}

func (q *Queue) viewDurable() func(*sectionWriter) {
	durable := q.journals.durable
	return func(w *sectionWriter) { *w.buf = wire.AppendBool(*w.buf, durable) }
}

func (*Machine) decodeDurable(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	q.makeJournals().durable = r.Bool()
}

func (q *Queue) hasExtendedJournals() bool { return q.journals != nil && q.journals.extended }

// viewExtendedJournals returns the section for journals.extended, which has no content.
func (*Queue) viewExtendedJournals() func(*sectionWriter) { return func(*sectionWriter) {} }

func (*Machine) decodeExtendedJournals(q *Queue, _ *wire.Reader, _ func(engine.Ref)) {
	q.makeJournals().extended = true
}

// checkJournals tests the invariants of journals. found has counted all messages of q.
func (q *Queue) checkJournals(found journalTally) {
	s := q.journals
	if s == nil {
		return
	}
	invariant.Check(found.matches(q), "journals 1: %+v, but %d journals and %d suspended", found, btree.Len(s.all), s.suspended)
	for j := range btree.All(s.all) {
		invariant.Check(j.valid() && (s.durable || !j.started), "journals 3: %+v", j)
	}
	suspended, bytes := 0, int64(0)
	var groups suspendedGroups
	for d := range btree.All(q.delayed) {
		if q.isSuspended(&d.Entry) {
			suspended++
			bytes += int64(d.Size)
			groups.add(q.optionalOf(d.Entry).group, 1)
		}
	}
	invariant.Check(btree.Len(groups.all) == btree.Len(s.suspendedIn.all), "journals 4: the groups with suspended jobs differ")
	for g := range btree.All(groups.all) {
		invariant.Check(g.jobs == s.suspendedIn.of(g.name), "journals 4: %+v, counted %d", g, s.suspendedIn.of(g.name))
	}
	invariant.Check(suspended == s.suspended && bytes == s.suspendedBytes,
		"journals 4: %d suspended messages of %d bytes, counted %d and %d", suspended, bytes, s.suspended, s.suspendedBytes)
}
