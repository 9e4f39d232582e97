package proxy

import (
	"context"
	"errors"
	"sync"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/randid"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// clientConn is the proxy's end of the connection to a host.
type clientConn struct {
	all  *Pool
	node uint64
	*outbox

	mu        sync.Mutex // guards questions; leaf
	questions map[uint64]chan message
}

// Pool has the connections of a node to the hosts of other groups, and serves the connections that other nodes open to it.
type Pool struct {
	env Env

	mu  sync.Mutex // guards all; taken before the locks of the transport
	all map[uint64]*clientConn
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
func NewPool(env Env) *Pool { return &Pool{env: env, all: map[uint64]*clientConn{}} }

// connTo returns the connection to a member, which may not be established yet. It is nil if there is no such member.
func (ps *Pool) connTo(node uint64) *clientConn {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.all[node]; p != nil && p.ctx.Err() == nil {
		return p
	}
	var p *clientConn
	ps.env.OpenTunnel(node, func(ctx context.Context) transport.TunnelEnd {
		p = &clientConn{all: ps, node: node, outbox: newOutbox(ctx), questions: map[uint64]chan message{}}
		ps.all[node] = p
		return p
	})
	return p
}

// ServeTunnel returns this node's end of a connection that another node has opened. ctx ends with the connection.
func (ps *Pool) ServeTunnel(ctx context.Context, from uint64) transport.TunnelEnd {
	return &serverConn{env: &ps.env, node: from, out: newOutbox(ctx), sessions: map[uint64]*serverSession{}}
}

// Receive implements transport.TunnelEnd.
func (p *clientConn) Receive(body []byte) error { return eachMessage(body, p.hear) }

// hear handles one message of the host.
func (p *clientConn) hear(m message) error {
	switch m.verb {
	case verbUpdate, verbEnded:
		if g := p.all.env.Client(m.groupID); g != nil {
			return g.receive(m)
		}
	case verbAnswer, verbNoAnswer:
		p.mu.Lock()
		defer p.mu.Unlock()
		if answer := p.questions[m.number]; answer != nil {
			delete(p.questions, m.number)
			answer <- m
		}
	}
	return nil
}

// Closed implements transport.TunnelEnd.
func (p *clientConn) Closed() {
	ps := p.all
	ps.mu.Lock()
	if ps.all[p.node] == p {
		delete(ps.all, p.node)
	}
	ps.mu.Unlock()
	ps.env.Disconnected()
}

var errHostGone = errors.New("the host does not answer")

// ask sends a question and waits for the answer. The error is errHostGone if the connection or the session ends first, or that of ctx.
func (p *clientConn) ask(ctx, session context.Context, verb byte, groupID uint64, head, rest []byte) ([]byte, error) {
	number, answer := randid.New(), make(chan message, 1)
	p.mu.Lock()
	p.questions[number] = answer
	p.mu.Unlock()
	p.send(verb, groupID, number, head, rest)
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
	p.mu.Lock()
	delete(p.questions, number)
	p.mu.Unlock()
	p.send(verbForget, groupID, number, nil, nil)
	return nil, err
}
