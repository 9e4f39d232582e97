package jobtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// awaitActivity waits until every broker shows a step with that Activity, apart from Due, which it returns.
func (f *flows) awaitActivity(step string, want flow.Activity) (due time.Time) {
	f.Helper()
	for _, b := range f.all {
		testenv.Until(f, func() bool {
			page, err := flow.Steps(f.ctx, b, f.id, flow.StepOptions{Names: []string{step}})
			require.NoError(f, err)
			got := page.Steps[0].Activity
			due = got.Due
			got.Due = time.Time{}
			return got == want
		}, fmt.Sprintf("step %s with %+v", step, want))
	}
	return due
}

// failsOnDemand reports each attempt, and returns the error that it is sent.
func failsOnDemand(began chan<- bool, result <-chan error) stepHandler {
	return func(ctx context.Context, _ *bourse.Broker, _ int, _ *bourse.Delivery) (int, error) {
		select {
		case began <- true:
		default:
		}
		select {
		case err := <-result:
			return 0, err
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func activityOfRetryingStep(c *callers) {
	f := c.flows(bourse.Queue{Retry: bourse.Backoff{Min: time.Hour, AtTail: true}}, nil)
	f.start(flow.WaitForReplay, flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))...)
	f.awaitActivity("a", flow.Activity{State: flow.JobReady, NoConsumer: true})
	f.awaitActivity("b", flow.Activity{})
	require.NoError(c, c.next().Pause(c.ctx, c.q))
	f.awaitActivity("a", flow.Activity{State: flow.JobReady, NoConsumer: true, Paused: true})
	require.NoError(c, c.next().Resume(c.ctx, c.q))

	began, fail := make(chan bool, 2), make(chan error)
	f.handlers = map[string]stepHandler{"a": failsOnDemand(began, fail)}
	f.serve(c.q)
	receive(c, began)
	f.awaitActivity("a", flow.Activity{State: flow.JobRunning, Attempts: 1})
	fail <- errors.New("card declined")
	due := f.awaitActivity("a", flow.Activity{State: flow.JobBackoff, Attempts: 1, LastError: "card declined"})
	waiting := c.find(c.q, f.id+"/a")
	require.WithinDuration(c, waiting.ReadyAt, due, time.Minute)
	require.NoError(c, c.next().Promote(c.ctx, waiting.Locator))
	receive(c, began)
	f.awaitActivity("a", flow.Activity{State: flow.JobRunning, Attempts: 2, LastError: "card declined"})
	fail <- bourse.Reject(errors.New("card stolen"))
	f.awaitActivity("a", flow.Activity{})

	c.ready(c.x, 1)
	_, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	f.awaitActivity("a", flow.Activity{State: flow.JobRunning, Attempts: 1})
	fail <- nil
}

func activityOfDelayAndRate(c *callers) {
	f := c.flows(bourse.Queue{Rate: bourse.Rate{Deliveries: 1, Per: time.Hour}}, nil)
	later := f.inR.With(bourse.Message{Delay: time.Hour})
	f.start(flow.WaitForReplay, flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2), flow.NewStep("later", later, 3))
	due := f.awaitActivity("later", flow.Activity{State: flow.JobDelayed, NoConsumer: true})
	require.WithinDuration(c, c.find(c.r, f.id+"/later").ReadyAt, due, time.Minute)
	f.serve(c.q)
	require.WithinDuration(c, due, f.awaitActivity("b", flow.Activity{State: flow.JobLimited}), 10*time.Minute)
}

func activityOfSleepingStep(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.start(flow.WaitForReplay, flow.NewStep("a", f.inQ, 1))
	c.work(c.q, bourse.Mux(f.inQ.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		return durable.Sleep(ctx, r, "nap", time.Hour)
	}))), bourse.WorkOptions{})
	due := f.awaitActivity("a", flow.Activity{State: flow.JobSuspended})
	require.WithinDuration(c, c.find(c.q, f.id+"/a").ReadyAt, due, time.Minute)
}

func activityOfShardedBatch(c *callers) {
	f := c.flows(bourse.Queue{Shards: 3}, nil)
	require.NoError(c, f.batch(f.flow(0), true, upTo(100)...))
	c.ready(c.q, 100)
	_, taken, _ := flow.Of(c.get(c.q).Message)
	f.awaitActivity(taken, flow.Activity{State: flow.JobRunning, Attempts: 1})
	b := c.next()
	testenv.Until(c, func() bool {
		page, err := flow.Steps(c.ctx, b, f.id, flow.StepOptions{State: flow.StepActive})
		require.NoError(c, err)
		ready := 0
		for _, s := range page.Steps {
			if s.Activity == (flow.Activity{State: flow.JobReady, NoConsumer: true}) {
				ready++
			}
		}
		return ready == 99
	}, "99 ready jobs")
}
