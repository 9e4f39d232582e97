package replicate

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// inbound is a connection that another node has opened. One goroutine uses it.
type inbound struct {
	*peer
	t         *transport
	reader    *bufio.Reader
	tie       *tie
	from      *remote          // nil until the first frame
	hello     *hello           // the latest; nil: the node runs an earlier release
	refusal   *refusal         // this node's verdict on that
	snapshots snapshotReceiver // nil if the transport has no handler
	tunnel    tunnelEnd        // nil unless the connection is a tunnel
	writing   sync.WaitGroup   // the writer of the tunnel
}

// errTurnedAway ends a connection for a cause that was reported as a problem, or that is none.
var errTurnedAway = errors.New("the connection is not wanted")

// tlsRecord is how the first message of a TLS client begins.
var tlsRecord = []byte{0x16, 0x03}

// serve passes on what comes over a connection, until that ends or brings something bad. It reads no frame of an unknown peer.
func (t *transport) serve(raw net.Conn) {
	c := &inbound{t: t, tie: newTie(t.over)}
	defer c.tie.release()
	if t.env.Handler != nil {
		c.snapshots = t.env.Handler.receiveSnapshots(c)
		defer c.snapshots.Close()
	}
	defer c.closeTunnel()
	defer closeWith(c.tie.ctx, raw)()
	var err error
	c.peer, err = t.identify(raw)
	t.strangers.leave(raw)
	if err != nil {
		if t.over.Err() == nil && !hungUp(err) { // which a check of the port causes
			t.warn("a connection is refused", "address", raw.RemoteAddr().String(), "err", err)
		}
		return
	}
	t.known.enter(raw, mostPeers)
	defer t.known.leave(raw)
	for c.reader = bufio.NewReaderSize(c.conn, 32<<10); err == nil; {
		err = c.next()
		if err == nil && c.from != nil {
			t.sockets.reached.Store(true)
		}
	}
	switch {
	case errors.Is(err, errBadFrame) && c.from == nil && bytes.HasPrefix(c.in.head[:], tlsRecord):
		t.complain(&refusal{Kind: problemCertificate, Text: fmt.Sprintf("a process connects to node %d with TLS, but that node has "+
			"Config.InsecureLoopback. Set it on all nodes or on none", t.env.NodeID)}, 0)
		_ = write(c.conn, c.in.encodeBytes(frameWorking, nil, nil)) // so that the other side can name the cause too
	case errors.Is(err, errFarewell):
		_ = write(c.conn, farewell)
	case errors.Is(err, errBadFrame):
		t.warn("a connection is closed, since a frame was corrupt or unexpected", "address", raw.RemoteAddr().String())
	}
}

// next handles one frame. Unmarshal keeps nothing of its input.
func (c *inbound) next() error {
	kind, body, err := c.in.read(c.reader)
	if err != nil {
		return err
	}
	switch kind {
	case frameMessages, frameEchoes:
		var batch pb.MessageBatch
		if batch.Unmarshal(body) != nil {
			return errBadFrame
		}
		if text, ok := strings.CutPrefix(batch.SourceAddress, openingMark); ok && c.from == nil {
			if _, _, err := c.in.read(io.LimitReader(c.reader, int64(len(farewell)))); !errors.Is(err, errFarewell) {
				return errBadFrame
			}
			return c.greeted([]byte(text))
		}
		return c.deliver(batch)
	case frameChunk:
		var chunk pb.Chunk
		if chunk.Unmarshal(body) != nil {
			return errBadFrame
		}
		return c.deliverChunk(chunk)
	case frameOffer:
		if c.hello != nil && c.snapshots != nil {
			return c.snapshots.offered(body)
		}
	case frameBlocks:
		if c.snapshots != nil {
			return c.snapshots.takeBlocks(body)
		}
	case frameVisit:
		return c.tunneled(body)
	case frameCall:
		return c.called(body)
	case frameHello:
		if c.hello != nil {
			return c.greeted(body)
		}
	case framePing:
		if c.hello != nil {
			return write(c.conn, c.in.encodeBytes(framePing, nil, nil))
		}
	case frameReplace: // also after a refusal by judge, since that is how a refused node rejoins
		if c.t.answer(c.peer, body) {
			return errTurnedAway
		}
	}
	return errBadFrame
}

// greeted answers a hello.
func (c *inbound) greeted(text []byte) error {
	t := c.t
	h, err := decodeHello(text)
	if err != nil || c.hello != nil && (h.Node != c.hello.Node || h.Start != c.hello.Start) {
		return errBadFrame
	}
	h.Refusal = nil
	if why := c.mismatch(h); why != nil {
		if t.remotes()[h.Node] != nil && t.env.Peers.view(h.Node).address == h.Address {
			t.complain(why, h.Node)
		} else {
			t.complain(why, 0)
		}
		answer := t.settings()
		answer.Refusal = why
		_ = write(c.conn, c.in.encodeBytes(frameHello, answer.encode(), nil))
		return errTurnedAway
	}
	first := c.hello == nil
	c.from = t.remotes()[h.Node]
	c.hello = h
	if c.from == nil { // it was removed just now
		return errTurnedAway
	}
	var answer hello
	c.working(func() {
		c.refusal = t.meet(h, c.tie, "")
		answer = t.greeting(h.Node)
	})
	if first {
		t.retry(c.from)
	}
	if err := c.deliverHeartbeats(h.Beats); err != nil {
		return err
	}
	answer.Refusal = c.refusal
	return write(c.conn, c.in.encodeBytes(frameHello, answer.encode(), nil))
}

// mismatch returns why the sender of a hello is no member, whatever its data; nil: it is one.
func (c *inbound) mismatch(h *hello) *refusal {
	if why := c.t.mismatch(h); why != nil {
		return why
	}
	if h.To != c.t.env.NodeID && h.Table != nil { // an address that another node has taken over is no mistake
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("node %d has the address of node %d now", c.t.env.NodeID, h.To)}
	}
	if h.To != c.t.env.NodeID {
		return misdirected(h.Node, h.To, c.t.env.NodeID, c.t.env.Address)
	}
	if err := c.speaksFor(h.Node, h.Address); err != nil {
		return &refusal{Kind: problemCertificate, Text: fmt.Sprintf("node %d refuses node %d: %v", c.t.env.NodeID, h.Node, err)}
	}
	return nil
}

// working runs f, which may wait for the disk. Meanwhile it shows the other node that the connection is alive.
func (c *inbound) working(f func()) {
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

// sentBy checks that a replica is of the node on the other end. On a connection without a hello, the first replica names that node.
func (c *inbound) sentBy(replica, deployment uint64) error {
	t := c.t
	node := t.env.Cluster.nodeOf(replica)
	if c.from != nil {
		if node != c.from.node {
			return errBadFrame
		}
		return nil
	}
	why := t.mismatchEarlier(replica, deployment)
	if why == nil && !c.is(node) {
		why = &refusal{Kind: problemCertificate, Text: fmt.Sprintf("a process sends Raft messages as node %d, but its certificate is not "+
			"valid for that node. Give node %[1]d a certificate for the host of its RaftAddress", node)}
	}
	if why != nil {
		t.complain(why, 0)
		return errTurnedAway
	}
	c.from = t.remotes()[node]
	if c.from == nil || t.meetEarlier(c.from, c.tie, "") != nil {
		return errTurnedAway
	}
	t.retry(c.from)
	return nil
}

// flows reports whether Raft messages of this connection go to the library now.
func (c *inbound) flows() bool {
	return c.refusal == nil && c.t.attached.Load() && c.t.flows(c.from.node)
}

func (c *inbound) deliver(batch pb.MessageBatch) error {
	t := c.t
	if len(batch.Requests) == 0 {
		return nil
	}
	if c.hello == nil && batch.DeploymentId == t.env.DeploymentID {
		if why := t.movedEarlier(t.env.Cluster.nodeOf(batch.Requests[0].From), batch.SourceAddress); why != nil {
			t.complain(why, 0)
			return errTurnedAway
		}
	}
	for i := range batch.Requests {
		if err := c.sentBy(batch.Requests[i].From, batch.DeploymentId); err != nil {
			return err
		}
	}
	if !c.flows() {
		if c.hello == nil {
			t.env.Gate.overhear(c.from.node, batch.Requests)
		}
		return nil
	}
	batch.SourceAddress = t.env.Cluster.libraryAddresses()[c.from.node]
	batch.Requests = t.env.Followers.received(t.echoes.received(batch.Requests), time.Now())
	if t.env.Handler != nil {
		batch.Requests = t.env.Handler.filter(batch.Requests)
	}
	t.messages(batch)
	return nil
}

// deliverHeartbeats passes the heartbeats of a hello to this node's replicas.
func (c *inbound) deliverHeartbeats(all []heartbeat) error {
	if c.t.env.Handler == nil {
		return nil
	}
	messages := c.t.env.Handler.heartbeats(c.from.node, all)
	return c.deliver(pb.MessageBatch{DeploymentId: c.t.env.DeploymentID, BinVer: raftio.TransportBinVersion, Requests: messages})
}
