package jobtest

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// groupFull checks that err refuses a message of the group "a" in c.q.
func (c *callers) groupFull(err error) {
	c.Helper()
	require.ErrorIs(c, err, bourse.ErrGroupFull)
	require.ErrorIs(c, err, bourse.ErrQueueFull)
	for _, name := range []string{c.q, `group "a"`, "Queue.GroupMaxMessages"} {
		require.ErrorContains(c, err, name)
	}
}

func (c *callers) awaitBacklog(group string, n int) {
	c.Helper()
	testenv.Until(c, func() bool { return c.groupStats(c.q, group).Backlog == n }, "the backlog of "+group)
}

func jobContinuesInFullGroup(c *callers) {
	c.declare(bourse.Queue{Name: c.q, GroupMaxMessages: 1})
	next := bourse.Message{RoutingKey: c.q, GroupID: "a"}
	c.enqueue(c.q, next)
	d := c.get(c.q)
	c.enqueue(c.q, next)
	c.groupFull(c.next().Publish(c.ctx, next))
	require.NoError(c, d.AckAndPublish(c.ctx, next, next))
	c.awaitBacklog("a", 3)
}

func fullGroupRefusesNew(c *callers) {
	q := bourse.Queue{Name: c.q, GroupMaxMessages: 2, MaxMessages: 5, Overflow: bourse.DropHead}
	q.Dedup.Window = time.Hour
	c.declare(q, bourse.Queue{Name: c.r}, bourse.Exchange{Name: c.x, Kind: bourse.Fanout},
		bourse.Binding{Exchange: c.x, Queue: c.q}, bourse.Binding{Exchange: c.x, Queue: c.r})
	a, b := bourse.Message{RoutingKey: c.q, GroupID: "a"}, bourse.Message{RoutingKey: c.q, GroupID: "b"}
	known, none := bourse.Message{RoutingKey: c.q, GroupID: "a", ID: "known"}, bourse.Message{RoutingKey: c.q}
	c.groupFull(c.next().PublishAtomic(c.ctx, []bourse.Message{a, b, a, a}))
	c.enqueue(c.q, known)
	d := c.get(c.q)
	c.enqueue(c.q, bourse.Message{GroupID: "a", Delay: time.Hour})
	var batch *bourse.BatchError
	require.ErrorAs(c, c.next().PublishBatch(c.ctx, []bourse.Message{a, a, known, none, none, none}), &batch)
	c.groupFull(batch.Errs[1])
	batch.Errs[1] = nil
	require.Equal(c, make([]error, 6), batch.Errs)

	c.groupFull(c.next().Publish(c.ctx, bourse.Message{Exchange: c.x, GroupID: "a", Transient: true}))
	c.awaitStats(c.r, func(s bourse.QueueStats) bool { return s.Ready == 1 })
	require.ErrorIs(c, d.AckAndPublish(c.ctx, b, b, b), bourse.ErrGroupFull)
	require.NoError(c, d.Release(time.Hour))
	c.awaitBacklog("a", 3)
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Rejected == 4 && s.Evicted == 0 })

	q.MaxMessages = 10
	q.GroupMaxMessages = 1
	require.NoError(c, c.next().Update(c.ctx, q))
	require.NoError(c, c.next().PublishAtomic(c.ctx, []bourse.Message{b, known}))
	require.ErrorIs(c, c.next().Publish(c.ctx, b), bourse.ErrGroupFull)
	require.Equal(c, 3, c.groupStats(c.q, "a").Backlog)
}

func fullGroupTakesAccepted(c *callers) {
	c.declare(bourse.Queue{Name: c.q, GroupMaxMessages: 1}, bourse.Queue{Name: c.r, DeadLetter: bourse.DeadLetter{RoutingKey: c.q}},
		bourse.Exchange{Name: c.x, Delayed: true}, bourse.Binding{Exchange: c.x, Queue: c.q})
	step := bourse.Kind[int]{Name: "step", Queue: c.q, Defaults: bourse.Message{GroupID: "a"}}
	two := flow.Flow{Steps: []flow.Step{flow.NewStep("one", step, 1), flow.NewStep("two", step, 2)}}
	_, err := flow.Start(c.ctx, c.next(), two)
	require.NoError(c, err)
	c.awaitBacklog("a", 2)
	for _, b := range c.all { // each has to be up to date, as for MaxMessages
		_, err = b.GroupStats(c.ctx, c.q, "a")
		require.NoError(c, err)
	}
	_, err = flow.Start(c.ctx, c.next(), two)
	c.groupFull(err)

	c.enqueue(c.r, bourse.Message{GroupID: "a"})
	require.NoError(c, c.get(c.r).Reject(""))
	late := delayedFor(c.x, time.Hour, "late")
	late.GroupID = "a"
	c.publish(late)
	c.release(1)
	c.awaitBacklog("a", 4)
}
