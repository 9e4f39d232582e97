package durable

import (
	"context"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
)

// Signal gives value, as JSON, to the wait for that name in the job with that ID, and returns when that is durable. It wakes the job if
// that waits for the signal. Otherwise the signal is kept, whether the job is running or has not begun. If several messages have the ID,
// the newest gets the signal, as Status reports the newest. For a step that its flow has not released yet, or keeps for a retry, the
// signal is kept with the step.
//
// If Signal returns nil, the Await returns this value. The first value wins, and sending it again returns nil while the job is in its
// queue, or ErrRepeated if the job has consumed it and waits for that signal again.
//
// White space, escapes and the order of keys do not make it another value. Values above 4 KiB are compared as text, however, so
// their keys must be in the same order. Another value is accepted once AwaitAny has consumed the first, after Continue, or in place of
// one that the handler has failed to decode.
//
// Errors:
//
//   - ErrRepeated, ErrConflict, ErrTooLate and ErrDead, all of which match ErrPrecondition.
//   - ErrNotFound: the job has ended or never existed, or the queue does not exist.
//   - An *InvalidError: the queue has no Queue.Status, a limit is exceeded, or bourse.JSON would refuse the value.
//   - ErrMemoryFull and ErrDiskFull, at once, for a signal that would have to be kept. One that wakes its job is accepted at
//     Options.MemoryLimit, and below the free disk space that publishes need.
//   - ErrUnknownOutcome: send the same value again. If that gets ErrNotFound, the first one may have let the job finish.
//   - ErrNoQuorum, ErrClosed, ErrStorage or ctx.Err().
//
// In a flow, a step that is not added yet is ErrNotFound. For a step that is on its way to its queue, Signal waits until it has arrived.
func Signal(ctx context.Context, b *bourse.Broker, queue, id, name string, value any) error {
	encoded, err := backend.EncodeValue(value)
	if err != nil {
		err = engine.Invalid("value", "cannot be encoded: %v", err)
	} else {
		parts := backend.PartsOf(b)
		if field := backend.LostField(value); field != "" {
			parts.JobHealth.WarnOnce(queue, "", "a signal's value has a field that JSON leaves out, so the job gets it as zero",
				"id", id, "signal", name, "field", field, "cure", cureLostField)
		}
		err = parts.Backend.Signal(ctx, backend.JobSignal{Queue: queue, ID: id, Name: name, Value: encoded})
	}
	if err != nil {
		return errtext.Errorf("signal %.64q to %.255q in %.255q: %w", name, id, queue, err)
	}
	return nil
}
