package proxy

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// clientConn is the proxy's end of the connection to a host.
type clientConn struct {
	pool *Pool
	node uint64
	*outbox

	mu      sync.Mutex // guards questions; leaf
	queries map[uint64]chan message
}

// Pool has the connections of a node to the hosts of other groups, and serves the connections that other nodes open to it.
type Pool struct {
	env     Env
	owners  sync.Map // by the number of a log of local queues, its *localOwner
	senders sync.Map // by stream, its *localSender

	mu    sync.Mutex // guards all; taken before the locks of the transport
	conns map[uint64]*clientConn
}

// Env is what the proxies of a node need from it.
type Env struct {
	NodeID  uint64
	Timing  timing.Timeouts
	Cluster *clustermap.Map
	Peers   *peers.Table
	Stopper *stopper.Stopper

	// OpenTunnel is transport.Transport.OpenTunnel.
	OpenTunnel func(node uint64, open func(context.Context) transport.TunnelEnd)

	// Client returns the client of an open group, or nil.
	Client func(groupID uint64) *Client

	// Server returns the server of a group if this node can serve proxies there now, and otherwise nil.
	Server func(groupID uint64) *Server

	// Disconnected is called when a connection to a host has ended. The clients should then take a step.
	Disconnected func()
}

// NewPool returns a pool without connections.
func NewPool(env Env) *Pool { return &Pool{env: env, conns: map[uint64]*clientConn{}} }

// connTo returns the connection to a member, which may not be established yet. It is nil if there is no such member.
func (p *Pool) connTo(node uint64) *clientConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.conns[node]; c != nil && c.ctx.Err() == nil {
		return c
	}
	var c *clientConn
	p.env.OpenTunnel(node, func(ctx context.Context) transport.TunnelEnd {
		c = &clientConn{pool: p, node: node, outbox: newOutbox(ctx), queries: map[uint64]chan message{}}
		p.conns[node] = c
		return c
	})
	return c
}

// ServeTunnel returns this node's end of a connection that another node has opened. ctx ends with the connection.
func (p *Pool) ServeTunnel(ctx context.Context, from uint64) transport.TunnelEnd {
	return &serverConn{pool: p, env: &p.env, node: from, out: newOutbox(ctx), sessions: map[uint64]*serverSession{}}
}

// Receive implements transport.TunnelEnd.
func (c *clientConn) Receive(body []byte) error { return eachMessage(body, c.handle) }

// handle handles one message from the host.
func (c *clientConn) handle(m message) error {
	switch m.verb {
	case verbUpdate, verbEnded:
		if client := c.pool.env.Client(m.groupID); client != nil {
			return client.receive(m)
		}
	case verbApplied:
		found, _ := c.pool.senders.Load(m.number)
		if s, ok := found.(*localSender); ok {
			return s.applied(c, new(wire.NewReader(m.payload)))
		}
	case verbAnswer, verbNoAnswer:
		c.mu.Lock()
		defer c.mu.Unlock()
		if answer := c.queries[m.number]; answer != nil {
			delete(c.queries, m.number)
			answer <- m
		}
	}
	return nil
}

// Closed implements transport.TunnelEnd.
func (c *clientConn) Closed() {
	p := c.pool
	p.mu.Lock()
	if p.conns[c.node] == c {
		delete(p.conns, c.node)
	}
	p.mu.Unlock()
	p.env.Disconnected()
}

var errHostGone = errors.New("the host does not answer")

// ask sends a query and waits for the answer. The error is errHostGone if the node is no host, or if the connection or the session ends
// first. If ctx ends first, it is the error of ctx.
func (c *clientConn) ask(ctx, session context.Context, verb byte, groupID uint64, head, rest []byte) ([]byte, error) {
	number, answer := randid.New(), make(chan message, 1)
	c.mu.Lock()
	c.queries[number] = answer
	c.mu.Unlock()
	c.send(verb, groupID, number, head, rest)
	err := errHostGone
	select {
	case m := <-answer:
		if m.verb == verbAnswer {
			return m.payload, nil
		}
		return nil, err
	case <-session.Done():
	case <-ctx.Done():
		err = ctx.Err()
	}
	c.mu.Lock()
	delete(c.queries, number)
	c.mu.Unlock()
	c.send(verbForget, groupID, number, nil, nil)
	return nil, err
}
