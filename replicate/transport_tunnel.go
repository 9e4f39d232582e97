package replicate

import (
	"bufio"
	"context"
	"net"
)

// A tunnel is a connection between two members in which frames go both ways, and whose contents the transport does not know. Package
// proxy uses one for each node whose replicas it needs. Frames pass only while Raft messages may flow between the two members.

// tunnelEnd is what uses one end of a tunnel.
type tunnelEnd interface {
	// drain sends frames until write fails or the context of the tunnel ends. The first frameHeader bytes of each frame are room for
	// its header. drain runs on a goroutine of its own.
	drain(write func(frame []byte) error)

	// receive takes the body of a frame. It may keep the body only at the end that has opened the tunnel. An error ends the tunnel.
	receive(body []byte) error

	// closed is called once, after the context of the tunnel has ended.
	closed()
}

// openTunnel connects to a member in the background. It first calls open with a context that ends with the tunnel. It does nothing if
// there is no such member, or if the transport is closed.
func (t *transport) openTunnel(node uint64, open func(ctx context.Context) tunnelEnd) {
	t.current.mu.Lock() // so that no goroutine starts after Close has begun to wait
	defer t.current.mu.Unlock()
	r := t.remotes()[node]
	if r == nil || r.over.Err() != nil {
		return
	}
	tie := newTie(r.over)
	user := open(tie.ctx)
	t.serving.Go(func() { // until the connection ends; Close ends that, and waits
		_ = t.runTunnel(r, tie, user) // keepContact reports why a member cannot be reached
		tie.release()
		user.closed()
	})
}

// runTunnel connects, and passes on what the member sends.
func (t *transport) runTunnel(r *remote, tie *tie, user tunnelEnd) error {
	tie.pending = true
	l, err := t.greetedLine(r, t.bind(r, tie), tie)
	if err != nil {
		return err
	}
	defer l.drop()
	if l.refusal != nil || l.answer == nil {
		return errTurnedAway
	}
	t.serving.Go(func() { drainTunnel(user, l.conn, l.out.summed, tie) }) // it ends with the tie; Close waits for it
	for in := bufio.NewReaderSize(l.conn, 4<<10); ; {
		kind, body, err := (&frames{summed: l.in.summed}).read(in) // a new buffer each time, since deliveries keep it
		if err != nil {
			return err
		}
		if kind != frameVisit || !t.flows(r.node) {
			return errTurnedAway
		}
		if err := user.receive(body); err != nil {
			return err
		}
	}
}

// drainTunnel writes what user sends, and ends the connection when a write fails.
func drainTunnel(user tunnelEnd, conn net.Conn, summed bool, tie *tie) {
	defer tie.cancel()
	user.drain(func(frame []byte) error { return writeUnbuffered(conn, summed, frameVisit, frame, netPatience) })
}

// tunneled handles a frameVisit. The first one makes the connection a tunnel.
func (c *inbound) tunneled(body []byte) error {
	if c.hello == nil || c.t.env.Handler == nil {
		return errBadFrame
	}
	if !c.flows() {
		return errTurnedAway
	}
	if c.tunnel == nil {
		c.tunnel = c.t.env.Handler.serveTunnel(c.tie.ctx, c.from.node)
		summed := c.in.summed
		c.writing.Go(func() { drainTunnel(c.tunnel, c.conn, summed, c.tie) }) // closeTunnel waits for it
	}
	return c.tunnel.receive(body)
}

// closeTunnel is called when the connection has ended.
func (c *inbound) closeTunnel() {
	if c.tunnel != nil {
		c.tie.cancel()
		c.tunnel.closed()
		c.writing.Wait()
	}
}
