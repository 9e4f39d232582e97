package machine

import (
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// AppendDurableQueue appends the command that tells a queue that it has durable jobs, see journal.Table.durable.
func AppendDurableQueue(dst []byte, at model.Instant, queue model.QueueID) []byte {
	return wire.AppendUvarint(model.AppendHeader(dst, model.CmdDurableQueue, at), uint64(queue))
}

// Record is the command with which a handler writes to the journal of an unacked message. The Data of an AnswerOK is the entry that the
// journal then has under that name, see DecodeRecorded. If that is pending, the delivery has ended and the job is suspended.
//
// It is idempotent: an entry that exists is answered again. Looking for a signal and suspending are one command, or a signal in between
// would wake nothing.
type Record struct {
	Queue    model.QueueID
	Consumer model.ConsumerID
	Tag      uint64
	Slot     model.SlotID
	model.JournalWrite
}

// AppendTo appends the command.
func (c Record) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendUvarint(model.AppendHeader(dst, model.CmdRecord, at), uint64(c.Queue))
	dst = wire.AppendUvarint(wire.AppendUvarint(dst, uint64(c.Consumer)), c.Tag)
	dst = append(wire.AppendUvarint(dst, uint64(uint32(c.Slot))), byte(c.Kind))
	dst = wire.AppendVarint(wire.AppendString(wire.AppendString(dst, c.Name), c.Value), int64(c.Wait))
	dst = c.Job.AppendTo(dst)
	if c.Kind.Extended() {
		dst = wire.AppendBool(wire.AppendBool(wire.AppendUvarint(dst, uint64(c.Occurrence)), c.Resets), c.Withdraw)
	}
	return dst
}

func decodeRecord(r *wire.Reader) Record {
	c := Record{Queue: model.QueueID(r.Uvarint()), Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(),
		Slot: model.SlotID(model.DecodeUint32(r))}
	c.JournalWrite = model.JournalWrite{Kind: model.EntryKind(r.Byte()), Name: r.String(), Value: r.String()}
	c.Wait = time.Duration(r.Varint())
	c.Job = model.DecodeJobRef(r)
	if c.Kind.Extended() {
		c.Extended = true
		c.Occurrence = int(model.DecodeUint32(r))
		c.Resets = r.Bool()
		c.Withdraw = r.Bool()
	}
	if c.Slot < 0 || c.Kind == model.EntryContinued || c.Validate() != nil {
		r.Fail()
	}
	return c
}

// DecodeRecorded reads the Data of an AnswerOK to a Record for an entry with that name. The result has no time, and may have a handle.
func DecodeRecorded(name string, data []byte) model.JournalEntry {
	r := wire.NewReader(data)
	return model.JournalEntry{Name: name, Kind: model.EntryKind(r.Byte()), Value: string(r.Rest())}
}

// Signal is the command that gives a value to the newest message with an id. The answer is AnswerOK if the job has that value now,
// AnswerAbsent if the queue knows no such job or it has ended, AnswerNotWaiting if it is dead, AnswerConflict if it has another text,
// which is then the Data, AnswerStale if its wait has timed out, and AnswerError at a limit.
type Signal struct {
	Queue       model.QueueID
	Key         model.IDKey
	Name, Value string
}

// AppendTo appends the command.
func (c Signal) AppendTo(dst []byte, at model.Instant) []byte {
	dst = c.Key.AppendTo(wire.AppendUvarint(model.AppendHeader(dst, model.CmdSignal, at), uint64(c.Queue)))
	return wire.AppendString(wire.AppendString(dst, c.Name), c.Value)
}

func decodeSignal(r *wire.Reader) Signal {
	c := Signal{Queue: model.QueueID(r.Uvarint()), Key: model.DecodeIDKey(r), Name: r.String(), Value: r.String()}
	if model.ValidateValue(c.Name, c.Value) != nil {
		r.Fail()
	}
	return c
}

// applyJournal is Apply for the commands of this file. r is behind the header.
func (m *Machine) applyJournal(kind model.CommandKind, ref logapi.Ref, r *wire.Reader, out []Effect) (logapi.Answer, []Effect) {
	var id model.QueueID
	var apply func(q *Queue) logapi.Answer
	//exhaustive:ignore
	switch kind {
	case model.CmdRecord:
		c := decodeRecord(r)
		id = c.Queue
		apply = func(q *Queue) logapi.Answer { return q.recordUnacked(&c) }
	case model.CmdSignal:
		c := decodeSignal(r)
		id = c.Queue
		apply = func(q *Queue) logapi.Answer { return q.signal(&c) }
	default:
		id = model.QueueID(r.Uvarint())
		apply = func(q *Queue) logapi.Answer {
			q.makeJournals().MarkDurable()
			return logapi.Answer{}
		}
	}
	mustDecode(kind, r.Done())
	q := m.queue(id)
	if q == nil {
		return logapi.Answer{Code: AnswerGone}, out
	}
	answer := apply(q)
	if answer.Code == AnswerOK {
		q.journals.NoteCommand(ref)
	}
	return answer, m.advance(q, out)
}

func errorAnswer(err error) logapi.Answer {
	return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}
}

// recordUnacked carries out a CmdRecord. Only the present delivery may write, as in saveProgress.
func (q *Queue) recordUnacked(c *Record) logapi.Answer {
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		return q.recordSaved(c)
	}
	dv := q.ledger.At(s)
	entry, err := q.record(&dv.Entry, &c.JournalWrite)
	if err != nil {
		return errorAnswer(err)
	}
	if !q.isSuspect(&dv.Entry) {
		dv.Start = ledger.NotStarted
	}
	q.deliveryChanged(s)
	if entry.Kind.Pending() {
		q.suspend(q.endForProgress(s), c.Wait)
	}
	return recordedAnswer(entry)
}

func recordedAnswer(entry model.JournalEntry) logapi.Answer {
	if value := entry.Payload(); len(value) > model.MaxValueBytes { // the handler has it already, or asks for it
		entry = entry.WithPayload(model.HandleOf(value))
	}
	return logapi.Answer{Code: AnswerOK, Data: append([]byte{byte(entry.Kind)}, entry.Value...)}
}

// errNoSignals is why a job that Signal could not find must not wait for one.
var errNoSignals = engine.Invalid("Queue.Status", "is not set, or was not when the job arrived, so no signal can reach the job")

// record writes to the journal of e, which is neither ready nor delayed. If the resulting entry is pending, the caller must suspend e.
func (q *Queue) record(e *Entry, w *model.JournalWrite) (model.JournalEntry, *engine.InvalidError) {
	j := q.journalOrNew(e)
	written, entry, err := j.Write(w, q.wallTime(), q.rules.journalLimits(q.ownSize(e)))
	if err != nil || written == j.Journal {
		return entry, err
	}
	if _, _, received := entry.Taken(); w.Kind.Awaits() && !received && !q.findsBySignal(j) {
		return model.JournalEntry{}, errNoSignals
	}
	j.Journal = written
	j.Suspended = entry.Kind.Pending()
	q.storeWritten(j)
	q.storeValues(j.Number)
	if w.Kind.IsCall() || w.Resets {
		q.resetFailures(e)
	}
	return entry, nil
}

func (q *Queue) findsBySignal(j journal.Job) bool {
	return q.status != nil && q.status.Tracks(j.Number)
}

// storeWritten stores a journal that a handler has written to.
func (q *Queue) storeWritten(j journal.Job) {
	j.StartedHere = true
	q.setJournal(j)
	q.journals.MarkDurable()
}

// resetFailures gives e all its retries again, since it has made progress.
func (q *Queue) resetFailures(e *Entry) {
	q.forgetError(e)
	q.forgetCrashes(e)
	e.Failures = 0
}

// suspend delays e, whose journal has just got a pending entry.
func (q *Queue) suspend(e Entry, wait time.Duration) {
	q.trackSuccess(&e, false)
	q.uncount(&e)
	q.delay(e, q.now+model.Instant(wait))
}

// signal carries out a CmdSignal.
func (q *Queue) signal(c *Signal) logapi.Answer {
	if q.status == nil {
		return logapi.Answer{Code: AnswerAbsent}
	}
	t, present := q.status.Newest(c.Key)
	if !present {
		if o, ok := q.status.OutcomeOf(c.Key); ok && o.Fate == model.FateDead {
			return logapi.Answer{Code: AnswerNotWaiting}
		}
		return logapi.Answer{Code: AnswerAbsent}
	}
	p, e := q.locateTracked(t)
	j := q.journalOrNew(&e)
	if p.State == model.StateDying || j.Started() && !j.StartedHere { // the second is a dead letter in its dead-letter queue
		return logapi.Answer{Code: AnswerNotWaiting}
	}
	fate, had := j.FateOf(c.Name, c.Value)
	if fate == model.SignalWakes && p.At <= q.now { // the timeout is over, although its tick is late
		q.resume(q.takeOut(p))
		return q.signal(c)
	}
	switch fate {
	case model.SignalKept:
		return q.keepSignal(p, j, c, q.rules.journalLimits(q.ownSize(&e)))
	case model.SignalWakes:
		j.Journal = j.WithSignalTaken(had, c.Name, c.Value, q.wallTime())
		q.wake(q.takeOut(p), j)
		q.storeValues(j.Number)
	case model.SignalReplaces:
		j.Journal = j.WithSignalTaken(had, c.Name, c.Value, q.wallTime())
		q.setJournalAt(p, j)
		q.promote(p) // its backoff was for the old value
	case model.SignalRepeated, model.SignalConflicts, model.SignalTooLate:
	}
	return signalAnswer(fate, had)
}

// signalAnswer returns the answer to a signal with the results of Journal.FateOf.
func signalAnswer(fate model.SignalFate, had model.JournalEntry) logapi.Answer {
	switch {
	case fate == model.SignalConflicts:
		return logapi.Answer{Code: AnswerConflict, Data: []byte(had.Value)}
	case fate == model.SignalTooLate:
		return logapi.Answer{Code: AnswerStale}
	}
	return logapi.Answer{Code: AnswerOK}
}

// keepSignal adds a signal to the journal j of the message at p, which does not wait for it.
func (q *Queue) keepSignal(p model.Position, j journal.Job, c *Signal, limits model.JournalLimits) logapi.Answer {
	if err := j.CheckSignalRoom(len(c.Name)+len(c.Value), limits); err != nil {
		return errorAnswer(err)
	}
	j.Journal = j.With(model.JournalEntry{Kind: model.EntrySignal, Name: c.Name, Value: c.Value, At: q.wallTime()})
	q.setJournalAt(p, j)
	return logapi.Answer{Code: AnswerOK}
}

// setJournalAt is setJournal for the message at p, which may be unacked.
func (q *Queue) setJournalAt(p model.Position, j journal.Job) {
	q.setJournal(j)
	q.storeValues(j.Number)
	if p.State == model.StateUnacked {
		q.deliveryChanged(p.Slot)
	}
}

// promoteSuspended ends the sleep of the suspended message e at p. A wait for a signal is refused: its handler would take the timeout for
// the real one, and might undo an order that is about to be approved.
func (q *Queue) promoteSuspended(p model.Position, e *Entry) logapi.Answer {
	if pending, _ := q.journalOf(e).Pending(); pending.Kind.Awaits() {
		return errorAnswer(errtext.Errorf("%w: the job waits for the signal %q; send that, or cancel the job",
			engine.ErrPrecondition, pending.Signals()[0]))
	}
	q.resume(q.takeOut(p))
	return logapi.Answer{Code: AnswerOK}
}

// A job that begins anew stays the same message, as after an edit. So its status, its unique id and its flow do not notice, and no signal
// can fall between its two journals.

// decodeContinue reads the CmdContinue at ref, which has size bytes. r is behind the header.
func decodeContinue(ref logapi.Ref, size int, r wire.Reader) (c model.Continue, content incoming) {
	c = model.DecodeContinue(&r)
	if r.Count(1) > 0 { // it has no targets
		r.Fail()
	}
	mustDecode(model.CmdContinue, r.Err())
	content.decode(ref, size, r)
	return c, content
}

// applyContinue carries out a CmdContinue. Only the present delivery may do that, as in saveProgress. No length limit refuses it.
func (m *Machine) applyContinue(ref logapi.Ref, size int, r *wire.Reader, out []Effect) (res Applied, _ []Effect) {
	c, content := decodeContinue(ref, size, *r)
	q := m.queue(c.Queue)
	if q == nil {
		res.Answer.Code = AnswerGone
		return res, out
	}
	s := q.ledger.Find(c.Consumer, c.Tag, c.Slot)
	if s == model.NoSlot {
		res.Answer.Code = AnswerStale
		return res, m.advance(q, out)
	}
	res.Kept = 1
	res.Answer = recordedAnswer(model.JournalEntry{Kind: model.EntryContinued})
	return res, m.advance(q, q.beginAnew(q.endForProgress(s), &content, out))
}

// endForProgress ends the delivery in slot s, whose job is neither done nor has failed, and returns its message.
func (q *Queue) endForProgress(s model.SlotID) Entry {
	holder := q.ledger.At(s).Holder()
	e := q.endDelivery(s)
	q.noteSuccess(holder, &e)
	q.consumers.Fix(holder)
	q.Count.Released++
	return e
}

// beginAnew gives e, which is neither ready, delayed nor unacked, a new content and a new journal, and makes it ready.
func (q *Queue) beginAnew(e Entry, content *incoming, out []Effect) []Effect {
	j := q.journalOrNew(&e)
	j.Journal = j.Continued(q.wallTime())
	j.Suspended = false
	q.storeWritten(j)
	q.journals.NoteCommand(content.ref)
	q.resetFailures(&e)
	q.trackSuccess(&e, false)
	q.uncount(&e)
	if x := q.extraOf(&e); x.progress != "" { // it belongs to the old arguments
		x.progress = ""
		q.setExtra(x)
	}
	q.storeValues(j.Number)
	out = q.replaceContent(&e, content, out)
	q.insertReady(e)
	return out
}
