package embedded

import (
	"context"
	"errors"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

var errNoStatus = engine.Invalid("Queue.Status", "is not set, and a signal needs it to find its job")

var errNoRoomForSignal = errtext.Errorf("%w: the job does not wait for this signal yet, so it would have to be kept", backend.ErrMemoryFull)

// Signal asks the queue first, and then the flow if the job may be a step.
func (b *Broker) Signal(ctx context.Context, s backend.JobSignal) error {
	value, err := s.Stored()
	if err != nil {
		return err
	}
	var step *stepSignal
	for {
		absent, err := b.signalInQueue(ctx, &s, value)
		if absent && step == nil {
			step = b.newStepSignal(&s, value)
		}
		if !absent || step == nil {
			return err
		}
		if again, err := step.try(ctx, err); !again {
			return err
		}
	}
}

// signalInQueue first looks the job up, since that finds its shard. The command then decides anew, because the job may have gone on
// meanwhile. If the job is absent from the queue, err says what the queue knows about it.
func (b *Broker) signalInQueue(ctx context.Context, s *backend.JobSignal, value string) (absent bool, err error) {
	t, holder, err := b.track(ctx, s.Queue, s.ID)
	switch {
	case err != nil:
		return false, err
	case !t.Tracks:
		return false, errNoStatus
	case !t.Found:
		return true, engine.ErrNotFound
	}
	// A signal that wakes its job lets the job finish and free its space. One that is repeated or refused takes none.
	how := commandlog.DurablyEarlyEvenIfLow
	if last := t.Journal.LastTaken(s.Name); last != "" && backend.SameValue(last, value) { // the machine compares only texts
		value = last
	}
	fate, wait := t.Journal.FateOf(s.Name, value)
	if fate == model.SignalConflicts && backend.SameValue(wait.Value, value) { // the answer may have only a handle
		value = wait.Value
	}
	if fate == model.SignalRepeated && wait.Kind.Awaits() { // the lookup is current, and has only what is durable
		return false, backend.ErrSignalRepeated
	}
	if fate == model.SignalKept && !t.Final() {
		how = commandlog.DurablyEarly
		if b.Gate.MemoryFullFor(b.Guard.Shield(ctx)) {
			return false, errNoRoomForSignal
		}
		if err := refuseDeadLetter(ctx, holder, s.Queue, &t); err != nil {
			return false, err
		}
	}
	c := machine.Signal{Queue: t.QueueID, Key: model.KeyOf([]byte(s.ID)), Name: s.Name, Value: value}
	a, err := holder.Log.Call(ctx, how, c.AppendTo)
	if err != nil {
		return false, err
	}
	return a.Code == machine.AnswerAbsent || a.Code == machine.AnswerNotWaiting, signalError(a, value)
}

// refuseDeadLetter returns ErrSignalDead for the dead letter of another queue, unless a handler has begun it. A Replay to another log may
// have copied it already, and would then remove it together with the signal. Only the message itself tells that it is a dead letter.
func refuseDeadLetter(ctx context.Context, holder *replica.Replica, queue string, t *backend.Tracked) error {
	if t.Journal.Started() { // the command decides
		return nil
	}
	m, err := holder.Browser.Peek(ctx, t.QueueID, model.Position{Seq: t.Position.Number()})
	switch {
	case errors.Is(err, engine.ErrNotFound), errors.Is(err, engine.ErrQueueGone): // the command finds that out too
	case err != nil:
		return err
	case len(m.Deaths) > 0 && !slices.ContainsFunc(m.Deaths, func(d model.Death) bool { return d.Queue == queue }):
		return backend.ErrSignalDead
	}
	return nil
}

// signalError converts the answer to a machine.Signal with a value. The machine compares only texts, so that no replica's state depends on
// its JSON parser.
func signalError(a logapi.Answer, value string) error {
	switch a.Code {
	case machine.AnswerGone, machine.AnswerAbsent:
		return engine.ErrNotFound
	case machine.AnswerNotWaiting:
		return backend.ErrSignalDead
	case machine.AnswerConflict:
		if !backend.SameValue(string(a.Data), value) {
			return backend.ErrSignalConflict
		}
	case machine.AnswerRepeated:
		return backend.ErrSignalRepeated
	case machine.AnswerStale:
		return backend.ErrSignalTooLate
	case machine.AnswerError:
		return machine.DecodeError(a.Data)
	}
	return nil
}
