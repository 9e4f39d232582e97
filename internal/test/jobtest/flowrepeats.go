package jobtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// batch adds a job for each number to a new Batch, and flushes or closes it.
func (f *flows) batch(settings flow.Flow, closes bool, numbers ...int) error {
	batch, err := flow.NewBatch(f.next(), settings)
	for i := 0; i < len(numbers) && err == nil; i++ {
		err = batch.Add(f.ctx, flow.NewJob(f.inQ, numbers[i]))
	}
	switch {
	case err != nil:
		return err
	case closes:
		return batch.Close(f.ctx)
	}
	return batch.Flush(f.ctx)
}

func upTo(n int) (numbers []int) {
	for i := range n {
		numbers = append(numbers, i)
	}
	return numbers
}

// forgotten waits until the retention of the flow is over.
func (f *flows) forgotten() {
	f.Helper()
	testenv.Until(f, func() bool {
		_, err := flow.Get(f.ctx, f.next(), f.id)
		return errors.Is(err, bourse.ErrNotFound)
	}, "the end of the retention")
}

func differingBatchIsRefused(c *callers) {
	const ann, bob, cy, di = 1, 2, 3, 4
	f := c.flows(bourse.Queue{}, nil)
	same := f.flow(0)
	require.NoError(c, f.batch(same, false, bob, cy))
	otherEnd, noEnd := same, same
	otherEnd.OnEnd = flow.NewJob(f.inR, 1)
	noEnd.OnEnd = flow.Job{}
	for name, err := range map[string]error{
		"other jobs":       f.batch(same, true, ann, bob, cy, di),
		"before Close":     f.batch(same, false, ann),
		"another order":    f.batch(same, true, cy, bob),
		"fewer jobs":       f.batch(same, true, bob),
		"another callback": f.batch(otherEnd, true, bob, cy),
		"no callback":      f.batch(noEnd, true, bob, cy, di),
	} {
		require.ErrorIs(c, err, bourse.ErrPrecondition, name)
		require.NotErrorIs(c, err, bourse.ErrUnknownOutcome, name)
	}
	f.awaitCounts(flow.Counts{Total: 2, Active: 2})
	require.NoError(c, f.batch(same, true, bob, cy, di))
	require.ErrorIs(c, f.batch(same, true, bob, cy), bourse.ErrPrecondition)
	require.ErrorIs(c, f.batch(same, true, bob, cy, ann), bourse.ErrPrecondition)
	require.NoError(c, f.batch(same, true, bob, cy, di))
	f.awaitCounts(flow.Counts{Total: 3, Active: 3})
}

func nothingIsStoredAfterDifference(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	require.NoError(c, f.batch(flow.Flow{ID: f.id}, false, upTo(100)...))
	other := upTo(200)
	other[0] = -1
	require.ErrorIs(c, f.batch(flow.Flow{ID: f.id}, true, other...), bourse.ErrPrecondition)
	require.ErrorIs(c, f.batch(f.flow(0), true, upTo(100)...), bourse.ErrPrecondition)
	f.awaitCounts(flow.Counts{Total: 100, Active: 100})
}

func differingStartIsRefused(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	start := func(m bourse.Message) error {
		_, err := flow.Start(c.ctx, c.next(), f.flow(0, flow.NewStep("a", f.inQ.With(m), 1)))
		return err
	}
	attempt := func(n int) bourse.Message {
		now := time.Now().Add(time.Hour + time.Duration(n)*time.Second)
		return bourse.Message{Timestamp: now, DeliverAt: now, TTL: time.Hour + time.Duration(n), Headers: map[string]any{
			"tenant": "acme", "traceparent": fmt.Sprint(n), "X-B3-SpanId": fmt.Sprint(n), "sent": now,
		}}
	}
	require.NoError(c, start(attempt(1)))
	require.NoError(c, start(attempt(2)))
	for name, change := range map[string]func(*bourse.Message){
		"Priority":   func(m *bourse.Message) { m.Priority = 1 },
		"GroupID":    func(m *bourse.Message) { m.GroupID = "g" },
		"TTL":        func(m *bourse.Message) { m.TTL = time.Minute },
		"Delay":      func(m *bourse.Message) { m.Delay = time.Minute },
		"Timeout":    func(m *bourse.Message) { m.Timeout = time.Minute },
		"MaxRetries": func(m *bourse.Message) { m.MaxRetries = 2 },
		"Retry":      func(m *bourse.Message) { m.Retry = &bourse.Backoff{Min: time.Second} },
		"Properties": func(m *bourse.Message) { m.Properties = []byte("x") },
		"a header":   func(m *bourse.Message) { m.Headers["tenant"] = "other" },
		"no header":  func(m *bourse.Message) { delete(m.Headers, "tenant") },
	} {
		m := attempt(1)
		change(&m)
		require.ErrorIs(c, start(m), bourse.ErrPrecondition, name)
	}
}

func repeatedFlowNeedsNoRoom(c *callers) {
	f := c.flows(bourse.Queue{MaxMessages: 2}, nil)
	steps := []flow.Step{flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2)}
	f.start(0, steps...)
	c.ready(c.q, 2)
	f.start(0, steps...)
	require.NoError(c, errors.Join(c.get(c.q).AckSync(c.ctx), c.get(c.q).AckSync(c.ctx)))

	f.id += "-batch"
	require.NoError(c, f.batch(f.flow(0), false, 1, 2))
	c.ready(c.q, 2)
	require.ErrorIs(c, f.batch(f.flow(0), true, 1, 2, 3), bourse.ErrQueueFull)
	require.ErrorIs(c, f.batch(f.flow(0), true, 1, 3), bourse.ErrPrecondition)
	require.NoError(c, f.batch(f.flow(0), true, 1, 2))
}

func retriedAddKeepsStep(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	f.start(0, flow.NewStep("a", f.inQ, 0))
	c.ready(c.q, 1)
	d := c.get(c.q)
	require.NoError(c, flow.Add(c.ctx, c.next(), d, flow.NewStep("x", f.inR, 1)))
	require.NoError(c, flow.Add(c.ctx, c.next(), d, flow.NewStep("x", f.inR, 2), flow.NewStep("y", f.inR, 10, "x")))
	require.NoError(c, d.Ack())
	f.serve(c.r)
	require.Subset(c, f.ends(flow.Done, flow.Counts{Total: 3, Done: 3}), []string{"x:done=1", "y:done=11"})
}

func reusedFlowIDIsAnotherFlow(c *callers) {
	f := c.flows(bourse.Queue{
		Inbox: bourse.InboxMemory{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour},
	}, nil)
	inbox, err := c.all[0].InboxContext(c.ctx, c.q)
	require.NoError(c, err)
	var ran []string
	handle := inbox.Handle(func(_ context.Context, d *bourse.Delivery) error {
		ran = append(ran, strings.TrimPrefix(d.ID, f.id))
		return nil
	})
	for range 2 {
		steps := flow.Chain(flow.NewStep("a", f.inQ, 1), flow.NewStep("b", f.inQ, 2))
		_, err := flow.Start(c.ctx, c.next(), flow.Flow{ID: f.id, Retention: time.Millisecond, Steps: steps})
		require.NoError(c, err)
		_, err = c.next().Status(c.ctx, c.q, f.id+"/b")
		require.ErrorIs(c, err, bourse.ErrNotFound, "it is not released yet")
		_, err = c.next().Wait(c.ctx, c.q, f.id+"/b")
		require.ErrorIs(c, err, bourse.ErrNotFound)
		for range steps {
			var d *bourse.Delivery
			testenv.Until(c, func() bool { d, err = c.all[0].Get(c.ctx, c.q); return err == nil })
			require.NoError(c, handle(c.ctx, d))
			seen, err := inbox.Seen(c.ctx, d)
			require.True(c, seen || err != nil)
		}
		f.forgotten()
	}
	require.Equal(c, []string{"/a", "/b", "/a", "/b"}, ran)
}
