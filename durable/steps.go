package durable

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/stepcontext"
)

// Step calls f unless the job has finished a step with this name, and returns the step's value. The value is stored as JSON in one commit,
// which resets the failures of the job. It is decoded from that JSON in the first run too, so all runs see the same value.
//
// If f succeeds, its value is committed even if ctx has ended meanwhile. A commit that fails for a temporary reason is repeated until the
// ack deadline. Steps do not extend that deadline, so long ones need WorkOptions.AutoExtend.
//
// An error or a panic of f is not stored. The error is returned as it is, so Reject and RetryAfter work, and the step may be called again.
// Other errors:
//
//   - An *InvalidError for a limit, a value that cannot be encoded, a name that has already had a result in this run, or a call within or
//     beside another. A retry would fail again and might repeat the effect, so a handler that returns it dead-letters the job at once. f is
//     not called if the error is known beforehand.
//   - ErrSuspended, ErrChanged or ctx.Err(), without a call of f.
//   - ErrStaleDelivery or another error of the commit. All later calls of this run fail with it.
func Step[T any](ctx context.Context, r *Run, name string, f func(ctx context.Context) (T, error)) (T, error) {
	c := call{r: r, what: "step", write: model.JournalWrite{Kind: model.EntryStep, Name: name}}
	return valueOf[T](&c, c.do(ctx, func() error {
		v, err := f(stepcontext.With(ctx, stepcontext.Step{Job: r.identity, Name: name}))
		if err != nil {
			return err
		}
		encoded, err := backend.EncodeValue(v)
		if err != nil {
			return c.describe(engine.Invalid("value", "cannot be encoded: %v", err))
		}
		c.write.Value = string(encoded)
		return nil
	}))
}

// Sleep suspends the job for d, and returns ErrSuspended. In the runs after that it returns nil. It does not suspend if d is 0 or less.
// The sleep is a duration, like Message.Delay: it goes on while the broker is down, and Broker.Promote ends it early. Other errors are
// those of Step.
func Sleep(ctx context.Context, r *Run, name string, d time.Duration) error {
	c := call{r: r, what: "sleep", write: model.JournalWrite{Kind: model.EntrySleeping, Name: name, Wait: max(d, 0)}}
	return c.do(ctx, nil)
}

// Await returns the value of the signal with this name. If that has not come yet, it suspends the job and returns ErrSuspended. The job
// wakes up with the signal, or after timeout. Await then returns the value or ErrTimeout, and the same in all later runs. With a timeout of
// 0 or less it takes a signal that is there, and otherwise times out at once.
//
// The queue needs Queue.Status, or no signal could find the job; the error is then an *InvalidError. Other errors are those of Step.
func Await[T any](ctx context.Context, r *Run, name string, timeout time.Duration) (T, error) {
	c := call{r: r, what: "await", write: model.JournalWrite{Kind: model.EntryAwaiting, Name: name, Wait: max(timeout, 0)}}
	err := c.do(ctx, nil)
	if err == nil && c.entry.Kind == model.EntryTimedOut {
		err = bourse.Reject(c.describe(ErrTimeout))
	}
	return valueOf[T](&c, err)
}

// call is one call of Step, Sleep or Await.
type call struct {
	r     *Run
	what  string
	write model.JournalWrite
	entry model.JournalEntry // the result of do
}

// do finds or makes the entry of c. effect, unless it is nil, runs before the commit.
func (c *call) do(ctx context.Context, effect func() error) error {
	r := c.r
	if err := r.begin(c.write.Name); err != nil {
		return c.describe(err)
	}
	defer r.finish()
	var found bool
	c.entry, found = r.journal.Find(c.write.Name)
	if !found {
		if err := c.record(ctx, effect); err != nil {
			return err
		}
	}
	if had := c.entry.Kind.Request(); had != c.write.Kind {
		return c.describe(errtext.Errorf("%w: an earlier run has used the name for %s", ErrChanged, callNames[had]))
	}
	r.used[c.write.Name] = true
	return nil
}

var callNames = map[model.EntryKind]string{model.EntryStep: "Step", model.EntrySleeping: "Sleep", model.EntryAwaiting: "Await"}

// record runs the effect and commits a new entry.
func (c *call) record(ctx context.Context, effect func() error) error {
	r := c.r
	if err := c.checkBefore(ctx); err != nil {
		return c.describe(err)
	}
	if effect != nil {
		if err := effect(); err != nil {
			return err
		}
	}
	if err := backend.CheckJournalWrite(&c.write); err != nil {
		return c.describe(err)
	}
	var err error
	_, signalled := r.journal.EarlySignal(c.write.Name)
	maySuspend := c.write.Wait > 0 && (c.write.Kind == model.EntrySleeping || !signalled)
	c.entry, err = r.queue.commit(ctx, c.write, maySuspend)
	switch {
	case refused(err):
		return c.describe(err)
	case err != nil:
		err = c.describe(err)
		r.end(err)
		return err
	case c.entry.Kind.Pending():
		r.end(ErrSuspended)
		return c.describe(ErrSuspended)
	}
	r.journal = r.journal.With(c.entry)
	r.delivery.Failures = 0
	return nil
}

// checkBefore returns why the commit of c would certainly fail, or its effect should not begin.
func (c *call) checkBefore(ctx context.Context) error {
	least := len(c.write.Name)
	if c.write.Kind == model.EntryStep {
		least++ // no JSON is shorter
	}
	if err := c.r.journal.CheckRoom(least); err != nil {
		return err
	}
	if err := c.r.queue.unacked.Check(); err != nil {
		c.r.end(c.describe(err))
		return err
	}
	return ctx.Err()
}

// refused reports whether err says that a call breaks a rule or a limit. ErrOldMember matches ErrInvalid too, but an upgrade cures it.
func refused(err error) bool {
	return errors.Is(err, bourse.ErrInvalid) && !errors.Is(err, bourse.ErrOldMember)
}

// describe adds the call to err. An error that no retry can cure becomes a rejection.
func (c *call) describe(err error) error {
	described := errtext.Errorf("%s %.64q: %w", c.what, c.write.Name, err)
	if refused(err) {
		return bourse.Reject(described)
	}
	return described
}

// valueOf decodes the value of a call whose error is err.
func valueOf[T any](c *call, err error) (T, error) {
	var v, none T
	if err != nil {
		return none, err
	}
	if err := json.Unmarshal([]byte(c.entry.Value), &v); err != nil {
		return none, errtext.Errorf("%s %.64q: %w: decode the stored value: %w", c.what, c.write.Name, ErrChanged, err)
	}
	return v, nil
}
