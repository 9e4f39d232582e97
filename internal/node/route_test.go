package node

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// openTestNode returns a node in memory, which is closed when the test ends.
func openTestNode(t *testing.T) *Node {
	log := slog.New(slog.DiscardHandler)
	e, err := local.Open(t.Context(), "", local.Options{Logger: log})
	require.NoError(t, err)
	b, err := Open(t.Context(), e, Options{
		Clock: clock.New(nil, log), Log: log,
		MaxPending: 100, MaxPendingBytes: 1 << 20, MaxBodyBytes: 1 << 20, MemoryLimit: admit.LeastMemory,
		Limits: machine.TopologyLimits{Queues: 1000, Bindings: 1000, Schedules: 1000},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

// Goal: a key leads where the topology says, whatever it led to before. Method: more keys than there are shortcuts, while their
// queues are deleted and declared again.
func TestShortcutsFollowTheTopology(t *testing.T) {
	ctx := context.Background()
	b := openTestNode(t)
	queue := func(i int) []machine.Declaration { return []machine.Declaration{machine.Settings{Name: fmt.Sprint(i)}} }
	route := func(name string) []machine.QueueID {
		got, err := b.route(&machine.Message{RoutingKey: name}, machine.MessageID{}, nil)
		require.NoError(t, err)
		want, err := b.Routes.Load().Route("", name, nil, nil)
		require.NoError(t, err)
		require.Equal(t, want, got)
		return got
	}
	n := 3 * len(b.routeCache.slots)
	first := make([][]machine.QueueID, n)
	for i := range n {
		require.Empty(t, route(fmt.Sprint(i)))
		require.NoError(t, b.Declare(ctx, queue(i)))
	}
	for range 2 {
		for i := range n {
			first[i] = route(fmt.Sprint(i))
			require.Len(t, first[i], 1)
		}
	}
	full := 0
	for i := range b.routeCache.slots {
		if b.routeCache.slots[i].Load() != nil {
			full++
		}
	}
	require.Greater(t, full, len(b.routeCache.slots)/2, "hardly any is used")
	for i := range n {
		require.NoError(t, b.Delete(ctx, 0, queue(i)))
		require.Empty(t, route(fmt.Sprint(i)))
		if i%2 == 0 {
			require.NoError(t, b.Declare(ctx, queue(i)))
			require.NotEqual(t, first[i], route(fmt.Sprint(i)))
		}
	}
	for i := range b.routeCache.slots { // what is gone is not kept alive
		if known := b.routeCache.slots[i].Load(); known != nil {
			require.Same(t, b.Routes.Load(), known.topology)
		}
	}
}
