package remote_test

// Goal: the subscription of a client outlasts its session, as that of a node does, and ends where that is a fence. Method: each way to lose
// a session is crossed with each kind of subscription, on the test server.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// sessionLoss ends the session of a client, and lets it begin another.
type sessionLoss struct {
	inflict func(s *testServer)
	// These are the failures that it costs a delivery which Next has returned, and a prefetched one.
	returned, prefetched int
}

func cutFor(d time.Duration) func(*testServer) {
	return func(s *testServer) {
		heal := s.cut(true)
		brokertest.Elapse(d)
		heal()
	}
}

func downAfter(stop func(*testServer)) func(*testServer) {
	return func(s *testServer) {
		stop(s)
		brokertest.Elapse(3 * lease)
		s.start()
	}
}

var sessionLosses = map[string]sessionLoss{
	"a cut of 9 seconds": {cutFor(9 * time.Second), 0, 0},
	"a cut of 5 minutes": {cutFor(5 * time.Minute), 1, 1},
	"a slow deploy":      {downAfter((*testServer).stop), 0, 0},
	"a crash":            {downAfter((*testServer).crash), 1, 0},
	"Disconnect":         {(*testServer).endSessions, 0, 0},
	"a wrong secret": {func(s *testServer) {
		for _, secret := range []string{remotetest.Secret + " of another deploy", remotetest.Secret} {
			brokertest.Elapse(time.Minute)
			require.NoError(s, s.srv.Shutdown(ctx))
			s.opts.Secret = secret
			s.serve()
		}
	}, 0, 0},
}

func eachSessionLoss(t *testing.T, test func(s *testServer, loss sessionLoss)) {
	for name, loss := range sessionLosses {
		t.Run(name, func(t *testing.T) { inBubble(t, func(s *testServer) { test(s, loss) }) })
	}
}

// requireEnd waits for the end of sub, and checks that all its methods name the same cause.
func requireEnd(s *testServer, sub *bourse.Subscription, want error) {
	s.Helper()
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := sub.Next(limited)
	require.NoError(s, limited.Err(), "the subscription goes on")
	require.ErrorIs(s, err, want)
	<-sub.Done()
	require.ErrorIs(s, sub.Err(), want)
}

func TestASubscriptionOutlastsItsSession(t *testing.T) {
	eachSessionLoss(t, func(s *testServer, loss sessionLoss) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		sub := brokertest.Consume(s, c, "q", 1)
		require.NoError(s, sub.SetPrefetch(ctx, 7))
		brokertest.Send(s, c, "q", "returned", "prefetched")
		before := brokertest.Next(s, sub)
		brokertest.Elapse(time.Second)
		loss.inflict(s)

		require.ErrorIs(s, before.Ack(), bourse.ErrStaleDelivery)
		again, next := brokertest.Next(s, sub), brokertest.Next(s, sub)
		require.Equal(s, []any{"returned", loss.returned}, []any{string(again.Body), again.Failures})
		require.Equal(s, []any{"prefetched", loss.prefetched}, []any{string(next.Body), next.Failures})
		require.Equal(s, []uint64{2, 3}, []uint64{again.Tag, next.Tag})
		require.ErrorIs(s, sub.AckUpTo(before.Tag), bourse.ErrStaleDelivery)
		brokertest.Elapse(0)
		consumers := inspect.Consumers(s, s.b, "q")
		require.Len(s, consumers, 1)
		require.Equal(s, []any{sub.ID(), 7, 2}, []any{consumers[0].ID, consumers[0].Prefetch, consumers[0].Unacked})
		require.NoError(s, sub.AckUpTo(next.Tag))
		require.NoError(s, sub.Drain(ctx))
		require.EqualValues(s, 2, brokertest.Stats(s, s.b, "q").Acked)
	})
}

// With NoRetry, each failure makes a dead letter. The program has seen one message, and has prefetched two more.
func TestOnlyACutBeyondTheLeaseCountsFailures(t *testing.T) {
	consumers := map[string]func(s *testServer, c *bourse.Broker){
		"Subscribe": func(s *testServer, c *bourse.Broker) { brokertest.Next(s, brokertest.Consume(s, c, "q", 3)) },
		"Work":      prefetchJobs,
	}
	for _, kind := range []string{"durable", "transient queue", "transient messages"} {
		for name, consume := range consumers {
			for _, cut := range []time.Duration{lease * 6 / 10, lease * 8 / 10, lease * 97 / 100, lease * 11 / 10} {
				t.Run(fmt.Sprintf("%s, %s, %v", kind, name, cut), func(t *testing.T) {
					inBubble(t, func(s *testServer) {
						transient := kind == "transient queue"
						s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry, AckDeadline: time.Hour, Transient: transient})
						brokertest.Backlog(s.T, s.b, 3, bourse.Message{Transient: kind == "transient messages"}, "q")
						consume(s, s.client("c"))
						brokertest.Elapse(0)
						require.Equal(s, 3, brokertest.Stats(s, s.b, "q").Unacked)
						cutFor(cut)(s)
						brokertest.Elapse(3 * lease)

						q := brokertest.Stats(s, s.b, "q")
						want := []int{3, 0}
						if cut > lease {
							want = []int{0, 3}
						}
						require.Equal(s, want, []int{q.Unacked, int(q.Failed)})
					})
				})
			}
		}
	}
}

// prefetchJobs starts a Work that runs one job until it is cancelled, and prefetches two more.
func prefetchJobs(s *testServer, c *bourse.Broker) {
	handle := func(ctx context.Context, _ *bourse.Delivery) error {
		<-ctx.Done()
		return ctx.Err()
	}
	opts := bourse.WorkOptions{Concurrency: 1, Prefetch: 3, Grace: time.Second}
	brokertest.StartQueues(s.T, c, map[string]int{"q": 1}, handle, opts)
}

func TestAnAckHoldsIfTheClientIsBackWithinItsLease(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", MaxRetries: bourse.NoRetry})
		sub := brokertest.Consume(s, s.client("c"), "q", 2)
		brokertest.Send(s, s.b, "q", "acked", "prefetched")
		acked := brokertest.Next(s, sub)
		brokertest.Elapse(0)
		heal := s.cut(true)
		require.NoError(s, acked.Ack())
		brokertest.Elapse(lease * 9 / 10)
		heal()
		brokertest.Elapse(lease)
		require.Equal(s, "ready 0, unacked 1, acked 1, failed 0", s.counts())
		require.Equal(s, "prefetched", string(brokertest.Next(s, sub).Body))
	})
}

func TestAFenceEndsWithItsSession(t *testing.T) {
	eachSessionLoss(t, func(s *testServer, loss sessionLoss) {
		s.start()
		c := s.client("c")
		var fences []*bourse.Subscription
		for _, q := range []bourse.Queue{
			{Name: "only consumer"},
			{Name: "active", SingleActiveConsumer: true},
			{Name: "exclusive", Transient: true, Exclusive: true},
			{Name: "auto-delete", Transient: true, AutoDelete: true},
		} {
			require.NoError(s, c.Declare(ctx, q))
			sub, err := c.Subscribe(ctx, q.Name, bourse.SubscribeOptions{Exclusive: q.Name == "only consumer"})
			require.NoError(s, err)
			fences = append(fences, sub)
		}
		loss.inflict(s)
		for _, sub := range fences {
			requireEnd(s, sub, remote.ErrDisconnected)
		}
	})
}

func TestASubscriptionDoesNotMoveToAnotherQueue(t *testing.T) {
	q := bourse.Queue{Name: "q"}
	for name, c := range map[string]struct {
		meanwhile func(s *testServer)
		want      error
	}{
		"deleted": {func(s *testServer) { require.NoError(s, s.b.Delete(ctx, q)) }, bourse.ErrQueueGone},
		"declared again": {func(s *testServer) {
			require.NoError(s, s.b.Delete(ctx, q))
			require.NoError(s, s.b.Declare(ctx, q))
		}, bourse.ErrQueueGone},
		"taken by an exclusive consumer": {func(s *testServer) {
			_, err := s.b.Subscribe(ctx, "q", bourse.SubscribeOptions{Exclusive: true})
			require.NoError(s, err)
		}, bourse.ErrInUse},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(q)
				sub := brokertest.Consume(s, s.client("c"), "q", 1)
				heal := s.cut(true)
				brokertest.Elapse(2 * lease)
				c.meanwhile(s)
				heal()
				requireEnd(s, sub, c.want)
			})
		})
	}
}

// The queue of the other broker has the same name and the same ID.
func TestASubscriptionDoesNotMoveToAnotherBroker(t *testing.T) {
	for _, down := range []time.Duration{time.Second, 2 * lease} {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q"})
			sub := brokertest.Consume(s, s.client("c"), "q", 1)
			s.crash()
			brokertest.Elapse(down)
			s.disk = new(storage.MemFS)
			s.start(bourse.Queue{Name: "q"})
			brokertest.Send(s, s.b, "q", "of the other broker")
			requireEnd(s, sub, remote.ErrOtherBroker)
			require.ErrorIs(s, sub.Err(), remote.ErrDisconnected)
			require.Zero(s, brokertest.Stats(s, s.b, "q").Delivered)
		})
	}
}

func TestASubscriptionEndsWithItsTransientQueue(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", Transient: true})
		sub := brokertest.Consume(s, s.client("c"), "q", 1)
		s.stop()
		s.start()
		requireEnd(s, sub, bourse.ErrQueueGone)
	})
}

func TestASubscriptionWithoutAServerCanBeEnded(t *testing.T) {
	for name, end := range map[string]func(c *bourse.Broker, sub *bourse.Subscription) error{
		"Close":           func(_ *bourse.Broker, sub *bourse.Subscription) error { return sub.Close() },
		"Cancel":          func(_ *bourse.Broker, sub *bourse.Subscription) error { return sub.Cancel(ctx) },
		"Drain":           func(_ *bourse.Broker, sub *bourse.Subscription) error { return sub.Drain(ctx) },
		"Broker.Close":    func(c *bourse.Broker, _ *bourse.Subscription) error { return c.Close() },
		"Broker.Shutdown": func(c *bourse.Broker, _ *bourse.Subscription) error { return c.Shutdown(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"})
				c := s.client("c")
				sub := brokertest.Consume(s, c, "q", 1)
				brokertest.Send(s, c, "q", "held")
				brokertest.Next(s, sub)
				heal := s.cut(true)
				for _, wait := range []time.Duration{time.Second, 2 * lease} { // within its session, and after it
					brief, cancel := context.WithTimeout(ctx, wait)
					_, err := sub.Next(brief)
					cancel()
					require.ErrorIs(s, err, context.DeadlineExceeded)
					require.ErrorIs(s, err, remote.ErrDisconnected)
					require.ErrorContains(s, err, "connection refused")
					require.NotErrorIs(s, err, bourse.ErrNoQuorum)
					require.NoError(s, sub.Err())
				}

				began := time.Now()
				require.NoError(s, end(c, sub))
				requireEnd(s, sub, bourse.ErrClosed)
				require.Zero(s, time.Since(began))
				heal()
				brokertest.Elapse(lease)
				require.Empty(s, inspect.Consumers(s, s.b, "q"))
			})
		})
	}
}
