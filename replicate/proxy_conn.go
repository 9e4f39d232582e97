package replicate

import (
	"context"
	"errors"
	"sync"
)

// passage is the guest's end of the connection to a host.
type passage struct {
	all  *passages
	node uint64
	*outbox

	mu        sync.Mutex // guards questions; leaf
	questions map[uint64]chan visitMessage
}

// passages has the connections of a node to the hosts of other groups, and serves the connections that other nodes open to it.
type passages struct {
	env proxyEnv

	mu  sync.Mutex // guards all; taken before the locks of the transport
	all map[uint64]*passage
}

// proxyEnv is what the proxies of a node need from it.
type proxyEnv struct {
	NodeID  uint64
	Timing  timings
	Cluster *clusterMap
	Peers   *peers
	Stopper *stopper

	// OpenTunnel is transport.openTunnel.
	OpenTunnel func(node uint64, open func(context.Context) tunnelEnd)

	// Client returns the client of an open group, or nil.
	Client func(groupID uint64) *guest

	// Server returns the server of a group if this node can serve proxies there now, and otherwise nil.
	Server func(groupID uint64) *hosting

	// Disconnected is called when a connection to a host has ended. The clients should then take a step.
	Disconnected func()
}

// newPassages returns a pool without connections.
func newPassages(env proxyEnv) *passages { return &passages{env: env, all: map[uint64]*passage{}} }

// passageTo returns the connection to a member, which may not be established yet. It is nil if there is no such member.
func (ps *passages) passageTo(node uint64) *passage {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.all[node]; p != nil && p.over.Err() == nil {
		return p
	}
	var p *passage
	ps.env.OpenTunnel(node, func(ctx context.Context) tunnelEnd {
		p = &passage{all: ps, node: node, outbox: newOutbox(ctx), questions: map[uint64]chan visitMessage{}}
		ps.all[node] = p
		return p
	})
	return p
}

// serveTunnel returns this node's end of a connection that another node has opened. ctx ends with the connection.
func (ps *passages) serveTunnel(ctx context.Context, from uint64) tunnelEnd {
	return &guests{env: &ps.env, node: from, out: newOutbox(ctx), visits: map[uint64]*visitor{}}
}

// receive implements tunnelEnd.
func (p *passage) receive(body []byte) error { return eachMessage(body, p.hear) }

// hear handles one message of the host.
func (p *passage) hear(m visitMessage) error {
	switch m.verb {
	case verbNews, verbEnded:
		if g := p.all.env.Client(m.groupID); g != nil {
			return g.hearHost(m)
		}
	case verbAnswer, verbUnanswer:
		p.mu.Lock()
		defer p.mu.Unlock()
		if answer := p.questions[m.number]; answer != nil {
			delete(p.questions, m.number)
			answer <- m
		}
	}
	return nil
}

// closed implements tunnelEnd.
func (p *passage) closed() {
	ps := p.all
	ps.mu.Lock()
	if ps.all[p.node] == p {
		delete(ps.all, p.node)
	}
	ps.mu.Unlock()
	ps.env.Disconnected()
}

var errHostGone = errors.New("the host does not answer")

// ask sends a question and waits for the answer. The error is errHostGone if the passage or visit ends first, or that of ctx.
func (p *passage) ask(ctx, visit context.Context, verb byte, groupID uint64, head, rest []byte) ([]byte, error) {
	number, answer := newStreamID(), make(chan visitMessage, 1)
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
	case <-visit.Done():
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.mu.Lock()
	delete(p.questions, number)
	p.mu.Unlock()
	p.send(verbForget, groupID, number, nil, nil)
	return nil, err
}
