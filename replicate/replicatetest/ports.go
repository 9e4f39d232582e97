package replicatetest

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// ports are the listening sockets of a cluster. The nodes must know all addresses before they start, and keep them across restarts. A port
// that was closed in between could be taken by another test. So the sockets stay open, and each start of a node only borrows one.
type ports struct {
	accepting sync.WaitGroup
	cuts      cuts

	mu  sync.Mutex // guards all; leaf lock
	all map[string]*port
}

// port is the socket of one node.
type port struct {
	socket   net.Listener
	borrower atomic.Pointer[listener] // nil while the node is stopped
}

// open listens on a port of loopback that the system chooses.
func (ps *ports) open() (address string, _ error) {
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	p := &port{socket: socket}
	ps.accepting.Go(func() { p.accept(&ps.cuts) }) // until close, which waits for it
	address = socket.Addr().String()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.all == nil {
		ps.all = map[string]*port{}
	}
	ps.all[address] = p
	return address, nil
}

func (ps *ports) close() {
	ps.mu.Lock()
	for _, p := range ps.all {
		_ = p.socket.Close()
	}
	ps.mu.Unlock()
	ps.accepting.Wait()
	ps.cuts.close()
}

// at returns the port with an address, or nil.
func (ps *ports) at(address string) *port {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.all[address]
}

// isBorrowed reports whether the node with an address is running.
func (ps *ports) isBorrowed(address string) bool { return ps.at(address).borrower.Load() != nil }

// listen is net.Listen for a node.
func (ps *ports) listen(network, address string) (net.Listener, error) {
	p := ps.at(address)
	l := &listener{port: p, conns: make(chan net.Conn), closed: make(chan struct{})}
	if p == nil || !p.borrower.CompareAndSwap(nil, l) {
		return nil, &net.OpError{Op: "listen", Net: network, Err: syscall.EADDRINUSE}
	}
	return l, nil
}

// dial connects a node to another. A stopped node refuses as a closed port would, since that is what starts a fast failover.
func (ps *ports) dial(ctx context.Context, from, to string) (net.Conn, error) {
	if err := ps.cuts.awaitRoute(ctx, from, to); err != nil {
		return nil, err
	}
	if p := ps.at(to); p == nil || p.borrower.Load() == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", to)
	if err != nil {
		return nil, err
	}
	return ps.cuts.trackDialled(conn, from), nil
}

// accept passes connections to the node until the socket is closed.
func (p *port) accept(c *cuts) {
	for {
		conn, err := p.socket.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // the process may be out of descriptors
			time.Sleep(pollInterval)
			continue
		}
		conn = c.trackAccepted(conn)
		if l := p.borrower.Load(); l == nil || !l.offer(conn) {
			_ = conn.Close()
		}
	}
}

// listener is a port as one start of a node sees it.
type listener struct {
	port   *port
	conns  chan net.Conn // sent by offer, received by Accept, never closed
	closed chan struct{} // closed by Close
}

// offer waits until Accept has taken a connection. It returns false if the listener is closed first.
func (l *listener) offer(conn net.Conn) bool {
	select {
	case l.conns <- conn:
		return true
	case <-l.closed:
		return false
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. The socket stays open.
func (l *listener) Close() error {
	if l.port.borrower.CompareAndSwap(l, nil) {
		close(l.closed)
	}
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.port.socket.Addr() }
