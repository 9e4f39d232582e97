package embedded

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

var errNoStatus = engine.Invalid("Queue.Status", "is not set, and a signal needs it to find its job")

// Signal first looks the job up, since that finds its shard. The command then decides anew, because the job may have gone on meanwhile.
func (b *Broker) Signal(ctx context.Context, s backend.JobSignal) error {
	value, err := s.Stored()
	if err != nil {
		return err
	}
	t, holder, err := b.track(ctx, s.Queue, s.ID)
	switch {
	case err != nil:
		return err
	case !t.Tracks:
		return errNoStatus
	case !t.Found:
		return engine.ErrNotFound
	}
	if err := b.Mode.Need(ctx, engine.FeatureDurable, "durable.Signal"); err != nil {
		return err
	}
	// A signal that wakes its job lets the job finish and free its space. One that is repeated or refused takes none.
	how := commandlog.DurablyEarlyEvenIfLow
	if _, expected := t.Journal.ForSignal(s.Name); !expected && !t.Final() {
		how = commandlog.DurablyEarly
		if b.Gate.MemoryFull() {
			return errtext.Errorf("%w: the job does not wait for this signal yet, so it would have to be kept", backend.ErrMemoryFull)
		}
	}
	c := machine.Signal{Queue: t.QueueID, Key: model.KeyOf([]byte(s.ID)), Name: s.Name, Value: value}
	a, err := holder.Log.Call(ctx, how, c.AppendTo)
	if err != nil {
		return err
	}
	return signalError(a)
}

// signalError converts the answer to a machine.Signal.
func signalError(a engine.Answer) error {
	switch a.Code {
	case machine.AnswerGone, machine.AnswerAbsent:
		return engine.ErrNotFound
	case machine.AnswerNotWaiting:
		return backend.ErrSignalDead
	case machine.AnswerConflict:
		return backend.ErrSignalConflict
	case machine.AnswerStale:
		return backend.ErrSignalTooLate
	case machine.AnswerError:
		return machine.DecodeError(a.Data)
	}
	return nil
}
