package jobtest

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

func rejectedJobIsDeadLettered(c *callers) {
	c.declare(bourse.Queue{Name: c.q, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}}, bourse.Queue{Name: c.r})
	ids := make(chan string, 1)
	c.work(c.q, func(_ context.Context, d *bourse.Delivery) error { ids <- d.ID; return bourse.Reject(nil) }, bourse.WorkOptions{})
	id := c.enqueue(c.q, bourse.Message{})
	require.Equal(c, id, receive(c, ids))
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	require.Equal(c, id, c.get(c.r).ID)
}
