package remote_test

// Goal: consumers, watches and sessions end within one lease once Authorize refuses them, and nothing else ends.

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

func TestARefusedTokenStopsConsuming(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var banned atomic.Bool
		s.opts.Authorize = func(remote.Access) bool { return !banned.Load() }
		s.start(bourse.Queue{Name: "q"})
		started, acks, _ := holdJobs(s.T, s.client("c"), "q")
		brokertest.Send(s, s.b, "q", "held")
		job := <-started
		brokertest.Elapse(3 * remote.DefaultLease)
		require.NoError(s, job.ctx.Err())

		banned.Store(true)
		brokertest.Elapse(remote.DefaultLease)
		require.Error(s, job.ctx.Err())
		require.ErrorIs(s, <-acks, bourse.ErrStaleDelivery)
		require.Empty(s, inspect.Stats(t, s.b).Clients)
		brokertest.Elapse(time.Minute)
		require.Empty(s, started)

		banned.Store(false)
		require.Zero(s, (<-started).Failures, "the Work goes on, and the job has not failed")
	})
}

func TestARefusedQueueEndsOnlyItsConsumers(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var banned atomic.Bool
		s.opts.Authorize = func(a remote.Access) bool { return a.Queue != "q" || !banned.Load() }
		s.start(bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}}, bourse.Queue{Name: "other"})
		c := s.client("c")
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "pulled"}))
		pulled, err := c.Get(ctx, "q")
		require.NoError(s, err)
		started, _, work := holdJobs(s.T, c, "q")
		others, _, _ := holdJobs(s.T, c, "other")
		brokertest.Send(s, s.b, "q", "held")
		brokertest.Send(s, s.b, "other", "held")
		job, other := <-started, <-others
		sub := brokertest.Consume(s, c, "q", 1)
		waited := make(chan error, 1)
		go func() { // ends with the client at the latest
			_, err := c.Wait(ctx, "q", "pulled")
			waited <- err
		}()
		synctest.Wait()

		banned.Store(true)
		brokertest.Elapse(remote.DefaultLease)
		require.Error(s, job.ctx.Err())
		require.ErrorIs(s, work.Wait(ctx), remote.ErrDenied)
		_, err = sub.Next(ctx)
		require.ErrorIs(s, err, remote.ErrDenied)
		require.Len(s, waited, 1)
		require.ErrorIs(s, <-waited, remote.ErrDenied)
		require.ErrorIs(s, pulled.Ack(), bourse.ErrStaleDelivery)
		require.NoError(s, other.ctx.Err())
		require.Equal(s, 2, brokertest.Stats(s, s.b, "q").Ready)
		for m, err := range s.b.Browse(ctx, "q", bourse.BrowseOptions{}) {
			require.NoError(s, err)
			require.Zero(s, m.Failures)
		}
	})
}
