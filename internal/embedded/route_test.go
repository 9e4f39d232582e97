package embedded

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the route cache never returns a stale route. Method: route more keys than the cache has slots, while their queues are deleted and
// declared again, and compare with the topology.

// openTestBroker returns a broker in memory, which is closed when the test ends.
func openTestBroker(t *testing.T) *Broker {
	return openWrappedBroker(t, func(e logapi.Engine) logapi.Engine { return e })
}

func openWrappedBroker(t *testing.T, wrap func(logapi.Engine) logapi.Engine) *Broker {
	log := slog.New(slog.DiscardHandler)
	e, err := localengine.Open(t.Context(), "", localengine.Options{Logger: log})
	require.NoError(t, err)
	b, err := Open(t.Context(), wrap(e), Options{
		Clock: clock.New(nil, log), Log: log,
		MaxPending: 100, MaxPendingBytes: 1 << 20, MaxBodyBytes: 1 << 20, MemoryLimit: admit.MinMemory,
		Limits: topology.Limits{Queues: 1000, Bindings: 1000, Schedules: 1000},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

func TestRouteCacheFollowsTheTopology(t *testing.T) {
	ctx := context.Background()
	b := openTestBroker(t)
	queue := func(i int) []model.Declaration { return []model.Declaration{model.Settings{Name: fmt.Sprint(i)}} }
	route := func(name string) []model.QueueID {
		got, err := b.route(&model.Message{RoutingKey: name}, model.MessageID{}, nil)
		require.NoError(t, err)
		want, err := b.Routes.Load().Route("", name, nil, nil)
		require.NoError(t, err)
		require.Equal(t, want, got)
		return got
	}
	keys := 3 * len(b.routeCache.slots)
	first := make([][]model.QueueID, keys)
	for i := range keys {
		require.Empty(t, route(fmt.Sprint(i)))
		require.NoError(t, b.Declare(ctx, queue(i)))
	}
	for range 2 {
		for i := range keys {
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
	for i := range keys {
		require.NoError(t, b.Delete(ctx, 0, queue(i)))
		require.Empty(t, route(fmt.Sprint(i)))
		if i%2 == 0 {
			require.NoError(t, b.Declare(ctx, queue(i)))
			require.NotEqual(t, first[i], route(fmt.Sprint(i)))
		}
	}
	for i := range b.routeCache.slots { // the cache keeps no old topology alive
		if known := b.routeCache.slots[i].Load(); known != nil {
			require.Same(t, b.Routes.Load(), known.topology)
		}
	}
}
