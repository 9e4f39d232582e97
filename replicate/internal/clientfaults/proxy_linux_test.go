package clientfaults

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// reserve returns a listener, and an address with the same port that stays free for a child, also while that is down.
func reserve(t *testing.T) (l net.Listener, free string) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l, strings.Replace(l.Addr().String(), "127.0.0.1", "127.0.0.2", 1)
}

// The directions of a connection, as a set.
const (
	requests = 1 << iota
	answers
	bothWays = requests | answers
)

// network is the connections of one client to its servers, or those of the other nodes to one node.
type network struct {
	t          *testing.T
	goroutines sync.WaitGroup

	mu      sync.Mutex
	pipes   map[*pipe]bool
	dropped int // the directions in which new connections lose their bytes
	trap    *trap
}

// pipe is a connection through the proxy.
type pipe struct {
	near, far net.Conn
	server    string
	dropped   int // guarded by network.mu; for good, and it also hides the end of the connection
}

func (p *pipe) close() {
	_ = p.near.Close()
	_ = p.far.Close()
}

// trap springs once that many more bytes have passed in its direction.
type trap struct {
	direction, bytes int
	spring           func(*pipe) // called under network.mu
}

func newNetwork(t *testing.T) *network {
	n := &network{t: t, pipes: map[*pipe]bool{}}
	t.Cleanup(func() { // after the listeners are closed
		n.mu.Lock()
		for p := range n.pipes {
			p.close()
		}
		n.pipes = nil
		n.mu.Unlock()
		n.goroutines.Wait()
	})
	return n
}

// forward connects those who dial l with the server.
func (n *network) forward(l net.Listener, server string) {
	n.goroutines.Go(func() { // ends with l
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			n.goroutines.Go(func() { n.serve(near, server) })
		}
	})
}

func (n *network) serve(near net.Conn, server string) {
	far, err := net.DialTimeout("tcp4", server, time.Minute)
	if err != nil {
		_ = near.Close()
		return
	}
	p := &pipe{near: near, far: far, server: server}
	defer p.close()
	n.mu.Lock()
	if p.dropped = n.dropped; n.pipes == nil {
		n.mu.Unlock()
		return
	}
	n.pipes[p] = true
	n.mu.Unlock()
	var back sync.WaitGroup
	back.Go(func() { n.copy(p, near, far, answers) })
	n.copy(p, far, near, requests)
	back.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.pipes, p)
}

func (n *network) copy(p *pipe, to, from net.Conn, direction int) {
	for b := make([]byte, 32<<10); ; {
		size, err := from.Read(b)
		n.mu.Lock()
		var sprung *trap
		dropped := p.dropped&direction != 0
		if t := n.trap; t != nil && t.direction == direction && !dropped {
			if t.bytes -= size; t.bytes < 0 {
				size, sprung = size+t.bytes, t
			}
		}
		n.mu.Unlock()
		if !dropped {
			_, _ = to.Write(b[:size]) // the other direction finds the same error
		}
		n.mu.Lock()
		if sprung != nil && n.trap == sprung {
			n.trap = nil
			sprung.spring(p)
		}
		n.mu.Unlock()
		if err != nil {
			if !dropped {
				_ = to.(*net.TCPConn).CloseWrite()
			}
			return
		}
	}
}

// arm sets a trap, and returns whether it has sprung.
func (n *network) arm(t *trap) (sprung func() bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.trap = t
	return func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.trap != t
	}
}

// dropLocked makes a black hole of all connections, including later ones.
func (n *network) dropLocked(directions int) {
	n.dropped = directions
	for p := range n.pipes {
		p.dropped |= directions
	}
}

func (n *network) drop(directions int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropLocked(directions)
}

// mend ends the black hole, and closes the connections that have lost bytes.
func (n *network) mend() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dropped = 0
	for p := range n.pipes {
		if p.dropped != 0 {
			p.close()
		}
	}
}

// server returns the server of the only connection, or "".
func (n *network) server() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p := range n.pipes {
		if len(n.pipes) == 1 {
			return p.server
		}
	}
	return ""
}
