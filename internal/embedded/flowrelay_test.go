package embedded

// Goal: outboxes that cannot be served hold up no others. Method: outboxes of queues that this node has no replica for.

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/embedded/replicaset"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

func TestOutboxesInBackoffHoldNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const outboxes = maxRelayWorkers + 1
		b := &Broker{Replicas: &replicaset.Set{SeparateLogs: true}}
		b.Clock = clock.New(nil, nil)
		b.Log = slog.New(slog.DiscardHandler)
		b.Routes.Store(topology.New(topology.Limits{}))
		r := newFlowRelay(b)
		r.start()
		defer r.stop()
		attempts := func() uint64 {
			synctest.Wait()
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.served
		}

		for i := range model.QueueID(outboxes) {
			r.add(1000+i, model.ParkingID)
		}
		require.EqualValues(t, outboxes, attempts())
		r.add(1000, model.ParkingID)
		require.EqualValues(t, outboxes, attempts(), "a new event does not shorten the backoff")
		<-time.After(2 * minRelayBackoff)
		require.EqualValues(t, 2*outboxes, attempts(), "the second backoff is twice as long as the first")
	})
}
