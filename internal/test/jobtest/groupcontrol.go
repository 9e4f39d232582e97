package jobtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// This file has the pause and the limits of one message group.

var twiceADay = bourse.Rate{Deliveries: 2, Per: 24 * time.Hour, Burst: 2}

func (c *callers) enqueueIn(queue, group string, n int) {
	c.Helper()
	for range n {
		c.enqueue(queue, bourse.Message{GroupID: group})
	}
}

func (c *callers) pauseGroup(group string) {
	c.Helper()
	require.NoError(c, c.next().PauseGroup(c.ctx, c.q, group))
}

func (c *callers) resumeGroup(group string) {
	c.Helper()
	require.NoError(c, c.next().ResumeGroup(c.ctx, c.q, group))
}

func (c *callers) limitGroup(group string, l bourse.GroupLimits) {
	c.Helper()
	require.NoError(c, c.next().SetGroupLimits(c.ctx, c.q, group, l))
}

func (c *callers) configured(after string, n int) []bourse.GroupStats {
	c.Helper()
	page, err := c.next().ConfiguredGroups(c.ctx, c.q, after, n)
	require.NoError(c, err)
	return page
}

// takeAll gets messages until there is none, and leaves them unacked. It counts them by their groups.
func (c *callers) takeAll() map[string]int {
	c.Helper()
	taken := map[string]int{}
	for {
		d, err := c.next().Get(c.ctx, c.q)
		if err != nil {
			require.ErrorIs(c, err, bourse.ErrEmpty)
			return taken
		}
		taken[d.GroupID]++
	}
}

func pausedGroupHoldsUpNoOther(c *callers, q bourse.Queue, opts bourse.WorkOptions) {
	q.Name = c.q
	c.declare(q)
	c.pauseGroup("paused")
	for _, id := range []string{"first", "second"} {
		c.enqueue(c.q, bourse.Message{ID: id, GroupID: "paused", Priority: 9})
	}
	ran := make(chan string, 4)
	c.work(c.q, func(_ context.Context, d *bourse.Delivery) error {
		ran <- d.ID
		return nil
	}, opts)
	for _, group := range []string{"other", ""} {
		id := c.enqueue(c.q, bourse.Message{GroupID: group})
		require.Equal(c, id, receive(c, ran))
	}
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 2 })
	require.Equal(c, []int{2, 2, 1}, []int{s.Ready, s.PausedReady, s.PausedGroups})
	require.Zero(c, s.Oldest)
	c.resumeGroup("paused")
	require.Equal(c, []string{"first", "second"}, []string{receive(c, ran), receive(c, ran)})
}

func groupPauseWithPriorities(c *callers) {
	pausedGroupHoldsUpNoOther(c,
		bourse.Queue{Priorities: 10, Fairness: bourse.Fairness{Aging: time.Second}}, bourse.WorkOptions{AutoPrefetch: true})
}

func groupPauseWithActiveConsumer(c *callers) {
	pausedGroupHoldsUpNoOther(c,
		bourse.Queue{SingleActiveConsumer: true, Rate: bourse.Rate{Deliveries: 4, Per: time.Hour}}, bourse.WorkOptions{})
}

func groupPauseWithShards(c *callers) {
	pausedGroupHoldsUpNoOther(c, bourse.Queue{Shards: 3}, bourse.WorkOptions{Concurrency: 2})
}

func groupPauseInTransientQueue(c *callers) {
	pausedGroupHoldsUpNoOther(c, bourse.Queue{Transient: true, AutoDelete: true}, bourse.WorkOptions{})
}

func groupPauseLetsJobFinish(c *callers) {
	c.declare(bourse.Queue{Name: c.q, GroupConcurrency: 2})
	c.enqueueIn(c.q, "g", 2)
	done, failing := c.get(c.q), c.get(c.q)
	c.pauseGroup("g")
	c.noDelivery(c.q, bourse.ErrEmpty)
	require.NoError(c, done.AckSync(c.ctx))
	require.NoError(c, failing.Nack())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.PausedReady == 1 })
	c.noDelivery(c.q, bourse.ErrHeldBack)

	require.NoError(c, c.next().Pause(c.ctx, c.q))
	require.NoError(c, c.next().Resume(c.ctx, c.q))
	c.noDelivery(c.q, bourse.ErrHeldBack)
	require.NoError(c, c.next().Pause(c.ctx, c.q))
	c.resumeGroup("g")
	c.noDelivery(c.q, bourse.ErrHeldBack)
	require.NoError(c, c.next().Resume(c.ctx, c.q))
	require.Equal(c, failing.ID, c.get(c.q).ID)
}

func getPassesPausedGroup(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	c.pauseGroup("paused")
	c.enqueueIn(c.q, "paused", 1)
	c.enqueueIn(c.q, "busy", 2)
	c.get(c.q)
	id := c.enqueue(c.q, bourse.Message{Transient: true})
	require.Equal(c, id, c.get(c.q).ID)
	c.noDelivery(c.q, bourse.ErrHeldBack)
}

func groupHasOwnConcurrency(c *callers) {
	c.declare(bourse.Queue{Name: c.q, GroupConcurrency: 2})
	for group, n := range map[string]int{"low": 1, "high": 3, "free": bourse.NoLimit, "usual": 0} {
		c.limitGroup(group, bourse.GroupLimits{Concurrency: n})
		c.enqueueIn(c.q, group, 4)
	}
	require.Equal(c, map[string]int{"low": 1, "usual": 2, "high": 3, "free": 4}, c.takeAll())
	c.limitGroup("low", bourse.GroupLimits{})
	c.limitGroup("high", bourse.GroupLimits{})
	require.Equal(c, map[string]int{"low": 1}, c.takeAll())
}

func groupHasOwnRate(c *callers) {
	q := bourse.Queue{Name: c.q, GroupConcurrency: bourse.NoLimit}
	c.declare(q)
	c.limitGroup("own", bourse.GroupLimits{Rate: twiceADay})
	c.enqueueIn(c.q, "own", 4)
	require.Equal(c, map[string]int{"own": 2}, c.takeAll())
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return !s.HeldUntil.IsZero() })

	c.limitGroup("own", bourse.GroupLimits{Concurrency: 9, Rate: bourse.Rate{Deliveries: 2, Per: 24 * time.Hour}})
	c.limitGroup("exempt", bourse.GroupLimits{Rate: bourse.Rate{Deliveries: bourse.NoLimit}})
	c.limitGroup("higher", bourse.GroupLimits{Rate: twiceADay})
	q.GroupRate = bourse.Rate{Deliveries: 1, Per: 24 * time.Hour}
	require.NoError(c, c.next().Update(c.ctx, q))
	for _, group := range []string{"exempt", "higher", "usual"} {
		c.enqueueIn(c.q, group, 3)
	}
	require.Equal(c, map[string]int{"usual": 1, "higher": 2, "exempt": 3}, c.takeAll(), "nothing has refilled the first bucket")

	c.work(c.q, func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	c.limitGroup("own", bourse.GroupLimits{Rate: bourse.Rate{Deliveries: 1, Per: 10 * time.Millisecond}})
	c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.Acked == 2 })
}

func groupControlsEndWithQueue(c *callers) {
	q, limits := bourse.Queue{Name: c.q}, bourse.GroupLimits{Concurrency: 5, Rate: twiceADay}
	c.declare(q)
	var calls sync.WaitGroup
	pausing, limiting := c.next(), c.next()
	var errs [2]error
	calls.Go(func() { errs[0] = pausing.PauseGroup(c.ctx, c.q, "g") })
	calls.Go(func() { errs[1] = limiting.SetGroupLimits(c.ctx, c.q, "g", limits) })
	calls.Wait()
	require.Equal(c, [2]error{}, errs)
	c.enqueueIn(c.q, "g", 1)
	_, err := c.next().Purge(c.ctx, c.q)
	require.NoError(c, err)
	q.Priorities = 2
	require.NoError(c, c.next().Update(c.ctx, q))
	q.MaxRetries = 3
	_, err = c.next().Reconcile(c.ctx, bourse.ReconcileOptions{}, q)
	require.NoError(c, err)
	require.Equal(c, []bourse.GroupStats{{ID: "g", Paused: true, Limits: limits}}, c.configured("", 10))
	c.resumeGroup("g")
	require.Equal(c, []bourse.GroupStats{{ID: "g", Limits: limits}}, c.configured("", 10))

	require.NoError(c, c.next().Delete(c.ctx, q))
	require.ErrorIs(c, c.next().ResumeGroup(c.ctx, c.q, "g"), bourse.ErrNotFound)
	c.declare(q)
	require.Empty(c, c.configured("", 10))
}

func groupControlPagesAreMerged(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Shards: 3})
	var want, got []string
	for i := range 7 {
		want = append(want, fmt.Sprint("tenant ", i))
		c.pauseGroup(want[i])
	}
	for page := c.configured("", 3); len(page) > 0; page = c.configured(page[len(page)-1].ID, 3) {
		require.Len(c, page, min(3, len(want)-len(got)))
		for _, g := range page {
			got = append(got, g.ID)
		}
	}
	require.Equal(c, want, got)
	s := c.awaitStats(c.q, func(s bourse.QueueStats) bool { return s.PausedGroups == 7 })
	require.Less(c, s.Shards[0].PausedGroups, 7)
	refused := 0
	for shard := range 3 {
		if err := c.next().ResumeGroup(c.ctx, bourse.ShardName(c.q, shard), want[0]); err != nil {
			c.invalid(err, "queue")
			refused++
		}
	}
	require.Equal(c, 2, refused)
	require.Equal(c, want[1], c.configured("", 1)[0].ID)
}

func stepInPausedGroup(c *callers) {
	f := c.flows(bourse.Queue{}, nil)
	c.pauseGroup("g")
	grouped := f.inQ
	grouped.Defaults.GroupID = "g"
	f.startWith(flow.Flow{Name: f.id}, flow.NewStep("a", grouped, 1))
	f.awaitActivity("a", flow.Activity{State: flow.JobReady, NoConsumer: true, GroupPaused: true})
	f.awaitAttention("")
	c.resumeGroup("g")
	f.awaitAttention(flow.AttentionNoConsumer)
}

func invalidGroupControls(c *callers) {
	c.declare(bourse.Queue{Name: c.q})
	require.ErrorContains(c, c.next().PauseGroup(c.ctx, c.q, ""), "Pause and Resume control a whole queue")
	for _, group := range []string{"", "a\n", strings.Repeat("a", bourse.MaxNameBytes+1)} {
		c.invalid(c.next().ResumeGroup(c.ctx, c.q, group), "group")
		c.invalid(c.next().SetGroupLimits(c.ctx, c.q, group, bourse.GroupLimits{}), "group")
	}
	for field, l := range map[string]bourse.GroupLimits{
		"GroupLimits.Concurrency":     {Concurrency: bourse.MaxGroupConcurrency + 1},
		"GroupLimits.Rate":            {Rate: bourse.Rate{Deliveries: bourse.NoLimit, Burst: 1}},
		"GroupLimits.Rate.Deliveries": {Rate: bourse.Rate{Deliveries: -2}},
		"GroupLimits.Rate.Per":        {Rate: bourse.Rate{Per: time.Second}},
	} {
		c.invalid(c.next().SetGroupLimits(c.ctx, c.q, "g", l), field)
	}
	for _, n := range []int{0, bourse.MaxListedGroups + 1} {
		_, err := c.next().ConfiguredGroups(c.ctx, c.q, "", n)
		c.invalid(err, "n")
	}
	require.Empty(c, c.configured("", 1))
}
