package server

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: statistics, which any client may read, name message groups only to a client that may consume from their queue.

func TestStatisticsHideGroupIDs(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(t, c.b.Declare(c.Context(), bourse.Queue{Name: "a", Shards: 1}))
		require.NoError(t, c.b.Publish(c.Context(), bourse.Message{RoutingKey: "a", GroupID: "tenant"}))
		for _, want := range []string{"tenant", model.Withheld} {
			one, err := ask(c, protocol.QueueStats, protocol.Queue{Queue: "a"})
			require.NoError(t, err)
			require.Equal(t, want, one.Shards[0].LargestGroups[0].ID)
			require.Equal(t, 1, one.Shards[0].LargestGroups[0].Backlog)
			current, err := ask(c, protocol.CurrentStats, protocol.Queue{Queue: "a"})
			require.NoError(t, err)
			require.Equal(t, want, current.Shards[0].LargestGroups[0].ID)
			all, err := ask(c, protocol.Stats, protocol.None{})
			require.NoError(t, err)
			require.Equal(t, want, all.Queues[0].Shards[0].LargestGroups[0].ID)
			c.allowAllBut(Access{Action: Consume, Queue: "a"})
		}
	})
}

func TestStatisticsHideTheDetailsOfProblems(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(t, c.b.Declare(c.Context(), bourse.JobQueue("a")))
		_, err := c.b.StartWork(c.Context(), "a", func(context.Context, *bourse.Delivery) error { return errors.New("secret") },
			bourse.WorkOptions{})
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, c.b.Publish(c.Context(), bourse.Message{RoutingKey: "a", ID: "job", GroupID: "tenant"}))
		}
		for range 24 { // the calls keep the session alive
			brokertest.Elapse(5 * time.Second)
			_, err := ask(c, protocol.QueueStats, protocol.Queue{Queue: "a"})
			require.NoError(t, err)
		}
		for _, want := range []string{"job tenant secret", model.Withheld + " " + model.Withheld + " " + model.Withheld} {
			all, err := ask(c, protocol.Stats, protocol.None{})
			require.NoError(t, err)
			i := slices.IndexFunc(all.JobProblems, func(p model.JobProblem) bool { return p.Reason == model.ProblemGroupBlocked })
			require.GreaterOrEqual(t, i, 0)
			require.Equal(t, want, all.JobProblems[i].Job+" "+all.JobProblems[i].Group+" "+all.JobProblems[i].Detail)
			require.Empty(t, all.Queues[0].Problems)
			one, err := ask(c, protocol.QueueStats, protocol.Queue{Queue: "a"})
			require.NoError(t, err)
			require.Empty(t, one.Problems)
			c.allowAllBut(Access{Action: Consume, Queue: "a"})
		}
	})
}
