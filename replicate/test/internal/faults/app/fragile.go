package app

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

// These queues exist only while a node is sick. They drop a job for the least reason, so that any harm shows as a loss.
const (
	// Fragile drops a job at its second failure, and Perishable after an hour.
	Fragile    = "fragile"
	Perishable = "perishable"
	// FragileJobs is the number of jobs in each.
	FragileJobs = 16
	// FragileMark is in the body of each job of Fragile.
	FragileMark = "a job that is dropped at its second failure"

	// stopwatch shares the Raft group of Fragile, and takes the publishes whose confirms are timed.
	stopwatch     = "stopwatch"
	timedConfirms = 5
)

// setFragile declares or deletes the queues.
func (a *app) setFragile(ctx context.Context, exist bool) error {
	discard := bourse.DeadLetter{Discard: true}
	queues := []bourse.Declaration{
		bourse.Queue{Name: Fragile, AtomicSet: Fragile, MaxRetries: 1, AckDeadline: 10 * time.Second, DeadLetter: discard},
		bourse.Queue{Name: stopwatch, AtomicSet: Fragile},
		bourse.Queue{Name: Perishable, TTL: time.Hour, DeadLetter: discard},
	}
	return retry(ctx, func() error {
		if exist {
			return a.broker.Declare(ctx, queues...)
		}
		return a.broker.Delete(ctx, queues...)
	})
}

// fillFragile publishes the jobs. Those of Fragile are due at the time of day that is so much later.
//
// Each job goes into another Raft entry. A node caches whole entries, so with one batch, a read of any message that shares the entry would
// hide a sick disk from all the jobs.
func (a *app) fillFragile(ctx context.Context, later time.Duration) error {
	for i := range FragileJobs {
		job := bourse.Message{RoutingKey: Fragile, Body: fmt.Append(nil, FragileMark, " ", i)}
		if later > 0 {
			job.DeliverAt = a.clock.Now().Add(later)
		}
		if err := a.broker.PublishBatch(ctx, []bourse.Message{job, {RoutingKey: Perishable}}); err != nil {
			return err
		}
	}
	return nil
}

// workFragile works until all jobs of Fragile are done, and returns how many are.
func (a *app) workFragile(ctx context.Context) (int, error) {
	ctx, finish := context.WithCancelCause(ctx)
	defer finish(nil)
	errAllDone := errors.New("all jobs are done")
	var mu sync.Mutex
	done := map[string]bool{}
	err := a.broker.Work(ctx, Fragile, func(_ context.Context, d *bourse.Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		done[string(d.Body)] = true
		if d.Failures > 0 || string(d.Body[:len(FragileMark)]) != FragileMark {
			finish(fmt.Errorf("the job %q has %d failures", d.Body, d.Failures))
		} else if len(done) == FragileJobs {
			finish(errAllDone)
		}
		return nil
	}, bourse.WorkOptions{Concurrency: 4})
	mu.Lock()
	defer mu.Unlock()
	if errors.Is(context.Cause(ctx), errAllDone) {
		return len(done), nil
	}
	return len(done), errors.Join(err, context.Cause(ctx))
}

// timeConfirms returns the median time of a confirm in the Raft group of Fragile.
func (a *app) timeConfirms(ctx context.Context) (time.Duration, error) {
	times := make([]time.Duration, timedConfirms)
	for i := range times {
		began := time.Now()
		if _, err := a.broker.Enqueue(ctx, stopwatch, bourse.Message{}); err != nil {
			return 0, err
		}
		times[i] = time.Since(began)
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}
