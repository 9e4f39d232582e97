package durable

import (
	"context"
	"encoding/json"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/stepcontext"
	"github.com/boursemq/bourse/internal/model"
)

// Step calls f unless the job has finished a step with this name, and returns the step's value. The value is stored as JSON in one commit,
// which resets the failures of the job. It is decoded from that JSON in the first run too, so all runs see the same value.
//
// If f succeeds, its value is committed even if ctx has ended meanwhile. A commit that fails for a temporary reason is repeated until the
// ack deadline. Steps do not extend that deadline, so long ones need WorkOptions.AutoExtend. If f succeeds after its delivery has ended,
// and the job comes back to the same Work, that run commits the value without a call of f.
//
// An error of f is returned as it is, so Reject and RetryAfter work, and the step may be called again. If the handler goes on to another
// call instead, the error is stored first, and later runs get it without a call of f. Test it with errors.Is and errors.As, since == and
// type switches do not recognize a stored error. A handler that returns the error after all gets the step retried, unless the failure was
// final: a Reject, or the job's last attempt. A panic is not stored. Other errors:
//
//   - An *InvalidError for a limit, a value that cannot be encoded, a name that has already had a result in this run, or a call within or
//     beside another. A retry would fail again and might repeat the effect, so a handler that returns it dead-letters the job at once. f is
//     not called if the error is known beforehand.
//   - ErrSuspended, ErrChanged or ctx.Err(), without a call of f.
//   - ErrStaleDelivery or another error of the commit. All later calls of this run fail with it.
//
// A stored error has the same text. errors.Is matches a sentinel of the same type, text and fields. errors.As builds a typed error from its
// exported booleans, numbers and strings, and provides net.Error, but no other interface. A final failure does not run again after a
// Replay, and with NoRetry each stored failure is final. No error is stored if a shutdown has interrupted the step.
//
// A run that has lost its delivery may still execute a step that another run commits; Run.Key covers that too. Its own commit then fails,
// so every later attempt sees the same value.
func Step[T any](ctx context.Context, r *Run, name string, f func(ctx context.Context) (T, error)) (T, error) {
	var v T
	c := call{r: r, what: "step", write: model.JournalWrite{Kind: model.EntryStep, Name: name}, decode: decoderOf(&v)}
	c.effect = func() error {
		if late, ok := r.queue.unacked.TakeLatePart(c.part()); ok {
			c.write.Value = *late
			return nil
		}
		result, err := f(stepcontext.With(ctx, stepcontext.Step{Job: r.identity, Generation: r.journal.Generation(), Name: name}))
		if err != nil {
			return err
		}
		encoded, err := backend.EncodeValue(result)
		if err != nil {
			return c.describe(engine.Invalid("value", "cannot be encoded: %v", err))
		}
		if field := backend.LostField(result); field != "" {
			r.warn("a step's value has a field that JSON leaves out, so the handler gets it as zero", "step", name, "field", field,
				"cure", cureLostField)
		}
		c.write.Value = string(encoded)
		return nil
	}
	err := c.do(ctx)
	return v, err
}

// decoderOf returns a function that sets *v to a JSON value, or to the zero value if that does not decode.
func decoderOf[T any](v *T) func(value string) error {
	return func(value string) error {
		var decoded, zero T
		err := json.Unmarshal([]byte(value), &decoded)
		*v = decoded
		if err != nil {
			*v = zero
		}
		return err
	}
}

// Sleep suspends the job for d, and returns ErrSuspended. In the runs after that it returns nil. It does not suspend if d is 0 or less.
// The sleep is a duration, like Message.Delay: it goes on while the broker is down, and Broker.Promote ends it early. Other errors are
// those of Step.
func Sleep(ctx context.Context, r *Run, name string, d time.Duration) error {
	c := call{r: r, what: "sleep", write: model.JournalWrite{Kind: model.EntrySleeping, Name: name, Wait: max(d, 0)}}
	return c.do(ctx)
}

// Continue starts the job anew with the arguments args, and returns ErrSuspended. A job that loops calls it to stay within the limits of a
// journal. The job keeps its ID and the signals that it has not awaited. It gets an empty journal, new results of Run.Key and all its
// retries, and loses its progress. That is one commit, so no signal falls between the two journals.
//
// A repeat of the value that a wait has last consumed still counts as a resend, as with AwaitAny.
//
// args becomes the body of the message, by the Codec of the handler. Other errors are those of Step.
func Continue[T any](ctx context.Context, r *Run, args T) error {
	c := call{r: r, what: "call", write: model.JournalWrite{Kind: model.EntryContinued, Name: model.ContinuedName}}
	c.effect = func() error {
		codec, ok := bourse.JSON[T](), true
		if used := r.queue.unacked.Codec; used != nil {
			codec, ok = (*used).(bourse.Codec[T])
		}
		if !ok {
			return c.describe(engine.Invalid("arguments", "have the type %T, which is not that of the handler", args))
		}
		body, err := codec.Encode(args)
		if err != nil {
			return c.describe(engine.Invalid("arguments", "cannot be encoded: %v", err))
		}
		if field := backend.LostField(args); field != "" && isJSON(codec) {
			r.warn("the arguments of Continue have a field that JSON leaves out, so the job gets it as zero", "field", field,
				"cure", cureLostField)
		}
		c.write.Value = string(body)
		return nil
	}
	return c.do(ctx)
}

func isJSON[T any](codec bourse.Codec[T]) bool { return sameType(codec, bourse.JSON[T]()) }

// Version lets new code leave the past of a job alone. It returns 0 while the run is still passing through calls that an earlier run has
// made without it. Otherwise it stores latest, which is at least 1, and returns that in all later runs.
//
//	v, err := durable.Version(ctx, r, fmt.Sprint("tax-", month), 1)
//	if v >= 1 { // the step that the deploy has added
//
// A name may be used once in a run, so in a loop it has the index. It may be that of a step. The error is ErrChanged if the job has a
// version above latest, as after a rollback. Other errors are those of Step.
func Version(ctx context.Context, r *Run, name string, latest int) (int, error) {
	c := call{r: r, what: "version", write: model.JournalWrite{Kind: model.EntryVersion, Name: name, Value: strconv.Itoa(latest)}}
	key := callKey{name: name, version: true}
	if err := r.begin(key); err != nil {
		return 0, c.describe(err)
	}
	defer r.finish()
	if latest < 1 {
		return 0, c.describe(engine.Invalid("latest", "is %d, must be at least 1", latest))
	}
	r.used[key] = true
	entry, found := r.journal.FindKind(model.EntryVersion, name)
	if !found && (r.past.passing() || r.failures.unreached() != nil) {
		return 0, nil
	}
	if !found {
		if err := ctx.Err(); err != nil {
			return 0, c.describe(err)
		}
		if err := c.commit(ctx); err != nil {
			return 0, err
		}
		entry = c.entry
	}
	version, err := strconv.Atoi(entry.Value)
	if err != nil || version > latest {
		return 0, c.describe(errtext.Errorf("%w: the job has the version %s, and this code knows only %d", ErrChanged, entry.Value, latest))
	}
	return version, nil
}
