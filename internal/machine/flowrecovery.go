package machine

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine/flowgraph"
	"github.com/boursemq/bourse/internal/machine/journal"
	"github.com/boursemq/bourse/internal/machine/ledger"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// These commands need RulesDurable. The first five are for the replica of ParkingQueue.

func appendRecovery(dst []byte, at model.Instant, op byte) []byte {
	return append(model.AppendHeader(dst, model.CmdFlowRecovery, at), op)
}

// AppendFlowSync appends a command that makes the queues of a flow confirm their reports, see FlowStatus.Syncing. The answer is AnswerOK
// or AnswerAbsent.
func AppendFlowSync(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSync))
}

// AppendFlowRetry appends a command that retries a flow. The answer is AnswerOK, AnswerAbsent or AnswerError.
func AppendFlowRetry(dst []byte, at model.Instant, id string) []byte {
	return model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpRetry))
}

// AppendFlowSkip appends a command that gives up a step. The answer is that of AppendFlowRetry.
func AppendFlowSkip(dst []byte, at model.Instant, id, step string) []byte {
	return wire.AppendString(model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSkip)), step)
}

// AppendFlowSkipRetrying is AppendFlowSkip for a step that may be in its queue.
func AppendFlowSkipRetrying(dst []byte, at model.Instant, id, step string, in model.QueuedJob) []byte {
	dst = wire.AppendString(model.KeyOf([]byte(id)).AppendTo(appendRecovery(dst, at, model.RecoveryOpSkipRetrying)), step)
	return wire.AppendUvarint(wire.AppendVarint(dst, in.Run), in.Number)
}

// AppendFlowsFsynced appends the command that Queue.AwaitsFsync asks for. It must be durable before it is applied.
func AppendFlowsFsynced(dst []byte, at model.Instant) []byte {
	return appendRecovery(dst, at, model.RecoveryOpFsynced)
}

// AppendUnreplayable appends a command that gives up one of Queue.WantedLetters. The message stays, but its flow counts it as gone.
func AppendUnreplayable(dst []byte, at model.Instant, queue model.QueueID, number uint64) []byte {
	return wire.AppendUvarint(wire.AppendUvarint(appendRecovery(dst, at, model.RecoveryOpUnreplayable), uint64(queue)), number)
}

// AwaitsFsync reports whether OnFailure of a flow waits for the command of AppendFlowsFsynced.
func (q *Queue) AwaitsFsync() bool { return q.graph().AwaitsFsync() }

// TracksJobs reports whether m has flows or dead letters that rely on RulesDurable.
func (m *Machine) TracksJobs() bool {
	q := m.Queues[model.ParkingID]
	return q != nil && q.flows.Extended()
}

// recoverFlow is Apply for a CmdFlowRecovery. r is behind the header.
func (m *Machine) recoverFlow(r *wire.Reader) logapi.Answer {
	switch op := r.Byte(); op {
	case model.RecoveryOpSync, model.RecoveryOpRetry, model.RecoveryOpSkip, model.RecoveryOpSkipRetrying:
		return m.resumeFlow(op, r)
	case model.RecoveryOpFsynced:
		mustDecode(model.CmdFlowRecovery, r.Done())
		if g := m.graph(); g != nil {
			g.Fsynced(m.Now)
		}
	case model.RecoveryOpUnreplayable:
		id, number := model.QueueID(r.Uvarint()), r.Uvarint()
		mustDecode(model.CmdFlowRecovery, r.Done())
		if q := m.queue(id); q != nil && q.flows.IsWanted(number) {
			q.letterLost(number, model.LossUnreplayable)
		}
	case model.RecoveryOpSignal:
		c := decodeStepSignal(r)
		mustDecode(model.CmdFlowRecovery, r.Done())
		return m.signalStep(&c)
	case model.RecoveryOpSeal, model.RecoveryOpUnseal:
		seals := decodeSeals(r)
		mustDecode(model.CmdFlowRecovery, r.Done())
		if op == model.RecoveryOpSeal {
			return m.sealFlows(seals)
		}
		m.unsealFlows(seals)
	case model.RecoveryOpKeepQueue:
		id := model.QueueID(r.Uvarint())
		mustDecode(model.CmdFlowRecovery, r.Done())
		m.keepQueue(id)
	default:
		mustDecode(model.CmdFlowRecovery, wire.ErrMalformed)
	}
	return logapi.Answer{}
}

func (m *Machine) resumeFlow(op byte, r *wire.Reader) logapi.Answer {
	key, step := model.DecodeIDKey(r), ""
	skips := op == model.RecoveryOpSkip || op == model.RecoveryOpSkipRetrying
	if skips {
		step = r.String()
	}
	var in model.QueuedJob
	if op == model.RecoveryOpSkipRetrying {
		in = model.QueuedJob{Run: r.Varint(), Number: r.Uvarint()}
	}
	mustDecode(model.CmdFlowRecovery, r.Done())
	var err error
	switch g := m.graph(); {
	case g == nil || op == model.RecoveryOpSync && !g.Sync(m.Now, key):
		return logapi.Answer{Code: AnswerAbsent}
	case op == model.RecoveryOpRetry:
		err = g.Retry(m.Now, key)
	case skips:
		err = g.Skip(m.Now, key, step, in)
	}
	if err != nil {
		return logapi.Answer{Code: AnswerError, Data: appendError(nil, err)}
	}
	return logapi.Answer{}
}

// This code has the steps that are cancelled in their queue: what is known of their effect, their handlers, and their saved jobs.

// outcomeOf returns what is known of the effect of a step that is not unacked, and has not succeeded.
func (q *Queue) outcomeOf(e *Entry) model.StepOutcome {
	switch last, j := q.lastError(e), q.journalOf(e); {
	case j.Has(model.EntryStep) || j.Has(model.EntryContinued): // a part of its work is done, however its last attempt has ended
		return model.StepRunUnknown
	case e.Deliveries == 0:
		return model.StepNotRun
	case e.Deliveries > e.Failures || last == model.ErrorDeadline || last == model.ErrorLost:
		return model.StepRunUnknown
	}
	return model.StepRunFailed
}

// noteCutShort tells the flow of e, if it has one, of an attempt whose error is text, if that may have left its work half done. The flow
// remembers it, since a later attempt replaces the error.
func (q *Queue) noteCutShort(e *Entry, text string) {
	if q.rules.reportsCutShort() && q.isStep(*e) && model.CutShort(text) {
		q.flows.ReportCutShort(q.number(*e))
		q.listFlows()
	}
}

// cancelStep tells the flow of the message at p, if it has one, that cancelAt is about to remove it. With keep, the job is saved.
func (q *Queue) cancelStep(p model.Position, keep bool) {
	if !q.HasSteps() {
		return
	}
	e, _ := q.entryAt(p)
	n := flowgraph.Event{Kind: flowgraph.EventCancelled, Keep: keep, Outcome: q.outcomeOf(&e)}
	var dv *ledger.Delivery
	if p.State == model.StateUnacked {
		dv = q.ledger.At(p.Slot)
		n.Outcome = model.StepRunUnknown
		n.Running = !dv.BeingRequeued()
	}
	if q.endLink(&e, &n) && n.Running {
		q.flows.AddHandler(dv.Holder().ID(), dv.Tag(), &n)
	}
}

// abortStep aborts the step at p for its flow.
func (q *Queue) abortStep(p model.Position, keep bool, out []Effect) []Effect {
	q.cancelStep(p, keep)
	return q.cancelAt(p, true, out)
}

// handlerReturned tells a flow that a cancelled delivery has ended, if it waits for that.
func (q *Queue) handlerReturned(id model.ConsumerID, tag uint64, outcome model.StepOutcome, result string) {
	if q.flows.HasHandler(id, tag) {
		q.flows.HandlerReturned(id, tag, outcome, result)
		q.listFlows()
	}
}

// saveJob keeps the job of e, which is about to be freed. The saved job takes over its reference to the log. A job that is done runs
// anew, without its journal.
func (q *Queue) saveJob(e *Entry, done bool) {
	state := q.stateOf(e)
	if done {
		state.journal = journal.Job{}
	}
	switch {
	case state.journal.Suspended:
		state.optional.start = q.delayOf(e.Seq)
	case e.Deliveries > 0:
		state.optional.start = 0
	}
	if !q.rules.measuresAllBodies() {
		state.overhead = 0
	}
	q.flows.SaveJob(state.saved(q.number(*e), e), state.journal.Journal)
	q.archive.saved.Set(q.number(*e), q.records.Take(q.number(*e)))
}

// saved returns the message e with this per-message state in the form that flowgraph saves. stateOfSaved is the inverse.
func (state *messageState) saved(number uint64, e *Entry) flowgraph.SavedJob {
	return flowgraph.SavedJob{
		Number: number, Ref: e.Ref, Part: e.Part, Size: e.Size, Level: e.Level,
		TTL: state.optional.ttl, ReadyAt: state.optional.start, Group: state.optional.group,
		Retry: state.extra.retry, Progress: state.extra.progress, Label: state.extra.label,
		Overhead: state.overhead,
	}
}

func stateOfSaved(j *flowgraph.SavedJob, own model.Journal, record status.Record) messageState {
	return messageState{
		optional: optional{ttl: j.TTL, start: j.ReadyAt, group: j.Group},
		extra:    extra{retry: j.Retry, progress: j.Progress, label: j.Label},
		journal:  journal.Job{Journal: own},
		overhead: j.Overhead,
		record:   record,
	}
}

// restoreStep applies an EventRestore. As in a replay, the job goes to the tail of its level, and its attempts count from the start.
func (m *Machine) restoreStep(q *Queue, n *flowgraph.Event, out []Effect) []Effect {
	q.flowState()
	q.listFlows()
	own, _, _ := q.flows.SavedJournal(n.Number)
	j, ok := q.flows.TakeSaved(n.Number)
	record := q.archive.saved.Take(n.Number)
	if !ok || j.Ref == 0 {
		q.refs.freeRecord(record)
		q.flows.Restored(n, model.LossUnreplayable)
		return out
	}
	known := stateOfSaved(&j, own, record)
	if !status.ValidLabel(j.Label) { // the queue did not list outcomes when the job was saved
		known.extra.label = status.NewLabel(n.Text, "")
	}
	in := incoming{ref: j.Ref, size: j.Size, key: model.KeyOf([]byte(n.Text)), known: &known}
	in.Part = j.Part
	in.Priority = q.priorityFor(j.Level)
	q.flows.Relink(q.NextSeq, n.Flow, n.Step, 0, flowgraph.ReturnReplayed, true)
	q.flows.Restored(n, model.LossNone)
	if q.rules.replayEvictsNothing() { // a saved job cannot wait for room, so it takes the queue above its limit
		q.insertStep(&in)
		return out
	}
	return m.admitStep(q, &in, out)
}

// dropSavedJobs frees the saved jobs of a queue that is being deleted.
func (m *Machine) dropSavedJobs(q *Queue) {
	if refs := q.flows.SavedRefs(); len(refs) > 0 {
		m.pendingFrees = append(m.pendingFrees, &pendingFree{ledger: ledger.New(), saved: refs, durable: true, since: m.Now})
	}
}

// This code has the journals of the steps that are not in their queues: held or kept by their flow, or saved.

// StepSignal is Signal for such a step. It goes to ParkingQueue for model.PlaceHeld, and to the queue of the step for model.PlaceSaved.
// It must be durable before it is applied, since no reader of a journal waits for it. The answers are those of Signal. AnswerAbsent means
// that the job has moved, and AnswerFull that NoRoom has refused the signal.
type StepSignal struct {
	Flow, Step  string
	Place       model.StepPlace // without Resumes
	Name, Value string
	NoRoom      bool // the signal is refused if it would have to be kept
}

// AppendTo appends the command.
func (c *StepSignal) AppendTo(dst []byte, at model.Instant) []byte {
	dst = wire.AppendString(wire.AppendString(appendRecovery(dst, at, model.RecoveryOpSignal), c.Flow), c.Step)
	dst = wire.AppendUvarint(wire.AppendVarint(wire.AppendUvarint(dst, uint64(c.Place.Queue)), c.Place.Run), c.Place.Number)
	return wire.AppendBool(wire.AppendString(wire.AppendString(dst, c.Name), c.Value), c.NoRoom)
}

func decodeStepSignal(r *wire.Reader) StepSignal {
	c := StepSignal{Flow: r.String(), Step: r.String()}
	c.Place = model.StepPlace{Queue: model.QueueID(r.Uvarint()), Run: r.Varint(), Number: r.Uvarint()}
	c.Name = r.String()
	c.Value = r.String()
	c.NoRoom = r.Bool()
	if model.ValidateValue(c.Name, c.Value) != nil {
		r.Fail()
	}
	return c
}

// StepPlace returns where the job of a step is. q is ParkingQueue.
func (q *Queue) StepPlace(flow, step string, now model.Instant) model.StepPlace {
	return q.graph().Place(flow, step, now)
}

// signalStep carries out a StepSignal. A machine with the flows looks the place up again, since Repair may have renumbered the jobs.
func (m *Machine) signalStep(c *StepSignal) logapi.Answer {
	g, place := m.graph(), c.Place
	if g != nil {
		place = g.Place(c.Flow, c.Step, m.Now)
	}
	switch q := m.queue(place.Queue); {
	case place.Queue != c.Place.Queue || place.Run != c.Place.Run:
	case place.Kind == model.PlaceHeld:
		j, answer := m.withSignal(g.Signals(c.Flow, c.Step), 0, g.MessageSize(c.Flow, c.Step), c)
		g.SetSignals(c.Flow, c.Step, m.queue(model.ParkingID).holdSignals(j))
		return answer
	case q != nil:
		if j, timeout, ok := q.flows.SavedJournal(place.Number); ok {
			j, answer := m.withSignal(j, timeout, q.flows.SavedSize(place.Number), c)
			q.setSavedJournal(place.Number, j)
			return answer
		}
	}
	return logapi.Answer{Code: AnswerAbsent}
}

// withSignal applies the rules of Queue.signal to a journal that may be "". timeout is when its pending wait ends, and size is that
// of the message.
func (m *Machine) withSignal(j model.Journal, timeout model.Instant, size int, c *StepSignal) (model.Journal, logapi.Answer) {
	at := m.Now + m.Offset
	fate, had := j.FateOf(c.Name, c.Value)
	switch {
	case fate == model.SignalRepeated && had.Kind.Awaits() && m.rules.reportsRepeatedSignals():
		return j, logapi.Answer{Code: AnswerRepeated}
	case fate == model.SignalKept && c.NoRoom:
		return j, logapi.Answer{Code: AnswerFull}
	case fate == model.SignalKept:
		if err := j.CheckSignalRoom(len(c.Name)+len(c.Value), m.rules.journalLimits(size)); err != nil {
			return j, errorAnswer(err)
		}
		if j == "" {
			j = model.NewJournal(0)
		}
		j = j.With(model.JournalEntry{Kind: model.EntrySignal, Name: c.Name, Value: c.Value, At: at})
	case fate == model.SignalWakes && timeout <= m.Now && had.Kind == model.EntryAwaiting:
		fate = model.SignalTooLate
	case fate == model.SignalWakes && timeout <= m.Now:
		return m.withSignal(j.Elapsed(at), 0, size, c)
	case fate == model.SignalWakes, fate == model.SignalReplaces:
		j = j.WithSignalTaken(had, c.Name, c.Value, at)
	}
	return j, signalAnswer(fate, had)
}

// recordSaved carries out a CmdRecord whose delivery has ended. If its flow has just saved the job, a finished step is still recorded.
// The retry waits for that handler, so it does not repeat the step.
func (q *Queue) recordSaved(c *Record) logapi.Answer {
	number := q.flows.HandledNumber(c.Consumer, c.Tag)
	j, _, ok := q.flows.SavedJournal(number)
	if !ok || c.Kind != model.EntryStep {
		return logapi.Answer{Code: AnswerStale}
	}
	if j == "" {
		j = model.NewJournal(c.Job.Origin)
	}
	j, entry, err := j.Write(&c.JournalWrite, q.wallTime(), q.rules.journalLimits(q.flows.SavedSize(number)))
	if err != nil {
		return errorAnswer(err)
	}
	q.setSavedJournal(number, j)
	q.makeJournals().MarkDurable()
	return recordedAnswer(entry)
}

func (q *Queue) hasStepJournals() bool { return q.flows.HasJournals() }

func (q *Queue) viewStepJournals() func(*sectionWriter) {
	write := q.flows.ViewJournals()
	return func(w *sectionWriter) { write(w.buf, w.room) }
}

func (*Machine) decodeStepJournals(q *Queue, r *wire.Reader, _ func(logapi.Ref)) {
	if !q.flows.Extended() {
		r.Fail()
		return
	}
	q.flows.DecodeJournals(r)
}
