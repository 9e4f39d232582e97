package remote_test

// Goal: a server lists the job problems of its clients, and a client contains a stuck job over its sessions.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

func jobProblems(s *testServer, b *bourse.Broker, reason string) (found []bourse.JobProblem) {
	for _, p := range inspect.Stats(s, b).JobProblems {
		if p.Reason == reason {
			found = append(found, p)
		}
	}
	return found
}

func TestStuckHandlerOfAClient(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Authorize = func(a remote.Access) bool { return a.Client == "worker" || a.Action == remote.Connect }
		s.start(bourse.Queue{Name: "q"})
		worker, released := s.client("worker"), make(chan struct{})
		var starts atomic.Int32
		_, err := worker.StartWork(ctx, "q", func(context.Context, *bourse.Delivery) error {
			starts.Add(1)
			<-released
			return nil
		}, bourse.WorkOptions{Concurrency: 2})
		require.NoError(s, err)
		require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "hangs"}))
		brokertest.Elapse(time.Second)
		heal := s.cut(true)
		brokertest.Elapse(2 * time.Minute)
		heal()
		brokertest.Elapse(time.Minute)

		started, atServer, atWorker := starts.Load(), jobProblems(s, s.b, "handler_stuck"), jobProblems(s, worker, "handler_stuck")
		atClient := jobProblems(s, s.client("guest"), "handler_stuck")
		close(released)
		require.EqualValues(s, 1, started, "the next session does not start it again")
		require.Len(s, atServer, 1)
		require.Equal(s, "hangs", atServer[0].Job)
		require.Contains(s, atServer[0].Worker, "worker")
		require.Equal(s, atServer, atWorker)
		const withheld = "(withheld by bourse)"
		want := bourse.JobProblem{Reason: "handler_stuck", Queue: "q", Job: withheld, Detail: withheld, Count: 1, Age: atServer[0].Age}
		require.Equal(s, []bourse.JobProblem{want}, atClient)
		brokertest.Elapse(time.Second)
		require.Empty(s, jobProblems(s, s.b, "handler_stuck"))
	})
}

func TestIgnoredOptionOfAClientEndsWithIt(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "levels", Priorities: 2})
		publisher := s.client("publisher")
		for _, queue := range []string{"q", "levels"} {
			_, err := publisher.Enqueue(ctx, queue, bourse.Message{Priority: 1})
			require.NoError(s, err)
		}
		brokertest.Elapse(2 * time.Second)
		listed := jobProblems(s, s.b, "option_ignored")
		require.Len(s, listed, 1)
		require.Equal(s, "q", listed[0].Queue)
		require.NoError(s, publisher.Close())
		brokertest.Elapse(time.Second)
		require.Empty(s, jobProblems(s, s.b, "option_ignored"))
	})
}
