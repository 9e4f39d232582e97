package remote_test

// Goal: a backlog that fills the memory by failing does not block the publishers of short queues, in the process or through a client.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// failBacklog takes b beyond a limit of 8 MiB, with jobs whose errors share neither a beginning nor an end.
func failBacklog(t *testing.T, b *bourse.Broker, queue string) {
	brokertest.Backlog(t, b, 32_000, bourse.Message{}, queue)
	var session atomic.Int64
	_, err := b.StartWork(ctx, queue, func(context.Context, *bourse.Delivery) error {
		return errors.New(strings.Repeat(fmt.Sprintf("%05d", session.Add(1)), 50))
	}, bourse.WorkOptions{Concurrency: 256})
	require.NoError(t, err)
	brokertest.Elapse(time.Minute)
	require.Greater(t, inspect.Stats(t, b).Memory.Waiting, int64(7<<20))
}

func TestAnOutageBlocksNoShortQueue(t *testing.T) {
	testenv.NotQuick(t)
	if invariant.Costly {
		t.Skip("all messages are looked at after each command")
	}
	inBubble(t, func(s *testServer) {
		s.broker.MemoryLimit = 8 << 20
		s.start(bourse.Queue{Name: "mail", Retry: bourse.Backoff{Min: time.Hour}}, bourse.Queue{Name: "other"}, bourse.Queue{Name: "idle"})
		failBacklog(s.T, s.b, "mail")
		c := s.client("c")
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		blocked := c.PublishAsync(ctx, bourse.Message{RoutingKey: "mail"})
		synctest.Wait()
		for _, b := range []*bourse.Broker{s.b, c} {
			require.NoError(s, b.Publish(limited, bourse.Message{RoutingKey: "other"}))
			require.NoError(s, b.PublishAtomic(limited, []bourse.Message{{RoutingKey: "other"}}))
		}
		_, err := s.b.TryPublish(limited, bourse.Message{RoutingKey: "mail"})
		require.ErrorIs(s, err, bourse.ErrMemoryFull)

		// A queue without consumers stops being short, and leaves the rest of the allowance to the others.
		for range 1000 {
			require.NoError(s, s.b.Publish(limited, bourse.Message{RoutingKey: "idle"}))
		}
		synctest.Wait()
		tooMany := c.PublishAsync(ctx, bourse.Message{RoutingKey: "idle"})
		require.NoError(s, c.Publish(limited, bourse.Message{RoutingKey: "other"}))
		synctest.Wait()
		require.Equal(s, 2, inspect.Stats(s.T, s.b).Memory.Waiters)
		_, err = s.b.Purge(limited, "idle")
		require.NoError(s, err)
		require.NoError(s, tooMany.Wait(limited))
		_, err = s.b.Purge(limited, "mail")
		require.NoError(s, err)
		require.NoError(s, blocked.Wait(limited))
	})
}
