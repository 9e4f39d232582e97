package replicate

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// transport carries the messages of Raft between the nodes. It speaks the protocol of the library's own transport, see frame.go, so nodes
// with either one form a cluster.
//
// The library's transport learns that a node has restarted only when a write to the old connection fails. Two followers do not write to
// each other until there is an election. So the vote is the message that gets lost, and after it the library sends nothing to that node
// for about half a second. Here a connection is watched, and one that has ended is replaced before the next message.
type transport struct {
	log *slog.Logger // fixed, as are the fields that Create sets

	host     config.NodeHostConfig
	messages raftio.MessageHandler
	chunks   raftio.ChunkHandler
	over     context.Context // ends with Close, and all accepted connections with it
	end      context.CancelFunc

	listeners []net.Listener            // set by Start
	serving   sync.WaitGroup            // accept and serve
	warned    atomic.Pointer[time.Time] // by refused
	catchUps  catchUps
}

const (
	netPatience = 10 * time.Second // for a handshake, and for each piece of a frame that is written
	dialLimit   = 5 * time.Second  // for a connection
	mostDialRTT = 5                // between two attempts to connect
	keepAlive   = 10 * time.Second
	warnPause   = 10 * time.Second // between two log records about one link
)

// Create implements config.TransportFactory.
func (t *transport) Create(host config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	t.host, t.messages, t.chunks = host, messages, chunks
	t.catchUps.rtt = t.rtt()
	t.over, t.end = context.WithCancel(context.Background())
	return t
}

// Validate implements config.TransportFactory.
func (t *transport) Validate(address string) bool { return config.IsValidAddress(address) }

// Name implements raftio.ITransport.
func (t *transport) Name() string { return "bourse" }

func (t *transport) rtt() time.Duration {
	return time.Duration(t.host.RTTMillisecond) * time.Millisecond
}

// Start implements raftio.ITransport. It listens on each IPv4 address of the node. After an error the library calls Close.
func (t *transport) Start() error {
	secure, err := t.host.GetServerTLSConfig()
	if err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(t.host.RaftAddress)
	if err != nil {
		return err
	}
	ips, err := net.DefaultResolver.LookupNetIP(t.over, "ip4", host)
	if err != nil {
		return &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	for _, ip := range slices.Compact(ips) {
		l, err := net.Listen("tcp", net.JoinHostPort(ip.Unmap().String(), port))
		if err != nil {
			return err
		}
		t.listeners = append(t.listeners, l)
		t.serving.Go(func() { t.accept(l, secure) }) // until Close, which waits for it
	}
	return nil
}

// Close implements raftio.ITransport.
func (t *transport) Close() error {
	t.end()
	for _, l := range t.listeners {
		_ = l.Close()
	}
	t.serving.Wait()
	return nil
}

func (t *transport) accept(l net.Listener, secure *tls.Config) {
	for t.over.Err() == nil {
		raw, err := l.Accept()
		if err == nil {
			t.serving.Go(func() { t.serve(raw, secure) }) // ends with the connection; Close waits for it
			continue
		}
		select { // the process may be out of descriptors
		case <-time.After(t.rtt()):
		case <-t.over.Done():
		}
	}
}

// closeWith closes a connection when ctx ends. The result closes it earlier.
func closeWith(ctx context.Context, raw net.Conn) (drop func()) {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	return func() { stop(); _ = raw.Close() }
}

func handshake(ctx context.Context, c *tls.Conn) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, netPatience)
	defer cancel()
	return c, c.HandshakeContext(ctx)
}

// serve passes on what comes over a connection, until that ends or brings something bad. It reads no frame of an unknown peer.
func (t *transport) serve(conn net.Conn, secure *tls.Config) {
	defer closeWith(t.over, conn)()
	if secure != nil {
		var err error
		if conn, err = handshake(t.over, tls.Server(conn, secure)); err != nil {
			return
		}
	}
	in := frames{summed: secure == nil}
	for r := bufio.NewReaderSize(conn, 32<<10); ; {
		kind, body, err := in.read(r)
		if errors.Is(err, errFarewell) {
			_ = write(conn, farewell)
		}
		if err == nil && !t.deliver(kind, body) {
			err = errBadFrame
		}
		if errors.Is(err, errBadFrame) {
			t.refused(conn)
		}
		if err != nil {
			return
		}
	}
}

// refused logs a frame that was of no use, unless another one was logged lately.
func (t *transport) refused(conn net.Conn) {
	now, last := time.Now(), t.warned.Load()
	if (last == nil || now.Sub(*last) >= warnPause) && t.warned.CompareAndSwap(last, &now) {
		t.log.Warn("a connection is closed, since a frame was damaged or not expected", "address", conn.RemoteAddr().String())
	}
}

// deliver reports whether the library has taken a frame. Unmarshal keeps nothing of body.
func (t *transport) deliver(kind uint16, body []byte) bool {
	switch kind {
	case frameMessages:
		var batch pb.MessageBatch
		if batch.Unmarshal(body) == nil {
			t.catchUps.received(batch.Requests, time.Now())
			t.messages(batch)
			return true
		}
	case frameChunk:
		var chunk pb.Chunk
		return chunk.Unmarshal(body) == nil && t.chunks(chunk)
	}
	return false
}

func write(conn net.Conn, b []byte) error {
	for piece := range slices.Chunk(b, framePiece) {
		if err := conn.SetWriteDeadline(time.Now().Add(netPatience)); err != nil {
			return err
		}
		if _, err := conn.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// line is a connection that this node has opened. One goroutine uses it.
type line struct {
	conn  net.Conn
	out   frames
	drop  func()
	ended chan struct{} // closed when the other side has said farewell, or the connection is over
	why   error         // set before that
}

// dial opens a line, which ends with ctx.
func (t *transport) dial(ctx context.Context, address string) (*line, error) {
	raw, err := (&net.Dialer{Timeout: dialLimit, KeepAlive: keepAlive}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // what a dropped line has not sent is out of date
	}
	l := &line{conn: raw, out: frames{summed: !t.host.MutualTLS}, drop: closeWith(ctx, raw), ended: make(chan struct{})}
	secure, err := t.host.GetClientTLSConfig(address)
	if err == nil && secure != nil {
		l.conn, err = handshake(ctx, tls.Client(raw, secure))
	}
	if err != nil {
		l.drop()
		return nil, err
	}
	go func() { // ends with the connection; hangUp waits for it
		defer close(l.ended)
		_, l.why = io.ReadFull(l.conn, make([]byte, len(farewell)))
	}()
	return l, nil
}

func (l *line) hangUp() {
	l.drop()
	<-l.ended
}

// GetSnapshotConnection implements raftio.ITransport.
func (t *transport) GetSnapshotConnection(ctx context.Context, address string) (raftio.ISnapshotConnection, error) {
	l, err := t.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return l, nil
}

// SendChunk implements raftio.ISnapshotConnection.
func (l *line) SendChunk(chunk pb.Chunk) error {
	return write(l.conn, l.out.encode(frameChunk, &chunk, chunk.Size()))
}

// Close implements raftio.ISnapshotConnection. It waits until the other side has read all chunks.
func (l *line) Close() {
	if write(l.conn, farewell) == nil {
		select {
		case <-l.ended:
		case <-time.After(netPatience):
		}
	}
	l.hangUp()
}

// link sends messages to one node, over one line after the other. One goroutine uses it.
type link struct {
	t       *transport
	ctx     context.Context
	address string
	line    *line     // nil: there is none
	dials   int       // recent attempts to connect
	dialAt  time.Time // no further attempt before
	warnAt  time.Time // no further log record before
}

// GetConnection implements raftio.ITransport.
func (t *transport) GetConnection(ctx context.Context, address string) (raftio.IConnection, error) {
	return &link{t: t, ctx: ctx, address: address}, nil
}

// SendMessageBatch implements raftio.IConnection. What cannot be sent is dropped, and Raft repeats it. There is never an error, after which
// the library would shun the node even if it is back.
func (k *link) SendMessageBatch(batch pb.MessageBatch) error {
	if k.line != nil {
		select {
		case <-k.line.ended:
			k.lost(k.line.why)
		default:
		}
	}
	var err error
	if k.line == nil && !time.Now().Before(k.dialAt) {
		k.line, err = k.t.dial(k.ctx, k.address)
		if time.Since(k.dialAt) > dialLimit {
			k.dials = 0
		}
		k.dials = min(k.dials+1, mostDialRTT)
		k.dialAt = time.Now().Add(time.Duration(k.dials) * k.t.rtt())
	}
	if k.line != nil {
		k.t.catchUps.sent(batch.Requests, time.Now())
		err = write(k.line.conn, k.line.out.encode(frameMessages, &batch, batch.SizeUpperLimit()))
	}
	if err != nil {
		k.lost(err)
	}
	return nil
}

func (k *link) lost(why error) {
	k.Close()
	if now := time.Now(); k.ctx.Err() == nil && !now.Before(k.warnAt) {
		k.warnAt = now.Add(warnPause)
		k.t.log.Warn("the connection to another node has failed", "address", k.address, "err", why)
	}
}

// Close implements raftio.IConnection.
func (k *link) Close() {
	if k.line != nil {
		k.line.hangUp()
		k.line = nil
	}
}
