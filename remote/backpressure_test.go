package remote_test

// Goal: limits block publishers and nothing else, and a slow client costs the server bounded memory.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func TestABlockedPublisherHoldsUpNoAckAndNoLease(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.broker.MemoryLimit = 8 << 20
		s.start(bourse.Queue{Name: "q", Transient: true, AckDeadline: time.Hour})
		c := s.client("c")
		const n = 100 // several times the memory limit, and more than a client may have unanswered
		published := make(chan error)
		go func() {
			published <- c.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: make([]byte, 512<<10)}}, n))
		}()
		sub := brokertest.Consume(s, c, "q", 1)
		<-time.After(time.Minute)
		require.True(s, inspect.Stats(t, c).Memory.Full)
		for range n {
			require.NoError(s, brokertest.Next(s, sub).Ack())
		}
		require.NoError(s, <-published)
		require.Equal(s, 1, s.dialled)
	})
}

func TestAPublishThatGivesUpIsNotStored(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", MaxMessages: 1, Overflow: bourse.Block})
		c := s.client("c")
		brokertest.Send(s, c, "q", "first")
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := c.Publish(brief, message("q", 0))
		require.ErrorIs(s, err, bourse.ErrQueueFull)
		require.ErrorIs(s, err, context.DeadlineExceeded)
		require.NotErrorIs(s, err, bourse.ErrUnknownOutcome)
		require.Equal(s, []string{"first"}, brokertest.Drain(s, c, "q"))
	})
}

func TestCloseFailsBlockedPublishesAsInOneProcess(t *testing.T) {
	for _, q := range []bourse.Queue{{Name: "q", MaxMessages: 1, Overflow: bourse.Block}, {Name: "q", Transient: true}} {
		inBubble(t, func(s *testServer) {
			s.broker.MemoryLimit = 8 << 20
			s.start(q)
			c := s.failingClient("c")
			var confirms []*bourse.Confirm
			for range 14 {
				confirms = append(confirms, c.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 1<<20)}))
			}
			synctest.Wait()
			require.ErrorContains(s, c.Close(), fmt.Sprintf("dropped (%d)", 14-brokertest.Stats(s, s.b, "q").Ready))
			for _, confirm := range confirms[brokertest.Stats(s, s.b, "q").Ready:] {
				require.ErrorIs(s, confirm.Err(), bourse.ErrClosed)
				require.NotErrorIs(s, confirm.Err(), bourse.ErrQueueFull)
			}
			require.Error(s, confirms[13].Err())
		})
	}
}

func TestASlowConsumerGetsAWindowOfDeliveries(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", Transient: true})
		const n, size = 64, 256 << 10
		require.NoError(s, s.b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: make([]byte, size)}}, n)))
		sub := brokertest.Consume(s, s.client("c"), "q", n)
		synctest.Wait()
		require.EqualValues(s, protocol.ConsumerWindow/size, inspect.Stats(t, s.b).Clients[0].Delivered)
		for range n {
			require.NoError(s, brokertest.Next(s, sub).Ack())
		}
	})
}

func TestAClientThatDoesNotAcknowledgeStopsItsSender(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", Transient: true})
		brokertest.Consume(s, s.client("c"), "q", 1000)
		s.dropReplies.Store(true)
		const size = 64 << 10
		require.NoError(s, s.b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Body: make([]byte, size)}}, 100)))
		synctest.Wait()
		require.LessOrEqual(s, int(inspect.Stats(t, s.b).Clients[0].Delivered)*size, 1<<20+size)
		s.cut(true)
	})
}

func TestLimitsOfTheServerApply(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.broker.MaxBodyBytes = 100
		s.opts.MaxClients = 1
		c := s.client("early")
		small := c.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 101)})
		huge := c.PublishAsync(ctx, bourse.Message{RoutingKey: "q", Body: make([]byte, 33<<20)})
		s.start(bourse.Queue{Name: "q"})
		for _, err := range []error{small.Wait(ctx), huge.Wait(ctx), c.Publish(ctx, bourse.Message{Body: make([]byte, 101)})} {
			require.ErrorIs(s, err, bourse.ErrInvalid)
			require.ErrorContains(s, err, "limit 100")
		}

		second := s.client("second")
		require.Contains(s, second.Health().WhyNotReady, "ServerOptions.MaxClients")
		require.NoError(s, c.Close())
		require.NoError(s, second.Publish(ctx, message("q", 0)))
		_, err := remote.NewServer(s.b, remote.ServerOptions{Lease: time.Millisecond})
		require.ErrorContains(s, err, "ServerOptions.Lease")
	})
}

// More publishes wait at a full queue than the server or the client admits. The handlers that drain it publish through the same client.
func TestBlockedPublishesHoldUpNoOtherQueue(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.broker.MaxPending = 5
		s.start(bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block, Transient: true}, bourse.Queue{Name: "next"})
		c := s.client("c")
		const n = 100
		go func() { // ends when the queue is drained
			for i := range n {
				c.PublishAsync(ctx, bourse.Message{RoutingKey: "full", ID: strconv.Itoa(i), Body: make([]byte, 512<<10)})
			}
		}()
		synctest.Wait()
		sub := brokertest.Consume(s, c, "full", 1)
		for i := range n {
			brief, cancel := context.WithTimeout(ctx, time.Second)
			d := brokertest.Next(s, sub)
			require.Equal(s, strconv.Itoa(i), d.ID)
			require.NoError(s, errors.Join(c.Publish(brief, message("next", i)), d.Ack()))
			cancel()
		}
	})
}
