package jobtest

import (
	"context"
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// autoPrefetchKeepsOrder checks that jobs keep their order, and do not wait behind a long one.
func autoPrefetchKeepsOrder(c *callers) {
	const jobs, long = 100, 70
	c.declare(bourse.Queue{Name: c.q})
	ms := make([]bourse.Message, jobs)
	for i := range ms {
		ms[i] = bourse.Message{RoutingKey: c.q, ID: fmt.Sprint(i), Mandatory: true}
	}
	ms[40].MaxRetries = bourse.NoRetry
	require.NoError(c, c.next().PublishBatch(c.ctx, ms))
	began, goOn := make(chan string, jobs), make(chan struct{})
	c.work(c.q, func(ctx context.Context, d *bourse.Delivery) error {
		began <- d.ID
		if d.ID == ms[long].ID {
			select {
			case <-goOn:
			case <-ctx.Done():
			}
		}
		return nil
	}, bourse.WorkOptions{AutoPrefetch: true})
	for i := range ms {
		require.Equal(c, ms[i].ID, receive(c, began))
		if i == long {
			c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == long && s.Unacked == 1 })
			close(goOn)
		}
	}
	require.Zero(c, c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == jobs }).Failed)
}

func autoPrefetchExcludesPrefetch(c *callers) {
	h := func(context.Context, *bourse.Delivery) error { return nil }
	err := c.next().Work(c.ctx, c.q, h, bourse.WorkOptions{AutoPrefetch: true, Prefetch: 2})
	require.ErrorIs(c, err, bourse.ErrInvalid)
	require.ErrorContains(c, err, "set only one")
}
