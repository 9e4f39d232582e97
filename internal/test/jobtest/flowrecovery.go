package jobtest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func (f *flows) startWith(settings flow.Flow, steps ...flow.Step) {
	f.Helper()
	settings.ID = f.id
	settings.Steps = steps
	_, err := flow.Start(f.ctx, f.next(), settings)
	require.NoError(f, err)
}

// take returns the next delivery of a queue, which must be the step with that name.
func (f *flows) take(queue, step string) *bourse.Delivery {
	f.Helper()
	f.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	var d *bourse.Delivery
	b := f.next()
	testenv.Until(f, func() bool { // the statistics may be from before the last delivery
		d, _ = b.Get(f.ctx, queue)
		return d != nil
	}, "a delivery of "+step)
	require.Equal(f, f.id+"/"+step, d.ID)
	return d
}

// kill rejects the next step of the queue q, and waits until its dead letter is in the queue x.
func (f *flows) kill(step string) {
	f.Helper()
	require.NoError(f, f.take(f.q, step).Reject("bad row"))
	f.awaitLetter(f.x, step)
}

func (f *flows) awaitLetter(queue, step string) (found *bourse.Browsed) {
	f.Helper()
	b := f.next()
	testenv.Until(f, func() bool {
		found, _ = inspect.Find(f.ctx, b, queue, f.id+"/"+step)
		return found != nil
	}, "the dead letter of "+step)
	return found
}

func (f *flows) awaitEmpty(queue string) {
	f.Helper()
	f.awaitStats(queue, func(s bourse.QueueStats) bool { return s.Ready+s.Unacked+s.Delayed+s.Dying == 0 })
}

func (f *flows) wait() flow.Status {
	f.Helper()
	s, err := flow.Wait(f.ctx, f.next(), f.id)
	require.NoError(f, err)
	return s
}

func (f *flows) retry() error { return flow.Retry(f.ctx, f.next(), f.id) }

func (f *flows) skip(step string) error { return flow.Skip(f.ctx, f.next(), f.id, step) }

func (f *flows) refused(err error, text string) {
	f.Helper()
	require.ErrorIs(f, err, bourse.ErrPrecondition)
	require.ErrorContains(f, err, text)
}

func (f *flows) runs(step string) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, name := range f.ran {
		if name == step {
			n++
		}
	}
	return n
}

func retryUnderWaitForReplay(c *callers) { retryUnder(c, flow.WaitForReplay) }
func retryUnderCancelRest(c *callers)    { retryUnder(c, flow.CancelRest) }
func retryUnderContinue(c *callers)      { retryUnder(c, flow.Continue) }

func deadLetterExpired(c *callers)   { lostLetter(c, "has expired", false) }
func deadLetterPurged(c *callers)    { lostLetter(c, "was purged", false) }
func deadLetterCancelled(c *callers) { lostLetter(c, "was cancelled", false) }
func deadLetterConsumed(c *callers)  { lostLetter(c, "was consumed", false) }
func deadLetterEvicted(c *callers)   { lostLetter(c, "was evicted", false) }
func deadLetterDeleted(c *callers)   { lostLetter(c, "was deleted", false) }

func transientDeadLetterExpired(c *callers)   { lostLetter(c, "has expired", true) }
func transientDeadLetterPurged(c *callers)    { lostLetter(c, "was purged", true) }
func transientDeadLetterCancelled(c *callers) { lostLetter(c, "was cancelled", true) }
func transientDeadLetterConsumed(c *callers)  { lostLetter(c, "was consumed", true) }
func transientDeadLetterEvicted(c *callers)   { lostLetter(c, "was evicted", true) }
func transientDeadLetterDeleted(c *callers)   { lostLetter(c, "was deleted", true) }

func retryUnder(c *callers, policy flow.Policy) {
	outcomes := make(chan flow.Status, 2)
	var f *flows
	f = c.flows(bourse.Queue{}, map[string]stepHandler{
		"b": rejectsOnce,
		flow.OnEnd: func(ctx context.Context, b *bourse.Broker, _ int, _ *bourse.Delivery) (int, error) {
			s, err := flow.Get(ctx, b, f.id)
			outcomes <- s
			return 0, err
		},
	})
	f.start(policy, flow.Chain(flow.NewStep("a", f.inR, 1), flow.NewStep("b", f.inQ, 10), flow.NewStep("c", f.inR, 100))...)
	f.serve(c.q, c.r)
	want := "c:done=110"
	if policy == flow.WaitForReplay {
		f.awaitLetter(c.x, "b")
	} else {
		reason := flow.Reason{Cause: flow.CauseDead, Step: "b", Error: "bad row", Text: `step "b" is dead: bad row`}
		inOnEnd := receive(c, outcomes)
		require.Equal(c, []any{flow.Running, flow.Failed, reason}, []any{inOnEnd.State, inOnEnd.Outcome, inOnEnd.Reason})
		require.Equal(c, reason, f.wait().Reason)
	}
	if policy == flow.Continue {
		want = "c:done=100"
	}
	require.NoError(c, f.retry())
	require.Subset(c, f.ends(flow.Done, flow.Counts{Total: 3, Done: 3}), []string{"b:done=10", want})
	inOnEnd := receive(c, outcomes)
	require.Equal(c, []any{flow.Done, flow.Reason{}, 1}, []any{inOnEnd.Outcome, inOnEnd.Reason, inOnEnd.Resumed})
	require.NoError(c, f.retry(), "a repeat")
	f.awaitEmpty(c.x)
	require.Equal(c, []int{1, 2, 1, 1}, []int{f.runs("a"), f.runs("b"), f.runs("c"), f.runs(flow.OnSuccess)})
	require.ErrorIs(c, flow.Retry(c.ctx, c.next(), "unheard of"), bourse.ErrNotFound)
}

func retryKeepsEditsAndProgress(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnDead: flow.CancelRest}, flow.NewStep("running", f.inQ, 1), flow.NewStep("dead", f.inQ, 2),
		flow.NewStep("ready", f.inQ, 3))
	edit := func(m *bourse.Browsed, body string) {
		require.NoError(c, c.next().Edit(c.ctx, m.Locator, func(m *bourse.Message) error {
			m.Body = []byte(body)
			return nil
		}))
	}
	running, dead := f.take(c.q, "running"), f.take(c.q, "dead")
	edit(f.awaitLetter(c.q, "ready"), "30")
	require.NoError(c, running.SaveProgress(c.ctx, bourse.Progress{Done: 1}))
	require.NoError(c, dead.SaveProgress(c.ctx, bourse.Progress{Done: 2}))
	require.NoError(c, dead.Reject("bad row"))
	f.ends(flow.Failed, flow.Counts{Total: 3, Dead: 1, Cancelled: 2})
	edit(f.awaitLetter(c.x, "dead"), "20")
	require.NoError(c, f.retry())
	f.awaitCounts(flow.Counts{Total: 3, Dead: 1, Cancelled: 2}) // the flow runs again, but waits for the cancelled handler
	_ = running.Nack()

	c.ready(c.q, 3)
	var got []string
	for range 3 {
		d := c.get(c.q)
		p, err := d.Progress(c.ctx)
		require.NoError(c, errors.Join(err, d.Ack()))
		require.Equal(c, c.q, d.RoutingKey)
		got = append(got, fmt.Sprintf("%s@%d", d.Body, p.Done))
	}
	require.ElementsMatch(c, []string{"1@1", "20@2", "30@0"}, got)
	f.ends(flow.Done, flow.Counts{Total: 3, Done: 3})
}

func retryRaces(c *callers) {
	const n = 8
	handlers := map[string]stepHandler{}
	f := c.flows(bourse.Queue{}, handlers)
	var steps []flow.Step
	for i := range n {
		handlers[fmt.Sprint("s", i)] = rejectsOnce
		steps = append(steps, flow.NewStep(fmt.Sprint("s", i), f.inQ, i))
	}
	f.startWith(flow.Flow{}, steps...)
	f.serve(c.q)
	f.awaitCounts(flow.Counts{Total: n, Dead: n})
	c.ready(c.x, n)
	var racing sync.WaitGroup
	errs, first, second, third := make([]error, 3), c.next(), c.next(), c.next()
	racing.Go(func() { errs[0] = flow.Retry(c.ctx, first, f.id) })
	racing.Go(func() { errs[1] = flow.Retry(c.ctx, second, f.id) })
	racing.Go(func() { _, errs[2] = third.Replay(c.ctx, c.x, bourse.ReplayOptions{}) })
	racing.Wait()
	require.NoError(c, errors.Join(errs...))
	f.ends(flow.Done, flow.Counts{Total: n, Done: n})
	f.awaitEmpty(c.x)
	require.EqualValues(c, 2*n, c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked >= n }).Enqueued)
}

func retryIntoFullQueue(c *callers) {
	f := c.flows(bourse.Queue{MaxMessages: 1, Overflow: bourse.RejectPublish}, nil)
	f.startWith(flow.Flow{}, flow.NewStep("a", f.inQ, 1))
	f.kill("a")
	f.awaitEmpty(c.q)
	c.enqueue(c.q, bourse.Message{})
	c.ready(c.x, 1)
	c.get(c.x) // a consumer that keeps the dead letter does not hold the retry up
	require.NoError(c, f.retry())
	c.ready(c.q, 2)
	f.awaitEmpty(c.x)
}

// retryOfMovedLetter has a dead letter with two copies, of which one is purged, and the other dies again.
func retryOfMovedLetter(c *callers) {
	f := &flows{callers: c, id: rand.Text(), inQ: bourse.Kind[int]{Name: "sum", Queue: c.q}}
	other, last := c.x+".other", c.x+".last"
	c.declare(bourse.Exchange{Name: c.x, Kind: bourse.Fanout}, bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{Exchange: c.x}},
		bourse.Queue{Name: c.x, DeadLetter: bourse.DeadLetter{RoutingKey: last}}, bourse.Queue{Name: other}, bourse.Queue{Name: last},
		bourse.Binding{Exchange: c.x, Queue: c.x}, bourse.Binding{Exchange: c.x, Queue: other})
	f.startWith(flow.Flow{}, flow.NewStep("a", f.inQ, 1))
	f.kill("a")
	f.awaitLetter(other, "a")
	_, err := c.next().Purge(c.ctx, other)
	require.NoError(c, errors.Join(err, f.take(c.x, "a").Reject("not here either")))
	f.awaitLetter(last, "a")
	require.NoError(c, f.retry())
	d := f.take(c.q, "a")
	require.Equal(c, []string{"", c.q}, []string{d.Exchange, d.RoutingKey})
	require.NoError(c, d.Ack())
	require.Equal(c, flow.Done, f.wait().State)
}

func retryOfOpenBatch(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	batch, err := flow.NewBatch(c.next(), flow.Flow{ID: f.id, OnDead: flow.CancelRest})
	require.NoError(c, err)
	require.NoError(c, errors.Join(batch.Add(c.ctx, flow.NewJob(f.inQ, 1)), batch.Flush(c.ctx)))
	f.kill("1")
	require.Equal(c, flow.Failed, f.wait().State)
	require.NoError(c, f.retry())
	require.NoError(c, f.take(c.q, "1").Ack())
	f.awaitCounts(flow.Counts{Total: 1, Done: 1}) // it does not succeed without the rest
	require.NoError(c, errors.Join(batch.Add(c.ctx, flow.NewJob(f.inQ, 2)), batch.Close(c.ctx), f.take(c.q, "2").Ack()))
	f.ends(flow.Done, flow.Counts{Total: 2, Done: 2})
}

func skippedStep(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.start(flow.CancelRest, flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 10), flow.NewStep("c", f.inR, 100))...)
	f.refused(f.skip("a"), `step "a" is in its queue`)
	require.ErrorIs(c, f.skip("z"), bourse.ErrNotFound)
	require.NoError(c, f.take(c.q, "a").Ack())
	f.kill("b")
	f.serve(c.r)
	require.Equal(c, flow.Failed, f.wait().State)
	f.refused(f.skip("a"), `step "a" is done`)
	require.NoError(c, errors.Join(f.skip("b"), f.skip("b")))
	require.Equal(c, []string{"OnEnd:done=100", "OnSuccess:done=100", "a:done=", "b:skipped=bad row", "c:done=100"},
		f.ends(flow.Done, flow.Counts{Total: 3, Done: 2, Skipped: 1}))
	f.awaitEmpty(c.x)
}

// compensation cancels a flow while two handlers run that ignore that. One of them succeeds afterwards.
func compensation(c *callers) {
	type seen struct {
		effects map[string]flow.Effect
		results map[string]int
		outcome flow.State
	}
	began, aborted, finish, refunds := make(chan bool, 2), make(chan bool, 2), make(chan bool), make(chan seen, 2)
	stubborn := func(err error) stepHandler {
		return func(ctx context.Context, _ *bourse.Broker, n int, _ *bourse.Delivery) (int, error) {
			began <- true
			<-ctx.Done()
			aborted <- true
			select {
			case <-finish:
			case <-c.ctx.Done():
			}
			return n, err
		}
	}
	var f *flows
	f = c.flows(bourse.Queue{}, map[string]stepHandler{
		"charge": stubborn(nil), "mail": stubborn(context.DeadlineExceeded),
		flow.OnFailure: func(ctx context.Context, b *bourse.Broker, _ int, d *bourse.Delivery) (int, error) {
			effects, err1 := flow.Effects(ctx, b, d)
			results, err2 := flow.Results[int](ctx, b, d)
			s, err3 := flow.Get(ctx, b, f.id)
			refunds <- seen{effects, results, s.Outcome}
			return 0, errors.Join(err1, err2, err3)
		},
	})
	f.startWith(flow.Flow{OnFailure: flow.NewJob(f.inR, 0), OnEnd: flow.NewJob(f.inR, 0)}, flow.NewStep("reserve", f.inR, 1),
		flow.NewStep("charge", f.inQ, 10, "reserve"), flow.NewStep("mail", f.inQ, 100, "reserve"), flow.NewStep("ship", f.inR, 0, "charge"))
	f.serve(c.q, c.r)
	receive(c, began)
	receive(c, began)
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	receive(c, aborted)
	receive(c, aborted)
	f.awaitCounts(flow.Counts{Total: 4, Done: 1, Cancelled: 3})
	f.refused(f.retry(), "the flow was cancelled")
	page, err := flow.Steps(c.ctx, c.next(), f.id, flow.StepOptions{State: flow.StepWaiting})
	require.NoError(c, err)
	require.Len(c, page.Steps, 2, "OnFailure and OnEnd")

	close(finish)
	require.Equal(c, seen{
		map[string]flow.Effect{"reserve": flow.EffectApplied, "charge": flow.EffectApplied, "mail": flow.EffectUnknown},
		map[string]int{"reserve": 1, "charge": 10}, flow.Cancelled,
	}, receive(c, refunds))
	require.Equal(c, flow.CauseCancelled, f.wait().Reason.Cause)
	require.Equal(c, []string{flow.OnFailure, flow.OnEnd}, f.ran[3:])
	f.refused(f.retry(), `"OnFailure" has been released`)
	f.refused(f.skip("mail"), `"OnFailure" has been released`)
}

func stepNamedOnFailure(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	steps := flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep(flow.OnFailure, f.inQ, 10), flow.NewStep("c", f.inQ, 100))
	_, err := flow.Start(c.ctx, c.next(), flow.Flow{Steps: steps, OnFailure: flow.NewJob(f.inQ, 0)})
	require.ErrorIs(c, err, bourse.ErrInvalid)
	f.startWith(flow.Flow{}, steps...)
	f.serve(c.q)
	require.Contains(c, f.ends(flow.Done, flow.Counts{Total: 3, Done: 3}), "c:done=111")
}

func optionalStep(c *callers) {
	var f *flows
	f = c.flows(bourse.Queue{}, map[string]stepHandler{
		"2": rejectsOnce, "added": rejectsOnce,
		"1": func(ctx context.Context, b *bourse.Broker, n int, d *bourse.Delivery) (int, error) {
			return n, flow.Add(ctx, b, d, flow.NewStep("added", f.inQ, 5).OnDead(flow.Continue))
		},
	})
	settings := flow.Flow{ID: f.id, OnDead: flow.CancelRest, OnSuccess: flow.NewJob(f.inQ, 0), OnFailure: flow.NewJob(f.inQ, 0)}
	submit := func(settings flow.Flow, policy flow.Policy) error {
		batch, err := flow.NewBatch(c.next(), settings)
		require.NoError(c, err)
		second := flow.NewJob(f.inQ, 2).OnDead(policy)
		return errors.Join(batch.Add(c.ctx, flow.NewJob(f.inQ, 1)), batch.Add(c.ctx, second), batch.Close(c.ctx))
	}
	require.NoError(c, errors.Join(submit(settings, flow.Continue), submit(settings, flow.Continue)))
	require.ErrorIs(c, submit(settings, flow.WaitForReplay), bourse.ErrPrecondition)
	require.ErrorIs(c, submit(settings, 255), bourse.ErrInvalid)
	settings.Timeout = time.Hour
	require.ErrorIs(c, submit(settings, flow.Continue), bourse.ErrPrecondition)
	f.serve(c.q)
	require.Subset(c, f.ends(flow.Done, flow.Counts{Total: 3, Done: 1, Dead: 2}), []string{"OnSuccess:done=1", "OnFailure:skipped="})
}

func flowTimeout(c *callers) {
	f := c.flows(bourse.Queue{}, map[string]stepHandler{flow.OnFailure: rejectsOnce})
	f.startWith(flow.Flow{Timeout: time.Millisecond, OnFailure: flow.NewJob(f.inR, 0)}, flow.NewStep("a", f.inQ, 1))
	f.serve(c.r)
	require.Equal(c, []string{"OnFailure:dead=bad row", "a:cancelled="}, f.ends(flow.Cancelled, flow.Counts{Total: 1, Cancelled: 1}))
	require.Equal(c, flow.CauseTimeout, f.wait().Reason.Cause)
}

func deadCallback(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{OnSuccess: flow.NewJob(f.inQ, 0), OnFailure: flow.NewJob(f.inR, 0)}, flow.NewStep("a", f.inQ, 1))
	require.NoError(c, f.take(c.q, "a").Ack())
	f.kill(flow.OnSuccess)
	require.NoError(c, f.retry())
	f.awaitEmpty(c.x)
	f.kill(flow.OnSuccess)
	_, err := c.next().Purge(c.ctx, c.x)
	require.NoError(c, err)
	require.Contains(c, f.ends(flow.Failed, flow.Counts{Total: 1, Done: 1}), "OnFailure:skipped=")
	require.Equal(c, flow.OnSuccess, f.wait().Reason.Step)
}

// returningLetter has a retry loop through the queue x. Its rejects stand for a TTL, so that the test decides when the step returns.
func returningLetter(c *callers) {
	f := &flows{callers: c, id: rand.Text(), inQ: bourse.Kind[int]{Name: "sum", Queue: c.q}}
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.x}},
		bourse.Queue{Name: c.x, DeadLetter: bourse.DeadLetter{RoutingKey: c.q}})
	f.startWith(flow.Flow{OnFailure: flow.NewJob(f.inQ, 0)}, flow.NewStep("charge", f.inQ, 1))
	for range 2 {
		f.kill("charge")
		require.NoError(c, f.take(c.x, "charge").Reject(""))
	}
	f.kill("charge")
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	require.NoError(c, f.take(c.q, flow.OnFailure).Ack())
	require.NoError(c, f.take(c.x, "charge").Reject(""))
	parked := f.awaitLetter(bourse.ParkingQueue, "charge")
	require.Equal(c, []string{c.q, bourse.ReasonOrphan}, []string{parked.Deaths[0].Queue, parked.Deaths[0].Reason})
	_, err := c.next().Replay(c.ctx, bourse.ParkingQueue, bourse.ReplayOptions{Only: parked.Locator, RunOrphans: true})
	require.NoError(c, errors.Join(err, f.take(c.q, "charge").Ack()), "RunOrphans still runs it")
}

func reasonsWithoutDeath(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.startWith(flow.Flow{}, flow.NewStep("a", f.inQ, 1))
	require.NoError(c, c.next().Cancel(c.ctx, f.awaitLetter(c.q, "a").Locator))
	removed := flow.Reason{Cause: flow.CauseRemoved, Step: "a", Text: `step "a" was cancelled or purged in its queue`}
	require.Equal(c, removed, f.wait().Reason)
	f.refused(f.retry(), "it was cancelled or purged in its queue")

	f.id += "2"
	f.startWith(flow.Flow{}, flow.NewStep("b", f.inQ, 1))
	f.awaitLetter(c.q, "b")
	require.NoError(c, c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
	require.Equal(c, flow.Reason{Cause: flow.CauseQueueDeleted, Step: "b", Text: `the queue of step "b" was deleted`}, f.wait().Reason)
	f.refused(f.retry(), "its queue was deleted")
}

func lostLetter(c *callers, how string, transient bool) {
	f := &flows{callers: c, id: rand.Text(), inQ: bourse.Kind[int]{Name: "sum", Queue: c.q}}
	letters, text := bourse.Queue{Name: c.x, Transient: transient, AutoDelete: transient}, how
	switch how {
	case "has expired":
		letters.TTL = time.Millisecond
	case "was evicted":
		letters.MaxMessages = 1
		letters.Overflow = bourse.DropHead
	}
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.x}}, letters)
	f.startWith(flow.Flow{}, flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))...)
	if how == "has expired" {
		require.NoError(c, f.take(c.q, "a").Reject("bad row"))
	} else {
		f.kill("a")
		f.awaitCounts(flow.Counts{Total: 2, Waiting: 1, Dead: 1})
	}
	var err error
	switch how {
	case "was purged":
		_, err = c.next().Purge(c.ctx, c.x)
	case "was cancelled":
		text = "or cancelled"
		err = c.next().Cancel(c.ctx, f.awaitLetter(c.x, "a").Locator)
	case "was consumed":
		err = f.take(c.x, "a").Ack()
	case "was evicted":
		c.enqueue(c.x, bourse.Message{})
	case "was deleted":
		err = c.next().Delete(c.ctx, letters)
	}
	require.NoError(c, err)
	s := f.wait()
	require.Equal(c, []any{flow.Failed, flow.CauseDeadLetterGone, "a", "bad row"},
		[]any{s.State, s.Reason.Cause, s.Reason.Step, s.Reason.Error})
	require.Contains(c, s.Reason.Text, text)
	f.refused(f.retry(), `the job of step "a" is gone`)
	require.Equal(c, s.Counts, f.wait().Counts)
	require.NoError(c, errors.Join(f.skip("a"), f.take(c.q, "b").Ack()))
	require.Equal(c, flow.Done, f.wait().State)
}
