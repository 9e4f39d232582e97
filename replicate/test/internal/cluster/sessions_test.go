package cluster

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: a client keeps its deliveries when it moves to another node. Method: each node has a server, and the test plays the load balancer.

// clientLease is longer than an election, and short enough to be waited out.
const clientLease = 4 * time.Second

// balancer sends new connections to one node.
type balancer struct {
	addresses []string
	servers   []*serving.Server
	node      atomic.Int32
	conn      atomic.Pointer[net.Conn] // the latest
}

func newBalancer(t *testing.T, nodes []*bourse.Broker) (*balancer, *bourse.Broker) {
	c, l, network := newCallers(t), new(balancer), testkit.NetworkOf(t)
	for _, b := range nodes {
		server, err := serving.NewServer(b, serving.ServerOptions{Secret: remotetest.Secret, Lease: clientLease})
		c.ok(err)
		address := freeAddress(t)
		port, err := network.Listen("tcp", address)
		c.ok(err)
		go func() { _ = server.Serve(port) }() // ends when b closes
		l.addresses = append(l.addresses, address)
		l.servers = append(l.servers, server)
	}
	client, err := serving.Dial(t.Context(), "balancer:1", serving.Options{
		Token: remotetest.Token(t, "test"),
		Dialer: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := network.Dial(ctx, l.addresses[l.node.Load()])
			if err == nil {
				l.conn.Store(&conn)
			}
			return conn, err
		},
	})
	c.ok(err)
	t.Cleanup(func() { c.ok(client.Close()) })
	return l, client
}

// moveTo breaks the connection. The server that had it stays alive.
func (l *balancer) moveTo(node int) {
	l.node.Store(int32(node))
	_ = (*l.conn.Load()).Close()
}

// holdOne returns the delivery of a job that would be dead-lettered by a single failure.
func holdOne(t *testing.T, c *callers, client *bourse.Broker) (*bourse.Subscription, *bourse.Delivery) {
	c.ok(client.Declare(c.ctx, bourse.Queue{Name: c.q, MaxRetries: bourse.NoRetry, AckDeadline: time.Hour}))
	sub := brokertest.Consume(t, client, c.q, 2)
	brokertest.Send(t, client, c.q, "long")
	return sub, brokertest.Next(t, sub)
}

func TestAClientKeepsItsJobsBetweenNodes(t *testing.T) {
	eachPlacement(t, func(t *testing.T, c *callers) {
		l, client := newBalancer(t, c.all)
		sub, long := holdOne(t, c, client)
		for _, node := range []int{1, 2, 0, 1} {
			l.moveTo(node)
			brokertest.Send(t, client, c.q, "short")
			short := brokertest.Next(t, sub)
			c.equal("short", string(short.Body))
			c.ok(short.Ack())
		}
		brokertest.Elapse(clientLease + time.Second) // the sessions that it has left expire
		c.ok(long.AckSync(c.ctx))
		stats := brokertest.Stats(t, client, c.q)
		c.equal("5 0 true", stats.Acked, stats.Failed, client.Health().BrokerChanged == "")
	})
}

func TestAClientOutlivesItsNode(t *testing.T) {
	for name, stop := range map[string]func(*testing.T, *brokers){
		"closed":  func(t *testing.T, b *brokers) { b.close(t, 0) },
		"crashed": func(t *testing.T, b *brokers) { t.Cleanup(b.drop(0)) },
	} {
		simulateCase(t, name, func(t *testing.T) {
			b, c := startGroups(t, 1), newCallers(t)
			l, client := newBalancer(t, b.all)
			_, long := holdOne(t, c, client)
			l.node.Store(1)
			stop(t, b)
			c.ok(long.SaveProgress(c.ctx, bourse.Progress{Done: 1}))
			brokertest.Elapse(b.nodes[1].Lease() + clientLease)
			c.ok(long.AckSync(c.ctx))
		})
	}
}

// The balancer would never break this connection, and the client knows no other address.
func TestAClientBehindABalancerLeavesANodeWithoutQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startGroups(t, 1), newCallers(t)
		l, client := newBalancer(t, b.all)
		c.ok(client.Declare(c.ctx, bourse.Queue{Name: c.q}))
		l.node.Store(1)
		defer b.cutOff(1)()
		until(t, "the client has moved", func() bool { return len(inspect.Stats(c, b.at(1)).Clients) == 1 })
		brokertest.Send(t, client, c.q, "stored")
	})
}

func TestTheJobsOfADeadClientOutliveItsNodeForOneLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b, c := startGroups(t, 1), newCallers(t)
		_, client := newBalancer(t, b.all)
		holdOne(t, c, client)
		b.close(t, 0)
		brokertest.Elapse(clientLease / 2)
		c.equal("1", brokertest.Stats(t, b.at(1), c.q).Unacked)
		until(t, "the job is requeued", func() bool { return brokertest.Stats(t, b.at(1), c.q).Ready == 1 })
	})
}

// handOverAll makes a node take over every group, as leader balancing does.
func (b *brokers) handOverAll(t *testing.T, i int) {
	for _, l := range partsOf(b.nodes[i]).groups.AllHosted() {
		until(t, "the group is handed over", func() bool {
			leader, term := l.LedBy()
			if leader != b.nodes[i].Node() {
				l.WantLead(term)
			}
			return leader == b.nodes[i].Node()
		})
	}
}

func TestHandoversDoNotDelayTheJobsOfALostClient(t *testing.T) {
	for name, x := range map[string]struct {
		stop      func(*testing.T, *brokers)
		nodeLease time.Duration // how long the others take to end the session of the node
	}{
		"closed":  {func(t *testing.T, b *brokers) { b.close(t, 0) }, 0},
		"crashed": {func(t *testing.T, b *brokers) { t.Cleanup(b.drop(0)) }, timing.MinLease},
	} {
		simulateCase(t, name, func(t *testing.T) {
			b, c := startGroups(t, 1), newCallers(t)
			_, client := newBalancer(t, b.all)
			holdOne(t, c, client)
			b.handOverAll(t, 1)
			x.stop(t, b)
			lost := time.Now()
			for turn := 0; time.Since(lost) < x.nodeLease+clientLease*3/4; turn++ {
				time.Sleep(clientLease / 8)
				b.handOverAll(t, 2-turn%2)
			}
			until(t, "the job is requeued", func() bool { return brokertest.Stats(t, b.at(1), c.q).Unacked == 0 })
			require.LessOrEqual(t, time.Since(lost), x.nodeLease+clientLease*5/4)
		})
	}
}

func TestOnlyAnElectionRenewsTheLeaseOfALostClient(t *testing.T) {
	for name, x := range map[string]struct {
		stopLeader func(*testing.T, *brokers)
		unacked    int
	}{
		"shutdown": {func(t *testing.T, b *brokers) { b.close(t, 1) }, 0},
		"crash":    {func(t *testing.T, b *brokers) { t.Cleanup(b.drop(1)) }, 1},
	} {
		simulateCase(t, name, func(t *testing.T) {
			b, c := startGroups(t, 1), newCallers(t)
			l, client := newBalancer(t, b.all)
			holdOne(t, c, client)
			b.handOverAll(t, 1)
			c.ok(l.servers[0].Shutdown(c.ctx))
			lost := time.Now()
			time.Sleep(clientLease / 2)
			x.stopLeader(t, b)
			time.Sleep(time.Until(lost.Add(clientLease * 5 / 4)))
			require.Equal(t, x.unacked, brokertest.Stats(t, b.at(0), c.q).Unacked)
		})
	}
}

func TestAClusterHasOneIdentity(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCallers(t)
		one, other := startGroups(t, 1), startGroups(t, 1)
		l, client := newBalancer(t, []*bourse.Broker{one.at(0), one.at(1), other.at(0)})
		for _, node := range []int{0, 1, 2} {
			l.moveTo(node)
			c.ok(inspect.Check(client))
			c.equal("true", (client.Health().BrokerChanged != "") == (node == 2))
		}
	})
}
