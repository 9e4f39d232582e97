package main

// This file adds histories, long values, journals, flows and the controls of schedules to the load.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
)

var (
	longValue = strings.Repeat("long ", 100)
	step      = bourse.Kind[int]{Name: "step", Queue: "recorded"}
)

// runRecordedJobs starts flows until load ends. Their steps, and the runs of a schedule, are durable jobs.
func runRecordedJobs(ctx, load context.Context, b *bourse.Broker, prefix string) {
	q := bourse.JobQueue(step.Queue) // with the settings that each release adds to it
	q.Status = bourse.StatusMemory{Window: time.Hour}
	run := bourse.Message{RoutingKey: q.Name}
	schedules := []bourse.Declaration{
		bourse.Schedule{Name: "runs", Every: time.Second, SkipIfUnfinished: true, Message: run},
		bourse.Schedule{Name: "paused", Every: time.Hour, Message: run},
	}
	for b.Declare(ctx, q) != nil || b.Declare(ctx, schedules...) != nil || b.PauseSchedule(ctx, "paused") != nil {
		time.Sleep(10 * time.Millisecond)
	}
	handler := func(ctx context.Context, d *bourse.Delivery) error { return durable.Handler(recordedJob)(ctx, 0, d) }
	_, err := b.StartWork(ctx, q.Name, handler, bourse.WorkOptions{Concurrency: 4})
	must(err)
	for n := 0; load.Err() == nil; n++ {
		steps := []flow.Step{flow.NewStep("first", step, 1), flow.NewStep("second", step, 2, "first")}
		_, _ = flow.Start(load, b, flow.Flow{ID: fmt.Sprint(prefix, "-", n), Steps: steps}) // it fails while a group has no leader
		time.Sleep(200 * time.Millisecond)
	}
}

// recordedJob is suspended once, and fails once.
func recordedJob(ctx context.Context, r *durable.Run, _ int) error {
	value, err := durable.Step(ctx, r, "long", func(context.Context) (string, error) { return longValue, nil })
	if err != nil {
		return err
	}
	d := r.Delivery()
	if value != longValue {
		must(fmt.Errorf("the step of %s has another value", d.ID))
	}
	if err := durable.Sleep(ctx, r, "sleep", 500*time.Millisecond); err != nil {
		return err
	}
	if d.Failures == 0 {
		return errors.New(longValue)
	}
	return d.SetResult([]byte(longValue))
}

// readRecordedJobs reads the latest finished jobs with their values.
func readRecordedJobs(ctx context.Context, b *bourse.Broker) error {
	page, err := b.Jobs(ctx, bourse.JobQuery{Queues: []string{step.Queue}, States: []bourse.JobState{bourse.JobDone}, Limit: 1000})
	if err != nil {
		return err
	}
	if len(page.Jobs) == 0 || page.Unreadable > 0 {
		return fmt.Errorf("the history has %d readable jobs, and %d others", len(page.Jobs), page.Unreadable)
	}
	for _, j := range page.Jobs {
		if string(j.Result) != longValue || len(j.Attempts) == 0 || len(j.Journal) != 2 {
			return fmt.Errorf("the history has the job %+v", j)
		}
	}
	return nil
}
