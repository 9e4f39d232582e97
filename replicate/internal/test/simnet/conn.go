package simnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// windowBytes is how much may be under way in one direction before Write blocks.
const windowBytes = 1 << 20

// pipe is one direction of a connection.
type pipe struct {
	from, to *Host
	changed  sync.Cond
	packets  []packet
	bytes    int   // under way
	written  int64 // since the connection was opened

	// number counts the connections of the network from 1. It is 0 in the pipe that leads back to the dialer.
	number int
	// port is the one that was dialed. It is 0 in the pipe that leads back.
	port uint16
	// back is the other direction of the connection.
	back *pipe

	writerClosed, readerClosed, reset, lost bool
}

type packet struct {
	sent time.Time
	due  time.Time // zero while the packet is dropped for its size
	data []byte
}

func (p *pipe) route() route { return route{p.from.ip, p.to.ip} }

func (n *Network) newPipeLocked(from, to *Host) *pipe {
	p := &pipe{from: from, to: to}
	p.changed.L = &n.mu
	n.pipes[p] = true
	return p
}

// waitLocked waits for a change, but not beyond the earlier of two times. A zero time does not count.
func (p *pipe) waitLocked(a, b time.Time) {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		a = b
	}
	if !a.IsZero() {
		timer := time.AfterFunc(time.Until(a), func() {
			p.changed.L.Lock()
			defer p.changed.L.Unlock()
			p.changed.Broadcast()
		})
		defer timer.Stop()
	}
	p.changed.Wait()
}

// takeLocked copies the packets that have arrived into b.
func (p *pipe) takeLocked(b []byte) (n int) {
	for len(p.packets) > 0 && n < len(b) && passed(p.packets[0].due) {
		first := &p.packets[0]
		copied := copy(b[n:], first.data)
		n += copied
		first.data = first.data[copied:]
		if len(first.data) == 0 {
			*first = packet{}
			p.packets = p.packets[1:]
		}
	}
	p.bytes -= n
	p.changed.Broadcast()
	return n
}

func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// conn implements net.Conn.
type conn struct {
	net           *Network
	local, remote netip.AddrPort
	in, out       *pipe

	readDeadline, writeDeadline time.Time
}

func (c *conn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// hearsLocked reports whether anything that the peer sends can arrive.
func (c *conn) hearsLocked() bool { return !c.in.lost && !c.net.cuts[c.in.route()] }

func (c *conn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	p := c.in
	for {
		var due time.Time
		switch {
		case p.readerClosed:
			return 0, c.fail("read", net.ErrClosed)
		case p.reset:
			return 0, c.fail("read", syscall.ECONNRESET)
		case passed(c.readDeadline):
			return 0, c.fail("read", os.ErrDeadlineExceeded)
		case !c.hearsLocked():
		case len(p.packets) > 0 && passed(p.packets[0].due):
			return p.takeLocked(b), nil
		case len(p.packets) > 0:
			due = p.packets[0].due
		case p.writerClosed:
			return 0, io.EOF
		}
		p.waitLocked(due, c.readDeadline)
	}
}

func (c *conn) Write(b []byte) (written int, err error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	p := c.out
	for {
		switch {
		case p.writerClosed:
			return written, c.fail("write", net.ErrClosed)
		case passed(c.writeDeadline):
			return written, c.fail("write", os.ErrDeadlineExceeded)
		case p.reset || p.readerClosed && c.hearsLocked():
			return written, c.fail("write", syscall.ECONNRESET)
		case written == len(b):
			return written, nil
		case p.bytes >= windowBytes:
			p.waitLocked(c.writeDeadline, time.Time{})
			continue
		}
		data := bytes.Clone(b[written:min(len(b), written+windowBytes)])
		next := packet{sent: time.Now(), data: data}
		if largest, limited := c.net.largest[p.route()]; !limited || len(data) <= largest {
			next.due = next.sent.Add(Latency + c.net.delays[p.route()])
		}
		p.packets = append(p.packets, next)
		p.bytes += len(data)
		p.written += int64(len(data))
		written += len(data)
		p.changed.Broadcast()
	}
}

// change calls f under the lock, and then makes Read and Write look at the new state.
func (c *conn) change(f func()) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	f()
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
	return nil
}

func (c *conn) Close() error { return c.change(c.closeLocked) }

func (c *conn) closeLocked() {
	c.out.writerClosed = true
	c.in.readerClosed = true
	if c.out.readerClosed {
		delete(c.net.pipes, c.in)
		delete(c.net.pipes, c.out)
	}
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

func (c *conn) SetDeadline(t time.Time) error {
	return c.change(func() {
		c.readDeadline = t
		c.writeDeadline = t
	})
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.change(func() { c.readDeadline = t }) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.change(func() { c.writeDeadline = t }) }
func (c *conn) LocalAddr() net.Addr                { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr               { return net.TCPAddrFromAddrPort(c.remote) }
