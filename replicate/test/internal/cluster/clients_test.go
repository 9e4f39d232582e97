package cluster

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/test/inspect"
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
	jobtest.RunInBubble(t, clientsOf(t, startGroups(t, 4))...)
}

func TestSemanticsThroughClients(t *testing.T) { simulate(t, testSemanticsThroughClients) }

func testSemanticsThroughClients(t *testing.T) {
	runSemantics(t, clientsOf(t, startGroups(t, 4))...)
}

// A member without the feature could not read a stamped publish. So clients wait, and are told which member to upgrade.
func TestClientsWaitForTheLastMember(t *testing.T) { simulate(t, testClientsWaitForTheLastMember) }

func testClientsWaitForTheLastMember(t *testing.T) {
	b := &brokers{cluster: newCluster(t), all: make([]*bourse.Broker, 3)}
	c := newCallers(t)
	c.ok(b.start())
	t.Cleanup(func() { b.closeAll(t) })
	pretend(b.nodes[2], engine.FeatureAnyNode, engine.FeatureJobRules)
	for _, n := range b.nodes[:2] {
		until(t, "the member is reported", func() bool { return strings.Contains(oldReleaseText(n, 3), "node 3 runs an earlier release") })
	}
	for i := range b.nodes {
		b.openAt(c, i)
	}
	c.all = []*bourse.Broker{b.at(0)}
	c.declare(bourse.Queue{Name: c.q})

	client := clientOf(t, serveAt(t, b.at(0)))
	explains := func(text string) bool {
		return strings.Contains(text, "feature clients") && strings.Contains(text, "node 3")
	}
	until(t, "the client knows why it waits", func() bool { return explains(client.Health().WhyNotReady) })
	brief, cancel := context.WithTimeout(c.ctx, 10*time.Millisecond)
	defer cancel()
	c.is(client.Publish(brief, bourse.Message{RoutingKey: c.q, ID: "refused"}), context.DeadlineExceeded)
	waits := client.PublishAsync(c.ctx, bourse.Message{RoutingKey: c.q, ID: "waits"})
	c.equal("false [] [any_node job_rules]", client.Health().Ready, inspect.Stats(c, b.at(0)).Clients, b.nodes[0].Features())
	c.drain(c.q, "")

	pretend(b.nodes[2], engine.Features()...)
	c.ok(waits.Wait(c.ctx))
	c.equal("[any_node job_rules clients delete_if workflows placement amqp timers flow_checks lookahead durable sessions amqp_parity "+
		"named_nodes tenants tagged_state outages resilience safe_defaults]",
		b.nodes[0].Features())
	c.drain(c.q, "waits")
}
