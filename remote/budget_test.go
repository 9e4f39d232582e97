package remote_test

// Goal: a client's consumers keep working however many of its calls block.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// many is more calls than a client may have unanswered.
const many = protocol.MaxCalls + 10

// within returns a context that ends after d.
func (s *testServer) within(d time.Duration) context.Context {
	limited, cancel := context.WithTimeout(ctx, d)
	s.Cleanup(cancel)
	return limited
}

func TestDrainsHoldUpNoAck(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: time.Hour, Transient: true})
		brokertest.Backlog(s.T, s.b, many, bourse.Message{}, "q")
		c := s.client("c")
		var subs []*bourse.Subscription
		var held []*bourse.Delivery
		for i := range many {
			subs = append(subs, brokertest.Consume(s, c, "q", 1))
			held = append(held, brokertest.Next(s, subs[i]))
		}
		soon := s.within(time.Minute)
		drained := make(chan error, many)
		for _, sub := range subs {
			go func() { drained <- sub.Drain(ctx) }() // ends with the ack, or with the client
		}
		synctest.Wait()
		for _, d := range held {
			require.NoError(s, d.AckSync(soon))
			synctest.Wait()
			require.Len(s, drained, 1, "nor does a Drain wait behind the others")
			require.NoError(s, <-drained)
		}
	})
}

// stall makes the server block each call on the queue "stalled" until the test ends, as when its Raft group has no quorum.
func (s *testServer) stall() {
	s.opts.Authorize = func(a remote.Access) bool {
		if a.Queue == "stalled" {
			<-s.Context().Done()
		}
		return true
	}
}

func TestCallsOnAStalledQueueHoldUpNoConsumer(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.stall()
		s.start(brokertest.QueuesLike(bourse.Queue{}, "q", "stalled")...)
		brokertest.Send(s, s.b, "q", "job")
		c := s.client("c")
		for range many {
			go c.Purge(ctx, "stalled") // ends with the test
		}
		synctest.Wait()
		soon := s.within(time.Minute)
		require.NoError(s, c.WorkOne(soon, "q", func(_ context.Context, d *bourse.Delivery) error {
			require.NoError(s, d.SaveProgress(soon, bourse.Progress{Done: 1}))
			require.NoError(s, d.AckSync(soon))
			return nil
		}, bourse.WorkOptions{}))
	})
}

func TestCallsThatWaitForAServerHoldUpNoStoppingWork(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		working, stop := context.WithCancel(ctx)
		defer stop()
		w, err := c.StartWork(working, "q", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
		require.NoError(s, err)
		s.cut(true)
		for range many {
			go c.Purge(ctx, "q") // ends with the client
		}
		synctest.Wait()
		stop()
		require.NoError(s, w.Wait(s.within(time.Minute)))
	})
}

func TestReadsOfAStalledQueueHoldUpNoGet(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.stall()
		s.start(brokertest.QueuesLike(bourse.Queue{}, "q", "stalled")...)
		brokertest.Send(s, s.b, "q", "job")
		c := s.client("c")
		for range 20 {
			go c.Get(ctx, "stalled")           // ends with the test
			go brokertest.Browse(c, "stalled") // likewise
		}
		synctest.Wait()
		soon := s.within(2 * time.Second)
		d, err := c.Get(soon, "q")
		require.NoError(s, err)
		require.NoError(s, d.AckSync(soon))
	})
}
