package deploymenttest

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/amqp/internal/view"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// plainServer is a server on loopback that has no definitions file.
type plainServer struct {
	t       *testing.T
	broker  *bourse.Broker
	vhost   view.VHost
	address string
}

func newServer(t *testing.T, ds ...bourse.Declaration) *plainServer {
	return serveBroker(t, brokertest.Open(t, bourse.Options{}, ds...))
}

func serveBroker(t *testing.T, b *bourse.Broker) *plainServer {
	server, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"ann": "ann-password"})})
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }() // ends with Shutdown; the cleanup waits
	t.Cleanup(func() {
		server.Shutdown(t.Context()) // which has ended
		require.NoError(t, <-served)
	})
	return &plainServer{t: t, broker: b, vhost: view.Of(server).VHost("/"), address: l.Addr().String()}
}

func (s *plainServer) connect() *client {
	c, err := dial(s.t, s.address, "ann", "/")
	require.NoError(s.t, err)
	return c
}

// awaitReady waits until a queue has n ready messages, and no unacked one.
func (s *plainServer) awaitReady(queue string, n int) {
	s.t.Helper()
	testenv.Until(s.t, func() bool {
		stats, _ := inspect.QueueStats(s.t, s.broker, queue)
		return stats.Ready == n && stats.Unacked == 0
	}, "the counts of", queue)
}
