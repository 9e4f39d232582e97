package simnet

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// This file has the faults that leave a route open for some of its traffic, so that pings may pass while data does not.

// MaxSmallBytes is the largest write that DropLarge lets pass.
const MaxSmallBytes = 1400

// These are the first and the longest timeout of a retransmission in Linux.
const (
	minRetransmission = 200 * time.Millisecond
	maxRetransmission = 120 * time.Second
)

// DropLarge drops each write of more than MaxSmallBytes from one machine to another, as a path with too small an MTU does. Such a write
// holds back all that follows it on its connection. Restore and Heal undo it, but a connection that is stuck already resumes only at its
// next retransmission.
func (n *Network) DropLarge(from, to netip.Addr) { n.DropAbove(from, to, MaxSmallBytes) }

// DropAbove is DropLarge for another size.
func (n *Network) DropAbove(from, to netip.Addr, largestBytes int) {
	n.change(func() {
		r := route{from, to}
		n.largest[r] = largestBytes
		for p := range n.pipes {
			if p.route() == r {
				p.dropLargeLocked(largestBytes)
			}
		}
	})
}

// dropLargeLocked drops the large packets that are under way, or that wait for their retransmission.
func (p *pipe) dropLargeLocked(largestBytes int) {
	for i, waiting := range p.packets {
		if len(waiting.data) > largestBytes && !passed(waiting.due) {
			p.packets[i].due = time.Time{}
		}
	}
}

// passLargeLocked undoes DropLarge.
func (n *Network) passLargeLocked(r route) {
	delete(n.largest, r)
	for p := range n.pipes {
		if p.route() == r {
			p.retransmitLocked(Latency + n.delays[r])
		}
	}
}

// retransmitLocked lets all dropped packets arrive with the next retransmission of the oldest, since a connection has only one timer.
func (p *pipe) retransmitLocked(latency time.Duration) {
	var due time.Time
	for i, waiting := range p.packets {
		if !waiting.due.IsZero() {
			continue
		}
		if due.IsZero() {
			due = nextRetransmission(waiting.sent).Add(latency)
		}
		p.packets[i].due = due
	}
}

func nextRetransmission(sent time.Time) time.Time {
	next := sent.Add(minRetransmission)
	for timeout := 2 * minRetransmission; passed(next); timeout = min(2*timeout, maxRetransmission) {
		next = next.Add(timeout)
	}
	return next
}

// Connection is one connection between two machines. Two values are equal if they stand for the same connection.
type Connection struct{ out *pipe }

// Connections returns the open connections that one machine has dialed to another, oldest first. A lost connection is open until its
// dialer closes it.
func (n *Network) Connections(from, to netip.Addr) []Connection {
	n.mu.Lock()
	defer n.mu.Unlock()
	var open []Connection
	for p := range n.pipes {
		closed := p.writerClosed || p.reset || p.readerClosed && !p.lost
		if p.number > 0 && p.route() == (route{from, to}) && !closed {
			open = append(open, Connection{p})
		}
	}
	slices.SortFunc(open, func(a, b Connection) int { return cmp.Compare(a.out.number, b.out.number) })
	return open
}

// Lose silently drops everything on the connection, in both directions and for good, as a NAT does that has forgotten the flow. Neither
// end learns that the other has closed it.
func (c Connection) Lose() {
	c.out.from.net.change(func() {
		c.out.lost = true
		c.out.back.lost = true
	})
}

// Port returns the port that was dialed.
func (c Connection) Port() uint16 { return c.out.port }

// Bytes returns how many bytes the dialer has written.
func (c Connection) Bytes() int64 {
	n := c.out.from.net
	n.mu.Lock()
	defer n.mu.Unlock()
	return c.out.written
}
