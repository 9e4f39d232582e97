package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/boursemq/bourse/replicate/internal/peers"
)

// A relay copies the bytes of a connection between two members whose link is broken. Each of its two hops begins like any connection,
// with TLS and hellos, so both lead to a member. Then:
//
//	origin → relay   frameRelay with the id of the target
//	relay → target   frameRelayed with the id of the origin
//	relay → origin   frameRelay with one byte, the answer
//
// After that the origin and the target treat the hops as a new connection, with a TLS handshake and hellos of their own.

const (
	maxRelayed     = 512 // connections that a node relays
	maxRelayedEach = 128 // of them for one origin

	relayBufferBytes = 16 << 10 // for each direction; a TLS record holds no more
)

// The answers of a relay. After other failures it closes the connection.
const (
	relayOpen     = iota
	relayNoPath   // the relay does not reach the target directly
	relayPortShut // the port of the target refuses the relay
	relayFull     // the relay is at a limit
)

// relayedConn is a stream of bytes through a relay, inside the connection with that relay.
type relayedConn struct {
	net.Conn
	reader io.Reader
	drop   func() // closes the connection with the relay
	peer   uint64 // the member at the other end
	name   relayedAddr
}

func (c *relayedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }
func (c *relayedConn) Close() error               { c.drop(); return nil }
func (c *relayedConn) RemoteAddr() net.Addr       { return c.name }

// relayedAddr stands for the other end of a relayedConn in log records, which must not take the relay for it.
type relayedAddr string

func (a relayedAddr) Network() string { return "relay" }
func (a relayedAddr) String() string  { return string(a) }

func (t *Transport) relayedAddr(peer, via uint64) relayedAddr {
	return relayedAddr(fmt.Sprintf("node %s through node %s", t.name(peer), t.name(via)))
}

// dialRelay opens a stream to a member through another. The error matches portClosed only if the port of the target is closed, and never
// is a wrongPeerError: what is wrong with the relay says nothing about the target.
func (t *Transport) dialRelay(ctx context.Context, via, to uint64) (net.Conn, error) {
	hop, err := t.dialHop(ctx, via, frameRelay, to)
	answer := byte(relayNoPath)
	if err == nil {
		answer, err = hop.readRelayAnswer()
		if err != nil || answer != relayOpen {
			hop.drop()
		}
	}
	switch {
	case hungUp(err):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("the relay, node %s, fails: %s", t.name(via), err.Error())
	case answer == relayOpen:
		return &relayedConn{Conn: hop.conn, reader: hop.conn, drop: hop.drop, peer: to, name: t.relayedAddr(to, via)}, nil
	case answer == relayPortShut:
		return nil, fmt.Errorf("through node %s: %w", t.name(via), syscall.ECONNREFUSED)
	case answer == relayFull:
		return nil, fmt.Errorf("the relay, node %s, has too many connections", t.name(via))
	}
	return nil, fmt.Errorf("the relay, node %s, does not reach it either", t.name(via))
}

var errNoDirectPath = errors.New("there is no direct path to it")

// dialHop opens a direct connection to a member, and sends a frame with the id of a node. The connection ends with ctx. Its drop also
// releases its scope.
func (t *Transport) dialHop(ctx context.Context, to uint64, kind uint16, node uint64) (*outbound, error) {
	r := t.remotes()[to]
	if r == nil {
		return nil, errNoDirectPath
	}
	scope := newScope(ctx)
	scope.ends = endsByItself
	address := t.bind(r, scope)
	if scope.via != 0 || !t.env.Peers.View(to).IsRelayable() || r.doubt.isOpen() {
		scope.release()
		return nil, errNoDirectPath
	}
	hop, err := t.dialWithHello(r, address, scope)
	if err != nil {
		scope.release()
		return nil, err
	}
	closeRaw := hop.drop
	hop.drop = func() { closeRaw(); scope.release() }
	if hop.answer.Links == nil || !admitsRelays(hop.refusal) {
		err = errNoDirectPath
	} else {
		err = write(hop.conn, hop.out.encodeBytes(kind, binary.BigEndian.AppendUint64(nil, node), nil))
	}
	if err != nil {
		hop.drop()
		return nil, err
	}
	return hop, nil
}

// admitsRelays reports whether a connection with that refusal may be a hop. A member that waits for its right to vote may need a relay to
// get it.
func admitsRelays(why *peers.Refusal) bool { return why == nil || why.Kind == peers.Held }

func (l *outbound) readRelayAnswer() (answer byte, _ error) {
	err := l.withSilenceTimeout(func() error {
		for {
			kind, body, err := l.in.read(l.conn)
			switch {
			case err != nil:
				return err
			case kind == frameRelay && len(body) == 1:
				answer = body[0]
				return nil
			case kind != frameWorking:
				return ErrBadFrame
			}
			l.alive.Store(true)
		}
	})
	return answer, err
}

// thirdMember returns the member that the frame of a hop names. Only a member may send such a frame, and not through a relay. The
// connection must have no other use, since nothing else may write to it.
func (c *Inbound) thirdMember(body []byte) (*remote, error) {
	if c.hello == nil || c.hello.Links == nil || c.hello.Links.KeepAlive || c.relayed || c.tunnel != nil || len(body) != 8 {
		return nil, ErrBadFrame
	}
	third := c.t.remotes()[binary.BigEndian.Uint64(body)]
	if third == nil || third == c.from || !admitsRelays(c.refusal) {
		return nil, ErrRejected
	}
	return third, nil
}

// relay serves a frameRelay. It always returns an error, because the connection ends with the relay.
func (c *Inbound) relay(body []byte) error {
	t := c.t
	target, err := c.thirdMember(body)
	if err != nil {
		return err
	}
	if !t.relays.enter(c.from.node) {
		return c.refuseRelay(relayFull)
	}
	defer t.relays.leave(c.from.node)
	if t.env.Peers.View(target.node).Contact == peers.Gone {
		return c.refuseRelay(relayPortShut)
	}
	defer context.AfterFunc(c.from.ctx, c.scope.cancel)() // a member that is held is not bound to its scope
	var hop *outbound
	c.withKeepAlive(func() { hop, err = t.dialHop(c.scope.ctx, target.node, frameRelayed, c.from.node) })
	switch {
	case portClosed(err):
		return c.refuseRelay(relayPortShut)
	case hungUp(err):
		return ErrRejected
	case err != nil:
		return c.refuseRelay(relayNoPath)
	}
	defer hop.drop()
	if err := c.answerRelay(relayOpen); err != nil {
		return err
	}
	t.established.leave(c.raw)                    // so that relayed connections cannot push out this node's own
	idle := t.env.Timing.Admission() + netTimeout // the longest that an end waits without a keep-alive
	var back sync.WaitGroup
	back.Go(func() { // ends with either hop; waited for below
		defer c.scope.cancel()
		copyStream(c.conn, hop.conn, hop.conn, idle)
	})
	copyStream(hop.conn, c.conn, c.reader, idle)
	c.scope.cancel()
	back.Wait()
	return ErrRejected
}

func (c *Inbound) answerRelay(answer byte) error {
	return write(c.conn, c.in.encodeBytes(frameRelay, []byte{answer}, nil))
}

func (c *Inbound) refuseRelay(answer byte) error {
	_ = c.answerRelay(answer) // the connection ends anyway
	return ErrRejected
}

// copyStream copies from the reader of a connection until either connection fails, or nothing has come for idle.
func copyStream(to, from net.Conn, reader io.Reader, idle time.Duration) {
	buffer := make([]byte, relayBufferBytes)
	for from.SetReadDeadline(time.Now().Add(idle)) == nil {
		n, err := reader.Read(buffer)
		if writeWithin(to, buffer[:n], chunkTimeout) != nil || err != nil {
			return
		}
	}
}

// serveRelayed serves a frameRelayed, and the connection that follows it. It always returns an error.
func (c *Inbound) serveRelayed(body []byte) error {
	origin, err := c.thirdMember(body)
	if err != nil {
		return err
	}
	name := c.t.relayedAddr(origin.node, c.from.node)
	c.t.serve(&relayedConn{Conn: c.watched.Conn, reader: c.reader, drop: c.drop, peer: origin.node, name: name})
	return ErrRejected
}

// relayLimit counts the connections that a node relays.
type relayLimit struct {
	mu       sync.Mutex // guards below; leaf
	total    int
	byOrigin map[uint64]int
}

// enter counts a connection, unless that would exceed a limit.
func (l *relayLimit) enter(origin uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= maxRelayed || l.byOrigin[origin] >= maxRelayedEach {
		return false
	}
	if l.byOrigin == nil {
		l.byOrigin = map[uint64]int{}
	}
	l.total++
	l.byOrigin[origin]++
	return true
}

func (l *relayLimit) leave(origin uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.byOrigin[origin]--
	if l.byOrigin[origin] == 0 {
		delete(l.byOrigin, origin)
	}
}
