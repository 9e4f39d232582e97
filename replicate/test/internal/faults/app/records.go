package app

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
)

// Each process enqueues jobs that fail once and then have a result. It reads their records until they are done, and again much later.

const recordQueue = "recorded"

func recordedError(id string) string  { return strings.Repeat("error of "+id, 30) }
func recordedResult(id string) string { return strings.Repeat("result of "+id, 30) }

// recordReader is the jobs of one process.
type recordReader struct {
	app      *app
	awaited  string // the ID of a confirmed job; "": none
	done     []bourse.JobRecord
	squeezes int // Mode.Squeezes before the first of these jobs
}

func (a *app) startRecords(ctx context.Context) {
	handle := func(_ context.Context, d *bourse.Delivery) error {
		if d.Failures == 0 {
			return errors.New(recordedError(d.ID))
		}
		_ = d.SetResult([]byte(recordedResult(d.ID))) // after an error the ack fails too
		return nil
	}
	a.running.Go(func() {
		a.keepCalling(ctx, "Work on "+recordQueue, func() error {
			return a.broker.Work(ctx, recordQueue, handle, bourse.WorkOptions{Grace: grace})
		})
	})
	r := &recordReader{app: a}
	a.paced(ctx, func(call int) { a.expect("a call for the record of a job", r.advance(ctx, call)) })
}

func (r *recordReader) advance(ctx context.Context, call int) error {
	const newJobEvery = 16 // more jobs that fail would be a problem of the queue
	squeezes := r.app.modes.get().Squeezes
	switch b := r.app.broker; {
	case squeezes != r.squeezes:
		*r = recordReader{app: r.app, squeezes: squeezes}
	case r.awaited != "":
		return r.await(ctx)
	case call%newJobEvery == 0:
		id, err := b.Enqueue(ctx, recordQueue, bourse.Message{ID: fmt.Sprint(r.app.Process, ".", call)})
		if err == nil {
			r.awaited = id
		}
		return err
	case len(r.done) > 0 && call%4 == 0:
		return r.compare(ctx, &r.done[call/4%len(r.done)])
	}
	return nil
}

func (r *recordReader) await(ctx context.Context) error {
	j, err := r.app.broker.Job(ctx, recordQueue, r.awaited)
	switch {
	case errors.Is(err, bourse.ErrNotFound) && !r.app.modes.get().OtherData:
		r.reportGonef("%s", r.awaited)
	case err != nil || j.State != bourse.JobDone:
		return err
	default:
		r.done = append(r.done, j)
	}
	r.awaited = ""
	return nil
}

func (r *recordReader) compare(ctx context.Context, want *bourse.JobRecord) error {
	q := bourse.JobQuery{Queues: []string{recordQueue}, States: []bourse.JobState{bourse.JobDone}, ID: want.ID, Seq: want.Seq}
	page, err := r.app.broker.Jobs(ctx, q)
	if mode := r.app.modes.get(); err != nil || mode.OtherData || mode.Unreadable {
		return err
	}
	if len(page.Jobs) == 0 {
		r.reportGonef("a search for %s has returned %+v", want.ID, page)
		return nil
	}
	got := page.Jobs[0]
	first := got.Attempts[0]
	if string(got.Result) != recordedResult(got.ID) || first.Outcome == "failed" && first.Error != recordedError(got.ID) {
		r.reportGonef("its result or error: %+v", got)
	}
	if !slices.Equal(workersOf(&got), workersOf(want)) {
		r.app.wrongf("I43 the attempts of a finished job have changed from %+v to %+v", want.Attempts, got.Attempts)
	}
	return nil
}

// reportGonef complains unless a fault has taken disk space or memory since the job was enqueued.
func (r *recordReader) reportGonef(format string, args ...any) {
	if r.squeezes%2 == 0 && r.squeezes == r.app.modes.get().Squeezes {
		r.app.wrongf("I43 the record of a job is gone: "+format, args...)
	}
}

func workersOf(j *bourse.JobRecord) (all []string) {
	for _, a := range j.Attempts {
		all = append(all, fmt.Sprint(a.Number, a.Outcome, a.Worker, a.Ended.Sub(a.Began)))
	}
	return all
}
