package machine

import (
	"cmp"
	"iter"
	"math"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/history"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// With Settings.History a queue records the attempts of its jobs, and keeps a finished job in place of freeing it. A dead letter takes
// its attempts along, so only a dead job that is dropped joins the history. Nothing here decides anything about a live job.

// archive is what a queue keeps in the log for jobs that have left it.
type archive struct {
	finished history.List
	results  resultStore
	saved    status.Records // of the jobs that flows keep for a retry
	// sawAttempts says that a message has brought attempts along, which the snapshot records. An empty queue clears it.
	sawAttempts bool
}

// attemptIn returns the attempt of the delivery in slot s, which ends now. It is the zero value in a queue without a history. ran is what
// the consumer has measured, or 0.
func (q *Queue) attemptIn(s model.SlotID, ran time.Duration) lastAttempt {
	if !q.Def.KeepsHistory() {
		return lastAttempt{}
	}
	return attemptOf(q.ledger.At(s), q.now, ran)
}

// lastAttempt is the part of a model.Attempt that is known while its delivery lasts.
type lastAttempt struct {
	worker string
	ran    time.Duration
}

func attemptOf(dv *ledger.Delivery, now model.Instant, ran time.Duration) lastAttempt {
	held := time.Duration(now - cmp.Or(dv.Since, now))
	a := lastAttempt{worker: dv.Holder().Name, ran: min(cmp.Or(ran, held), held)}
	if a.worker == "" {
		a.worker = "consumer " + dv.Holder().ID().String()
	}
	return a
}

// noteInterruption records the attempt that the release c is about to end. Old logs replay without that, see Rules.recordsInterruptions.
func (m *Machine) noteInterruption(q *Queue, c *model.Settle) {
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot || !m.rules.recordsInterruptions(m.Shared) {
		return
	}
	q.noteAttempt(s, model.AttemptCancelled, c.Ran, model.WorkerStopped)
}

// noteAttempt records the failure or interruption of the delivery in slot s, which is about to end.
func (q *Queue) noteAttempt(s model.SlotID, end model.AttemptEnd, ran time.Duration, failure string) {
	last := q.attemptIn(s, ran)
	if last.worker == "" {
		return
	}
	a := model.Attempt{Began: q.wallTime() - model.Instant(last.ran), Ran: last.ran, End: end, Worker: last.worker}
	a.Failure = failure[:min(len(failure), model.MaxFailureBytes)]
	q.storeFailure(&a)
	number := q.number(q.ledger.At(s).Entry)
	attempts, dropped := q.records.AttemptsOf(number).With(a)
	q.refs.free(dropped.Stored)
	q.records.SetAttempts(number, attempts)
}

// storeFailure leaves the text of a in the log, unless it is about as short as a span.
func (q *Queue) storeFailure(a *model.Attempt) {
	const inlineBytes = 16
	if len(a.Failure) <= inlineBytes {
		return
	}
	if span, found := q.refs.take(a.Failure); found {
		a.Stored = span
		a.Failure = ""
	}
}

// takeAttempts returns the attempts that a message brings along.
func (q *Queue) takeAttempts(in *incoming) model.Attempts {
	carried := model.CarriedAttempts(in.Job)
	if carried == "" {
		return ""
	}
	q.archive.sawAttempts = true
	return carried.Change(q.storeFailure)
}

// leaveRecord gives up the errors of e that are in its own command, if that is large and about to be replaced.
func (q *Queue) leaveRecord(e *Entry) {
	if e.Size <= model.MaxLargeValueBytes {
		return
	}
	number := q.number(*e)
	q.records.SetAttempts(number, q.records.AttemptsOf(number).Moved(func(ref logapi.Ref) logapi.Ref {
		if ref != e.Ref {
			return ref
		}
		q.refs.free(model.Span{Ref: ref})
		return 0
	}))
}

// ending says how a job has finished.
type ending struct {
	fate   model.Fate
	last   lastAttempt
	reason model.DeathReason
	text   string // the result, or the note of the death
}

// finish is free for a job that is done, dropped or cancelled. A history takes over its references.
func (q *Queue) finish(e Entry, how *ending, out []Effect) []Effect {
	if !q.Def.KeepsHistory() || e.Ref == 0 || q.flows != nil && q.leaveFlow(&e) {
		return q.free(e, out)
	}
	j := history.Job{
		Fate: how.fate, Number: q.number(e), Ref: e.Ref, Size: e.Size, Part: e.Part, Arrived: e.Arrived, At: q.now,
		Worker: how.last.worker, Ran: how.last.ran,
		Details: history.Details{Reason: how.reason, Text: how.text, Journal: q.journalOf(&e).Journal},
	}
	if !q.records.IsEmpty() {
		record := q.records.Take(j.Number)
		j.Pins = q.usedPins(record.Pins, j.Journal, "")
		j.Attempts = record.Attempts
	}
	if j.Text != "" && !q.refs.dwarfs(j.Text) {
		j.Text = q.refs.store(j.Text, &j.Pins)
	}
	q.forget(&e)
	if limit := q.Def.HistoryBytes(); j.Bytes() > limit { // it would only push out all others
		q.refs.freed = j.AppendRefs(q.refs.freed)
	} else {
		q.archive.finished.Add(&j)
		q.trimHistory(limit)
	}
	return out
}

// trimHistory forgets the finished jobs whose window is over, and the oldest of those above maxBytes.
func (q *Queue) trimHistory(maxBytes int64) {
	var whole []history.Block
	q.refs.freed, whole = q.archive.finished.Trim(maxBytes, q.now-model.Instant(q.Def.History.Window), q.refs.freed)
	if whole != nil {
		q.refs.freeBlocks(whole)
	}
}

// historyDue returns when trimHistory should be called, or 0 for never. Like dedup.Index.Due, it is late on purpose.
func (q *Queue) historyDue() model.Instant {
	at, ok := q.archive.finished.Oldest()
	if !ok {
		return 0
	}
	window := q.Def.History.Window
	return at + model.Instant(window+max(window/16, time.Second))
}

// eraseHistory forgets all finished jobs, and the attempts of the others.
func (q *Queue) eraseHistory() {
	q.trimHistory(0)
	for _, t := range q.recordTables() {
		q.refs.freeLater(t.RemoveAttempts())
	}
	if k := q.prepared.survivors; k != nil {
		k.kept.records.RemoveAttempts()
	}
}

func (q *Queue) recordTables() [2]*status.Records {
	return [...]*status.Records{&q.records, &q.archive.saved}
}

// updateHistory follows a change of the settings.
func (q *Queue) updateHistory(had *model.Settings) {
	switch {
	case q.Def.KeepsHistory():
		q.trimHistory(q.Def.HistoryBytes())
	case had.KeepsHistory():
		q.eraseHistory()
		for _, c := range q.consumers.All() {
			c.Name = ""
		}
		for _, dv := range q.ledger.Slots() {
			if dv != nil {
				dv.Since = 0
			}
		}
	}
}

// dropRecords frees all values and the history of a queue that is being deleted.
func (q *Queue) dropRecords() {
	q.trimHistory(0)
	q.archive.results.clear(q.refs)
	for _, t := range q.recordTables() {
		q.refs.freeLater(t.Without(status.Records{}))
		*t = status.Records{}
	}
}

// recordsMemory returns the memory of the values and the history of q.
func (q *Queue) recordsMemory() (w model.MemoryUsage) {
	for _, t := range q.recordTables() {
		pins, attempts := t.Memory()
		w.Messages += pins
		w.History += attempts
	}
	finished := &q.archive.finished
	w.History += finished.Memory() + RecordBytes*int64(finished.Len())
	w.HistoryBytes = finished.Bytes()
	w.IDs = btree.Bytes(q.archive.results.all)
	w.Outcomes = w.IDs
	return w
}

// History returns the finished jobs of q, for reading. Those that have ended at expired or before are only waiting for a tick.
func (q *Queue) History(now model.Instant) (_ *history.List, expired model.Instant) {
	if !q.Def.KeepsHistory() {
		return &q.archive.finished, math.MaxInt64
	}
	return &q.archive.finished, now - model.Instant(q.Def.History.Window)
}

// Attempts returns those of the message that Locate or Browse has just found at p, with the one that is running.
func (q *Queue) Attempts(p model.Position, now model.Instant) model.Attempts {
	attempts := q.records.AttemptsOf(p.Number())
	if p.State != model.StateUnacked || !q.Def.KeepsHistory() {
		return attempts
	}
	last := attemptOf(q.ledger.At(p.Slot), now, 0)
	began := now + q.clock.Offset - model.Instant(last.ran)
	attempts, _ = attempts.With(model.Attempt{Began: began, Ran: last.ran, End: model.AttemptRunning, Worker: last.worker})
	return attempts
}

// HistorySize returns the bytes of the finished jobs of q, and the memory of the attempts of the others.
func (q *Queue) HistorySize() (finished, attempts int64) {
	_, live := q.records.Memory()
	_, saved := q.archive.saved.Memory()
	return q.archive.finished.Bytes(), live + saved
}

// HistoryRefs yields, for each job with a history, the command that would erase it, and its references. The iterator needs no lock.
func (q *Queue) HistoryRefs() iter.Seq2[HistoryChange, []logapi.Ref] {
	id, attempts := q.Def.ID, q.records.Attempts()
	blocks, _ := q.archive.finished.Newest(math.MaxInt, func(model.Instant, uint64) bool { return true })
	return func(yield func(HistoryChange, []logapi.Ref) bool) {
		for number, x := range attempts.All {
			var refs []logapi.Ref
			x.Spans(func(span model.Span) { refs = append(refs, span.Ref) })
			if !yield(HistoryChange{Queue: id, Op: EraseJob, Number: number}, refs) {
				return
			}
		}
		for _, b := range blocks {
			for serial, j := range b.All {
				if !yield(HistoryChange{Queue: id, Op: EraseJob, Number: j.Number, Serial: serial}, j.AppendRefs(nil)) {
					return
				}
			}
		}
	}
}

// HistoryOp is what a HistoryChange does. The values are part of the data format.
type HistoryOp byte

const (
	// NameWorker gives the consumer Number the Name under which its attempts are recorded.
	NameWorker HistoryOp = iota + 1
	// TrimHistory forgets the oldest finished jobs, until the rest have at most Number bytes.
	TrimHistory
	// EraseHistory forgets all finished jobs, and the attempts of the others.
	EraseHistory
	// EraseJob forgets the finished job with that Serial and Number, or without a Serial the attempts of the message with that Number.
	EraseJob
)

// HistoryChange is the command that changes the history of a queue. It is idempotent, and its answer is AnswerOK or AnswerGone.
type HistoryChange struct {
	Queue          model.QueueID
	Op             HistoryOp
	Number, Serial uint64
	Name           string
}

// AppendTo appends the command.
func (c HistoryChange) AppendTo(dst []byte, at model.Instant) []byte {
	dst = append(wire.AppendUvarint(model.AppendHeader(dst, model.CmdHistory, at), uint64(c.Queue)), byte(c.Op))
	return wire.AppendString(wire.AppendUvarint(wire.AppendUvarint(dst, c.Number), c.Serial), c.Name)
}

// AppendErasureNote appends the command that advances LastErasure. It names no queue, so it changes nothing under older rules.
func AppendErasureNote(dst []byte, at model.Instant) []byte {
	return HistoryChange{Op: EraseJob}.AppendTo(dst, at)
}

// LastErasure returns when a user has last erased history in any Raft group, or 0. Only the first machine knows that. Each erasure has a
// later time than the one before.
func (m *Machine) LastErasure() model.Instant { return m.lastErasure }

// changeHistory carries out a CmdHistory. r is behind the header.
func (m *Machine) changeHistory(r *wire.Reader, out []Effect) (uint64, []Effect) {
	c := HistoryChange{Queue: model.QueueID(r.Uvarint()), Op: HistoryOp(r.Byte()), Number: r.Uvarint(), Serial: r.Uvarint()}
	c.Name = r.String()
	if c.Op < NameWorker || c.Op > EraseJob || len(c.Name) > route.MaxNameBytes {
		r.Fail()
	}
	mustDecode(model.CmdHistory, r.Done())
	if c == (HistoryChange{Op: EraseJob}) && m.rules.notesErasures() {
		m.lastErasure = max(m.Now, m.lastErasure+1)
	}
	q := m.queue(c.Queue)
	if q == nil {
		return AnswerGone, out
	}
	switch c.Op {
	case NameWorker:
		if named := q.consumers.Find(model.ConsumerID(c.Number)); named != nil && q.Def.KeepsHistory() {
			named.Name = c.Name
		}
	case TrimHistory:
		q.trimHistory(int64(min(c.Number, math.MaxInt64)))
	case EraseHistory:
		q.eraseHistory()
	case EraseJob:
		q.eraseJob(c.Serial, c.Number)
	}
	return AnswerOK, m.advance(q, out)
}

func (q *Queue) eraseJob(serial, number uint64) {
	if serial != 0 {
		q.refs.freed = q.archive.finished.Erase(serial, number, q.refs.freed)
		return
	}
	q.refs.freeRecord(q.records.TakeAttempts(number))
	if k := q.prepared.survivors; k != nil {
		k.kept.records.TakeAttempts(number)
	}
}
