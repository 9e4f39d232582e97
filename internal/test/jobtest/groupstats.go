package jobtest

import (
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// backlogsOf returns "ID=backlog" for each message group.
func backlogsOf(groups []bourse.GroupStats) (all []string) {
	for _, g := range groups {
		all = append(all, fmt.Sprint(g.ID, "=", g.Backlog))
	}
	return all
}

func (c *callers) groupStats(queue, group string) bourse.GroupStats {
	c.Helper()
	g, err := c.next().GroupStats(c.ctx, queue, group)
	require.NoError(c, err)
	return g
}

func largestGroupsOfAllShards(c *callers) {
	c.declare(bourse.Queue{Name: c.q, Shards: 2})
	batch := []bourse.Message{{RoutingKey: c.q}, {RoutingKey: c.q, GroupID: "c", Delay: time.Hour}}
	for _, id := range "abcdefghijklllcc" {
		batch = append(batch, bourse.Message{RoutingKey: c.q, GroupID: string(id)})
	}
	require.NoError(c, c.next().PublishBatch(c.ctx, batch))
	largest, err := c.next().LargestGroups(c.ctx, c.q, 2)
	require.NoError(c, err)
	require.Equal(c, []string{"c=4", "l=3"}, backlogsOf(largest))
	for _, id := range "abdefghijk" {
		require.Equal(c, 1, c.groupStats(c.q, string(id)).Ready)
	}
	require.Equal(c, 1, c.groupStats(c.q, "c").Delayed)
	require.Equal(c, bourse.GroupStats{ID: "none"}, c.groupStats(c.q, "none"))

	b := c.next()
	s, err := b.CurrentStats(c.ctx, c.q)
	require.NoError(c, err)
	require.Equal(c, []int{12, 10}, []int{s.Groups, len(s.LargestGroups)})
	require.Equal(c, backlogsOf(largest), backlogsOf(s.LargestGroups[:2]))
	all := inspect.Stats(c, b).Queues
	at := slices.IndexFunc(all, func(s bourse.QueueStats) bool { return s.Name == c.q })
	require.NotEqual(c, -1, at, "the statistics lack the queue")
	s = all[at]
	require.Equal(c, []string{"c=4"}, backlogsOf(s.LargestGroups))

	for _, n := range []int{0, bourse.MaxListedGroups + 1} {
		_, err = b.LargestGroups(c.ctx, c.q, n)
		require.ErrorIs(c, err, bourse.ErrInvalid)
	}
	_, err = b.GroupStats(c.ctx, c.q, "")
	require.ErrorIs(c, err, bourse.ErrInvalid)
	_, err = b.LargestGroups(c.ctx, c.r, 1)
	require.ErrorIs(c, err, bourse.ErrNotFound)
}
