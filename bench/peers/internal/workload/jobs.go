package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// unthrottledJobs returns the workloads handlersN and callersN. The callers publish as fast as they can, whether the handlers keep up or
// not. The sample has the jobs that were handled meanwhile, and the latency of the calls. The backlog is counted and purged, since slow
// handlers would need minutes to drain it.
func unthrottledJobs(callers, handlers int) func(context.Context, Target, Options) (results.Sample, error) {
	return func(ctx context.Context, t Target, o Options) (s results.Sample, err error) {
		l := newTracker(1, MaxMessages)
		q := l.queues[0]
		consumers := t.consumers(1)
		consumers.Handlers = handlers
		var took [][]time.Duration
		err = t.consuming(ctx, consumers, l.consume, func(func()) error {
			return t.measure(&s, func() (err error) {
				took, err = t.timeCallers(ctx, l, callers, o.Duration)
				if err == nil {
					err = q.await(ctx, 1) // so that even the shortest round has a throughput
				}
				s.Messages = int(q.consumed.Load())
				return err
			})
		})
		if err != nil {
			return s, err
		}
		s.Published = l.total()
		s.Latency = percentiles(slices.Concat(took...))
		return s, t.purgeAtLeast(ctx, int(q.total()-q.consumed.Load()))
	}
}

// timeCallers publishes to queue 0 from several goroutines for d, and returns the durations of the calls of each.
func (t Target) timeCallers(ctx context.Context, l *tracker, callers int, d time.Duration) ([][]time.Duration, error) {
	defer time.AfterFunc(d, func() { l.over.Store(true) }).Stop()
	q := l.queues[0]
	took := make([][]time.Duration, callers)
	group, ctx := errgroup.WithContext(ctx)
	for i := range callers {
		group.Go(func() error { // ends when l issues no more; awaited below
			var body []byte
			for seq, ok := l.issue(q); ok; seq, ok = l.issue(q) {
				body = q.body(seq, body)
				start := time.Now()
				if err := t.Client.Publish(ctx, 0, body); err != nil {
					return fmt.Errorf("publish: %w", err)
				}
				took[i] = append(took[i], time.Since(start))
			}
			return nil
		})
	}
	err := group.Wait()
	return took, err
}
