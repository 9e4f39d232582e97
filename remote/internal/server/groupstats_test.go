package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: statistics, which any client may read, name message groups only to a client that may consume from their queue.

func TestStatisticsHideGroupIDs(t *testing.T) {
	withGuardedClient(t, func(c *guardedClient) {
		require.NoError(t, c.b.Declare(c.Context(), bourse.Queue{Name: "a", Shards: 1}))
		require.NoError(t, c.b.Publish(c.Context(), bourse.Message{RoutingKey: "a", GroupID: "tenant"}))
		for _, want := range []string{"tenant", ""} {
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
