package machine

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has the journals of the steps that are not in their queues: held or kept by their flow, or saved.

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
func (m *Machine) signalStep(c *StepSignal) engine.Answer {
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
	return engine.Answer{Code: AnswerAbsent}
}

// withSignal applies the rules of Queue.signal to a journal that may be "". timeout is when its pending wait ends, and size is that
// of the message.
func (m *Machine) withSignal(j model.Journal, timeout model.Instant, size int, c *StepSignal) (model.Journal, engine.Answer) {
	at := m.Now + m.Offset
	fate, had := j.FateOf(c.Name, c.Value)
	switch {
	case fate == model.SignalKept && c.NoRoom:
		return j, engine.Answer{Code: AnswerFull}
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
func (q *Queue) recordSaved(c *Record) engine.Answer {
	number := q.flows.HandledNumber(c.Consumer, c.Tag)
	j, _, ok := q.flows.SavedJournal(number)
	if !ok || c.Kind != model.EntryStep {
		return engine.Answer{Code: AnswerStale}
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

func (*Machine) decodeStepJournals(q *Queue, r *wire.Reader, _ func(engine.Ref)) {
	if !q.flows.Extended() {
		r.Fail()
		return
	}
	q.flows.DecodeJournals(r)
}
