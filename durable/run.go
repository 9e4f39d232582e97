package durable

import (
	"context"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/pool"
	"github.com/boursemq/bourse/internal/jobs/stepcontext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Run is one call of a durable handler. Pass it to Step and the other functions, one call at a time, until the handler returns.
type Run struct {
	delivery *bourse.Delivery // fixed, like the next three
	ctx      context.Context  // of the handler
	queue    queue
	identity string // of the job, for Key

	// These belong to the call in progress.
	journal   model.Journal
	used      map[callKey]bool // the calls that have had a result in this run
	past      past
	failures  failures
	undecoded model.JournalEntry // the wait whose value a signal may replace; zero: there is none

	mu      sync.Mutex // guards the fields below; leaf lock
	current string     // the name of the call in progress; "": there is none
	ended   error      // why no further call may do anything
}

// Handler adapts a durable handler to bourse.Kind.Handle or bourse.Handle. It reads the job's journal, and then calls h. The error of h
// settles the delivery as that of any handler does, with these exceptions:
//
//   - If the job was suspended, the result is nil whatever h returns, and Delivery.Suspended is true.
//   - If a commit has failed, the result is that error, so that a handler which ignores it cannot ack an unfinished job.
//   - If h has got the stored error of a Step, and does not go on as it did the first time, the result is ErrChanged.
//   - If h returns the stored error of a Step that has failed for good, the job is dead-lettered at once.
//
// Handler panics if h is nil.
//
// With Subscribe or Get, check Delivery.Suspended before an Ack. The Logging middleware writes "job suspended", the metrics count the
// delivery as released, and Inbox.Handle records the ID only when the job is done.
func Handler[T any](h func(ctx context.Context, r *Run, v T) error) func(context.Context, T, *bourse.Delivery) error {
	if h == nil {
		panic(errNilHandler)
	}
	return func(ctx context.Context, v T, d *bourse.Delivery) error {
		return run(ctx, d, func(ctx context.Context, r *Run) error { return h(ctx, r, v) })
	}
}

// ResultHandler is Handler for a job with a result. Pass it to bourse.ResultKind.Handle or bourse.WithResult, which store the result of the
// run that finishes the job.
func ResultHandler[T, R any](h func(ctx context.Context, r *Run, v T) (R, error)) func(context.Context, T, *bourse.Delivery) (R, error) {
	if h == nil {
		panic(errNilHandler)
	}
	return func(ctx context.Context, v T, d *bourse.Delivery) (result R, err error) {
		err = run(ctx, d, func(ctx context.Context, r *Run) (err error) {
			result, err = h(ctx, r, v)
			return err
		})
		return result, err
	}
}

var errNilHandler = engine.Invalid("Handler", "is nil")

func run(ctx context.Context, d *bourse.Delivery, h func(context.Context, *Run) error) (err error) {
	r := &Run{delivery: d, ctx: ctx, used: map[callKey]bool{}}
	r.queue.unacked, r.queue.clock, r.queue.health = pool.UnackedOf(d)
	r.journal, err = r.queue.open(ctx)
	if err != nil {
		return errtext.Errorf("read the journal of job %.255q: %w", d.ID, err)
	}
	r.identity = identity.OfDurableJob(backend.MessageOf(&d.Message), r.journal)
	r.past = pastOf(r.journal)
	r.undecoded = undecodedWait(r.journal)
	defer func() { _, _ = r.close() }() // for a panic
	err = h(stepcontext.With(ctx, stepcontext.Step{Job: r.identity, Generation: r.journal.Generation(), Delivery: d}), r)
	idle, ended := r.close()
	switch {
	case d.Suspended():
		return nil
	case ended != nil:
		return ended
	case !idle || r.queue.unacked.Check() != nil:
		return err
	}
	err = r.conclude(err)
	if err != nil {
		r.awaitReplacement()
	}
	return err
}

// close ends the run, and returns why it had ended before, if it had. Unless a goroutine of the handler is still in a call, the run is
// idle, and its state belongs to the caller.
func (r *Run) close() (idle bool, ended error) {
	r.mu.Lock()
	ended = r.ended
	idle = r.current == ""
	if ended == nil {
		r.ended = errReturned
	}
	r.mu.Unlock()
	if idle {
		r.showPresentAttempt()
	}
	return idle, ended
}

// warn logs a mistake of the handler, once for its kind.
func (r *Run) warn(text string, attrs ...any) {
	d := r.delivery
	r.queue.health.WarnOnce(d.Queue, d.Kind(), text, append([]any{"id", d.ID}, attrs...)...)
}

var errReturned = errtext.Errorf("the handler has returned: %w", bourse.ErrUnknownDelivery)

// Key returns an idempotency key of 32 hexadecimal digits, for a service that a step calls. It is the same for this job and this name in
// every run: after retries, crashes, failovers, Replay, a restore and an import. It differs for another name, after Continue, and for
// another job, even one with the same ID, such as a copy that a handler has published. Key does not block, and may be called concurrently.
func (r *Run) Key(name string) string { return identity.RunKey(r.identity, name) }

// Delivery returns the delivery of this run. A commit that resets the failures of the job also sets its Failures to 0, so that LastAttempt
// stays right. After a Step has returned a stored error, both are as they were when that step failed, until the handler has gone on.
func (r *Run) Delivery() *bourse.Delivery { return r.delivery }

// callKey identifies a call within a run. Versions have names of their own.
type callKey struct {
	name    string
	version bool
}

// begin starts a call. Unless it fails, the caller must call finish.
func (r *Run) begin(key callKey) error {
	name := key.name
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.ended != nil:
		return r.ended
	case r.current != "":
		return engine.Invalid("Run", "is in the call %.64q; steps can neither nest nor run concurrently, see package flow", r.current)
	case r.used[key]:
		return engine.Invalid("name", "was already used in this run; in a loop, add the index to it")
	}
	if err := route.ValidateName("name", name); err != nil {
		return err
	}
	r.current = name
	return nil
}

func (r *Run) finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current = ""
}

// end makes all later calls fail with why, unless they fail already.
func (r *Run) end(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended == nil {
		r.ended = why
	}
}
