package jobtest

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/inspect"
)

func rescheduleBothWays(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Status: forAnHour, Shards: 2}, bourse.Queue{Name: c.r})
	tomorrow := c.next().Clock().Now().Add(24 * time.Hour)
	for _, m := range []bourse.Message{{RoutingKey: c.q}, {RoutingKey: c.r}, {RoutingKey: c.r, Transient: true}} {
		queue := m.RoutingKey
		id := c.enqueue(queue, m)
		require.NoError(c, c.next().Reschedule(c.ctx, queue, id, tomorrow))
		found, err := inspect.Find(c.ctx, c.next(), queue, id)
		require.NoError(c, err)
		require.Equal(c, bourse.StateDelayed, found.State)
		require.WithinDuration(c, tomorrow, found.ReadyAt, 0)

		require.NoError(c, c.next().Reschedule(c.ctx, queue, id, tomorrow.Add(-48*time.Hour)))
		require.Equal(c, id, c.get(queue).ID)
		require.ErrorIs(c, c.next().Reschedule(c.ctx, queue, id, tomorrow), bourse.ErrNotWaiting)
	}
}

func rescheduleRefusals(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	now := c.next().Clock().Now()
	kind := bourse.Kind[int]{Name: "sleeper", Queue: c.q}
	id, err := kind.Enqueue(c.ctx, c.next(), 1)
	require.NoError(c, err)
	require.ErrorIs(c, c.next().Reschedule(c.ctx, c.q, "unknown", now), bourse.ErrNotFound)
	require.ErrorIs(c, c.next().Reschedule(c.ctx, c.r, id, now), bourse.ErrNotFound)
	for _, at := range []time.Time{{}, now.Add(bourse.MaxDelay + time.Hour), now.AddDate(5000, 0, 0)} {
		var bad *bourse.InvalidError
		require.ErrorAs(c, c.next().Reschedule(c.ctx, c.q, id, at), &bad)
		require.Equal(c, "at", bad.Field)
	}

	sleep := func(ctx context.Context, r *durable.Run, _ int) error { return durable.Sleep(ctx, r, "nap", time.Hour) }
	c.work(c.q, bourse.Mux(kind.Handle(durable.Handler(sleep))), bourse.WorkOptions{})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Suspended == 1 })
	require.ErrorIs(c, c.next().Reschedule(c.ctx, c.q, id, now), bourse.ErrPrecondition)
}
