package jobtest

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
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// Package replicate has the same tests for a cluster.

func TestHandlersAcrossStops(t *testing.T) {
	// Each sample has a stride that shares no factor with the lengths of the lists.
	t.Run("one process", func(t *testing.T) { CrossStops(t, testenv.Size(23, 1), inBubble, oneProcess) })
	t.Run("a client", func(t *testing.T) { CrossStops(t, testenv.Size(67, 1), inBubble, client) })
}

func TestUnknownKindsRestAndWake(t *testing.T) {
	inBubble(t, "one process", func(t *testing.T) { RestAndWake(t, oneProcess(t)) })
	inBubble(t, "a client", func(t *testing.T) { RestAndWake(t, client(t)) })
}

func TestTTLsAcrossStates(t *testing.T) {
	inBubble(t, "one process", func(t *testing.T) { CrossTTLs(t, 15*time.Minute, oneProcess(t)) })
	inBubble(t, "a client", func(t *testing.T) { CrossTTLs(t, 2*time.Minute, client(t)) })
}

func inBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func oneProcess(t *testing.T) func() Process {
	fs := new(storage.MemFS)
	return func() Process {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, fs), Logger: discard})
		require.NoError(t, err)
		t.Cleanup(func() { _ = b.Close() })
		return Process{Broker: b, Kill: func() {
			synctest.Wait()
			fs = brokertest.Crashed(fs)
			_ = b.Close()
		}}
	}
}

func client(t *testing.T) func() Process {
	server, err := remote.NewServer(oneProcess(t)().Broker, remote.ServerOptions{Secret: remotetest.Secret})
	require.NoError(t, err)
	pipes := remotetest.NewPipes()
	go func() { _ = server.Serve(pipes) }() // ends with its broker
	return func() Process {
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
		return Process{Broker: b, Kill: exit}
	}
}

var discard = slog.New(slog.DiscardHandler)
