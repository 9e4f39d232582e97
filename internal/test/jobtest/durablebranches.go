package jobtest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func handledFailureIsStored(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	errDeclined := errors.New("declined")
	var first, second atomic.Int32
	pay := func(ctx context.Context, r *durable.Run) error {
		_, err := durable.Step(ctx, r, "first", func(context.Context) (int32, error) { return first.Add(1), errDeclined })
		if errors.Is(err, errDeclined) {
			_, err = counted(ctx, r, "second", &second)
		}
		_, versionErr := durable.Version(ctx, r, "tax", 2)
		return errors.Join(err, versionErr, awaitGo(ctx, r))
	}
	c.enqueue(c.q, bourse.Message{ID: "job"})
	require.True(c, c.runOnce(pay).Suspended())
	c.timelineIs(c.q, "job", `failed first "declined"`, "step second 1", "version tax 2", "awaiting go")

	require.NoError(c, c.signal("job", "go", 17))
	d := c.await(c.q)
	require.ErrorContains(c, durableHandler(pay)(c.ctx, d), "which replaces this one")
	require.NoError(c, d.NackAfter(time.Hour))
	require.NoError(c, c.signal("job", "go", "on"))
	require.ErrorIs(c, c.signal("job", "go", "off"), durable.ErrConflict)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Unacked == 0 })
	if job := c.find(c.q, "job"); job.State == bourse.StateDelayed { // the signal has overtaken the nack
		require.NoError(c, c.next().Promote(c.ctx, job.Locator))
	}
	require.False(c, c.runOnce(pay).Suspended())
	require.Equal(c, []int32{1, 1}, []int32{first.Load(), second.Load()})
}

func awaitAnyInALoop(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	var events []string
	loop := func(ctx context.Context, r *durable.Run) error {
		events = nil
		for i, timeout := range []time.Duration{0, time.Hour, time.Hour, time.Hour, time.Hour} {
			signal, n, err := durable.AwaitAny[int](ctx, r, fmt.Sprint("wait ", i), timeout, "add", "close")
			if err != nil && !errors.Is(err, durable.ErrTimeout) {
				return err
			}
			events = append(events, fmt.Sprint(signal, "=", n))
		}
		return nil
	}
	c.enqueue(c.q, bourse.Message{ID: "job", GroupID: "acme"})
	require.True(c, c.runOnce(loop).Suspended())
	wait, _ := c.find(c.q, "job").Journal.Suspension()
	require.Equal(c, []string{"add", "close"}, wait.Signals)
	require.ErrorContains(c, c.next().Promote(c.ctx, c.find(c.q, "job").Locator), `"add"`)
	require.Equal(c, bourse.GroupStats{ID: "acme", Suspended: 1}, c.groupStats(c.q, "acme"))

	require.NoError(c, errors.Join(c.signal("job", "add", 1), c.signal("job", "add", 1), c.signal("job", "close", 9), c.signal("job", "add", 2)))
	require.ErrorIs(c, c.signal("job", "add", 3), durable.ErrConflict)
	require.Zero(c, c.groupStats(c.q, "acme").Suspended)
	require.True(c, c.runOnce(loop).Suspended())
	require.ErrorIs(c, c.signal("job", "add", 2), durable.ErrRepeated)
	require.NoError(c, errors.Join(c.signal("job", "add", 1), c.signal("job", "add", 1)))
	require.False(c, c.runOnce(loop).Suspended())
	require.Equal(c, []string{"=0", "add=1", "close=9", "add=2", "add=1"}, events)
}

func continueKeepsSignals(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, MaxMessages: 1})
	keys := map[string]bool{}
	round := func(ctx context.Context, r *durable.Run) error {
		keys[r.Key("pay")] = true
		r.Delivery().Headers = nil
		if err := awaitGo(ctx, r); err != nil {
			return err
		}
		return durable.Continue(ctx, r, len(keys))
	}
	c.enqueue(c.q, bourse.Message{ID: "job", GroupID: "acme", Headers: map[string]any{"tenant": "acme"}})
	require.NoError(c, errors.Join(c.signal("job", "go", "first"), c.signal("job", "later", true)))
	require.NoError(c, c.await(c.q).Nack())
	require.True(c, c.runOnce(round).Suspended())
	require.NoError(c, c.signal("job", "go", "first"), "a resend")
	c.timelineIs(c.q, "job", "signal later true")
	job := c.find(c.q, "job")
	require.Equal(c, []any{"1", "acme", 0}, []any{string(job.Body), job.Headers["tenant"], job.Failures})
	require.True(c, c.runOnce(round).Suspended())
	require.ErrorIs(c, c.signal("job", "go", "first"), durable.ErrRepeated, "the job waits again")
	require.NoError(c, c.signal("job", "go", "second"))
	require.True(c, c.runOnce(round).Suspended())
	d := c.await(c.q)
	require.Equal(c, []any{"job", "2"}, []any{d.ID, string(d.Body)})
	require.NoError(c, d.Ack())
	c.endsAs("job", bourse.JobDone)
}

func continuedStepOfAFlow(c *callers) {
	keys := make(chan string, 3)
	count := durable.ResultHandler(func(ctx context.Context, r *durable.Run, n int) (int, error) {
		keys <- r.Key("pay")
		if n < 3 {
			return 0, durable.Continue(ctx, r, n+1)
		}
		return n, nil
	})
	f := c.flows(bourse.Queue{}, map[string]stepHandler{
		"count": func(ctx context.Context, _ *bourse.Broker, n int, d *bourse.Delivery) (int, error) {
			return count(ctx, n, d)
		},
	})
	f.serve(c.q)
	f.startWith(flow.Flow{}, flow.Chain(flow.NewStep("count", f.inQ, 1), flow.NewStep("sum", f.inQ, 100))...)
	require.Equal(c, []string{"count:done=3", "sum:done=103"}, f.ends(flow.Done, flow.Counts{Total: 2, Done: 2}))
	require.Len(c, map[string]bool{receive(c, keys): true, receive(c, keys): true, receive(c, keys): true}, 3)
}

// awaitAnyOfAFailedFlow signals a step while its failed flow keeps it.
func awaitAnyOfAFailedFlow(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("1", f.inQ, 0), flow.NewStep("bad", f.inR, 0))
	var got []string
	thrice := func(ctx context.Context, r *durable.Run) error {
		got = nil
		for _, wait := range []string{"first", "second", "third"} {
			_, value, err := durable.AwaitAny[string](ctx, r, wait, time.Hour, "stop", "go")
			if err != nil {
				return err
			}
			got = append(got, value)
		}
		return nil
	}
	require.NoError(c, f.signalStep("1", "before"))
	f.runStep("1", thrice)
	f.failWith()
	require.ErrorIs(c, f.signalStep("1", "before"), durable.ErrRepeated)
	require.NoError(c, errors.Join(f.signalStep("1", "a"), f.signalStep("1", "a"), f.signalStep("1", "b")))
	require.Equal(c, flow.Failed, f.wait().State)
	require.NoError(c, f.retry())
	require.False(c, f.runStep("1", thrice).Suspended())
	require.Equal(c, []string{"before", "a", "b"}, got)
}

func returnedDeadLetterKeepsJournal(c *callers) {
	c.declare(
		bourse.Queue{Name: c.q, AtomicSet: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}},
		bourse.Queue{Name: c.r, AtomicSet: c.q}, bourse.Queue{Name: c.x, AtomicSet: c.q},
	)
	var runs atomic.Int32
	var key string
	pay := func(ctx context.Context, r *durable.Run) error {
		key = r.Key("pay")
		_, err := counted(ctx, r, "pay", &runs)
		return err
	}
	dieAndReturn := func(d *bourse.Delivery, change func(m *bourse.Message)) {
		require.NoError(c, d.Reject("no"))
		letter := c.await(c.r)
		letter.RoutingKey = c.q
		change(&letter.Message)
		require.NoError(c, letter.AckAndPublish(c.ctx, letter.Message))
	}
	c.enqueue(c.q, bourse.Message{ID: "job", Body: []byte("17")})
	d := c.runOnce(pay)
	first := key
	dieAndReturn(d, func(m *bourse.Message) {
		m.Headers = map[string]any{"traceparent": "new"}
		m.MoreKeys = []string{c.x}
	})
	c.timelineIs(c.x, "job")
	d = c.runOnce(pay)
	require.Equal(c, []any{int32(1), first}, []any{runs.Load(), key})
	dieAndReturn(d, func(m *bourse.Message) { m.Body[1] = '8' })
	c.runOnce(pay)
	require.EqualValues(c, 2, runs.Load())
	require.NotEqual(c, first, key)
}

func cutShortAttemptIsUnknown(c *callers) {
	f := c.flows(bourse.Queue{MaxRetries: 1}, nil)
	f.startWith(flow.Flow{OnDead: flow.Continue}, flow.NewStep("charge", f.inQ, 0), flow.NewStep("mail", f.inQ, 0))
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		if d.ID == f.id+"/charge" && d.Failures == 0 {
			return bourse.Timeout(time.Millisecond)(func(ctx context.Context, _ *bourse.Delivery) error {
				<-ctx.Done()
				return errors.New("no answer")
			})(ctx, d)
		}
		return errors.New("refused")
	}, bourse.WorkOptions{})
	require.Equal(c, flow.Failed, f.wait().State)
	page, err := flow.Steps(c.ctx, c.next(), f.id, flow.StepOptions{Names: []string{"charge", "mail"}})
	require.NoError(c, err)
	require.Equal(c, []flow.Effect{flow.EffectUnknown, flow.EffectFailed}, []flow.Effect{page.Steps[0].Effect, page.Steps[1].Effect})
}

// skippedRetryingStep skips a step in its backoff, one whose retry is running, and one that has been replayed.
func skippedRetryingStep(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnFailure: flow.NewJob(f.inR, 0)}, flow.Chain(flow.NewStep("backoff", f.inQ, 0), flow.NewStep("running", f.inQ, 0),
		flow.NewStep("replayed", f.inQ, 0), flow.NewStep("last", f.inR, 7))...)
	fail := func(step string, backoff time.Duration) {
		require.NoError(c, f.take(c.q, step).NackAfter(backoff))
		testenv.Until(c, func() bool { return c.find(c.q, f.id+"/"+step).Failures == 1 }, "the failure of "+step)
	}
	f.refused(f.skip("backoff"), "has not failed")
	fail("backoff", time.Hour)
	require.NoError(c, errors.Join(f.skip("backoff"), f.skip("backoff")))
	fail("running", 0)
	running := f.take(c.q, "running")
	require.NoError(c, f.skip("running"))
	f.kill("replayed")
	require.NoError(c, f.retry())
	fail("replayed", time.Hour)
	require.NoError(c, f.skip("replayed"))
	_ = running.Nack() // its delivery has ended
	f.serve(c.r)
	f.ends(flow.Done, flow.Counts{Total: 4, Done: 1, Skipped: 3})
	require.Zero(c, f.runs(flow.OnFailure))
	f.awaitEmpty(c.q)
	f.awaitEmpty(c.x)
}
