package jobs

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// Goal: the crossings of package jobtest hold in one process and for a client. Package replicate has the same tests for a cluster.

func TestHandlersAcrossStops(t *testing.T) {
	// Each sample has a stride that shares no factor with the lengths of the lists.
	t.Run("one process", func(t *testing.T) {
		jobtest.CrossStops(t, testenv.Size(testenv.Quick(101, 23), 1), testenv.InBubble, oneProcess)
	})
	t.Run("a client", func(t *testing.T) {
		jobtest.CrossStops(t, testenv.Size(testenv.Quick(397, 67), 1), testenv.InBubble, client)
	})
}

func TestUnknownKindsRestAndWake(t *testing.T) {
	testenv.InBubble(t, "one process", func(t *testing.T) { jobtest.RestAndWake(t, oneProcess(t)) })
	testenv.InBubble(t, "a client", func(t *testing.T) { jobtest.RestAndWake(t, client(t)) })
}

func TestTTLsAcrossStates(t *testing.T) {
	testenv.InBubble(t, "one process", func(t *testing.T) { jobtest.CrossTTLs(t, 15*time.Minute, oneProcess(t)) })
	testenv.InBubble(t, "a client", func(t *testing.T) { jobtest.CrossTTLs(t, 2*time.Minute, client(t)) })
}

func oneProcess(t *testing.T) func() jobtest.Process {
	fs := new(storage.MemFS)
	return func() jobtest.Process {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, fs), Logger: discard})
		require.NoError(t, err)
		t.Cleanup(func() { _ = b.Close() })
		return jobtest.Process{Broker: b, Kill: func() {
			synctest.Wait()
			fs = brokertest.Crashed(fs)
			_ = b.Close()
		}}
	}
}

func client(t *testing.T) func() jobtest.Process {
	server, err := remote.NewServer(oneProcess(t)().Broker, remote.ServerOptions{Secret: remotetest.Secret})
	require.NoError(t, err)
	pipes := remotetest.NewPipes()
	go func() { _ = server.Serve(pipes) }() // ends with its broker
	return func() jobtest.Process {
		alive, kill := context.WithCancel(context.Background())
		b, err := remote.Dial(t.Context(), "pipes:1", remote.Options{
			Token: remotetest.Token(t, "test"), Logger: discard,
			Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
				if alive.Err() != nil {
					return nil, alive.Err()
				}
				conn, err := pipes.Dial(ctx, network, address)
				if err == nil {
					context.AfterFunc(alive, func() { _ = conn.Close() })
				}
				return conn, err
			},
		})
		require.NoError(t, err)
		var closing sync.WaitGroup
		exit := func() {
			kill()
			synctest.Wait()
			closing.Go(func() { _ = b.Close() })
		}
		t.Cleanup(closing.Wait)
		t.Cleanup(exit)
		return jobtest.Process{Broker: b, Kill: exit}
	}
}

var discard = slog.New(slog.DiscardHandler)
