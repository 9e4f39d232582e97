package remote_test

// Goal: a handler that ignores the end of its session still counts against Concurrency, and Work and Shutdown still wait for it.

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// stubbornHandlers ignore their contexts. Each returns when it gets a value from finish.
type stubbornHandlers struct {
	running atomic.Int32
	finish  chan struct{}
}

func newStubbornHandlers(s *testServer) *stubbornHandlers {
	h := &stubbornHandlers{finish: make(chan struct{})}
	s.Cleanup(func() { close(h.finish) })
	return h
}

func (h *stubbornHandlers) handle(context.Context, *bourse.Delivery) error {
	h.running.Add(1)
	defer h.running.Add(-1)
	<-h.finish
	return nil
}

// endSessions disconnects the clients, and lets them connect again.
func (s *testServer) endSessions() {
	for _, c := range inspect.Stats(s, s.b).Clients {
		require.NoError(s, s.b.Disconnect(ctx, c.ID))
	}
	brokertest.Elapse(5 * time.Second)
}

func TestHandlersOfALostSessionCountAgainstConcurrency(t *testing.T) {
	for _, weights := range []map[string]int{{"q": 1}, {"q": 1, "other": 1}} {
		for _, opts := range []bourse.WorkOptions{{Concurrency: 1}, {Concurrency: 3}, {Concurrency: 2, Prefetch: 4, AutoExtend: true}} {
			t.Run(fmt.Sprintf("%d queues, %d handlers, prefetch %d", len(weights), opts.Concurrency, opts.Prefetch), func(t *testing.T) {
				inBubble(t, func(s *testServer) {
					s.start(brokertest.QueuesLike(bourse.Queue{AckDeadline: time.Hour}, "q", "other")...)
					const jobs = 6
					brokertest.Backlog(s.T, s.b, jobs, bourse.Message{}, "q")
					h := newStubbornHandlers(s)
					c := s.client("c")
					brokertest.StartQueues(s.T, c, weights, h.handle, opts)
					brokertest.Elapse(time.Second)
					for range 3 {
						s.endSessions()
						require.EqualValues(s, opts.Concurrency, h.running.Load())
						require.Equal(s, jobs, brokertest.Stats(s, s.b, "q").Ready, "other consumers can have all jobs")
						require.Len(s, inspect.Consumers(t, s.b, "q"), 1, "the queue must not expire as unused")
					}
					for left := jobs; left > 0; left-- { // the jobs of the lost session are acked without running again
						require.EqualValues(s, min(left, opts.Concurrency), h.running.Load(), "each slot is used again")
						h.finish <- struct{}{}
						brokertest.Elapse(time.Second)
					}
					q := brokertest.Stats(s, s.b, "q")
					require.Equal(s, []uint64{jobs, 0}, []uint64{q.Acked, q.Failed})
					require.NoError(s, c.Shutdown(ctx))
				})
			})
		}
	}
}

func TestStoppingWaitsForHandlersOfALostSession(t *testing.T) {
	const grace = time.Minute
	losses := map[string]func(s *testServer){
		"kicked":  (*testServer).endSessions,
		"outage":  func(s *testServer) { s.cut(true) },
		"deleted": func(s *testServer) { require.NoError(s, s.b.Delete(ctx, bourse.Queue{Name: "q"})) },
		"deleted in an outage": func(s *testServer) {
			heal := s.cut(true)
			brokertest.Elapse(time.Minute)
			require.NoError(s, s.b.Delete(ctx, bourse.Queue{Name: "q"}))
			heal()
		},
	}
	for name, lose := range losses {
		for _, returns := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, returns=%v", name, returns), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 3)
				inBubble(t, func(s *testServer) {
					s.start(bourse.Queue{Name: "q", AckDeadline: time.Hour})
					brokertest.Send(s, s.b, "q", "job")
					h := newStubbornHandlers(s)
					c := s.client("c")
					w, err := c.StartWork(ctx, "q", h.handle, bourse.WorkOptions{Grace: grace})
					require.NoError(s, err)
					brokertest.Elapse(time.Second)
					lose(s)
					brokertest.Elapse(time.Hour / 2)
					failed := w.Err() != nil
					shut := make(chan error, 1)
					go func() { shut <- c.Shutdown(ctx) }() // ends after the grace period; awaited below
					brokertest.Elapse(grace - time.Second)
					require.Empty(s, shut)
					if returns {
						h.finish <- struct{}{}
						brokertest.Elapse(0)
						require.Len(s, shut, 1)
						require.NoError(s, <-shut)
					} else {
						brokertest.Elapse(2 * time.Second)
						require.Len(s, shut, 1)
						require.ErrorContains(s, <-shut, "handlers still run")
					}
					if returns && !failed {
						require.NoError(s, w.Wait(ctx))
					} else {
						require.ErrorContains(s, w.Wait(ctx), "handlers still run")
					}
				})
			})
		}
	}
}

func TestWorkReportsHandlersOfALostSession(t *testing.T) {
	for _, closes := range []bool{false, true} {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q", AckDeadline: time.Hour})
			brokertest.Send(s, s.b, "q", "job")
			c := s.client("c")
			working, stop := context.WithCancel(ctx)
			defer stop()
			w, err := c.StartWork(working, "q", newStubbornHandlers(s).handle, bourse.WorkOptions{Grace: time.Minute})
			require.NoError(s, err)
			brokertest.Elapse(time.Second)
			s.endSessions()
			stop()
			brokertest.Elapse(time.Minute / 2)
			require.NoError(s, w.Err())
			if closes {
				require.NoError(s, c.Close())
				brokertest.Elapse(0)
			} else {
				brokertest.Elapse(time.Minute)
			}
			require.ErrorContains(s, w.Err(), "handlers still run")
			require.ErrorContains(s, c.Shutdown(ctx), "handlers still run")
		})
	}
}

func TestCallsDoNotWaitForHandlersOfALostSession(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: 24 * time.Hour, MaxRetries: bourse.NoRetry})
		h, sizes := newStubbornHandlers(s), make(chan int, 9)
		stubborn, number := bourse.Kind[int]{Name: "stubborn", Queue: "q"}, bourse.Kind[int]{Name: "number", Queue: "q"}
		mux := bourse.Mux(
			bourse.KindHandler{Kind: stubborn.Name, Handler: h.handle},
			number.HandleMany(bourse.Many{Size: 3, Wait: time.Hour}, func(_ context.Context, jobs []bourse.Job[int]) error {
				sizes <- len(jobs)
				return nil
			}))
		put := func(kind bourse.Kind[int], n int) {
			_, err := kind.SubmitBatch(ctx, s.b, make([]int, n))
			require.NoError(s, err)
			brokertest.Elapse(time.Second)
		}
		c := s.client("c")
		brokertest.StartQueues(s.T, c, map[string]int{"q": 1}, mux, bourse.WorkOptions{Concurrency: 3})
		put(stubborn.With(bourse.Message{ID: "stubborn"}), 1)
		put(number, 1) // it waits for its call when the session ends, which is no failure
		require.NoError(s, s.b.Abort(ctx, "q", "stubborn"))
		s.endSessions()
		require.Empty(s, sizes)
		put(number, 1)
		require.Len(s, sizes, 1, "both free handlers wait")

		h.finish <- struct{}{}
		brokertest.Elapse(time.Second) // until that handler has returned, and its slot is free
		put(number, 2)
		require.Len(s, sizes, 1, "a third handler is free now")
		put(number, 1)
		require.Equal(s, []int{2, 3}, []int{<-sizes, <-sizes})
		require.EqualValues(s, 5, brokertest.Stats(s, s.b, "q").Acked)
		require.NoError(s, c.Shutdown(ctx))
	})
}
