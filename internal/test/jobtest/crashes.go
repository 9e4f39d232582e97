package jobtest

import (
	"context"
	"errors"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// panicsCountCrashes is a program whose loop panics at one message, and which is started again until that message is dead.
func panicsCountCrashes(c *callers) {
	c.declare(bourse.Queue{Name: c.q, MaxCrashes: 3, DeadLetter: bourse.DeadLetter{RoutingKey: c.r}}, bourse.Queue{Name: c.r})
	c.enqueue(c.q, bourse.Message{ID: "poison"})
	c.enqueue(c.q, bourse.Message{ID: "behind"})
	start := func() (d *bourse.Delivery) {
		defer func() { _ = recover() }()
		sub, err := c.next().Subscribe(c.ctx, c.q, bourse.SubscribeOptions{})
		require.NoError(c, err)
		defer func() { require.NoError(c, sub.Close()) }()
		d, err = sub.Next(c.ctx)
		require.NoError(c, err)
		if d.ID == "poison" {
			panic("poison")
		}
		return d
	}
	for failures := range 3 {
		d := start()
		require.Equal(c, "poison", d.ID)
		require.Equal(c, failures, d.Failures)
	}
	for range 2 { // the first Close is an ordinary one
		d := start()
		require.Equal(c, "behind", d.ID)
		require.Zero(c, d.Failures)
	}
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	require.Contains(c, c.get(c.r).Deaths[0].Note, "it probably ends its process")
}

func brokenWorkerKillsNothing(c *callers) {
	const jobs = 8
	c.declare(bourse.Queue{Name: c.q})
	sound, err := c.next().Subscribe(c.ctx, c.q, bourse.SubscribeOptions{})
	require.NoError(c, err)
	defer func() { require.NoError(c, sound.Close()) }()
	c.work(c.q, func(context.Context, *bourse.Delivery) error { return errors.New("broken") }, bourse.WorkOptions{Concurrency: jobs})
	for range jobs {
		c.enqueue(c.q, bourse.Message{})
	}
	for range jobs { // it acks none, so the broken worker always has fewer unacked messages
		d, err := sound.Next(c.ctx)
		require.NoError(c, err)
		require.LessOrEqual(c, d.Failures, 1)
	}
}
