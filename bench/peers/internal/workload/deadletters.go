package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// maxDeadLetters is the backlog in the workload dead, unless Options.Backlog is smaller.
const maxDeadLetters = 30_000

// Rejecter is a Client with a further queue, the source, whose dead letters go to queue 0 and cannot be lost on the way. In a cluster the
// two are replicated separately.
type Rejecter interface {
	// FillSource declares the source, and is Stream for it.
	FillSource(ctx context.Context, next func(reuse []byte) []byte) error
	// Reject consumes n messages of the source, and rejects each. Then it calls await, and only then ends the consumer, because
	// RabbitMQ may drop the last rejects of a channel that closes.
	Reject(ctx context.Context, n int, await func() error) error
	// Ready returns the number of messages in queue 0.
	Ready(ctx context.Context) (int, error)
}

// deadLetters measures the time from the first reject of a backlog until all of it is in the dead-letter queue.
func deadLetters(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
	r, ok := t.Client.(Rejecter)
	if !ok {
		return s, errors.ErrUnsupported
	}
	l := newTracker(1, min(o.Backlog, maxDeadLetters))
	err = r.FillSource(ctx, func(reuse []byte) []byte {
		if seq, ok := l.issue(l.queues[0]); ok {
			return l.queues[0].body(seq, reuse)
		}
		return nil
	})
	if err != nil {
		return s, fmt.Errorf("publish: %w", err)
	}
	s.Messages = l.total()
	arrived := 0
	await := func() (err error) {
		for err == nil {
			arrived, err = r.Ready(ctx)
			if err != nil || arrived >= s.Messages {
				break
			}
			err = pause(ctx, 10*time.Millisecond)
		}
		return err
	}
	if err := t.measure(&s, func() error { return r.Reject(ctx, s.Messages, await) }); err != nil {
		return s, fmt.Errorf("only %d of %d confirmed messages were dead-lettered: %w", arrived, s.Messages, err)
	}
	return s, nil
}
