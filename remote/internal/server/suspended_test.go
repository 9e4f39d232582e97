package server

// Goal: a process on a Unix socket that was suspended for most of its lease is not taken for dead. Method: the client is told that time
// has passed while it did not run.

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/client"
)

func TestASuspendedProcessThatIsBackWithinItsLeaseCountsNoFailure(t *testing.T) {
	const lease = 10 * time.Second
	q := bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry}
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{q}, func(t *testing.T, b *bourse.Broker) {
		srv, err := New(backend.PartsOf(b), Config{Lease: lease, MaxClients: 2})
		require.NoError(t, err)
		targets := []client.Target{{Dial: func(context.Context) (net.Conn, error) {
			near, far := net.Pipe()
			srv.accept(far, true)
			return near, nil
		}}}
		var slept atomic.Int64
		log := slog.New(slog.DiscardHandler)
		cfg := client.Config{
			Targets:    func(context.Context) ([]client.Target, error) { return targets, nil },
			Suspended:  func() (time.Duration, bool) { return time.Duration(slept.Load()), true },
			MaxBackoff: time.Second, Clock: clock.New(nil, log), Log: log, SameHost: true,
		}
		c := backend.NewBroker(client.New(cfg), cfg.Clock, log).(*bourse.Broker)
		defer func() { require.NoError(t, c.Close()) }()

		brokertest.Send(t, c, "q", "returned", "prefetched")
		sub := brokertest.Consume(t, c, "q", 2)
		before := brokertest.Next(t, sub)
		brokertest.Elapse(0)
		slept.Store(int64(lease * 8 / 10))
		brokertest.Elapse(lease / 2)

		require.ErrorIs(t, before.Ack(), bourse.ErrStaleDelivery)
		require.Zero(t, brokertest.Stats(t, b, "q").Failed)
		for _, want := range []string{"returned", "prefetched"} {
			require.Equal(t, want, string(brokertest.Next(t, sub).Body))
		}
	})
}
