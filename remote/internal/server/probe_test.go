package server_test

// Goal: with a server that cannot read pieces, a client on a slow link renews its lease over a second connection.

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/remote/internal/protocol"
	"github.com/boursemq/bourse/remote/internal/server"
)

func TestAnOldServerIsProbed(t *testing.T) {
	server.WithoutFeature(t, protocol.FeaturePieces)
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		srv, err := remote.NewServer(b, remote.ServerOptions{Secret: remotetest.Secret})
		require.NoError(t, err)
		pipes := remotetest.NewPipes()
		go func() { _ = srv.Serve(pipes) }() // ends when b closes
		var throttle remotetest.Throttle
		defer throttle.Wait()
		throttle.Rate.Store(32 << 10)
		var dials atomic.Int32
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			conn, err := pipes.Dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return throttle.Wrap(conn), nil
		}
		c, err := remote.Dial(t.Context(), "site:1", remote.Options{Token: remotetest.Token(t, "c"), Dialer: dial})
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()

		sub := brokertest.Consume(t, c, "q", 1)
		bounded, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, c.Publish(bounded, bourse.Message{RoutingKey: "q", Body: make([]byte, 512<<10)}))
		require.NoError(t, brokertest.Next(t, sub).AckSync(bounded))
		require.Greater(t, dials.Load(), int32(1))
	})
}
