package transport

import (
	"bufio"
	"context"
	"net"
)

// A tunnel is a connection between two members in which frames go both ways, and whose contents the transport does not know. Package
// proxy uses one for each node whose replicas it needs. Frames pass only while Raft messages may flow between the two members.

// TunnelEnd is the user of one end of a tunnel.
type TunnelEnd interface {
	// Drain sends frames until write fails or the context of the tunnel ends. The first FrameHeaderBytes bytes of each frame are room for
	// its header. Drain runs on a goroutine of its own.
	Drain(write func(frame []byte) error)

	// Receive takes the body of a frame. It may keep the body only at the end that has opened the tunnel. An error ends the tunnel.
	Receive(body []byte) error

	// Closed is called once, after the context of the tunnel has ended.
	Closed()
}

// OpenTunnel connects to a member in the background. It first calls open with a context that ends with the tunnel. It does nothing if
// there is no such member, or if the transport is closed.
func (t *Transport) OpenTunnel(node uint64, open func(ctx context.Context) TunnelEnd) {
	t.members.mu.Lock() // so that no goroutine starts after Close has begun to wait
	defer t.members.mu.Unlock()
	r := t.remotes()[node]
	if r == nil || r.ctx.Err() != nil {
		return
	}
	scope := newScope(r.ctx)
	user := open(scope.ctx)
	t.serving.Go(func() { // until the connection ends; Close ends that, and waits
		_ = t.runTunnel(r, scope, user) // pingLoop reports why a member cannot be reached
		scope.release()
		user.Closed()
	})
}

// runTunnel connects to a member, and passes its frames to user until the tunnel ends.
func (t *Transport) runTunnel(r *remote, scope *scope, user TunnelEnd) error {
	l, err := t.dialForData(r, scope)
	if err != nil {
		return err
	}
	defer l.drop()
	if l.refusal != nil {
		return ErrRejected
	}
	t.serving.Go(func() { drainTunnel(user, l.conn, l.out.checksummed, scope) }) // it ends with the scope; Close waits for it
	for in := bufio.NewReaderSize(l.conn, 4<<10); ; {
		kind, body, err := (&frames{checksummed: l.in.checksummed}).read(in) // a new buffer each time, since deliveries keep it
		if err != nil {
			return err
		}
		if kind == frameWorking {
			continue
		}
		if kind != frameTunnel || !t.Flows(r.node) {
			return ErrRejected
		}
		if err := user.Receive(body); err != nil {
			return err
		}
	}
}

// drainTunnel writes what user sends, and ends the connection when a write fails.
func drainTunnel(user TunnelEnd, conn net.Conn, checksummed bool, scope *scope) {
	defer scope.cancel()
	user.Drain(func(frame []byte) error { return writeUnbuffered(conn, checksummed, frameTunnel, frame, netTimeout) })
}

// serveTunnel handles a frameTunnel. The first such frame makes the connection a tunnel.
func (c *Inbound) serveTunnel(body []byte) error {
	if c.hello == nil || c.t.env.Handler == nil {
		return ErrBadFrame
	}
	if !c.Flows() {
		return ErrRejected
	}
	if c.tunnel == nil {
		c.tunnel = c.t.env.Handler.ServeTunnel(c.scope.ctx, c.from.node)
		checksummed := c.in.checksummed
		c.writing.Go(func() { drainTunnel(c.tunnel, c.conn, checksummed, c.scope) }) // closeTunnel waits for it
	}
	return c.tunnel.Receive(body)
}

// closeTunnel is called when the connection has ended.
func (c *Inbound) closeTunnel() {
	if c.tunnel != nil {
		c.scope.cancel()
		c.tunnel.Closed()
		c.writing.Wait()
	}
}
