package flow_test

// Goal: invalid input gets an error that names it, and stores nothing; flows survive a restart. The tests that must pass on every backend
// are in internal/test/jobtest, and the state machine has a simulation of its own.

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

var number = bourse.Kind[int]{Name: "number", Queue: "q"}

func step(name string, after ...string) flow.Step { return flow.NewStep(name, number, 1, after...) }

func one(s ...flow.Step) flow.Flow { return flow.Flow{ID: "f", Steps: s} }

func inQueue(queue string) flow.Step {
	return flow.NewStep("last", number.With(bourse.Message{RoutingKey: queue}), 1)
}

func many(n int, last flow.Step) (steps []flow.Step) {
	for i := range n {
		steps = append(steps, step(fmt.Sprint("s", i)))
	}
	return append(steps, last)
}

func TestLimitsAreThoseOfTheMachine(t *testing.T) {
	require.Equal(t, []any{
		model.MaxFlowSteps, model.MaxStepAfter, model.MaxFlowQueues, model.MaxFlowIDBytes, model.MaxStepNameBytes,
		model.MaxFlowResultBytes, model.MaxEndedFlowBytes, model.MaxStatusWindow, model.FlowOpenTimeout, model.FlowHeader,
		model.StepOnSuccess, model.StepOnEnd, int(model.FlowWaits), int(model.FlowCancels), int(model.FlowContinues),
		backend.MaxStepBodyBytes, model.MinDoneStepBytes,
	}, []any{
		flow.MaxSteps, flow.MaxAfter, flow.MaxQueues, flow.MaxIDBytes, flow.MaxStepNameBytes,
		flow.MaxResultBytes, flow.MaxEndedBytes, flow.MaxRetention, flow.OpenTimeout, flow.Header,
		flow.OnSuccess, flow.OnEnd, int(flow.WaitForReplay), int(flow.CancelRest), int(flow.Continue),
		flow.MaxBodyBytes, flow.MaxDoneBytes,
	})
}

func TestWrongFlows(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{MaxBodyBytes: 1 << 10},
		bourse.Queue{Name: "q"}, bourse.Queue{Name: "transient", Transient: true}, bourse.Queue{Name: "full", MaxMessages: 1})
	brokertest.Send(t, b, "full", "x")
	large := flow.NewStep("large", bourse.Kind[string]{Name: "text", Queue: "q"}, strings.Repeat("x", 1<<10))
	for want, f := range map[string]flow.Flow{
		"Flow.Steps: is empty":                    one(),
		"Flow.ID: is \"a/b\"":                     {ID: "a/b"},
		"Flow.Retention":                          {Retention: -1},
		"Flow.OnDead":                             {OnDead: 3},
		"cycle: a waits for a":                    one(step("a", "a")),
		"b waits for d waits for c waits for b":   one(step("a", "b"), step("b", "d"), step("c", "b"), step("d", "c")),
		`names "z", which is no step of the flow`: one(step("a", "z")),
		`is "a" for two steps`:                    one(step("a"), step("a")),
		"reserved for Flow.OnEnd":                 one(step(flow.OnEnd)),
		"Step.Name: is empty":                     one(step("")),
		"Step.Job: is not set":                    one(flow.Step{Name: "a"}),
		"unsupported value: NaN":                  one(flow.NewStep("a", bourse.Kind[float64]{Name: "n", Queue: "q"}, math.NaN())),
		"Message.ID":                              one(flow.NewStep("a", number.With(bourse.Message{ID: "mine"}), 1)),
		"Message.Exchange":                        one(flow.NewStep("a", number.With(bourse.Message{Exchange: "x"}), 1)),
		`step "large": Message.Body`:              one(step("a"), large),
		`step "OnEnd": Message.TTL`:               {OnEnd: flow.NewJob(number.With(bourse.Message{TTL: -2}), 1)},
		"steps need a durable queue":              one(step("a"), inQueue("transient")),
		`is "bourse.parked"`:                      one(inQueue(bourse.ParkingQueue)),
		`queue "full"`:                            one(step("a"), inQueue("full")),
		`"missing"`:                               one(many(300, inQueue("missing"))...),
		`queue "unheard of"`:                      one(many(5000, inQueue("unheard of"))...),
		`"transient"; steps need`:                 one(many(5000, inQueue("transient"))...),
	} {
		id, err := flow.Start(t.Context(), b, f)
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, bourse.ErrUnknownOutcome, want)
		require.Empty(t, id)
	}
	page, err := flow.List(t.Context(), b, flow.ListOptions{})
	require.NoError(t, err)
	require.Empty(t, page.Flows)
	require.Zero(t, brokertest.Stats(t, b, "q").Enqueued)
}

func TestWrongCalls(t *testing.T) {
	ctx, b := t.Context(), brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	_, err := flow.Start(ctx, b, one(step("a"), step("b", "a")))
	require.NoError(t, err)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	_, err = flow.Result[int](ctx, b, d, "b")
	require.ErrorIs(t, err, flow.ErrNoResult)
	_, err = flow.Result[int](ctx, b, d, "z")
	require.ErrorIs(t, err, bourse.ErrNotFound)
	require.ErrorContains(t, flow.Add(ctx, b, d, step("c", "b")), `names "b"`, "that would never end")
	require.NoError(t, d.SetResult([]byte(`"text"`)))
	require.NoError(t, d.AckSync(ctx))
	require.ErrorIs(t, flow.Add(ctx, b, d, step("c")), bourse.ErrUnknownDelivery)
	d, err = b.Get(ctx, "q")
	require.NoError(t, err)
	_, err = flow.Results[int](ctx, b, d)
	require.ErrorContains(t, err, `result of step "a", which is done: json: cannot unmarshal string`)

	plain := &bourse.Delivery{Message: bourse.Message{ID: "f/a"}}
	require.ErrorIs(t, flow.Add(ctx, b, plain, step("c")), bourse.ErrInvalid)
	_, err = flow.List(ctx, b, flow.ListOptions{State: "finished"})
	require.ErrorContains(t, err, `want one of ["cancelled" "done" "failed" "running"]`)
	_, err = flow.Steps(ctx, b, "f", flow.StepOptions{After: "?"})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	_, err = flow.NewBatch(b, one(step("a")))
	require.ErrorIs(t, err, bourse.ErrInvalid)
	batch, err := flow.NewBatch(b, flow.Flow{})
	require.NoError(t, err)
	require.NoError(t, batch.Close(ctx))
	require.ErrorContains(t, batch.Add(ctx, flow.NewJob(number, 1)), "is closed")
}

// A long chain, given backwards, takes several calls. It survives restarts, and so do the results.
func TestFlowSurvivesRestarts(t *testing.T) {
	testenv.NotQuick(t)
	const n = 4200
	ctx, opts := t.Context(), bourse.Options{Dir: t.TempDir()}
	var steps []flow.Step
	for i := n; i > 1; i-- {
		steps = append(steps, step(fmt.Sprint("s", i), fmt.Sprint("s", i-1)))
	}
	b := brokertest.Open(t, opts, bourse.Queue{Name: "q"})
	_, err := flow.Start(ctx, b, one(append(steps, step("s1"))...))
	require.NoError(t, err)
	for i := 1; i <= n; i++ {
		if i%1500 == 2 {
			require.NoError(t, b.Compact(ctx))
			require.NoError(t, b.Close())
			b = brokertest.Open(t, opts)
		}
		require.NoError(t, b.WorkOne(ctx, "q", func(ctx context.Context, d *bourse.Delivery) error {
			before, err := flow.Results[int](ctx, b, d)
			require.Equal(t, fmt.Sprint("f/s", i), d.ID)
			require.Equal(t, i-1, before[fmt.Sprint("s", i-1)])
			require.NoError(t, err)
			return d.SetResult(fmt.Append(nil, i))
		}, bourse.WorkOptions{}))
	}
	s, err := flow.Wait(ctx, b, "f")
	require.NoError(t, err)
	require.Equal(t, flow.Counts{Total: n, Done: n}, s.Counts)
}

func TestWaitEnds(t *testing.T) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		_, err := flow.Start(t.Context(), b, one(step("a")))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = flow.Wait(ctx, b, "f")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		ended := make(chan error)
		go func() { // ends with the broker
			_, err := flow.Wait(t.Context(), b, "f")
			ended <- err
		}()
		synctest.Wait()
		require.NoError(t, b.Close())
		require.ErrorIs(t, <-ended, bourse.ErrClosed)
	})
}

// A client has more calls waiting for a flow than its budget for ordinary calls allows, and the step that ends the flow is still served.
func TestWaitsLeaveRoomForCalls(t *testing.T) {
	const waits = 300
	ctx, b := t.Context(), brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	var asked atomic.Int64
	counting := remote.ServerOptions{Authorize: func(remote.Access) bool { return asked.Add(1) > 0 }}
	client := remotetest.Dial(t, remotetest.Serve(t, b, counting))
	_, err := flow.Start(ctx, b, one(step("a")))
	require.NoError(t, err)
	ended, before := make(chan error, waits), asked.Load()
	for range waits {
		go func() { // ends with the flow
			_, err := flow.Wait(ctx, client, "f")
			ended <- err
		}()
	}
	testenv.Until(t, func() bool { return asked.Load() >= before+waits })
	d, err := client.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))
	for range waits {
		require.NoError(t, <-ended)
	}
}

func TestStatusAsJSON(t *testing.T) {
	ctx, clock := t.Context(), bourse.NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	b := brokertest.Open(t, bourse.Options{Clock: clock}, bourse.Queue{Name: "q"})
	_, err := flow.Start(ctx, b, flow.Flow{ID: "f", Name: "n", OnDead: flow.Continue, Steps: flow.Chain(step("a"), step("b"))})
	require.NoError(t, err)
	for _, result := range []string{`{"rows":1}`, "\xff"} {
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.SetResult([]byte(result)))
		require.NoError(t, d.AckSync(ctx))
	}
	flows, err := flow.List(ctx, b, flow.ListOptions{State: flow.Done})
	require.NoError(t, err)
	s := &flows.Flows[0]
	s.Started = s.Started.UTC()
	s.Ended = s.Ended.UTC()
	s.Expires = s.Expires.UTC()
	requireJSON(t, flows, `{"flows":[{"id":"f","name":"n","state":"done","on_dead":"continue","queues":["q"],
		"outcome":"done",
		"counts":{"total":2,"waiting":0,"active":0,"done":2,"dead":0,"cancelled":0},
		"started":"2030-01-01T00:00:00Z","ended":"2030-01-01T00:00:00Z","expires":"2030-01-02T00:00:00Z"}]}`)
	steps, err := flow.Steps(ctx, b, "f", flow.StepOptions{Names: []string{"a", "b"}})
	require.NoError(t, err)
	requireJSON(t, steps, `{"steps":[{"name":"a","state":"done","kind":"number","queue":"q","job_id":"f/a","order":1,"result":{"rows":1},
		"effect":"applied"},
		{"name":"b","state":"done","kind":"number","queue":"q","job_id":"f/b","after":["a"],"order":2,"result_base64":"/w==",
		"effect":"applied"}]}`)

	clock.Advance(flow.DefaultRetention)
	_, err = flow.Get(ctx, b, "f")
	require.ErrorIs(t, err, bourse.ErrNotFound)
}

func requireJSON[T any](t *testing.T, v T, want string) {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	require.JSONEq(t, want, string(text))
	var read T
	require.NoError(t, json.Unmarshal(text, &read))
	require.Equal(t, v, read)
}

func TestPermissions(t *testing.T) {
	ctx := t.Context()
	b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "secret"})
	client := remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{
		Authorize: func(a remote.Access) bool { return a.Queue != "secret" },
	}))
	for id, steps := range map[string][]flow.Step{"both": {step("a"), inQueue("secret")}, "hidden": {inQueue("secret")}} {
		_, err := flow.Start(ctx, client, flow.Flow{ID: id, Steps: steps})
		require.ErrorIs(t, err, remote.ErrDenied)
		_, err = flow.Start(ctx, b, flow.Flow{ID: id, Steps: steps})
		require.NoError(t, err)
		require.ErrorIs(t, flow.Cancel(ctx, client, id), remote.ErrDenied)
	}
	_, err := flow.Wait(ctx, client, "hidden")
	require.ErrorIs(t, err, remote.ErrDenied)
	_, err = flow.Start(ctx, client, flow.Flow{ID: "hidden", Steps: []flow.Step{step("last")}})
	require.ErrorIs(t, err, remote.ErrDenied)
	page, err := flow.List(ctx, client, flow.ListOptions{})
	require.NoError(t, err)
	require.Len(t, page.Flows, 1)
	require.Equal(t, "both", page.Flows[0].ID)
}

// A million jobs of a batch take at most 100 MB, including their entries in the queue and the caches of the log.
func TestBatchMemory(t *testing.T) {
	testenv.OnlyLong(t)
	const n = 1_000_000
	ctx, b := t.Context(), brokertest.Open(t, bourse.Options{Dir: t.TempDir()}, bourse.Queue{Name: "q"})
	growth := brokertest.HeapGrowth()
	batch, err := flow.NewBatch(b, flow.Flow{})
	require.NoError(t, err)
	for i := 0; i < n && err == nil; i++ {
		err = batch.Add(ctx, flow.NewJob(number, i))
	}
	require.NoError(t, err)
	require.NoError(t, batch.Close(ctx))
	testenv.Until(t, func() bool { return brokertest.Stats(t, b, "q").Ready == n })
	memory := inspect.Stats(t, b).Memory
	took, counted := growth(), memory.Waiting+memory.IDs
	t.Logf("%d jobs take %d MB, of which %d MB are caches; MemoryLimit counts %d MB", n, took/1e6, memory.Cached/1e6, counted/1e6)
	require.Less(t, took, int64(100e6))
	require.InEpsilon(t, took-memory.Cached, counted, 0.25)
}
