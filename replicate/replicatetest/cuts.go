package replicatetest

import (
	"context"
	"net"
	"os"
	"sync"
	"sync/atomic"
)

// cuts knows which nodes are cut off, and the connections that this silences. A node is named by its address. The zero value is ready for
// use.
//
// A connection that a cut has struck loses what is written to it, and its end is not passed on. Its stream then has a gap, so it is closed
// when the cut heals, and the nodes dial again.
type cuts struct {
	mu     sync.Mutex // guards the fields below, and those of all links; leaf lock
	off    map[string]bool
	links  map[linkKey]*link
	healed chan struct{} // closed by the next heal; nil if no dial waits
}

// linkKey has the two addresses of a TCP connection, by which its ends find each other.
type linkKey struct{ dialer, listener string }

// link is what the two ends of a connection share.
type link struct {
	key    linkKey
	silent atomic.Bool

	from string // the node that has dialled; "" until that end is tracked
	ends map[*linkEnd]bool
	held []*os.File // copies of the sockets that were closed in silence, which keep the other end from noticing
}

// linkEnd is a connection as a node sees it.
type linkEnd struct {
	net.Conn
	cuts *cuts
	link *link
}

// cut cuts a node off. It returns false if the node is cut off already.
func (c *cuts) cut(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.off[node] {
		return false
	}
	if c.off == nil {
		c.off = map[string]bool{}
	}
	c.off[node] = true
	for _, l := range c.links {
		c.silenceIfCutLocked(l)
	}
	return true
}

// heal undoes cut. It returns false if the node is not cut off.
func (c *cuts) heal(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.off[node] {
		return false
	}
	delete(c.off, node)
	for _, l := range c.links {
		if l.silent.Load() && !c.separatesLocked(l.from, l.key.listener) {
			c.resetLocked(l)
		}
	}
	if c.healed != nil {
		close(c.healed)
		c.healed = nil
	}
	return true
}

func (c *cuts) isCut(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.off[node]
}

// separatesLocked lets a node reach itself, as it does when it looks for its cluster.
func (c *cuts) separatesLocked(from, to string) bool { return from != to && (c.off[from] || c.off[to]) }

func (c *cuts) silenceIfCutLocked(l *link) {
	if l.from != "" && c.separatesLocked(l.from, l.key.listener) {
		l.silent.Store(true)
	}
}

func (c *cuts) resetLocked(l *link) {
	for end := range l.ends {
		_ = end.Conn.Close()
	}
	for _, socket := range l.held {
		_ = socket.Close()
	}
	clear(l.ends)
	l.held = nil
	delete(c.links, l.key)
}

// close releases the sockets that the cuts still hold.
func (c *cuts) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.links {
		c.resetLocked(l)
	}
}

// awaitRoute makes a dial hang while a cut drops its packets.
func (c *cuts) awaitRoute(ctx context.Context, from, to string) error {
	for healed := c.nextHeal(from, to); healed != nil; healed = c.nextHeal(from, to) {
		select {
		case <-healed:
		case <-ctx.Done():
			return &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
	}
	return nil
}

// nextHeal returns a channel that the next heal closes, or nil if no cut separates two nodes.
func (c *cuts) nextHeal(from, to string) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.separatesLocked(from, to) {
		return nil
	}
	if c.healed == nil {
		c.healed = make(chan struct{})
	}
	return c.healed
}

// trackDialled returns conn as the node from must use it.
func (c *cuts) trackDialled(conn net.Conn, from string) net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	end := c.trackLocked(conn, linkKey{dialer: conn.LocalAddr().String(), listener: conn.RemoteAddr().String()})
	end.link.from = from
	c.silenceIfCutLocked(end.link) // a cut may have come during the dial
	return end
}

// trackAccepted is trackDialled for the other end.
func (c *cuts) trackAccepted(conn net.Conn) net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trackLocked(conn, linkKey{dialer: conn.RemoteAddr().String(), listener: conn.LocalAddr().String()})
}

func (c *cuts) trackLocked(conn net.Conn, key linkKey) *linkEnd {
	if c.links == nil {
		c.links = map[linkKey]*link{}
	}
	if c.links[key] == nil {
		c.links[key] = &link{key: key, ends: map[*linkEnd]bool{}}
	}
	end := &linkEnd{Conn: conn, cuts: c, link: c.links[key]}
	end.link.ends[end] = true
	return end
}

// Write implements net.Conn.
func (e *linkEnd) Write(p []byte) (int, error) {
	if e.link.silent.Load() {
		_, err := e.Conn.Write(nil) // this sends nothing, and fails after Close or a deadline
		if err != nil {
			return 0, err
		}
		return len(p), nil
	}
	return e.Conn.Write(p)
}

// Close implements net.Conn.
func (e *linkEnd) Close() error {
	e.untrack()
	return e.Conn.Close()
}

func (e *linkEnd) untrack() {
	e.cuts.mu.Lock()
	defer e.cuts.mu.Unlock()
	l := e.link
	if !l.ends[e] {
		return
	}
	delete(l.ends, e)
	if tcp, ok := e.Conn.(*net.TCPConn); ok && l.silent.Load() {
		if socket, err := tcp.File(); err == nil { // without a descriptor to spare, the other end notices
			l.held = append(l.held, socket)
		}
	}
	if len(l.ends) == 0 {
		e.cuts.resetLocked(l)
	}
}
