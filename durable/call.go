package durable

import (
	"context"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// call is one call of a handler that has an entry in the journal.
type call struct {
	r      *Run
	what   string
	write  model.JournalWrite
	effect func() error             // runs before the commit, and completes write; may be nil
	decode func(value string) error // may be nil
	entry  model.JournalEntry       // the result
}

var callNames = map[model.EntryKind]string{
	model.EntryStep: "Step", model.EntrySleeping: "Sleep", model.EntryAwaiting: "Await", model.EntryAwaitingAny: "AwaitAny",
}

// do finds or makes the entry of c, and decodes its value.
func (c *call) do(ctx context.Context) error {
	r, key := c.r, callKey{name: c.write.Name}
	if err := r.begin(key); err != nil {
		return c.describe(err)
	}
	defer r.finish()
	if err := c.storedFailure(); err != nil {
		return err
	}
	var found bool
	c.entry, found = r.journal.Find(key.name)
	if found {
		r.past.pass(key.name)
	} else if err := c.record(ctx); err != nil {
		return err
	}
	if had := c.entry.Kind.Request(); had != c.write.Kind {
		return c.describe(errtext.Errorf("%w: an earlier run has used the name for %s", ErrChanged, callNames[had]))
	}
	r.used[key] = true
	switch {
	case c.decode == nil:
		return nil
	case c.write.Kind.Awaits():
		return c.decodeSignal(ctx)
	}
	value, err := c.value(ctx)
	if err != nil {
		return err
	}
	if err := c.decode(value); err != nil {
		return c.undecodable(err)
	}
	return nil
}

// value returns the value of c.entry. A journal has only handles for large values, so that a run holds one of them at a time. If it cannot
// be read, the run ends: the handler must not take that for a failure of its step.
func (c *call) value(ctx context.Context) (string, error) {
	stored := c.entry.Payload()
	if !model.IsHandle(stored) {
		return stored, nil
	}
	if model.EqualValues(stored, c.write.Value) {
		return c.write.Value, nil
	}
	value, err := c.r.queue.value(ctx, stored)
	if err != nil {
		err = c.describe(errtext.Errorf("read the stored value: %w", err))
		c.r.end(err)
	}
	return value, err
}

// record makes a call that the journal does not have yet.
func (c *call) record(ctx context.Context) error {
	r := c.r
	r.showPresentAttempt()
	if err := c.checkBefore(); err != nil {
		return c.describe(err)
	}
	if err := ctx.Err(); err != nil {
		return c.failed(c.describe(err))
	}
	retried := r.past.retries(c.write.Name, r.failures.count(c.write.Name))
	if err := c.fixBranch(ctx, retried); err != nil {
		return err
	}
	if !retried && c.write.Kind.IsCall() && r.past.passing() {
		r.warn("a new call runs in the middle of a job's journal, and in a loop it runs for each past round", "call", c.write.Name,
			"cure", "durable.Version")
	}
	if c.effect != nil {
		if err := c.effect(); err != nil {
			return c.failed(err)
		}
	}
	if err := c.commit(ctx); err != nil {
		return c.failed(err)
	}
	r.past.extend(retried)
	r.delivery.Failures = 0
	return nil
}

// checkBefore returns why the commit of c would certainly fail.
func (c *call) checkBefore() error {
	least := len(c.write.Name) + len(c.write.Value)
	if c.write.Kind == model.EntryStep {
		least++ // no JSON is shorter
	}
	if err := c.r.journal.CheckRoom(least, model.LargeJournalLimits(0)); err != nil && c.write.Kind.IsCall() {
		return err
	}
	if err := c.r.queue.unacked.Check(); err != nil {
		c.r.end(c.describe(err))
		return err
	}
	return nil
}

// fixBranch makes durable all that has led the handler to the new call c, so that later runs reach it too. If it cannot, it ends the run.
func (c *call) fixBranch(ctx context.Context, retried bool) error {
	r := c.r
	var err error
	if f := r.failures.unreached(); f != nil && !retried {
		err = f.errChanged()
	}
	if err == nil {
		err = r.retractUndecoded(ctx)
	}
	if err == nil {
		err = c.storeFailures(ctx)
	}
	if err != nil {
		err = c.describe(err)
		r.end(err)
	}
	return err
}

// commit writes c to the journal, and sets c.entry.
func (c *call) commit(ctx context.Context) error {
	r := c.r
	_, signalled := r.journal.EarlySignalFor(model.JournalEntry{Kind: c.write.Kind, Name: c.write.Name, Value: c.write.Value})
	var err error
	c.entry, err = r.queue.commit(ctx, c.write, c.write.MayEndDelivery() && !signalled)
	switch {
	case refused(err):
		return c.describe(err)
	case err != nil:
		if c.write.Kind == model.EntryStep { // a step that always outlasts its delivery would repeat its effect with each retry
			r.queue.unacked.NoteLatePart(c.part(), new(c.write.Value))
		}
		err = c.describe(err)
		r.end(err)
		return err
	case c.entry.Kind.EndsDelivery():
		r.end(ErrSuspended)
		return c.describe(ErrSuspended)
	}
	if signal, _, taken := c.entry.Taken(); taken {
		r.journal = r.journal.Without(model.EntrySignal, signal)
	}
	r.journal = r.journal.With(c.entry)
	return nil
}

// part names the step c among the late successes of a Work. Like Run.Key, it differs after Continue.
func (c *call) part() string { return c.r.identity + c.write.Name }

// describe adds the call to err. An error that no retry can cure becomes a rejection.
func (c *call) describe(err error) error {
	described := errtext.Errorf("%s %.64q: %w", c.what, c.write.Name, err)
	if refused(err) {
		return bourse.Reject(described)
	}
	return described
}

// undecodable returns the error for a stored value that c.decode has refused with err.
func (c *call) undecodable(err error) error {
	return errtext.Errorf("%s %.64q: %w: decode the stored value: %w", c.what, c.write.Name, ErrChanged, err)
}
