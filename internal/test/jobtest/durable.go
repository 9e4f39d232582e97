package jobtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/model"
)

// durableFunc is a durable handler without arguments.
type durableFunc = func(ctx context.Context, r *durable.Run) error

func durableHandler(f durableFunc) bourse.Handler {
	h := durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error { return f(ctx, r) })
	return func(ctx context.Context, d *bourse.Delivery) error { return h(ctx, struct{}{}, d) }
}

// runOnce gets the next job of c.q, runs f, and returns the delivery. It is still unsettled unless the job was suspended.
func (c *callers) runOnce(f durableFunc) *bourse.Delivery {
	c.Helper()
	d := c.await(c.q)
	require.NoError(c, durableHandler(f)(c.ctx, d))
	return d
}

// counted is a step that returns how often it has run.
func counted(ctx context.Context, r *durable.Run, name string, runs *atomic.Int32) (int32, error) {
	return durable.Step(ctx, r, name, func(context.Context) (int32, error) { return runs.Add(1), nil })
}

func awaitGo(ctx context.Context, r *durable.Run) error {
	_, err := durable.Await[string](ctx, r, "go", time.Hour)
	return err
}

func (c *callers) signal(id, name string, value any) error {
	return durable.Signal(c.ctx, c.next(), c.q, id, name, value)
}

// timelineIs checks the journal of a job in a queue, as Find shows it.
func (c *callers) timelineIs(queue, id string, want ...string) {
	c.Helper()
	var got []string
	for _, e := range c.find(queue, id).Journal {
		got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %s", e.Kind, e.Name, e.Value)))
	}
	require.Equal(c, want, got)
}

func (c *callers) endsAs(id string, state bourse.JobState) bourse.Status {
	c.Helper()
	s, err := c.next().Wait(c.ctx, c.q, id)
	require.NoError(c, err)
	require.Equal(c, state, s.State, s.Note)
	return s
}

func (c *callers) suspended(n int) bourse.QueueStats {
	c.Helper()
	return c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Suspended == n && s.Unacked == 0 })
}

func stepsResetFailures(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, MaxRetries: 1})
	var tries [3]atomic.Int32
	c.work(c.q, durableHandler(func(ctx context.Context, r *durable.Run) error {
		for i := range tries {
			_, err := durable.Step(ctx, r, fmt.Sprint("step ", i), func(context.Context) (bool, error) {
				if tries[i].Add(1) == 1 {
					return false, fmt.Errorf("last attempt: %v", r.Delivery().LastAttempt())
				}
				return true, nil
			})
			if err != nil && r.Delivery().LastAttempt() {
				return bourse.Reject(err)
			} else if err != nil {
				return err
			}
		}
		for i := range 3 {
			if err := durable.Sleep(ctx, r, fmt.Sprint("nap ", i), time.Nanosecond); err != nil {
				return err
			}
		}
		return nil
	}), bourse.WorkOptions{AutoPrefetch: true})
	require.Equal(c, 1, c.endsAs(c.enqueue(c.q, bourse.Message{}), bourse.JobDone).Attempt)
	require.Equal(c, []int32{2, 2, 2}, []int32{tries[0].Load(), tries[1].Load(), tries[2].Load()})
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 1 })
	require.EqualValues(c, 3, s.Failed)
}

func suspendedJobsStay(c *callers) {
	q := bourse.Queue{Name: c.q, Status: forAnHour, MaxMessages: 2, Overflow: bourse.DropHead}
	c.declare(q)
	for _, id := range []string{"woken", "cancelled", "aborted", "purged"} {
		c.enqueue(c.q, bourse.Message{ID: id})
		require.True(c, c.runOnce(awaitGo).Suspended())
	}
	require.Zero(c, c.suspended(4).Length)
	require.NoError(c, c.signal("woken", "go", "on"))
	c.enqueueAll(c.q, "evicted", "expired")
	c.endsAs("evicted", bourse.JobDead)
	q.TTL = time.Nanosecond
	require.NoError(c, c.next().Update(c.ctx, q))
	c.endsAs("expired", bourse.JobDead)
	c.timelineIs(c.q, "woken", `received go "on"`)

	require.NoError(c, c.next().Cancel(c.ctx, c.find(c.q, "cancelled").Locator))
	require.NoError(c, c.next().Abort(c.ctx, c.q, "aborted"))
	c.endsAs("aborted", bourse.JobCancelled)
	require.ErrorIs(c, c.signal("cancelled", "go", "on"), bourse.ErrNotFound)
	require.NoError(c, c.runOnce(awaitGo).AckSync(c.ctx))
	require.ErrorIs(c, c.next().DeleteIf(c.ctx, bourse.DeleteOnly{IfEmpty: true}, q), bourse.ErrNotEmpty)
	n, err := c.next().Purge(c.ctx, c.q)
	require.NoError(c, err)
	require.Equal(c, 1, n)
	require.ErrorIs(c, c.signal("purged", "go", "on"), bourse.ErrNotFound)
	c.suspended(0)
}

func suspendedJobsHoldNothing(c *callers) {
	c.declare(bourse.Queue{
		Name: c.q, Status: forAnHour, Concurrency: 1, Retry: bourse.Backoff{AtTail: true, Min: time.Hour},
		Rate: bourse.Rate{Deliveries: 1, Per: time.Hour, Burst: 3},
	})
	for _, id := range []string{"a", "b", "c"} {
		c.enqueue(c.q, bourse.Message{ID: id, GroupID: "g"})
	}
	require.Equal(c, "a", c.runOnce(awaitGo).ID)
	b := c.await(c.q)
	require.Equal(c, "b", b.ID)
	require.NoError(c, c.signal("a", "go", "on"))
	require.NoError(c, b.AckSync(c.ctx))
	a := c.runOnce(awaitGo)
	require.Equal(c, "a", a.ID, "it goes ahead of the younger jobs of its group")
	require.NoError(c, a.AckSync(c.ctx))
	c.noDelivery(c.q, bourse.ErrHeldBack) // the wake-up has taken the third token
}

func duplicatesKeepJournals(c *callers) {
	q := bourse.Queue{Name: c.q, Status: forAnHour, Dedup: bourse.Dedup{UntilDone: true, OnDuplicate: bourse.DebounceWaiting}}
	c.declare(q)
	var runs atomic.Int32
	h := func(ctx context.Context, r *durable.Run) error {
		_, err := counted(ctx, r, "pay", &runs)
		return errors.Join(err, awaitGo(ctx, r))
	}
	c.enqueue(c.q, bourse.Message{ID: "job", Body: []byte("first")})
	require.NoError(c, c.signal("job", "early", 1))
	require.True(c, c.submit(c.q, bourse.Message{ID: "job", Body: []byte("second")}))
	require.Equal(c, "second", string(c.runOnce(h).Body), "a job that has not started is replaced")
	for _, onDuplicate := range []bourse.DuplicateAction{bourse.DebounceWaiting, bourse.ReplaceWaiting} {
		q.Dedup.OnDuplicate = onDuplicate
		require.NoError(c, c.next().Update(c.ctx, q))
		require.True(c, c.submit(c.q, bourse.Message{ID: "job", Body: []byte("third")}))
	}
	m := c.find(c.q, "job")
	require.Equal(c, "second", string(m.Body))
	require.NoError(c, c.next().Edit(c.ctx, m.Locator, func(m *bourse.Message) error { m.Body = []byte("edited"); return nil }))
	c.timelineIs(c.q, "job", "signal early 1", "step pay 1", "awaiting go")
	require.NoError(c, c.signal("job", "go", "on"))
	d := c.runOnce(h)
	require.Equal(c, []any{"edited", false, int32(1)}, []any{string(d.Body), d.Suspended(), runs.Load()})
	require.NoError(c, d.AckSync(c.ctx))

	q.Dedup = bourse.Dedup{UntilStarted: true, OnDuplicate: bourse.ReplaceWaiting}
	require.NoError(c, c.next().Update(c.ctx, q))
	c.enqueue(c.q, bourse.Message{ID: "job"})
	c.runOnce(h)
	require.False(c, c.submit(c.q, bourse.Message{ID: "job"}), "a suspended job has started")
	c.suspended(1)
}

func promoteEndsSleep(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	id := c.enqueue(c.q, bourse.Message{})
	h := func(ctx context.Context, r *durable.Run) error {
		if err := durable.Sleep(ctx, r, "nap", time.Hour); err != nil {
			return err
		}
		return awaitGo(ctx, r)
	}
	c.runOnce(h)
	s, err := c.next().Status(c.ctx, c.q, id)
	require.NoError(c, err)
	nap, _ := s.Journal.Suspension()
	require.Equal(c, []any{bourse.JobWaiting, bourse.EntrySleeping, s.Due}, []any{s.State, nap.Kind, nap.Until})
	require.WithinDuration(c, nap.At.Add(time.Hour), nap.Until, time.Millisecond)
	require.NoError(c, c.next().Promote(c.ctx, c.find(c.q, id).Locator))
	c.runOnce(h)
	err = c.next().Promote(c.ctx, c.find(c.q, id).Locator)
	require.ErrorIs(c, err, bourse.ErrPrecondition)
	require.ErrorContains(c, err, `signal "go"`)
	c.timelineIs(c.q, id, "slept nap", "awaiting go")
}

func swallowedSuspension(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, Inbox: bourse.InboxMemory{Window: time.Hour}})
	inbox, err := c.all[0].InboxContext(c.ctx, c.q)
	require.NoError(c, err)
	var runs atomic.Int32
	results := make(chan error, 4)
	h := inbox.Handle(durableHandler(func(ctx context.Context, r *durable.Run) error {
		_ = awaitGo(ctx, r)
		_, err := counted(ctx, r, "ship", &runs)
		results <- err
		return nil
	}))
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		err := h(ctx, d)
		results <- err
		return err
	}, bourse.WorkOptions{})
	id := c.enqueue(c.q, bourse.Message{})
	require.ErrorIs(c, receive(c, results), durable.ErrSuspended)
	require.NoError(c, receive(c, results))
	c.suspended(1)
	require.Zero(c, runs.Load())
	require.NoError(c, c.signal(id, "go", "on"))
	c.endsAs(id, bourse.JobDone)
	require.EqualValues(c, 1, runs.Load())
}

func earlySignals(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, Shards: 3})
	id := c.enqueue(c.q, bourse.Message{GroupID: "g"})
	require.NoError(c, c.signal(id, "before", "first"))
	require.NoError(c, c.signal(id, "before", "first"))
	require.ErrorIs(c, c.signal(id, "before", "second"), durable.ErrConflict)
	require.NoError(c, c.signal(id, "pay", "has the name of a step"))
	var runs atomic.Int32
	d := c.runOnce(func(ctx context.Context, r *durable.Run) error {
		_, err := counted(ctx, r, "pay", &runs)
		require.NoError(c, err)
		require.NoError(c, c.signal(id, "meanwhile", "second"))
		before, err := durable.Await[string](ctx, r, "before", -time.Second)
		require.NoError(c, err)
		meanwhile, err := durable.Await[string](ctx, r, "meanwhile", time.Hour)
		require.NoError(c, err)
		require.Equal(c, []string{"first", "second"}, []string{before, meanwhile})
		_, err = durable.Await[string](ctx, r, "never", 0)
		require.ErrorIs(c, err, durable.ErrTimeout)
		return nil
	})
	c.timelineIs(c.q, id, `signal pay "has the name of a step"`, "step pay 1", `received before "first"`, `received meanwhile "second"`,
		"timed_out never")
	require.NoError(c, c.signal(id, "before", "first"))
	conflict, late := c.signal(id, "before", "second"), c.signal(id, "never", "late")
	for err, want := range map[*error][]bool{&conflict: {true, true, false}, &late: {true, false, true}} {
		require.Equal(c, want,
			[]bool{errors.Is(*err, bourse.ErrPrecondition), errors.Is(*err, durable.ErrConflict), errors.Is(*err, durable.ErrTooLate)})
	}
	require.NoError(c, d.AckSync(c.ctx))
	require.ErrorIs(c, c.signal(id, "before", "first"), bourse.ErrNotFound)
}

// sameValueIsNoConflict sends a value as different JSON encoders write it.
func sameValueIsNoConflict(c *callers) {
	f := c.flows(bourse.Queue{Status: forAnHour}, nil)
	f.startWith(flow.Flow{}, flow.Chain(flow.NewStep("queued", f.inQ, 0), flow.NewStep("held", f.inQ, 0))...)
	for _, step := range []string{"queued", "held"} {
		require.NoError(c, f.signalStep(step, json.RawMessage(`{"id": 9007199254740993, "by": "\u003c\u00e9\/"}`)))
		require.NoError(c, f.signalStep(step, map[string]any{"by": "<é/", "id": int64(9007199254740993)}))
		require.ErrorIs(c, f.signalStep(step, map[string]any{"by": "<é/", "id": int64(9007199254740992)}), durable.ErrConflict)
	}
	require.NoError(c, c.signal(f.id+"/held", "markup", strings.Repeat("<", model.MaxValueBytes-2)))
}

func refusedSignals(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}},
		bourse.Queue{Name: c.r, Status: forAnHour}, bourse.Queue{Name: c.x})
	require.ErrorIs(c, c.signal("nobody", "go", 1), bourse.ErrNotFound)
	id := c.enqueue(c.q, bourse.Message{})
	c.invalid(c.signal(id, "", 1), "name")
	require.ErrorContains(c, c.signal(id, "go", strings.Repeat("v", durable.ValueBytesLimit)), "ValueBytesLimit")
	var runs atomic.Int32
	require.NoError(c, c.runOnce(func(ctx context.Context, r *durable.Run) error {
		_, err := counted(ctx, r, "pay", &runs)
		return err
	}).Reject("no"))
	c.ready(c.r, 1)
	require.ErrorIs(c, c.signal(id, "go", 1), bourse.ErrPrecondition)
	require.ErrorIs(c, durable.Signal(c.ctx, c.next(), c.r, id, "go", 1), durable.ErrDead)

	id = c.enqueue(c.x, bourse.Message{})
	c.invalid(durable.Signal(c.ctx, c.next(), c.x, id, "go", 1), "Queue.Status")
	c.invalid(durableHandler(awaitGo)(c.ctx, c.await(c.x)), "Queue.Status")
}

func racingSignals(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour})
	var saw sync.Map
	c.work(c.q, durableHandler(func(ctx context.Context, r *durable.Run) error {
		timeout := time.Duration(r.Delivery().Body[0]) * 500 * time.Microsecond
		signalled, err := durable.Await[bool](ctx, r, "go", timeout)
		if err != nil && !errors.Is(err, durable.ErrTimeout) {
			return err
		}
		saw.Store(r.Delivery().ID, signalled)
		return nil
	}), bourse.WorkOptions{Concurrency: 2})
	for i := range byte(8) {
		id := c.enqueue(c.q, bourse.Message{Body: []byte{i * i}})
		err := c.signal(id, "go", true)
		require.True(c, err == nil || errors.Is(err, durable.ErrTooLate) || errors.Is(err, bourse.ErrNotFound), "%v", err)
		c.endsAs(id, bourse.JobDone)
		signalled, _ := saw.Load(id)
		require.Equal(c, err == nil, signalled)
	}
}

func replayResumes(c *callers) {
	c.withDeadLetters(bourse.Queue{Status: forAnHour})
	var keys []string
	var runs atomic.Int32
	begin := func(_ context.Context, r *durable.Run) error {
		keys = append(keys, r.Key("pay"))
		require.NotEqual(c, r.Key("pay"), r.Key("ship"))
		return nil
	}
	pay := func(ctx context.Context, r *durable.Run) error {
		_, err := counted(ctx, r, "pay", &runs)
		return errors.Join(err, begin(ctx, r))
	}
	dieAndReturn := func(d *bourse.Delivery, timeline ...string) {
		require.NoError(c, d.Reject("no"))
		c.ready(c.r, 1)
		c.timelineIs(c.r, "job", timeline...)
		_, err := c.next().Replay(c.ctx, c.r, bourse.ReplayOptions{})
		require.NoError(c, err)
	}
	c.enqueue(c.q, bourse.Message{ID: "job"})
	require.NoError(c, c.runOnce(begin).Nack())
	dieAndReturn(c.runOnce(begin)) // before its first commit
	require.NoError(c, c.signal("job", "go", "on"))
	dieAndReturn(c.runOnce(pay), `signal go "on"`, "step pay 1")
	d := c.runOnce(func(ctx context.Context, r *durable.Run) error { return errors.Join(pay(ctx, r), awaitGo(ctx, r)) })
	require.NoError(c, d.AckAndPublish(c.ctx, bourse.Message{RoutingKey: c.q, ID: "job"}))
	require.Equal(c, []any{int32(1), keys[0], keys[0], keys[0]}, []any{runs.Load(), keys[1], keys[2], keys[3]})
	c.runOnce(pay)
	require.EqualValues(c, 2, runs.Load(), "a later job with the ID begins anew")
	require.NotEqual(c, keys[0], keys[4])
}

func staleRun(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	id := c.enqueue(c.q, bourse.Message{})
	late := c.await(c.q)
	var runs atomic.Int32
	err := durableHandler(func(ctx context.Context, r *durable.Run) error {
		_, err := durable.Step(ctx, r, "pay", func(context.Context) (string, error) {
			require.NoError(c, late.Extend(time.Nanosecond))
			c.runOnce(func(context.Context, *durable.Run) error { return nil })
			return "late", nil
		})
		require.ErrorIs(c, err, bourse.ErrStaleDelivery)
		_, _ = counted(ctx, r, "refund", &runs)
		return nil
	})(c.ctx, late)
	require.ErrorIs(c, err, bourse.ErrStaleDelivery, "a failed commit cannot be swallowed")
	require.Zero(c, runs.Load())
	c.timelineIs(c.q, id)
}

func durableFlowStep(c *callers) {
	var runs atomic.Int32
	var keys sync.Map
	approve := durable.ResultHandler(func(ctx context.Context, r *durable.Run, n int) (int, error) {
		keys.Store(r.Key("pay"), true)
		if _, err := counted(ctx, r, "pay", &runs); err != nil {
			return 0, err
		}
		more, err := durable.Await[int](ctx, r, "go", time.Hour)
		return n + more, err
	})
	f := c.flows(bourse.Queue{Status: forAnHour}, map[string]stepHandler{
		"approve": func(ctx context.Context, _ *bourse.Broker, n int, d *bourse.Delivery) (int, error) {
			return approve(ctx, n, d)
		},
	})
	f.serve(c.q)
	steps := flow.Chain(flow.NewStep("approve", f.inQ, 1), flow.NewStep("sum", f.inQ, 100))
	_, err := flow.Start(c.ctx, c.next(), flow.Flow{ID: f.id, Steps: steps})
	require.NoError(c, err)
	c.suspended(1)
	require.NoError(c, c.signal(f.id+"/approve", "go", 10))
	status, err := flow.Wait(c.ctx, c.next(), f.id)
	require.NoError(c, err)
	require.Equal(c, flow.Done, status.State)
	require.Equal(c, "111", string(c.endsAs(f.id+"/sum", bourse.JobDone).Result))
	distinct := 0
	for range keys.Range {
		distinct++
	}
	require.Equal(c, []int{1, 1}, []int{int(runs.Load()), distinct})
}

func transientDurable(c *callers) {
	c.declare(bourse.Queue{Name: c.q}, bourse.Queue{Name: c.r, Transient: true, AutoDelete: true})
	for _, queue := range []string{c.q, c.r} {
		var runs atomic.Int32
		done := make(chan int32, 1)
		c.work(queue, durableHandler(func(ctx context.Context, r *durable.Run) error {
			n, err := counted(ctx, r, "pay", &runs)
			err = errors.Join(err, durable.Sleep(ctx, r, "nap", time.Nanosecond))
			if err == nil {
				done <- n
			}
			return err
		}), bourse.WorkOptions{})
		c.enqueue(queue, bourse.Message{Transient: true})
		require.EqualValues(c, 1, receive(c, done))
	}
}
