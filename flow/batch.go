package flow

import (
	"context"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// Batch submits a flow of independent jobs as a stream, so that they need not be in memory together. The jobs are steps named "1", "2" and
// so on, and run as soon as they are stored. The callbacks run after Close, when all jobs have ended.
//
// A call that fails has not added its job, and may be repeated. After a crash, add the same jobs in the same order to a new Batch with the
// same Flow.ID: those that were stored are skipped. If a job, a callback or a setting differs from what is stored, or jobs are missing at
// Close, the call that sends them fails with bourse.ErrPrecondition. Start says what is compared.
//
// Add, Flush and Close wait at a full queue with bourse.Block, and store jobs as its consumers make room. If ctx ends first, the error
// matches both bourse.ErrQueueFull and ctx.Err(). They do not wait for a full message group, but fail with bourse.ErrGroupFull and can
// be called again.
//
// With bourse.Block, a batch exceeds MaxBytes by at most one job. Batches that run at the same time can each fill the same free room.
//
// A flow that gets no jobs for OpenTimeout before Close is cancelled. That time starts again after an outage of the broker, and does not
// run while a call waits for room.
//
// A Batch is for one goroutine.
type Batch struct {
	s      *submission
	id     string
	jobs   int
	closed bool
	since  model.Instant // time of the last flush, or of the first Add; 0 before either
}

// flushInterval is the longest time for which Add collects jobs before it stores them.
const flushInterval = model.Instant(time.Second)

// NewBatch returns a Batch with the settings and callbacks of f, which must have no Steps. It stores nothing yet.
func NewBatch(b *bourse.Broker, f Flow) (*Batch, error) {
	s, err := newSubmission(b, &f)
	if err == nil && len(f.Steps) > 0 {
		err = engine.Invalid("Flow.Steps", "is set, but a batch gets its jobs from Add")
	}
	s.waits = true
	batch := &Batch{s: s, id: f.ID}
	if err != nil {
		return nil, batch.describe(err)
	}
	return batch, nil
}

// ID returns the ID of the flow.
func (b *Batch) ID() string { return b.id }

// Add adds a job to a buffer. It stores the buffer first if that holds 4,096 jobs or 4 MiB, or was last stored a second ago. Errors are
// those of Start, and bourse.ErrTooMany beyond MaxSteps.
func (b *Batch) Add(ctx context.Context, job Job) error {
	step := Step{Name: strconv.Itoa(b.jobs + 1), Job: job}
	err := b.s.check(&step)
	if err != nil {
		return b.describe(err)
	}
	size := step.size()
	switch {
	case b.closed:
		err = engine.Invalid("Batch", "is closed")
	case b.s.next.Before+len(b.s.next.Steps) == MaxSteps:
		err = errtext.Errorf("%w: a flow has at most %d steps with its callbacks", bourse.ErrTooMany, MaxSteps)
	case b.since == 0 && !b.s.full(size):
		b.since = b.s.Clock.Own()
	case b.s.full(size) || b.s.Clock.Own()-b.since >= flushInterval:
		err = b.flush(ctx)
	}
	if err == nil {
		b.s.add(&step, size)
		b.jobs++
	}
	return b.describe(err)
}

// Flush stores the buffered jobs, and restarts OpenTimeout. Call it if the next job may not come for a long time.
func (b *Batch) Flush(ctx context.Context) error { return b.describe(b.flush(ctx)) }

func (b *Batch) flush(ctx context.Context) error {
	err := b.s.send(ctx, b.closed)
	if err == nil {
		b.since = b.s.Clock.Own()
	}
	return err
}

// Close stores the buffered jobs and marks the batch as complete. A batch without jobs runs its callbacks at once. Do not call Close if the
// source of the jobs has failed, or the flow would succeed without the rest: call Cancel, or submit the batch again.
func (b *Batch) Close(ctx context.Context) error {
	b.closed = true
	return b.Flush(ctx)
}

func (b *Batch) describe(err error) error {
	if err == nil {
		return nil
	}
	return errtext.Errorf("batch %.255q: %w", b.id, err)
}
