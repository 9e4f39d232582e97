package replicate

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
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
	cfg  Config // fixed, as are node and the fields that Create sets
	node *Node  // nil during Replace

	host     config.NodeHostConfig
	messages raftio.MessageHandler
	chunks   raftio.ChunkHandler
	over     context.Context // ends with Close, and all accepted connections with it
	end      context.CancelFunc

	listeners        []net.Listener            // set by Start
	serving          sync.WaitGroup            // accept and serve
	warned           atomic.Pointer[time.Time] // by warn
	lastGood         atomic.Pointer[tls.Config]
	strangers, known crowd
	trust            trust
	peers            peers
	problems         problems
	roster           roster
	catchUps         catchUps
	echoes           echoes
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
	t.catchUps.rtt, t.problems.log = t.rtt(), t.cfg.Logger
	t.over, t.end = context.WithCancel(context.Background())
	return t
}

// Validate implements config.TransportFactory. The library calls it for each message, so it is no regular expression.
func (t *transport) Validate(address string) bool { return address != "" }

// Name implements raftio.ITransport.
func (t *transport) Name() string { return "bourse" }

func (t *transport) rtt() time.Duration {
	return time.Duration(t.host.RTTMillisecond) * time.Millisecond
}

// Start implements raftio.ITransport. It listens on each IPv4 address of the node. After an error the library calls Close.
func (t *transport) Start() error {
	if t.cfg.secure() {
		if err := t.checkCredentials(); err != nil {
			return err
		}
		t.serving.Go(t.watchCredentials) // until Close, which waits for it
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
		t.serving.Go(func() { t.accept(l) }) // until Close, which waits for it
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

func (t *transport) accept(l net.Listener) {
	for t.over.Err() == nil {
		raw, err := l.Accept()
		if err == nil {
			t.strangers.enter(raw, mostStrangers)
			t.serving.Go(func() { t.serve(raw) }) // ends with the connection; Close waits for it
			continue
		}
		select { // the process may be out of descriptors
		case <-time.After(t.rtt()):
			t.warn("no connection can be accepted", "err", err)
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
func (t *transport) serve(raw net.Conn) {
	defer closeWith(t.over, raw)()
	p, err := t.identify(raw)
	if t.strangers.leave(raw); err != nil {
		if t.over.Err() == nil && !errors.Is(err, io.EOF) { // which a check of the port causes
			t.warn("a connection is refused", "address", raw.RemoteAddr().String(), "err", err)
		}
		return
	}
	t.known.enter(raw, mostPeers)
	defer t.known.leave(raw)
	for r := bufio.NewReaderSize(p.conn, 32<<10); ; {
		kind, body, err := p.in.read(r)
		if errors.Is(err, errFarewell) {
			_ = write(p.conn, farewell)
		}
		if err == nil && !t.deliver(p, kind, body) {
			err = errBadFrame
		}
		if errors.Is(err, errBadFrame) {
			t.warn("a connection is closed, since a frame was damaged or not expected", "address", raw.RemoteAddr().String())
		}
		if err != nil || kind == frameReplace {
			return
		}
	}
}

// warn logs something that others can cause at will, unless such a thing was logged lately.
func (t *transport) warn(text string, args ...any) {
	now, last := time.Now(), t.warned.Load()
	if (last == nil || now.Sub(*last) >= warnPause) && t.warned.CompareAndSwap(last, &now) {
		t.cfg.Logger.Warn(text, args...)
	}
}

// deliver reports whether a frame was taken. Unmarshal keeps nothing of body.
func (t *transport) deliver(p *peer, kind uint16, body []byte) bool {
	switch kind {
	case frameMessages, frameEchoes:
		var batch pb.MessageBatch
		if batch.Unmarshal(body) != nil {
			return false
		}
		for i := range batch.Requests {
			if node := t.cfg.nodeOf(batch.Requests[i].From); !p.is(node) || t.cfg.Members[node] != batch.SourceAddress {
				return false
			}
		}
		batch.Requests = t.catchUps.received(t.echoes.received(batch.Requests), time.Now())
		if t.node != nil {
			batch.Requests = t.node.withoutUnstorable(t.node.withoutForgotten(t.node.withoutEarly(batch.Requests)))
		}
		t.messages(batch)
		return true
	case frameChunk:
		var chunk pb.Chunk
		return chunk.Unmarshal(body) == nil && p.is(t.cfg.nodeOf(chunk.From)) && t.chunks(chunk)
	case frameReplace:
		return t.answer(p, body)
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

// connect opens a line, which ends with ctx.
func (t *transport) connect(ctx context.Context, address string) (*line, error) {
	raw, err := (&net.Dialer{Timeout: dialLimit, KeepAlive: keepAlive}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // what a dropped line has not sent is out of date
	}
	l := &line{conn: raw, out: frames{summed: !t.host.MutualTLS}, drop: closeWith(ctx, raw), ended: make(chan struct{})}
	if !t.cfg.secure() {
		return l, nil
	}
	if l.conn, err = t.secureDialed(ctx, raw, 0, address); err != nil {
		l.drop()
		return nil, err
	}
	return l, nil
}

// dial is connect for a line on which nothing comes back. It watches for its end.
func (t *transport) dial(ctx context.Context, address string) (*line, error) {
	l, err := t.connect(ctx, address)
	if err != nil {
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

// link sends messages to one node, over one line after the other. One goroutine uses it.
type link struct {
	t        *transport
	ctx      context.Context
	address  string
	line     *line     // nil: there is none
	replicas []uint64  // the ids that the node was sent messages under
	dials    int       // recent attempts to connect
	dialAt   time.Time // no further attempt before
	warnAt   time.Time // no further log record before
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
	for i := range batch.Requests {
		if to := batch.Requests[i].To; !slices.Contains(k.replicas, to) {
			k.replicas = append(k.replicas, to)
			k.Close() // the node was replaced, and the line may lead to its old machine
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
		kind := k.t.echoes.sent(batch.Requests)
		err = write(k.line.conn, k.line.out.encode(kind, &batch, batch.SizeUpperLimit()))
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
		k.t.cfg.Logger.Warn("the connection to another node has failed", "address", k.address, "err", why)
	}
}

// Close implements raftio.IConnection.
func (k *link) Close() {
	if k.line != nil {
		k.line.hangUp()
		k.line = nil
	}
}
