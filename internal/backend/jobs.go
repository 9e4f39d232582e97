package backend

import (
	"context"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// Jobs has the calls that follow a job from its publish to its end.
type Jobs interface {
	Records

	// Submit is PublishBatch, and also returns the generated ID of each message and whether it was a duplicate.
	Submit(ctx context.Context, ms []model.Message) []Submitted

	// Watch calls done once with what Track would return, as soon as the job has ended and that is durable, or the queue does not know the
	// ID. ctx limits only the start of the watch; the Abandoner ends the wait with an error. done may be called before Watch returns, and
	// must not block. A watch needs no goroutine.
	Watch(ctx context.Context, queue, id string, done func(Tracked, error)) Abandoner

	// Signal stores a signal for a durable job, and returns when that is durable. durable.Signal documents the errors.
	Signal(ctx context.Context, s JobSignal) error

	// Finished returns a page of the listed outcomes of a queue, all of them durable. The request has passed its Check.
	Finished(ctx context.Context, r FinishedRequest) (FinishedPage, error)
}

// Submitted is the outcome of one message of Submit.
type Submitted struct {
	model.Acceptance
	Made model.MessageID // the id that was generated if the message has none
	Err  error
}

// Completed is the Abandoner of a call that already has its outcome.
type Completed struct{}

// Abandon does nothing.
func (Completed) Abandon(error) {}

// MaxFinished is the limit of a FinishedRequest.
const MaxFinished = 1000

// FinishedRequest asks for a page of outcomes.
type FinishedRequest struct {
	Queue  string
	Only   model.ListFilter
	Before model.ListPosition
	Limit  int
}

// Check returns an *InvalidError if r asks for too much or for nothing.
func (r FinishedRequest) Check() error {
	if r.Limit < 1 || r.Limit > MaxFinished {
		return engine.Invalid("FinishedOptions.Limit", "is %d, want 0 to %d", r.Limit, MaxFinished)
	}
	return nil
}

// FinishedPage is a page of outcomes, newest first.
type FinishedPage struct {
	Jobs []Finished
	Next model.ListPosition // the zero value at the end
}

// Finished is a listed outcome.
type Finished struct {
	model.Finished
	Offset model.Instant // converts its instants to wall-clock time
}

// ErrNoList is the error of Finished for a queue that lists nothing.
var ErrNoList = engine.Invalid("Queue.Status.List", "is not set")
