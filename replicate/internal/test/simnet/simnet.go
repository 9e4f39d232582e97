// Package simnet is a network in memory for tests. It behaves like TCP: writes are buffered, bytes take time to arrive, and a cut holds
// them back until it is healed. It opens no socket, and all its waiting lets the time of a testing/synctest bubble pass.
package simnet

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// Latency is how long bytes take from one host to another, unless Delay has added to it.
const Latency = 250 * time.Microsecond

// Network connects hosts. Its methods, and those of its hosts and connections, may be called concurrently.
type Network struct {
	mu        sync.Mutex    // guards below, and the fields of all hosts, listeners and pipes
	largest   map[route]int // the largest write that passes; no entry: any
	names     map[string][]netip.Addr
	listeners map[netip.AddrPort]*listener
	cuts      map[route]bool
	refusals  map[route]bool
	delays    map[route]time.Duration
	pipes     map[*pipe]bool
	dialed    int // how many connections there have been
}

// route is one direction between two machines.
type route struct{ from, to netip.Addr }

// New returns an empty network.
func New() *Network {
	return &Network{
		largest:   map[route]int{},
		names:     map[string][]netip.Addr{},
		listeners: map[netip.AddrPort]*listener{},
		cuts:      map[route]bool{},
		refusals:  map[route]bool{},
		delays:    map[route]time.Duration{},
		pipes:     map[*pipe]bool{},
	}
}

// change calls f under the lock, and then makes all connections look at the new state.
func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	for p := range n.pipes {
		p.changed.Broadcast()
	}
}

// Cut silently holds back all that one machine sends to another. Neither of them can open a connection to the other.
func (n *Network) Cut(from, to netip.Addr) { n.change(func() { n.cuts[route{from, to}] = true }) }

// Restore undoes Cut, Refuse and DropLarge.
func (n *Network) Restore(from, to netip.Addr) {
	n.change(func() {
		delete(n.cuts, route{from, to})
		delete(n.refusals, route{from, to})
		n.passLargeLocked(route{from, to})
	})
}

// Delay adds to the latency from one machine to another. Zero undoes it.
func (n *Network) Delay(from, to netip.Addr, extra time.Duration) {
	n.change(func() { n.delays[route{from, to}] = extra })
}

// Refuse makes a machine answer the attempts of another to connect as if its ports were closed. Restore undoes it.
func (n *Network) Refuse(from, to netip.Addr) {
	n.change(func() {
		n.refusals[route{from, to}] = true
		for p := range n.pipes {
			if p.from.ip == from && p.to.ip == to || p.from.ip == to && p.to.ip == from {
				p.reset = true
			}
		}
	})
}

// Heal undoes all cuts, refusals, delays and drops of large packets. A lost connection stays lost.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cuts)
		clear(n.refusals)
		clear(n.delays)
		for r := range n.largest {
			n.passLargeLocked(r)
		}
	})
}

// Reset breaks all connections of a machine, and discards the bytes that are under way.
func (n *Network) Reset(ip netip.Addr) {
	n.change(func() {
		for p := range n.pipes {
			if p.from.ip == ip || p.to.ip == ip {
				p.reset = true
			}
		}
	})
}

// SetName makes a name resolve to some addresses. Without addresses the name is unknown.
func (n *Network) SetName(name string, ips ...netip.Addr) {
	n.change(func() { n.names[name] = slices.Clone(ips) })
}

// Lookup resolves a name or an IP address.
func (n *Network) Lookup(name string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{ip}, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.names[name]) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return slices.Clone(n.names[name]), nil
}

// resolve returns the first address that host:port stands for.
func (n *Network) resolve(address string) (netip.AddrPort, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.AddrPort{}, err
	}
	ips, err := n.Lookup(host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(ips[0], uint16(port)), nil
}

// Host is one process on a machine. A process that starts again is a new Host with the same IP address.
type Host struct {
	net  *Network
	ip   netip.Addr
	dead bool
}

// Host returns a new process on the machine with the given address.
func (n *Network) Host(ip netip.Addr) *Host { return &Host{net: n, ip: ip} }

// IP returns the address of the host's machine.
func (h *Host) IP() netip.Addr { return h.ip }

// Kill closes the ports and connections of the host, as the kernel does after kill -9. The host can open no others.
func (h *Host) Kill() {
	h.net.change(func() {
		h.dead = true
		for _, l := range h.net.listeners {
			if l.host == h {
				l.closeLocked()
			}
		}
		for p := range h.net.pipes {
			p.writerClosed = p.writerClosed || p.from == h
			p.readerClosed = p.readerClosed || p.to == h
		}
	})
}

// Listen is like net.Listen. The address must be that of the host's machine, or stand for all interfaces.
func (h *Host) Listen(_, address string) (net.Listener, error) {
	if host, port, err := net.SplitHostPort(address); err == nil && (host == "" || host == "0.0.0.0") {
		address = net.JoinHostPort(h.ip.String(), port)
	}
	at, err := h.net.resolve(address)
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	switch {
	case err != nil:
	case h.dead:
		err = net.ErrClosed
	case at.Addr() != h.ip:
		err = syscall.EADDRNOTAVAIL
	case h.net.listeners[at] != nil:
		err = syscall.EADDRINUSE
	default:
		l := &listener{host: h, at: at}
		l.changed.L = &h.net.mu
		h.net.listeners[at] = l
		return l, nil
	}
	return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: err}
}

// Dial connects to host:port. During a cut it tries again each second, as TCP repeats a SYN.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	to, err := h.net.resolve(address)
	for pause := 2 * Latency; err == nil; pause = time.Second {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case <-time.After(pause):
			var c net.Conn
			c, err = h.connect(to)
			if c != nil {
				return c, nil
			}
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
}

// connect returns neither a connection nor an error if the attempt gets no answer.
func (h *Host) connect(to netip.AddrPort) (net.Conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	switch {
	case h.dead:
		return nil, net.ErrClosed
	case n.cuts[route{h.ip, to.Addr()}] || n.cuts[route{to.Addr(), h.ip}]:
		return nil, nil
	case l == nil || n.refusals[route{h.ip, to.Addr()}]:
		return nil, syscall.ECONNREFUSED
	}
	n.dialed++
	from := netip.AddrPortFrom(h.ip, 1<<15|uint16(n.dialed))
	out, in := n.newPipeLocked(h, l.host), n.newPipeLocked(l.host, h)
	out.number = n.dialed
	out.port = to.Port()
	out.back = in
	in.back = out
	l.backlog = append(l.backlog, &conn{net: n, local: to, remote: from, in: out, out: in})
	l.changed.Broadcast()
	return &conn{net: n, local: from, remote: to, in: in, out: out}, nil
}

type listener struct {
	host    *Host
	at      netip.AddrPort
	changed sync.Cond
	backlog []*conn
	closed  bool
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func (l *listener) Accept() (net.Conn, error) {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
		}
		l.changed.Wait()
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	if l.closed {
		return
	}
	l.closed = true
	delete(l.host.net.listeners, l.at)
	for _, c := range l.backlog {
		c.closeLocked()
	}
	l.backlog = nil
	l.changed.Broadcast()
}
