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

func (f *flows) signalStep(step string, value any) error { return f.signal(f.id+"/"+step, "go", value) }

// runStep runs the next step of the queue q as a durable job.
func (f *flows) runStep(step string, h durableFunc) *bourse.Delivery {
	f.Helper()
	d := f.take(f.q, step)
	require.NoError(f, durableHandler(h)(f.ctx, d))
	return d
}

// expects is a durable handler that must find the signal "go" with that value.
func (c *callers) expects(want string) durableFunc {
	return func(ctx context.Context, r *durable.Run) error {
		got, err := durable.Await[string](ctx, r, "go", 0)
		require.Equal(c, want, got)
		return err
	}
}

func signalBeforeRelease(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour, Shards: 2}, nil)
	other := bourse.Queue{Name: c.q + ".other", Status: forAnHour}
	c.declare(other)
	f.startWith(flow.Flow{OnEnd: flow.NewJob(f.inQ, 0)}, flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 1))...)
	a := f.take(c.q, "a")
	require.NoError(c, flow.Add(c.ctx, c.next(), a, flow.NewStep("added", f.inQ, 1)))
	waiting := []string{"added", "b", flow.OnEnd}
	for _, step := range waiting {
		require.NoError(c, errors.Join(f.signalStep(step, step), f.signalStep(step, step)))
		require.ErrorIs(c, f.signalStep(step, "second"), durable.ErrConflict)
	}
	require.ErrorIs(c, f.signalStep("nobody", 1), bourse.ErrNotFound)
	require.ErrorIs(c, durable.Signal(c.ctx, c.next(), other.Name, f.id+"/b", "more", 1), bourse.ErrNotFound)
	require.NoError(c, a.AckSync(c.ctx))
	for _, step := range waiting {
		require.NoError(c, f.runStep(step, c.expects(step)).AckSync(c.ctx))
		require.ErrorIs(c, f.signalStep(step, step), bourse.ErrNotFound)
	}
}

func signalRacesWithRelease(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	var steps []flow.Step
	for i := range 6 {
		steps = append(steps, flow.NewStep(fmt.Sprint("s", i), f.inQ, i))
	}
	f.startWith(flow.Flow{}, flow.Chain(steps...)...)
	d := f.take(c.q, "s0")
	for i := 1; i < len(steps); i++ {
		require.NoError(c, d.AckSync(c.ctx))
		for n := range 4 {
			require.NoError(c, c.signal(f.id+"/"+steps[i].Name, fmt.Sprint(n), n))
		}
		d = f.take(c.q, steps[i].Name)
		c.timelineIs(c.q, d.ID, "signal 0 0", "signal 1 1", "signal 2 2", "signal 3 3")
	}
}

// failWith rejects the step "bad" of the queue r, and waits until the queue q has lost its steps.
func (f *flows) failWith() {
	f.Helper()
	require.NoError(f, f.take(f.r, "bad").Reject("bad row"))
	f.awaitEmpty(f.q)
}

func retryKeepsJournals(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("1", f.inQ, 0), flow.NewStep("2", f.inQ, 0), flow.NewStep("3", f.inQ, 0),
		flow.NewStep("bad", f.inR, 0), flow.NewStep("kept", f.inQ, 0, "1", "2", "3"))
	var paid atomic.Int32
	keys := map[string]bool{}
	pays := func(ctx context.Context, r *durable.Run) error {
		keys[r.Key("pay")] = true
		if _, err := counted(ctx, r, "pay", &paid); err != nil {
			return err
		}
		return awaitGo(ctx, r)
	}
	f.runStep("1", pays)
	f.runStep("2", pays)
	require.NoError(c, f.signalStep("3", "before"))
	f.failWith()
	require.NoError(c, errors.Join(f.signalStep("1", "shelved"), f.signalStep("kept", "kept")))
	require.ErrorIs(c, f.signalStep("3", "other"), durable.ErrConflict)
	require.Equal(c, flow.Failed, f.wait().State)

	require.NoError(c, f.retry())
	require.NoError(c, f.runStep("1", pays).AckSync(c.ctx))
	require.NoError(c, f.runStep("3", c.expects("before")).AckSync(c.ctx))
	c.suspended(1)
	require.NoError(c, f.signalStep("2", "restored"))
	require.NoError(c, f.runStep("2", pays).AckSync(c.ctx))
	require.NoError(c, f.runStep("kept", c.expects("kept")).AckSync(c.ctx))
	require.Equal(c, []int{2, 2}, []int{int(paid.Load()), len(keys)})
}

func retryOfDeadDurableStep(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("a", f.inQ, 0))
	var paid atomic.Int32
	keys := map[string]bool{}
	pays := func(ctx context.Context, r *durable.Run) error {
		keys[r.Key("pay")] = true
		_, err := counted(ctx, r, "pay", &paid)
		return err
	}
	require.NoError(c, f.runStep("a", pays).Reject("bad row"))
	f.wait()
	require.ErrorIs(c, f.signalStep("a", "dead"), durable.ErrDead)
	require.NoError(c, f.retry())
	require.NoError(c, f.signalStep("a", "returning"))
	f.runStep("a", func(ctx context.Context, r *durable.Run) error {
		return errors.Join(pays(ctx, r), c.expects("returning")(ctx, r))
	})
	require.Equal(c, []int{1, 1}, []int{int(paid.Load()), len(keys)})
}

func lateStepCommit(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("a", f.inQ, 0), flow.NewStep("bad", f.inR, 0))
	var paid atomic.Int32
	began, cancelled, ended := make(chan struct{}, 1), make(chan struct{}), make(chan error, 2)
	c.work(c.q, durableHandler(func(ctx context.Context, r *durable.Run) error {
		_, err := durable.Step(ctx, r, "pay", func(ctx context.Context) (int32, error) {
			if paid.Add(1) == 1 {
				began <- struct{}{}
				<-ctx.Done()
				close(cancelled)
			}
			return 1, nil
		})
		if err == nil {
			err = durable.Sleep(ctx, r, "next", 0)
		}
		ended <- err
		return err
	}), bourse.WorkOptions{})
	receive(c, began)
	f.failWith()
	receive(c, cancelled)
	require.Error(c, receive(c, ended), "no further step begins")
	require.NoError(c, f.retry())
	require.NoError(c, receive(c, ended))
	require.EqualValues(c, 1, paid.Load())
}

func durableOnFailure(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest, OnFailure: flow.NewJob(f.inQ, 0)},
		flow.NewStep("a", f.inQ, 0), flow.NewStep("bad", f.inR, 0))
	require.NoError(c, f.signalStep(flow.OnFailure, "early"))
	f.runStep("a", awaitGo)
	require.NoError(c, f.take(c.r, "bad").Reject("bad row"))
	undo := func(ctx context.Context, r *durable.Run) error {
		effects, err := flow.Effects(ctx, c.next(), r.Delivery())
		require.NoError(c, err)
		require.Equal(c, flow.EffectUnknown, effects["a"])
		if err := durable.Sleep(ctx, r, "nap", time.Nanosecond); err != nil {
			return err
		}
		return c.expects("early")(ctx, r)
	}
	require.True(c, f.runStep(flow.OnFailure, undo).Suspended())
	require.NoError(c, f.runStep(flow.OnFailure, undo).AckSync(c.ctx))
	require.Equal(c, flow.Failed, f.wait().State)
	require.ErrorIs(c, f.signalStep("a", "late"), bourse.ErrNotFound)
}

// committedStepIsAnEffect charges the card and fails in the same run. With EffectFailed, OnFailure would not refund the charge.
func committedStepIsAnEffect(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest, OnFailure: flow.NewJob(f.inQ, 0)}, flow.NewStep("a", f.inQ, 0))
	require.NoError(c, f.runStep("a", func(ctx context.Context, r *durable.Run) error {
		_, err := counted(ctx, r, "charge", new(atomic.Int32))
		return err
	}).Reject("out of stock"))
	effects, err := flow.Effects(c.ctx, c.next(), f.take(c.q, flow.OnFailure))
	require.NoError(c, err)
	require.Equal(c, map[string]flow.Effect{"a": flow.EffectUnknown}, effects)
}

func signalToDeadLetter(c *callers) {
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.x}}, bourse.Queue{Name: c.x, Status: forAnHour})
	id := c.enqueue(c.q, bourse.Message{})
	require.NoError(c, c.await(c.q).Reject("bad row"))
	c.ready(c.x, 1)
	require.ErrorIs(c, durable.Signal(c.ctx, c.next(), c.x, id, "go", 1), durable.ErrDead)
}

func (c *callers) deleteIfEmpty(queue string) error {
	return c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: queue})
}

func deleteIfSeesSteps(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	awaited := func() {
		c.Helper()
		err := c.deleteIfEmpty(c.q)
		require.ErrorIs(c, err, bourse.ErrNotEmpty)
		require.ErrorContains(c, err, "flows wait for")
	}
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("bad", f.inR, 0), flow.NewStep("b", f.inQ, 0, "bad"))
	awaited()
	f.failWith()
	f.wait()
	awaited()
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))

	f.id += "-dead"
	f.startWith(flow.Flow{}, flow.NewStep("a", f.inQ, 0))
	f.kill("a")
	f.awaitEmpty(c.q)
	awaited()
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	f.wait()
	require.NoError(c, c.deleteIfEmpty(c.q))
}

func deleteIfRacesWithStart(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	for i := range 4 {
		target := bourse.Kind[int]{Name: "sum", Queue: fmt.Sprint(c.q, ".", i)}
		c.declare(bourse.Queue{Name: target.Queue})
		deleted, b := make(chan error, 1), c.next()
		go func() { // the test receives its result
			deleted <- b.DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, bourse.Queue{Name: target.Queue})
		}()
		for range i { // each commit lets the deletion get further
			c.enqueue(c.x, bourse.Message{})
		}
		_, err := flow.Start(c.ctx, c.next(), flow.Flow{Steps: flow.Chain(flow.NewStep("a", f.inQ, 0), flow.NewStep("b", target, 0))})
		refusal := receive(c, deleted)
		require.True(c, (err == nil) != (refusal == nil), "Start: %v; DeleteIf: %v", err, refusal)
	}
}

func lifetimesSeeSteps(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	expiring, cancelled := bourse.Queue{Name: c.q + ".expiring"}, bourse.Queue{Name: c.q + ".cancelled", DeleteOnCancel: true}
	c.declare(expiring, cancelled)
	in := func(q bourse.Queue) bourse.Kind[int] { return bourse.Kind[int]{Name: "sum", Queue: q.Name} }
	f.startWith(flow.Flow{}, flow.NewStep("a", f.inQ, 0), flow.NewStep("b", in(expiring), 0, "a"), flow.NewStep("c", in(cancelled), 0, "a"))
	b := c.next()
	gone := func(q bourse.Queue) func() bool {
		return func() bool { return errors.Is(b.CheckContext(c.ctx, q), bourse.ErrNotFound) }
	}
	cancelConsumer := func() {
		s, err := b.Subscribe(c.ctx, cancelled.Name, bourse.SubscribeOptions{})
		require.NoError(c, err)
		require.NoError(c, errors.Join(s.Cancel(c.ctx), s.Close()))
	}
	cancelConsumer()
	expiring.Expires = 20 * time.Millisecond
	require.NoError(c, b.Update(c.ctx, expiring))
	control := bourse.Queue{Name: c.q + ".control", Expires: 3 * expiring.Expires}
	c.declare(control)
	testenv.Until(c, gone(control), "the expiry of a queue that no step waits for")
	require.NoError(c, b.CheckContext(c.ctx, expiring, cancelled))

	require.NoError(c, flow.Cancel(c.ctx, b, f.id))
	f.wait()
	cancelConsumer()
	testenv.Until(c, gone(expiring), "the expiry")
	testenv.Until(c, gone(cancelled), "the deletion")
}

func resultsOfAcks(c *callers) {
	f := c.flows(bourse.Queue{Inbox: bourse.InboxMemory{Window: time.Hour}}, nil)
	inbox, err := c.next().InboxContext(c.ctx, c.q)
	require.NoError(c, err)
	acks := []func(*bourse.Delivery) error{
		(*bourse.Delivery).Ack,
		func(d *bourse.Delivery) error { return d.AckSync(c.ctx) },
		func(d *bourse.Delivery) error { return inbox.Done(c.ctx, d) },
		func(d *bourse.Delivery) error {
			return d.AckAndPublish(c.ctx, bourse.Message{RoutingKey: c.q, Delay: time.Hour})
		},
	}
	var steps []flow.Step
	for i := range len(acks) + 1 {
		steps = append(steps, flow.NewStep(fmt.Sprint("s", i), f.inQ, 0))
	}
	f.startWith(flow.Flow{}, flow.Chain(steps...)...)
	for i, ack := range acks {
		d := f.take(c.q, steps[i].Name)
		require.NoError(c, errors.Join(d.SetResult(fmt.Append(nil, i)), ack(d)))
	}
	last := f.take(c.q, "s4")
	for i := range acks {
		got, err := flow.Result[int](c.ctx, c.next(), last, steps[i].Name)
		require.NoError(c, err)
		require.Equal(c, i, got)
	}
	direct, err := flow.Results[int](c.ctx, c.next(), last)
	require.NoError(c, err)
	require.Equal(c, map[string]int{"s3": 3}, direct)
}

// deadOnFailureIsNoOrphan replays the safe way after a refund has died, and its flow has ended.
func deadOnFailureIsNoOrphan(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest, OnFailure: flow.NewJob(f.inQ, 0)}, flow.NewStep("a", f.inQ, 0))
	f.kill("a")
	f.kill(flow.OnFailure)
	require.Equal(c, flow.AttentionCompensation, f.wait().Attention)
	done, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 1, Orphans: 1}, done)
	undo := f.take(c.q, flow.OnFailure)
	effects, err := flow.Effects(c.ctx, c.next(), undo)
	require.NoError(c, err)
	require.Equal(c, map[string]flow.Effect{"a": flow.EffectFailed}, effects)
	require.NoError(c, undo.AckSync(c.ctx))
	testenv.Until(c, func() bool { return f.wait().Attention == "" }, "the end of the need for attention")
}

func deadCallbackIsNoOrphan(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnEnd: flow.NewJob(f.inQ, 0)}, flow.NewStep("a", f.inQ, 0).OnDead(flow.CancelRest))
	f.kill("a")
	f.kill(flow.OnEnd)
	testenv.Until(c, func() bool {
		page, err := flow.Steps(c.ctx, c.next(), f.id, flow.StepOptions{Names: []string{flow.OnEnd}})
		return err == nil && page.Steps[0].State == flow.StepDead
	}, "the death of OnEnd")
	done, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Equal(c, bourse.Replayed{Moved: 1, Orphans: 1}, done)
	f.take(c.q, flow.OnEnd)
}
