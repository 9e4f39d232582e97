package remote_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// Goal: waiting for a job keeps no other call out, costs the server no goroutine, and survives the loss of a connection or a server.
// Method: a test server in a synctest bubble.

var withStatus = bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}}

// waitFor starts n calls of Wait, and returns when they block.
func waitFor(ctx context.Context, b *bourse.Broker, id string, n int) <-chan string {
	results := make(chan string, n)
	for range n {
		go func() { // ends with the job, ctx or b
			s, err := b.Wait(ctx, "q", id)
			results <- fmt.Sprint(s.State, " ", err)
		}()
	}
	synctest.Wait()
	return results
}

func finishJob(t require.TestingT, b *bourse.Broker) {
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.SaveProgress(ctx, bourse.Progress{Done: 1}))
	require.NoError(t, d.AckSync(ctx))
}

func TestWaitsKeepNoCallOut(t *testing.T) {
	testenv.NotQuick(t)
	inBubble(t, func(s *testServer) {
		s.start(withStatus)
		b := s.client("a")
		id, err := b.Enqueue(ctx, "q", bourse.Message{})
		require.NoError(s, err)

		// Cancelled waits must leave nothing behind at the server, or the next ones would exceed its limit.
		brief, cancel := context.WithCancel(ctx)
		waitFor(brief, b, id, protocol.MaxCalls)
		cancel()
		synctest.Wait()

		const n = protocol.MaxWatches + 10
		before := runtime.NumGoroutine()
		results := waitFor(ctx, b, id, n)
		require.Less(s, runtime.NumGoroutine()-before, n+n/10)
		require.Empty(s, results)
		finishJob(s, b)
		for range n {
			require.Equal(s, "done <nil>", <-results)
		}
		require.Equal(s, 1, s.dials())
	})
}

func TestWaitOutlastsItsServer(t *testing.T) {
	for name, interrupt := range map[string]func(s *testServer){
		"cut":   func(s *testServer) { s.cut(false) },
		"crash": func(s *testServer) { s.crash(); s.start() },
		"server closes": func(s *testServer) {
			require.NoError(s, s.srv.Shutdown(ctx))
			s.serve()
		},
		"broker closes": func(s *testServer) {
			require.NoError(s, s.b.Close())
			s.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(withStatus)
				b := s.client("a")
				id, err := b.Enqueue(ctx, "q", bourse.Message{})
				require.NoError(s, err)
				results := waitFor(ctx, b, id, 1)
				interrupt(s)
				finishJob(s, s.b)
				require.Equal(s, "done <nil>", <-results)

				id, err = b.Enqueue(ctx, "q", bourse.Message{})
				require.NoError(s, err)
				results = waitFor(ctx, b, id, 1)
				require.NoError(s, b.Close())
				require.Contains(s, <-results, ": closed")
			})
		})
	}
}
