package cluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: a client of a cluster behaves like one of its nodes. Method: each node has a server, and the cases of TestJobs and TestSemantics
// alternate between three clients.

// serveAt serves a broker on the network of the test, and returns the address.
func serveAt(t *testing.T, b *bourse.Broker) string {
	t.Helper()
	c, address := newCallers(t), freeAddress(t)
	server, err := serving.NewServer(b, serving.ServerOptions{Secret: remotetest.Secret})
	c.ok(err)
	port, err := testkit.NetworkOf(t).Listen("tcp", address)
	c.ok(err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(port) }() // ends with Shutdown; the cleanup waits for it
	t.Cleanup(func() { c.ok(errors.Join(server.Shutdown(context.Background()), <-served)) })
	return address
}

// clientOf returns a client that chooses one of the servers at random.
func clientOf(t *testing.T, addresses ...string) *bourse.Broker {
	t.Helper()
	c, network := newCallers(t), testkit.NetworkOf(t)
	client, err := serving.Dial(t.Context(), strings.Join(addresses, ","), serving.Options{
		Token:  remotetest.Token(t, "test"),
		Dialer: func(ctx context.Context, _, address string) (net.Conn, error) { return network.Dial(ctx, address) },
	})
	c.ok(err)
	t.Cleanup(func() { c.ok(client.Close()) })
	return client
}

// clientsOf serves each node, and returns three clients that know all servers.
func clientsOf(t *testing.T, nodes *brokers) (clients []*bourse.Broker) {
	t.Helper()
	var addresses []string
	for _, b := range slices.Clone(nodes.all) {
		addresses = append(addresses, serveAt(t, b))
	}
	for range addresses {
		clients = append(clients, clientOf(t, addresses...))
	}
	return clients
}

func TestJobsThroughClients(t *testing.T) { simulate(t, testJobsThroughClients) }

func testJobsThroughClients(t *testing.T) {
	jobtest.RunInBubble(t, 8, clientsOf(t, startGroups(t, 4))...)
}

func TestSemanticsThroughClients(t *testing.T) { simulate(t, testSemanticsThroughClients) }

func testSemanticsThroughClients(t *testing.T) {
	runSemantics(t, clientsOf(t, startGroups(t, 4))...)
}
