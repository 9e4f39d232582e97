package workload

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// publish publishes to all queues of l in the target's style, until l issues no more. It calls before ahead of each message, and returns
// when all messages are confirmed.
func (t Target) publish(ctx context.Context, l *tracker, before func(ctx context.Context, q *queueTracker, seq int64)) error {
	group, ctx := errgroup.WithContext(ctx)
	for queue, q := range l.queues {
		next := func(reuse []byte) []byte {
			seq, ok := l.issue(q)
			if !ok {
				return nil
			}
			before(ctx, q, seq)
			return q.body(seq, reuse)
		}
		if t.Style != Jobs {
			group.Go(func() error { return t.Client.Stream(ctx, queue, next) })
			continue
		}
		for range Workers {
			group.Go(func() error {
				for body := next(nil); body != nil; body = next(body) {
					if err := t.Client.Publish(ctx, queue, body); err != nil {
						return err
					}
				}
				return nil
			})
		}
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	return nil
}

// publishFor is publish with a time limit.
func (t Target) publishFor(ctx context.Context, l *tracker, d time.Duration, before func(context.Context, *queueTracker, int64)) error {
	defer time.AfterFunc(d, func() { l.over.Store(true) }).Stop()
	return t.publish(ctx, l, before)
}

// publishOnly is W1. A slow system would take far longer to drain the queue than to fill it, so the check is by the queue's length.
func publishOnly(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
	l := newTracker(1, MaxMessages)
	unthrottled := func(context.Context, *queueTracker, int64) {}
	if err := t.measure(&s, func() error { return t.publishFor(ctx, l, o.Duration, unthrottled) }); err != nil {
		return s, err
	}
	s.Messages = l.total()
	return s, t.purgeAtLeast(ctx, s.Messages)
}

// purgeAtLeast fails unless queue 0 holds n messages or more. It waits for messages that a stopped consumer has yet to requeue.
func (t Target) purgeAtLeast(ctx context.Context, n int) error {
	for found := 0; ; {
		purged, err := t.Client.Purge(ctx, 0)
		found += purged
		if err == nil && found >= n {
			return nil
		}
		if err == nil {
			err = pause(ctx, 10*time.Millisecond)
		}
		if err != nil {
			return fmt.Errorf("only %d of %d confirmed messages were in the queue: %w", found, n, err)
		}
	}
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// endToEnd returns W2 or W3. The time runs until the last message is handled.
func endToEnd(queues int) func(context.Context, Target, Options) (results.Sample, error) {
	return func(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
		l := newTracker(queues, MaxMessages/queues)
		ahead := lead{least: int64(2 * InFlight / queues), batch: 1}
		if t.Style == Batch {
			ahead.batch = InFlight
		}
		if t.Style == Jobs {
			ahead.least = 4 * Workers
		}
		throttle := func(ctx context.Context, q *queueTracker, seq int64) { q.throttle(ctx, seq, ahead) }
		err = t.consuming(ctx, t.consumers(queues), l.consume, func(settle func()) error {
			return t.measure(&s, func() error {
				defer settle()
				if err := t.publishFor(ctx, l, o.Duration, throttle); err != nil {
					return err
				}
				return l.awaitAll(ctx)
			})
		})
		s.Messages = l.total()
		return s, err
	}
}
