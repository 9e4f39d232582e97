package remote_test

// Goal: a client finds a node that stores its queue, and a move to another node loses, repeats, reorders and ends nothing. Method: five
// servers of one broker, each of which claims to be a different node, in a synctest bubble.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

// placed is a cluster of the nodes 1 to 5. Nodes 4 and 5 store every queue.
type placed struct {
	*testing.T
	b        *bourse.Broker
	leader   atomic.Uint64 // 0: every member stores every queue
	down     atomic.Uint64 // the node that refuses connections
	relayed  atomic.Int64  // publishes that have reached a node, including resent ones
	dialled  atomic.Int64
	pipes    map[string]*remotetest.Pipes
	servers  map[uint64]*remote.Server
	everyone string
}

type placedNode struct {
	backend.Backend
	p  *placed
	id uint64
}

func (placedNode) Close() error { return nil }

func (n placedNode) Stats(context.Context) (backend.Stats, error) {
	return backend.Stats{Cluster: backend.ClusterStats{Node: n.id}}, nil
}

func (n placedNode) QueueStats(ctx context.Context, queue string) (backend.QueueStats, error) {
	stats, err := n.Backend.QueueStats(ctx, queue)
	if leader := n.p.leader.Load(); err == nil && leader != 0 {
		stats.Leader = leader
		stats.Nodes = []uint64{4, 5}
	}
	return stats, err
}

// Relay takes a moment, so that a move finds publishes in flight.
func (n placedNode) Relay(ctx context.Context, m model.Message, id model.MessageID, wait bool, to backend.Outcome) backend.Abandoner {
	n.p.relayed.Add(1)
	<-time.After(20 * time.Millisecond)
	return n.Backend.Relay(ctx, m, id, wait, to)
}

func inPlaced(t *testing.T, f func(*placed)) {
	synctest.Test(t, func(t *testing.T) {
		p := &placed{T: t, pipes: map[string]*remotetest.Pipes{}, servers: map[uint64]*remote.Server{}}
		var err error
		p.b, err = bourse.NewBroker(ctx, bourse.Options{Engine: brokertest.OnFS(t, new(storage.MemFS))})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, p.b.Close()) })
		require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "other"}))
		p.leader.Store(5)
		for id, parts := uint64(1), backend.PartsOf(p.b); id <= 5; id++ {
			node := backend.NewBroker(placedNode{parts.Backend, p, id}, parts.Clock, parts.Log).(*bourse.Broker)
			srv, err := remote.NewServer(node, remote.ServerOptions{Secret: remotetest.Secret})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, srv.Shutdown(ctx)) })
			address, l := fmt.Sprintf("node:%d", id), remotetest.NewPipes()
			go func() { _ = srv.Serve(l) }() // ends with Shutdown
			p.pipes[address] = l
			p.servers[id] = srv
			p.everyone = p.everyone + "," + address
		}
		f(p)
	})
}

func (p *placed) client(addresses, near string) *bourse.Broker {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		p.dialled.Add(1)
		if address == fmt.Sprintf("node:%d", p.down.Load()) {
			return nil, errors.New("connection refused")
		}
		return p.pipes[address].Dial(ctx, network, address)
	}
	c, err := remote.Dial(ctx, addresses, remote.Options{Token: remotetest.Token(p, "app"), Dialer: dial, Near: near})
	require.NoError(p, err)
	p.Cleanup(func() { require.NoError(p, c.Close()) })
	return c
}

// clientAway returns a client that knows all nodes and is connected to one other than node 5.
func (p *placed) clientAway() *bourse.Broker {
	p.down.Store(5)
	defer p.down.Store(0)
	return p.client(p.everyone, "")
}

func nodeOf(c *bourse.Broker) uint64 { return inspect.Stats(inspect.OrPanic, c).Cluster.Node }

// publishFor publishes 20 numbered messages a second, in bursts and to the queues in turn. It returns their bodies.
func (p *placed) publishFor(d time.Duration, c *bourse.Broker, queues ...string) (sent []string) {
	var confirms []*bourse.Confirm
	for range d / (250 * time.Millisecond) {
		for range 5 {
			sent = append(sent, strconv.Itoa(len(sent)))
			m := bourse.Message{RoutingKey: queues[len(sent)%len(queues)], Body: []byte(sent[len(sent)-1])}
			confirms = append(confirms, c.PublishAsync(ctx, m))
		}
		<-time.After(250 * time.Millisecond)
	}
	for _, confirm := range confirms {
		require.NoError(p, confirm.Wait(ctx))
	}
	return sent
}

func TestPublisherFollowsTheLeader(t *testing.T) {
	inPlaced(t, func(p *placed) {
		c := p.clientAway()
		var sent []string
		for _, leader := range []uint64{5, 4, 5, 4} {
			p.leader.Store(leader)
			sent = append(sent, p.publishFor(time.Minute, c, "q")...)
			require.Equal(t, leader, nodeOf(c))
		}
		require.Equal(t, sent, bodies(t, p.b, "q"))
		require.EqualValues(t, len(sent), p.relayed.Load(), "a publish was resent")
		require.Len(t, inspect.Stats(t, p.b).Clients, 1)
	})
}

func TestClientStays(t *testing.T) {
	for name, run := range map[string]func(*placed, *bourse.Broker){
		"with two queues": func(p *placed, c *bourse.Broker) { p.publishFor(time.Minute, c, "q", "q", "other") },
		"while idle":      func(*placed, *bourse.Broker) { <-time.After(time.Minute) },
		"if all store all": func(p *placed, c *bourse.Broker) {
			p.leader.Store(0)
			p.publishFor(time.Minute, c, "q")
		},
		"with a running handler": func(p *placed, c *bourse.Broker) {
			p.publishFor(time.Second, c, "other")
			started, _, _ := holdJobs(p.T, c, "other")
			job := <-started
			p.publishFor(time.Minute, c, "q")
			require.NoError(p, job.ctx.Err())
		},
		"with an unsettled Get": func(p *placed, c *bourse.Broker) {
			p.publishFor(time.Second, c, "other")
			d, err := c.Get(ctx, "other")
			require.NoError(p, err)
			p.publishFor(time.Minute, c, "q")
			require.NoError(p, d.AckSync(ctx))
		},
		"with an exclusive queue": func(p *placed, c *bourse.Broker) {
			require.NoError(p, c.Declare(ctx, bourse.Queue{Name: "mine", Transient: true, Exclusive: true}))
			p.publishFor(time.Minute, c, "q")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inPlaced(t, func(p *placed) {
				c := p.clientAway()
				node, dialled := nodeOf(c), p.dialled.Load()
				run(p, c)
				require.Equal(p, node, nodeOf(c))
				require.Equal(p, dialled, p.dialled.Load())
			})
		})
	}
}

// A blocked publish would have to be resent. The attempts to move give up, and send what they have held back, in order.
func TestMoveGivesUp(t *testing.T) {
	inPlaced(t, func(p *placed) {
		require.NoError(t, p.b.Declare(ctx, bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}))
		c := p.clientAway()
		node := nodeOf(c)
		c.PublishAsync(ctx, bourse.Message{RoutingKey: "full"})
		blocked := c.PublishAsync(ctx, bourse.Message{RoutingKey: "full"})
		dialled := p.dialled.Load()
		sent := p.publishFor(2*time.Minute, c, "q")
		require.Equal(t, node, nodeOf(c))
		require.Greater(t, p.dialled.Load(), dialled)
		require.LessOrEqual(t, p.dialled.Load()-dialled, int64(3*4), "three attempts, each at four nodes")
		require.Equal(t, sent, bodies(t, p.b, "q"))

		_, err := p.b.Purge(ctx, "full")
		require.NoError(t, err)
		require.NoError(t, blocked.Wait(ctx))
		p.publishFor(3*time.Minute, c, "q")
		require.EqualValues(t, 5, nodeOf(c))
	})
}

func TestNear(t *testing.T) {
	inPlaced(t, func(p *placed) {
		for range 10 {
			require.Contains(t, []uint64{4, 5}, nodeOf(p.client(p.everyone, "q")))
		}
		require.Contains(t, []uint64{1, 2}, nodeOf(p.client("node:1,node:2", "q")), "no node of the queue is known")
		require.NotZero(t, nodeOf(p.client(p.everyone, "undeclared")))

		c := p.client(p.everyone, "q")
		lost := nodeOf(c)
		p.down.Store(lost)
		require.NoError(t, p.servers[lost].Shutdown(ctx))
		require.Equal(t, 4+5-lost, nodeOf(c))

		_, err := remote.Dial(ctx, p.everyone, remote.Options{Near: strings.Repeat("n", 5000)})
		require.ErrorContains(t, err, "Options.Near")
	})
}
