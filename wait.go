package bourse

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
)

// Wait blocks until a job is JobDone, JobDead or JobCancelled, and returns its Status once that is durable. It returns at once if the job
// has already ended. The queue needs Queue.Status. A dead or cancelled job is not an error; see ResultKind for a typed result.
//
// Wait does not poll, needs no goroutine of its own, and works at any node and through package remote. It continues across retries, leader
// changes and reconnections. As Status does, it follows the newest message with the ID. Use ctx to bound it. A Handler that waits keeps its
// place in its pool, so if all handlers wait for jobs of their own pool, none can run.
//
// Errors: those of Status; ErrNotFound also if Purge or Replay removes the job meanwhile; ErrQueueGone if the queue is deleted; ErrClosed.
func (b *Broker) Wait(ctx context.Context, queue, id string) (Status, error) {
	type outcome struct {
		tracked backend.Tracked
		err     error
	}
	ended := make(chan outcome, 1)
	watch := b.backend.Watch(ctx, queue, id, func(t backend.Tracked, err error) { ended <- outcome{t, err} })
	defer watch.Abandon(context.Canceled) // also if ctx panics
	got, known := chans.Await(ctx, ended)
	if !known {
		got.err = backend.Explain(b.backend, queue, ctx.Err())
	}
	s, err := b.statusOf(ctx, &got.tracked, got.err)
	if err != nil {
		return s, errorf("wait for %.255q in %.255q: %w", id, queue, err)
	}
	return s, nil
}
