package jobtest

import (
	"context"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func awaitContextEnd(ctx context.Context, _ *bourse.Delivery) error {
	<-ctx.Done()
	return ctx.Err()
}

// timeoutSurvivesReplay checks that a timeout ends the handler, and stays with the message through death, edit and replay.
func timeoutSurvivesReplay(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxRetries: bourse.NoRetry, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}},
		bourse.Queue{Name: c.r})
	c.enqueue(c.q, bourse.Message{Timeout: time.Millisecond})
	require.NoError(c, c.next().WorkOne(c.ctx, c.q, awaitContextEnd, bourse.WorkOptions{}))
	b := c.next()
	var dead *bourse.Browsed
	testenv.Until(c, func() bool {
		for m, err := range b.Browse(c.ctx, c.r, bourse.BrowseOptions{}) {
			require.NoError(c, err)
			dead = m
		}
		return dead != nil
	})
	require.Equal(c, "context deadline exceeded (exceeded Message.Timeout of 1ms)", dead.Deaths[0].Note)
	require.Nil(c, dead.Headers)
	edit := func(m *bourse.Message) error { m.Headers = map[string]any{"a": "b"}; return nil }
	require.NoError(c, b.Edit(c.ctx, dead.Locator, edit))
	_, err := b.Replay(c.ctx, c.r, bourse.ReplayOptions{})
	require.NoError(c, err)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	d := c.get(c.q)
	require.Equal(c, time.Millisecond, d.Timeout)
	require.Equal(c, map[string]any{"a": "b"}, d.Headers)
}

// longerJobTimeoutHolds checks that a timeout holds that is longer than those of queue and Work.
func longerJobTimeoutHolds(c *callers) {
	c.declare(bourse.Queue{Name: c.q, AckDeadline: time.Hour})
	c.enqueue(c.q, bourse.Message{Timeout: 24 * time.Hour})
	var ctxEnd, deliveryEnd time.Time
	require.NoError(c, c.next().WorkOne(c.ctx, c.q, func(ctx context.Context, d *bourse.Delivery) error {
		ctxEnd, _ = ctx.Deadline()
		deliveryEnd = d.Deadline()
		return nil
	}, bourse.WorkOptions{Timeout: time.Minute, Middleware: bourse.Chain(bourse.Timeout(time.Second))}))
	require.WithinDuration(c, time.Now().Add(24*time.Hour), ctxEnd, testenv.Limit)
	require.WithinDuration(c, ctxEnd.Add(time.Hour), deliveryEnd, testenv.Limit, "an AckDeadline to clean up")
}

func scheduleKeepsKindAndTimeout(c *callers) {
	m, err := bourse.Kind[int]{Name: "sweep", Queue: c.q, Defaults: bourse.Message{Timeout: time.Minute}}.Message(1)
	require.NoError(c, err)
	every := bourse.Schedule{Name: c.x, Every: time.Second, Message: m}
	c.declare(bourse.Queue{Name: c.q}, every)
	c.declare(every)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Ready > 0 })
	d := c.get(c.q)
	require.Equal(c, "sweep 1m0s", fmt.Sprint(d.Kind(), " ", d.Timeout))
	every.Message.Timeout++
	require.ErrorContains(c, c.next().Declare(c.ctx, every), "Message.Timeout")
	require.NoError(c, c.next().Delete(c.ctx, every))
}

func middlewareOrder(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	var order []string
	named := func(name string) bourse.Middleware {
		return func(next bourse.Handler) bourse.Handler {
			return func(ctx context.Context, d *bourse.Delivery) error {
				order = append(order, name)
				err := next(ctx, d)
				order = append(order, fmt.Sprint(name, ": ", err))
				return err
			}
		}
	}
	enqueueKind(c, bourse.Kind[int]{Name: "slow", Queue: c.q}, 1)
	b := c.next()
	chain := bourse.Chain(named("a"), bourse.Metrics(), named("b"), bourse.Timeout(time.Millisecond))
	require.NoError(c, b.WorkOne(c.ctx, c.q, awaitContextEnd, bourse.WorkOptions{Middleware: chain}))
	require.Equal(c, []string{"a", "b", "b: context deadline exceeded", "a: context deadline exceeded"}, order)
	var counted []string
	for _, k := range inspect.Activity(c, b).Kinds {
		if k.Queue == c.q {
			counted = append(counted, fmt.Sprint(k.Kind, k.Done, k.Failed, k.Handled.Count()))
		}
	}
	require.Equal(c, []string{"slow0 1 1"}, counted)
}
