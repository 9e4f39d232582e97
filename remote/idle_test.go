package remote_test

// Goal: a worker, a subscription and a client stop at once without their server if they would lose nothing, and only then.

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAnIdleWorkerStopsAtOnce(t *testing.T) {
	ends := map[string]func(s *testServer, c *bourse.Broker, stopWork func() error) error{
		"Shutdown": func(s *testServer, c *bourse.Broker, _ func() error) error { return c.Shutdown(s.within(time.Minute)) },
		"Close":    func(_ *testServer, c *bourse.Broker, _ func() error) error { return c.Close() },
		"its context": func(s *testServer, c *bourse.Broker, stopWork func() error) error {
			require.NoError(s, stopWork())
			return c.Close()
		},
	}
	for outage, limit := range map[string]time.Duration{"down": 0, "silent": 500 * time.Millisecond} {
		for name, end := range ends {
			t.Run(outage+", "+name, func(t *testing.T) {
				inBubble(t, func(s *testServer) {
					s.start(bourse.Queue{Name: "q", Shards: 2}, bourse.Queue{Name: "prefetched"}, bourse.Queue{Name: "other"})
					c := s.client("c")
					brokertest.Backlog(t, c, 3, bourse.Message{}, "q", "prefetched", "other")
					require.NoError(s, must(c.Get(ctx, "other")).Ack())
					sub := brokertest.Consume(s, c, "other", 1)
					for range 2 {
						require.NoError(s, brokertest.Next(s, sub).Ack())
					}
					working, stop := context.WithCancel(ctx)
					defer stop()
					h := func(context.Context, *bourse.Delivery) error { return nil }
					pooled := must(c.StartWork(working, "q", h, bourse.WorkOptions{}))
					prefetching := must(c.StartWork(working, "prefetched", h, bourse.WorkOptions{Prefetch: 2}))
					brokertest.Elapse(2500 * time.Millisecond) // one ping
					outages[outage](s)
					synctest.Wait()
					require.LessOrEqual(s, takes(func() {
						require.NoError(s, end(s, c, func() error {
							stop()
							require.NoError(s, pooled.Wait(ctx))
							require.NoError(s, prefetching.Wait(ctx))
							return sub.Close()
						}))
					}), limit)
				})
			})
		}
	}
}

func TestAWorkerWaitsToDeliverItsLastAck(t *testing.T) {
	for _, opts := range []bourse.WorkOptions{{}, {Prefetch: 2}} {
		t.Run(fmt.Sprint("prefetch ", opts.Prefetch), func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"})
				c := s.client("c")
				must(c.StartWork(ctx, "q", func(ctx context.Context, _ *bourse.Delivery) error {
					return brokertest.Takes(ctx, 3*time.Second)
				}, opts))
				brokertest.Send(s, c, "q", "job")
				brokertest.Elapse(2500 * time.Millisecond)
				time.AfterFunc(2*time.Second, s.cut(true))
				brokertest.Elapse(time.Second)
				require.NoError(s, c.Shutdown(s.within(time.Minute)))
				require.EqualValues(s, 1, s.stats("q").Acked)
			})
		})
	}
}

func TestAWorkThatStopsInAnOutageLeavesNoConsumer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		working, stop := context.WithCancel(ctx)
		w := must(s.client("c").StartWork(working, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{}))
		heal := s.cut(true)
		stop()
		require.NoError(s, w.Wait(ctx))
		brokertest.Send(s, s.b, "q", "job")
		heal()
		brokertest.Elapse(2 * time.Second)
		q := s.stats("q")
		require.Equal(s, []int{0, 1, 0}, []int{q.Consumers, q.Ready, int(q.Failed)})
	})
}
