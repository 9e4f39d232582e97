package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// A durable job is an ordinary message with a journal. While it is suspended it is a delayed message, whose delay is the end of its sleep
// or the timeout of its wait. Timers, Browse, purges and changes of the clock therefore treat it like any other. What differs follows from
// two flags of its journal:
//
//   - started: it does not expire, is not evicted, and no duplicate replaces it.
//   - suspended: it counts neither against the length limits nor against its message group, and Backoff.AtTail does not move it.

func (q *Queue) makeJournals() *journal.Table {
	if q.journals == nil {
		q.journals = journal.New()
	}
	return q.journals
}

// journalOf returns the journal of e, which is "" if it has none.
func (q *Queue) journalOf(e *Entry) journal.Job {
	if q.journals == nil {
		return journal.Job{}
	}
	return q.journals.Of(q.number(*e))
}

// journalOrNew is journalOf, but returns a journal without entries if e has none. It does not store that.
func (q *Queue) journalOrNew(e *Entry) journal.Job {
	j := q.journalOf(e)
	if j.Journal == "" {
		j = journal.Job{Number: q.number(*e), Journal: model.NewJournal(q.originOf(e))}
	}
	return j
}

// originOf returns the origin for the first journal of e. It follows from what was durable before e was delivered, so a handler can use it
// before anything is committed. The time of arrival tells apart the jobs of brokers that have begun with an empty log.
func (q *Queue) originOf(e *Entry) uint64 { return q.originFor(q.number(*e), e.Arrived) }

func (q *Queue) originFor(number uint64, arrived model.Instant) uint64 {
	return max(route.Mix64(route.Mix64(route.Mix64(uint64(q.Def.ID))^number)^uint64(arrived)), 1)
}

func (q *Queue) setJournal(j journal.Job) {
	q.makeJournals().Set(j, q.rules.marksExtendedJournals())
}

func (q *Queue) dropJournal(e *Entry) {
	if q.journals != nil {
		q.journals.Drop(q.number(*e))
	}
}

func (q *Queue) started(e *Entry) bool { return q.journals != nil && q.journalOf(e).StartedHere }

func (q *Queue) isSuspended(e *Entry) bool { return q.journals != nil && q.journalOf(e).Suspended }

// arrivingJournal returns the journal of e, which is arriving and brings j along.
func (q *Queue) arrivingJournal(e *Entry, j model.Journal) journal.Job {
	if j.Origin() == 0 {
		j = j.WithOrigin(q.originOf(e))
	}
	_, suspended := j.Pending()
	return journal.Job{Journal: j, StartedHere: q.RunsDurableJobs() && j.Started(), Suspended: suspended}
}

// suspendAgain suspends e, which has just become ready, because its journal has arrived with a pending entry.
func (q *Queue) suspendAgain(e Entry, until model.Instant) {
	e, _ = q.takeReady(e.Level, e.Seq)
	e.Deliveries = 1 // a suspended job has been delivered
	j := q.journalOf(&e)
	j.Suspended = true
	q.setJournal(j)
	q.uncount(&e)
	q.delay(e, max(until, q.now))
}

// carriesJournal reports whether the message of a replay has the present journal of e. r is at the targets of that message.
func (q *Queue) carriesJournal(e *Entry, r wire.Reader) bool {
	if q.journals == nil {
		return true
	}
	model.DecodeTargets(&r)
	var a model.Attributes
	a.Decode(&r)
	return model.CarriedJournal(a.Job).Equal(q.journalOf(e).Journal)
}

// countSuspended adds e, which enters or leaves the delayed messages, n times to the totals if it is suspended.
func (q *Queue) countSuspended(e *Entry, n int) {
	if q.isSuspended(e) {
		q.journals.CountSuspended(q.optionalOf(*e).group, e.Size, n)
		if q.overheads != nil {
			q.overheads.suspended.add(int64(n), e, q.overheadOf(e))
		}
	}
}

// suspendedTotals returns the number and the size of the suspended messages.
func (q *Queue) suspendedTotals() (messages int, bytes int64) {
	if q.journals == nil {
		return 0, 0
	}
	return q.journals.Suspended(), q.journals.SuspendedBytes()
}

// resume ends the suspension of e, whose time is over, and makes it ready. e was just taken out of the delayed messages.
func (q *Queue) resume(e Entry) {
	j := q.journalOf(&e)
	j.Journal = j.Elapsed(q.wallTime())
	q.journals.NoteTimer(q.now)
	q.wake(e, j)
}

// wake makes the suspended message e ready, with a journal whose pending entry has ended.
func (q *Queue) wake(e Entry, j journal.Job) {
	j.Suspended = false
	q.setJournal(j)
	q.insertReady(e)
}

func (q *Queue) wallTime() model.Instant { return q.now + q.clock.Offset }

// pinOrigin stores the journal of e, whose time of arrival is about to change, if a handler may know its origin.
func (q *Queue) pinOrigin(e *Entry) {
	if q.RunsDurableJobs() {
		q.setJournal(q.journalOrNew(e))
	}
}

// UnackedJournal returns the journal of an unacked message. It returns false if the delivery has ended.
func (q *Queue) UnackedJournal(id model.ConsumerID, tag uint64, slot model.SlotID) (model.OpenedJournal, bool) {
	s := q.ledger.Find(id, tag, slot)
	if s == model.NoSlot {
		return model.OpenedJournal{}, false
	}
	e := &q.ledger.At(s).Entry
	j := q.journalOrNew(e)
	return model.OpenedJournal{Journal: j.Journal, Job: model.JobRef{Ref: e.Ref, Part: e.Part, Origin: j.Origin()}}, true
}

// UnackedPosition returns the position of an unacked message, or the zero value if the delivery has ended.
func (q *Queue) UnackedPosition(id model.ConsumerID, tag uint64, slot model.SlotID) model.Position {
	s := q.ledger.Find(id, tag, slot)
	if s == model.NoSlot {
		return model.Position{}
	}
	e := q.ledger.At(s).Entry
	p := model.Position{State: model.StateUnacked, Seq: e.Seq, Slot: s}
	if number := q.number(e); number != e.Seq {
		p.OriginalSeq = number
	}
	return p
}

// RunsDurableJobs reports whether the command of AppendDurableQueue has been applied to q.
func (q *Queue) RunsDurableJobs() bool { return q.journals != nil && q.journals.IsDurable() }

// JournalChanges says what has to be durable before the journals of a queue may be shown.
type JournalChanges = journal.Changes

// JournalChanges returns the latest changes of the journals of q.
func (q *Queue) JournalChanges() journal.Changes {
	if q.journals == nil {
		return journal.Changes{}
	}
	return q.journals.Latest()
}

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

func (*Machine) decodeDurable(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	if s := q.makeJournals(); r.Bool() {
		s.MarkDurable()
	}
}

func (q *Queue) hasExtendedJournals() bool { return q.journals != nil && q.journals.IsExtended() }

// viewExtendedJournals returns the section for journal.Table.extended, which has no content.
func (*Queue) viewExtendedJournals() func(*sectionWriter) { return func(*sectionWriter) {} }

func (*Machine) decodeExtendedJournals(q *Queue, _ *wire.Reader, _ func(logapi.Ref)) {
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
