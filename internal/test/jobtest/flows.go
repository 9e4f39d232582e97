package jobtest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/finished"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// flows is a case with two queues, whose handlers are looked up by step name. A step without a handler returns its argument plus the
// results of the steps before it.
type flows struct {
	*callers
	inQ, inR bourse.Kind[int]
	id       string

	mu       sync.Mutex
	handlers map[string]stepHandler
	ran      []string
}

type stepHandler = func(ctx context.Context, b *bourse.Broker, n int, d *bourse.Delivery) (int, error)

func (c *callers) flows(q bourse.Queue, handlers map[string]stepHandler) *flows {
	f := &flows{callers: c, id: rand.Text(), handlers: handlers}
	f.inQ = bourse.Kind[int]{Name: "sum", Queue: c.q}
	f.inR = bourse.Kind[int]{Name: "sum", Queue: c.r}
	q.Name = c.q
	q.DeadLetter = bourse.DeadLetter{RoutingKey: c.x}
	c.declare(q, bourse.Queue{Name: c.r, Shards: 2}, bourse.Queue{Name: c.x})
	return f
}

// serve starts the handlers of queues.
func (f *flows) serve(queues ...string) {
	for _, queue := range queues {
		b := f.next()
		f.work(queue, bourse.Mux(f.inQ.Handle(bourse.WithResult(func(ctx context.Context, n int, d *bourse.Delivery) (int, error) {
			_, step, _ := flow.Of(d.Message)
			f.mu.Lock()
			h := f.handlers[step]
			f.ran = append(f.ran, step)
			f.mu.Unlock()
			if h == nil {
				h = sumBefore
			}
			return h(ctx, b, n, d)
		}))), bourse.WorkOptions{Concurrency: 4})
	}
}

func sumBefore(ctx context.Context, b *bourse.Broker, n int, d *bourse.Delivery) (int, error) {
	before, err := flow.Results[int](ctx, b, d)
	for _, r := range before {
		n += r
	}
	return n, err
}

func identity(_ context.Context, _ *bourse.Broker, n int, _ *bourse.Delivery) (int, error) {
	return n, nil
}

// rejectsOnce rejects its job, and succeeds when the job is replayed.
func rejectsOnce(_ context.Context, _ *bourse.Broker, n int, d *bourse.Delivery) (int, error) {
	if len(d.Deaths) == 0 {
		return 0, bourse.Reject(errors.New("bad row"))
	}
	return n, nil
}

// start starts a flow with both callbacks.
func (f *flows) start(policy flow.Policy, steps ...flow.Step) {
	f.Helper()
	id, err := flow.Start(f.ctx, f.next(), f.flow(policy, steps...))
	require.NoError(f, err)
	require.Equal(f, f.id, id)
}

func (f *flows) flow(policy flow.Policy, steps ...flow.Step) flow.Flow {
	return flow.Flow{ID: f.id, Name: "test", OnDead: policy, Steps: steps, OnSuccess: flow.NewJob(f.inR, 0), OnEnd: flow.NewJob(f.inR, 0)}
}

// ends waits for the flow, and returns its steps as name:state=result.
func (f *flows) ends(state flow.State, counts flow.Counts) (steps []string) {
	f.Helper()
	s, err := flow.Wait(f.ctx, f.next(), f.id)
	require.NoError(f, err)
	require.Equal(f, []any{state, counts}, []any{s.State, s.Counts})
	page, err := flow.Steps(f.ctx, f.next(), f.id, flow.StepOptions{})
	require.NoError(f, err)
	for _, s := range page.Steps {
		steps = append(steps, fmt.Sprintf("%s:%s=%s%s", s.Name, s.State, s.Result, s.Note))
	}
	slices.Sort(steps)
	return steps
}

func (f *flows) awaitCounts(want flow.Counts) {
	f.Helper()
	b := f.next()
	testenv.Until(f, func() bool {
		s, err := flow.Get(f.ctx, b, f.id)
		return err == nil && s.Counts == want && s.State == flow.Running
	}, fmt.Sprintf("the counts %+v", want))
}

// diamond is a flow whose step b may die.
func (f *flows) diamond(policy flow.Policy) {
	f.start(policy, flow.NewStep("d", f.inR, 1000, "b", "c"), flow.NewStep("a", f.inR, 1),
		flow.NewStep("b", f.inQ, 10, "a"), flow.NewStep("c", f.inR, 100, "a"))
}

func diamondOverTwoQueues(c *callers) {
	f := c.flows(bourse.Queue{Dedup: bourse.Dedup{UntilDone: true}}, nil)
	f.diamond(flow.WaitForReplay)
	f.diamond(flow.WaitForReplay)
	f.awaitCounts(flow.Counts{Total: 4, Waiting: 3, Active: 1})
	f.serve(c.q, c.r)
	require.Equal(c, []string{"OnEnd:done=1225", "OnSuccess:done=1225", "a:done=1", "b:done=11", "c:done=101", "d:done=1112"},
		f.ends(flow.Done, flow.Counts{Total: 4, Done: 4}))
	require.Len(c, f.ran, 6)

	_, err := flow.Start(c.ctx, c.next(), f.flow(flow.Continue, flow.NewStep("other", f.inQ, 1)))
	require.ErrorIs(c, err, bourse.ErrPrecondition)
}

func oneFlowPerID(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	a, b := flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2)
	errs := make(chan error)
	for _, steps := range [][]flow.Step{{a, b}, {b, a}, {a, b}} {
		broker := c.next()
		go func() { // the test receives its result
			_, err := flow.Start(c.ctx, broker, f.flow(0, steps...))
			errs <- err
		}()
	}
	require.NoError(c, errors.Join(receive(c, errs), receive(c, errs), receive(c, errs)))
	for _, other := range []flow.Flow{f.flow(0, a), f.flow(0, a, flow.NewStep("b", f.inQ, 3)), f.flow(flow.Continue, a, b)} {
		_, err := flow.Start(c.ctx, c.next(), other)
		require.ErrorIs(c, err, bourse.ErrPrecondition)
	}
	f.awaitCounts(flow.Counts{Total: 2, Active: 2})

	f.id += "-batch"
	batch, err := flow.NewBatch(c.next(), f.flow(0))
	require.NoError(c, err)
	require.NoError(c, errors.Join(batch.Add(c.ctx, flow.NewJob(f.inR, 1)), batch.Flush(c.ctx)))
	_, err = flow.Start(c.ctx, c.next(), f.flow(0, a))
	require.ErrorIs(c, err, bourse.ErrPrecondition)
	f.awaitCounts(flow.Counts{Total: 1, Active: 1})
	c.ready(c.r, 1)
	require.ErrorIs(c, flow.Add(c.ctx, c.next(), c.get(c.r), flow.NewStep("2", f.inQ, 1)), bourse.ErrInvalid)
}

func onlyRunningStepAdds(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.start(flow.WaitForReplay, flow.NewStep("a", f.inQ, 1))
	c.ready(c.q, 1)
	more, d := flow.NewStep("more", f.inQ, 1), c.get(c.q)
	require.NoError(c, d.Reject("bad row"))
	c.ready(c.x, 1)
	require.ErrorIs(c, flow.Add(c.ctx, c.next(), d, more), bourse.ErrUnknownDelivery)
	require.ErrorIs(c, flow.Add(c.ctx, c.next(), c.get(c.x), more), bourse.ErrPrecondition)
	f.awaitCounts(flow.Counts{Total: 1, Dead: 1})
}

func stepAndJobWithSameID(c *callers) {
	f := c.flows(bourse.Queue{
		Dedup:  bourse.Dedup{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting},
		Status: bourse.StatusMemory{Window: time.Hour, List: true},
	}, nil)
	f.start(flow.WaitForReplay, flow.NewStep("a", f.inQ, 1))
	c.ready(c.q, 1)
	require.False(c, c.submit(c.q, bourse.Message{ID: f.id + "/a"}), "it would replace the step")
	require.True(c, c.submit(c.q, bourse.Message{ID: f.id + "/a", Headers: map[string]any{bourse.KindHeader: "later"}}))
	for _, kind := range []string{"sum", "later"} {
		require.NoError(c, c.get(c.q).AckSync(c.ctx))
		page, err := finished.List(c.ctx, c.next(), c.q, finished.Options{})
		require.NoError(c, err)
		require.Equal(c, kind, page.Jobs[0].Kind)
	}
}

func stepAddsSteps(c *callers) {
	var f *flows
	fanOut := func(prefix string) stepHandler {
		return func(ctx context.Context, b *bourse.Broker, _ int, d *bourse.Delivery) (int, error) {
			err := flow.Add(ctx, b, d, flow.NewStep(prefix+"1", f.inR, 1), flow.NewStep(prefix+"2", f.inQ, 2))
			if err == nil && d.Failures == 0 {
				err = errors.New("the first attempt fails after it has added them")
			}
			return 5000, err
		}
	}
	f = c.flows(bourse.Queue{}, map[string]stepHandler{"split": fanOut("p"), "p2": fanOut("q")})
	f.start(flow.WaitForReplay, flow.Chain(flow.NewStep("split", f.inQ, 0), flow.NewStep("merge", f.inR, 100))...)
	f.serve(c.q, c.r)
	require.Contains(c, f.ends(flow.Done, flow.Counts{Total: 6, Done: 6}), "merge:done=10104")
	require.Equal(c, []string{"split", "split"}, f.ran[:2])
	require.Equal(c, "merge", f.ran[len(f.ran)-3])
	require.Len(c, f.ran, 10)
}

func deadStepAwaitsReplay(c *callers) {
	f := c.flows(bourse.Queue{}, map[string]stepHandler{"b": rejectsOnce})
	f.diamond(flow.WaitForReplay)
	f.serve(c.q, c.r)
	f.awaitCounts(flow.Counts{Total: 4, Waiting: 1, Done: 2, Dead: 1})
	c.awaitStats(c.x, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	require.NoError(c, c.next().Edit(c.ctx, c.find(c.x, f.id+"/b").Locator, func(m *bourse.Message) error {
		clear(m.Headers)
		m.Headers[bourse.KindHeader] = "sum"
		m.Body = []byte("20")
		return nil
	}))
	_, err := c.next().Replay(c.ctx, c.x, bourse.ReplayOptions{})
	require.NoError(c, err)
	require.Subset(c, f.ends(flow.Done, flow.Counts{Total: 4, Done: 4}), []string{"b:done=20", "d:done=1121"})
}

func deadStepCancelsRest(c *callers) {
	f := c.flows(bourse.Queue{}, map[string]stepHandler{"b": rejectsOnce})
	f.start(flow.CancelRest, flow.NewStep("b", f.inQ, 10), flow.NewStep("c", f.inR, 1), flow.NewStep("d", f.inQ, 1, "c"))
	f.serve(c.q)
	f.awaitCounts(flow.Counts{Total: 3, Dead: 1, Cancelled: 2})
	f.serve(c.r)
	require.Equal(c, []string{"OnEnd:done=0", "OnSuccess:skipped=", "b:dead=bad row", "c:cancelled=", "d:cancelled="},
		f.ends(flow.Failed, flow.Counts{Total: 3, Dead: 1, Cancelled: 2}))
}

func flowContinuesAfterDeadStep(c *callers) {
	f := c.flows(bourse.Queue{}, map[string]stepHandler{"b": rejectsOnce})
	f.diamond(flow.Continue)
	f.serve(c.q, c.r)
	require.Subset(c, f.ends(flow.Failed, flow.Counts{Total: 4, Done: 3, Dead: 1}), []string{"OnSuccess:skipped=", "d:done=1101"})
}

func cancelStopsRunningStep(c *callers) {
	began, ended := make(chan bool, 1), make(chan error, 1)
	f := c.flows(bourse.Queue{}, map[string]stepHandler{
		"b": func(ctx context.Context, _ *bourse.Broker, _ int, _ *bourse.Delivery) (int, error) {
			began <- true
			<-ctx.Done()
			ended <- context.Cause(ctx)
			return 0, ctx.Err()
		},
	})
	f.diamond(flow.WaitForReplay)
	f.serve(c.q, c.r)
	receive(c, began)
	f.awaitCounts(flow.Counts{Total: 4, Waiting: 1, Active: 1, Done: 2})
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	require.ErrorIs(c, receive(c, ended), bourse.ErrAborted)
	require.Contains(c, f.ends(flow.Cancelled, flow.Counts{Total: 4, Done: 2, Cancelled: 2}), "OnEnd:done=102")
	require.NoError(c, flow.Cancel(c.ctx, c.next(), f.id))
	require.ErrorIs(c, flow.Cancel(c.ctx, c.next(), "unheard of"), bourse.ErrNotFound)
}

func queueOfStepIsDeleted(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.diamond(flow.WaitForReplay)
	f.serve(c.r)
	f.awaitCounts(flow.Counts{Total: 4, Waiting: 1, Active: 1, Done: 2})
	require.NoError(c, c.next().Delete(c.ctx, bourse.Queue{Name: c.q}))
	require.Contains(c, f.ends(flow.Failed, flow.Counts{Total: 4, Done: 2, Cancelled: 2}), "b:cancelled=its queue was deleted")
}

func batchSubmittedTwice(c *callers) {
	const n = 300
	handlers := map[string]stepHandler{}
	for i := range n {
		handlers[fmt.Sprint(i+1)] = identity
	}
	f := c.flows(bourse.Queue{}, handlers)
	f.serve(c.q, c.r)
	for _, upTo := range []int{n / 2, n} {
		batch, err := flow.NewBatch(c.next(), f.flow(flow.WaitForReplay))
		require.NoError(c, err)
		for i := range upTo {
			require.NoError(c, batch.Add(c.ctx, flow.NewJob([]bourse.Kind[int]{f.inQ, f.inR}[i/100%2], i)))
		}
		require.NoError(c, batch.Flush(c.ctx))
		f.awaitCounts(flow.Counts{Total: upTo, Done: upTo})
		if upTo == n {
			require.NoError(c, batch.Close(c.ctx))
		}
	}
	f.ends(flow.Done, flow.Counts{Total: n, Done: n})
	page, err := flow.Steps(c.ctx, c.next(), f.id, flow.StepOptions{Names: []string{flow.OnSuccess}})
	require.NoError(c, err)
	require.Equal(c, fmt.Sprint(n*(n-1)/2), string(page.Steps[0].Result))
	require.ElementsMatch(c, append(slices.Collect(maps.Keys(handlers)), flow.OnSuccess, flow.OnEnd), f.ran)
}

func invalidFlowStoresNothing(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	first, nowhere := flow.NewStep("a", f.inQ, 1), bourse.Kind[int]{Name: "sum", Queue: c.x + ".missing"}
	_, err := flow.Start(c.ctx, c.next(), f.flow(0, first, flow.NewStep("b", f.inQ, 1, "c"), flow.NewStep("c", f.inQ, 1, "b")))
	require.ErrorIs(c, err, bourse.ErrInvalid)
	_, err = flow.Start(c.ctx, c.next(), f.flow(0, first, flow.NewStep("b", nowhere, 1, "a")))
	require.ErrorIs(c, err, bourse.ErrNotFound)
	_, err = flow.Wait(c.ctx, c.next(), f.id)
	require.ErrorIs(c, err, bourse.ErrNotFound)
	_, err = c.next().Get(c.ctx, c.q)
	require.ErrorIs(c, err, bourse.ErrEmpty)
}
