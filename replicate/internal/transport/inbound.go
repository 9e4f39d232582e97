package transport

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/server/accept"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Inbound is a connection that another node has opened. One goroutine uses it.
type Inbound struct {
	*acceptedConn
	t         *Transport
	raw       net.Conn
	relayed   bool // it comes through a relay
	reader    *bufio.Reader
	scope     *scope
	from      *remote          // nil until the first hello
	hello     *peers.Hello     // the latest; nil until the first
	refusal   *peers.Refusal   // why this node has refused that hello; nil if it has accepted it
	snapshots SnapshotReceiver // nil if the transport has no handler
	tunnel    TunnelEnd        // nil unless the connection is a tunnel
	writing   sync.WaitGroup   // the writer of the tunnel
	watched   *watchedConn     // conn, once the peer is authenticated
	drop      func()           // closes the connection, and ends its keep-alives
}

// ErrRejected ends a connection without a log record. The cause is either harmless or has been reported as a problem.
var ErrRejected = errors.New("the connection is not wanted")

// tlsRecord is how the first message of a TLS client begins.
var tlsRecord = []byte{0x16, 0x03}

// serve handles the frames of an incoming connection until it ends or brings a bad frame. It reads no frame before the peer is
// authenticated.
func (t *Transport) serve(raw net.Conn) {
	c := &Inbound{t: t, raw: raw, scope: newScope(t.ctx)}
	defer c.scope.release()
	if t.env.Handler != nil {
		c.snapshots = t.env.Handler.ReceiveSnapshots(c)
		defer c.snapshots.Close()
	}
	defer c.closeTunnel()
	c.drop = closeWith(c.scope.ctx, raw)
	defer func() { c.drop() }()
	var err error
	c.acceptedConn, err = t.authenticate(raw)
	t.handshaking.leave(raw)
	if err != nil {
		if t.ctx.Err() == nil && !accept.HungUp(err) {
			t.Warn("a connection is refused", "address", raw.RemoteAddr().String(), "err", err)
		}
		return
	}
	if stream, ok := raw.(*relayedConn); ok { // the connection from the relay counts as established
		c.relayed = true
		c.limitTo(stream.peer)
	} else {
		t.established.enter(raw, maxEstablished)
		defer t.established.leave(raw)
	}
	c.watched = newWatchedConn(c.conn)
	c.conn = c.watched
	for c.reader = bufio.NewReaderSize(c.conn, 32<<10); err == nil; {
		err = c.next()
		if err == nil && c.from != nil {
			t.sockets.reached.Store(true)
		}
	}
	switch {
	case errors.Is(err, ErrBadFrame) && c.from == nil && bytes.HasPrefix(c.in.head[:], tlsRecord):
		t.ReportRefusal(peers.Refuse(problems.Certificate,
			"a process connects to node %s with TLS, but that node has Config.InsecureLoopback. Set it on all nodes or on none",
			c.t.name(t.env.NodeID)), 0)
		_ = write(c.conn, c.in.encodeBytes(frameWorking, nil, nil)) // so that the other side can name the cause too
	case errors.Is(err, errCloseFrame):
		_ = write(c.conn, closeFrame)
	case errors.Is(err, ErrBadFrame):
		t.Warn("a connection is closed, since a frame was corrupt or unexpected", "address", raw.RemoteAddr().String())
	}
}

// next reads and handles one frame. Unmarshal copies its input, so the frame's buffer can be reused.
func (c *Inbound) next() error {
	kind, body, err := c.in.read(c.reader)
	if err != nil {
		return err
	}
	switch kind {
	case frameMessages, frameElided:
		var batch pb.MessageBatch
		if batch.Unmarshal(body) != nil {
			return ErrBadFrame
		}
		if text, ok := strings.CutPrefix(batch.SourceAddress, openingMark); ok && c.from == nil {
			if _, _, err := c.in.read(io.LimitReader(c.reader, int64(len(closeFrame)))); !errors.Is(err, errCloseFrame) {
				return ErrBadFrame
			}
			return c.answerHello([]byte(text))
		}
		return c.deliver(batch)
	case frameChunk:
		var chunk pb.Chunk
		if chunk.Unmarshal(body) != nil {
			return ErrBadFrame
		}
		return c.deliverChunk(chunk)
	case frameOffer:
		if c.hello != nil && c.snapshots != nil {
			return c.snapshots.Offered(body)
		}
	case frameBlocks:
		if c.snapshots != nil {
			return c.snapshots.TakeBlocks(body)
		}
	case frameTunnel:
		return c.serveTunnel(body)
	case frameRelay:
		return c.relay(body)
	case frameRelayed:
		return c.serveRelayed(body)
	case frameWorking:
		if c.hello != nil {
			return nil
		}
	case frameCall:
		return c.serveCall(body)
	case frameHello:
		if c.hello != nil {
			return c.answerHello(body)
		}
	case framePing:
		if c.hello != nil {
			return write(c.conn, c.in.encodeBytes(framePing, nil, nil))
		}
	case frameReplace: // also after a refusal by the Gate, since that is how a refused node rejoins
		if c.serveReadmission(body) {
			return ErrRejected
		}
	}
	return ErrBadFrame
}

// answerHello checks a hello, records it in the peer table, and replies with this node's hello.
func (c *Inbound) answerHello(text []byte) error {
	t := c.t
	h, err := decodeHello(text)
	if err != nil || c.hello != nil && (h.Node != c.hello.Node || h.Start != c.hello.Start) {
		return ErrBadFrame
	}
	h.Refusal = nil
	if why := c.mismatch(h); why != nil {
		if t.remotes()[h.Node] != nil && t.env.Peers.View(h.Node).Address == h.Address {
			t.ReportRefusal(why, h.Node)
		} else {
			t.ReportRefusal(why, 0)
		}
		answer := t.settings()
		answer.Refusal = why
		_ = write(c.conn, c.in.encodeBytes(frameHello, answer.Encode(), nil))
		return ErrRejected
	}
	first := c.hello == nil
	c.from = t.remotes()[h.Node]
	c.hello = h
	if c.from == nil { // it was removed just now
		return ErrRejected
	}
	var answer peers.Hello
	c.withKeepAlive(func() {
		c.refusal = t.acceptHello(h, c.scope, "")
		answer = t.helloFor(h.Node)
	})
	if first {
		t.pingIfStale(c.from)
	}
	if first && c.relayed && t.env.Peers.View(h.Node).Via == 0 {
		c.from.doubt.raise() // the member has found the link broken, perhaps only for large packets
	}
	if err := c.deliverHeartbeats(h.Beats); err != nil {
		return err
	}
	answer.Refusal = c.refusal
	if !first {
		return write(c.conn, c.in.encodeBytes(frameHello, answer.Encode(), nil))
	}
	if h.Links != nil && h.Links.KeepAlive {
		c.drop = c.watched.start(c.drop, c.from.doubt.raise)
	}
	return write(c.conn, c.in.encodeBytes(frameHello, padded(&answer), nil))
}

// mismatch returns why the sender of a hello cannot be a member, whatever data it has. It returns nil for a member.
func (c *Inbound) mismatch(h *peers.Hello) *peers.Refusal {
	if why := c.t.mismatch(h); why != nil {
		return why
	}
	if h.To != c.t.env.NodeID && h.Table != nil { // an address that another node has taken over is no mistake
		return peers.Refuse(peers.Held, "node %s has the address of node %s now", c.t.name(c.t.env.NodeID), c.t.name(h.To))
	}
	if h.To != c.t.env.NodeID {
		return c.t.misdirected(h.Node, h.To, c.t.env.NodeID, c.t.env.Address)
	}
	if err := c.speaksFor(h.Node, h.Address); err != nil {
		return peers.Refuse(problems.Certificate, "node %s refuses node %s: %v", c.t.name(c.t.env.NodeID), c.t.name(h.Node), err)
	}
	return nil
}

// withKeepAlive runs f, which may wait for the disk. Meanwhile it sends frameWorking, so that the other node does not take this one for
// silent.
func (c *Inbound) withKeepAlive(f func()) {
	done := make(chan struct{})
	go func() { // waited for below
		defer close(done)
		f()
	}()
	tick := time.NewTicker(silenceTick)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case <-tick.C:
			_ = write(c.conn, c.in.encodeBytes(frameWorking, nil, nil))
		}
	}
}

// SentBy checks that a replica belongs to the node on the other end.
func (c *Inbound) SentBy(replica uint64) error {
	switch {
	case c.from == nil: // it has sent no hello; if it is a member, the pings report that
		return ErrRejected
	case c.t.env.Cluster.NodeOf(replica) != c.from.node:
		return ErrBadFrame
	}
	return nil
}

// Flows reports whether Raft messages of this connection go to Dragonboat now.
func (c *Inbound) Flows() bool {
	return c.refusal == nil && c.t.attached.Load() && c.t.Flows(c.from.node)
}

func (c *Inbound) deliver(batch pb.MessageBatch) error {
	t := c.t
	if len(batch.Requests) == 0 {
		return nil
	}
	for i := range batch.Requests {
		if err := c.SentBy(batch.Requests[i].From); err != nil {
			return err
		}
	}
	if !c.Flows() {
		return nil
	}
	batch.SourceAddress = t.env.Cluster.RaftAddresses()[c.from.node]
	batch.Requests = t.env.Followers.Received(t.elider.received(batch.Requests), time.Now())
	if t.env.Handler != nil {
		batch.Requests = t.env.Handler.Filter(batch.Requests)
	}
	t.messages(batch)
	return nil
}

// deliverHeartbeats passes the heartbeats of a hello to this node's replicas.
func (c *Inbound) deliverHeartbeats(all []peers.Heartbeat) error {
	if c.t.env.Handler == nil {
		return nil
	}
	messages := c.t.env.Handler.Heartbeats(c.from.node, all)
	return c.deliver(pb.MessageBatch{DeploymentId: c.t.env.DeploymentID, BinVer: raftio.TransportBinVersion, Requests: messages})
}
