package server

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: statistics, which any client may read, name message groups only to a client that may consume from their queue. Clients and
// servers of earlier releases get what they can read, or a clear error.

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

func TestOnlyAClientThatKnowsGroupMaxMessagesRemovesIt(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(t, c.b.Declare(c.Context(), bourse.Queue{Name: "a", Shards: 2, GroupMaxMessages: 3}))
		all := []model.Declaration{model.Settings{Name: "a", Shards: 2, MaxRetries: 4}}
		_, err := ask(c, protocol.Update, protocol.Declarations{All: all})
		require.NoError(t, err)
		q, _ := inspect.Queue(c, c.b, "a")
		require.Equal(t, 4, q.MaxRetries)
		require.EqualValues(t, 3, q.GroupMaxMessages)

		all = []model.Declaration{model.Settings{Name: "a", Shards: 2, MaxRetries: 5}, model.Settings{Name: "new"}}
		_, err = ask(c, protocol.Reconcile, protocol.Reconciling{All: all})
		require.NoError(t, err)
		q, _ = inspect.Queue(c, c.b, "a")
		require.Equal(t, 5, q.MaxRetries)
		require.EqualValues(t, 3, q.GroupMaxMessages)

		current := clientOf(c.T, c.b, slog.New(slog.DiscardHandler))
		defer func() { require.NoError(t, current.Close()) }()
		q.GroupMaxMessages = 0
		require.NoError(t, current.Update(c.Context(), q))
		q, _ = inspect.Queue(c, c.b, "a")
		require.Zero(t, q.GroupMaxMessages)
	})
}

func TestGroupStatsOfAnOldServer(t *testing.T) {
	all := features
	defer func() { features = all }()
	isNew := func(name string) bool { return name == protocol.LargestGroups.Name || name == protocol.GroupStats.Name }
	features = slices.DeleteFunc(slices.Clone(all), isNew)
	declared := []bourse.Declaration{bourse.Queue{Name: "q", GroupMaxMessages: 3}}
	brokertest.Bubble(t, bourse.Options{}, declared, func(t *testing.T, b *bourse.Broker) {
		c := clientOf(t, b, slog.New(slog.DiscardHandler))
		defer func() { require.NoError(t, c.Close()) }()
		_, err := c.LargestGroups(t.Context(), "q", 1)
		require.ErrorIs(t, err, protocol.ErrUnsupported)
		_, err = c.GroupStats(t.Context(), "q", "g")
		require.ErrorIs(t, err, protocol.ErrUnsupported)
		q, _ := inspect.Queue(t, c, "q")
		require.EqualValues(t, 3, q.GroupMaxMessages)
	})
}
