package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/mtls"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

const (
	dialTimeout    = 6 * time.Second // for a TCP connection; longer than a resolver waits for a dead name server
	redialInterval = time.Second     // between attempts, while the earlier ones still hang

	// A node counts as silent if its answer is missing for silenceTicks of silenceTick. Ticks are counted instead of measuring time, so
	// that a pause of this process is not held against the other node.
	silenceTick  = 250 * time.Millisecond
	silenceTicks = 12
)

// SilenceTimeout is how long a node may owe an answer before it counts as silent.
const SilenceTimeout = silenceTicks * silenceTick

var errSilent = fmt.Errorf("no answer for %v", SilenceTimeout)

// outbound is a connection that this node has opened. One goroutine uses it, apart from the reader that watch starts.
type outbound struct {
	conn    net.Conn
	out, in frames
	drop    func()
	scope   *scope
	address string
	answer  *peers.Hello   // to the first hello
	refusal *peers.Refusal // why the connection must carry no Raft messages

	alive   atomic.Bool       // a frame has come since withSilenceTimeout last looked
	answers chan *peers.Hello // the answers that watch has read
	ended   chan struct{}     // closed when the peer has sent a close frame, or the connection has ended
	endErr  error             // why the connection has ended; set before ended is closed
}

// wrongPeerError says that something answers at the address of a member, but cannot be that member.
type wrongPeerError struct{ *peers.Refusal }

func (e wrongPeerError) Error() string { return e.Text }

// dialTCP resolves the name anew for each attempt. Attempts overlap, since one that began during a partition, or with an address that is
// out of date, may hang for long after a new one would succeed.
func (t *Transport) dialTCP(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results, again := make(chan result), time.NewTicker(redialInterval)
	defer again.Stop()
	for running := 1; ; running++ {
		go func() { // ends with ctx; waited for below
			conn, err := t.dialOnce(ctx, address)
			results <- result{conn, err}
		}()
		select {
		case <-again.C:
		case first := <-results:
			for cancel(); running > 1; running-- {
				if late := <-results; late.err == nil {
					_ = late.conn.Close()
				}
			}
			return first.conn, first.err
		}
	}
}

func (t *Transport) dialOnce(ctx context.Context, address string) (net.Conn, error) {
	if t.env.Network.Dial != nil {
		return t.env.Network.Dial(ctx, address)
	}
	// A Resolver of its own, because one Resolver merges concurrent lookups of a name.
	resolver := &net.Resolver{PreferGo: net.DefaultResolver.PreferGo, Dial: net.DefaultResolver.Dial}
	return (&net.Dialer{KeepAlive: keepAlive, Resolver: resolver}).DialContext(ctx, "tcp", address)
}

// portClosed reports whether a machine has said that nothing listens on a port.
func portClosed(err error) bool {
	const windows = syscall.Errno(10061) // WSAECONNREFUSED
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, windows)
}

// hungUp reports whether an error says only that the connection has ended.
func hungUp(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op == "read" || op.Op == "write" || errors.Is(err, syscall.ECONNRESET)
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

// dialPath opens a stream of bytes to a member, on the path of the scope.
func (t *Transport) dialPath(node uint64, address string, scope *scope) (net.Conn, error) {
	if scope.via != 0 {
		return t.dialRelay(scope.ctx, scope.via, node)
	}
	return t.dialTCP(scope.ctx, address)
}

// dialBare opens a connection, with TLS if that is configured, but sends no hello. The connection ends with the scope.
func (t *Transport) dialBare(node uint64, address string, scope *scope) (*outbound, error) {
	if t.env.Joins && !t.MayDial(address) {
		return nil, fmt.Errorf("%q is not a loopback address, and Config.InsecureLoopback is set", address)
	}
	raw, err := t.dialPath(node, address, scope)
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // discard unsent bytes on close, since they are stale by then
	}
	checksummed := !t.env.TLS.secure()
	l := &outbound{conn: raw, scope: scope, address: address}
	l.out = frames{checksummed: checksummed}
	l.in = frames{checksummed: checksummed, maxBody: peers.MaxHelloBytes}
	l.drop = closeWith(scope.ctx, raw)
	if !t.env.TLS.secure() {
		return l, nil
	}
	err = l.withSilenceTimeout(func() (err error) {
		l.conn, err = t.secureDialed(scope.ctx, raw, node, address)
		return err
	})
	if err == nil {
		return l, nil
	}
	l.drop()
	return nil, t.tlsError(node, address, err)
}

// tlsError returns a wrongPeerError if the TLS handshake was refused, and err itself if the network has failed.
func (t *Transport) tlsError(node uint64, address string, err error) error {
	name := "a node"
	if node != 0 {
		name = "node " + t.name(node)
	}
	if errors.Is(err, mtls.ErrNoALPN) && node != 0 {
		return wrongPeerError{peers.RefuseTooOld(node, t.name(node))}
	}
	why := peers.Refuse(problems.Certificate, "TLS from node %s to %s at %q fails: %v", t.name(t.env.NodeID), name, address, err)
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		why.Text += ". Correct the address in " + map[bool]string{false: "Config.Members", true: "Config.Join"}[t.env.Joins] +
			", or set InsecureLoopback on all nodes or on none"
		return wrongPeerError{why}
	}
	if _, ok := errors.AsType[*mtls.Refusal](err); ok || isAlert(err) {
		why.Raised = ok || strings.Contains(err.Error(), "certificate") // secureDialed has raised the problem
		return wrongPeerError{why}
	}
	return err
}

// dialWithHello opens a connection to a member and exchanges hellos. A refusal by the Gate of either node is not an error: it is returned
// in outbound.refusal.
func (t *Transport) dialWithHello(r *remote, address string, scope *scope) (*outbound, error) {
	if scope.outgoing && scope.remote != nil {
		defer time.AfterFunc(t.probeTimeout(), r.doubt.raise).Stop()
	}
	l, err := t.dialBare(r.node, address, scope)
	if err != nil {
		return nil, err
	}
	hello := t.helloFor(r.node)
	hello.Links.KeepAlive = scope.watched
	opening := t.opening(&l.out, hello)
	answered := t.timeAnswer()
	err = l.withSilenceTimeout(func() (err error) {
		err = write(l.conn, opening)
		if err == nil {
			l.answer, err = l.readAnswer()
		}
		return err
	})
	if err == nil {
		l.refusal, err = t.acceptAnswer(r, l, l.answer)
	}
	switch {
	case err == nil:
		answered(l.answer)
		if scope.watched {
			l.keepAlive(r)
		}
		return l, nil
	case errors.Is(err, errCloseFrame): // see opening; a node that stops just closes the connection
		err = wrongPeerError{peers.RefuseTooOld(r.node, t.name(r.node))}
	case errors.Is(err, ErrBadFrame):
		err = wrongPeerError{peers.Refuse(problems.OtherMembers,
			"what answers at %q, the address of node %s, is no node, or differs from node %s in InsecureLoopback. Correct "+
				"Config.Members", address, t.name(r.node), t.name(t.env.NodeID))}
	}
	l.drop()
	return nil, err
}

func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// acceptAnswer checks the answer to a hello, and records it in the peer table. The refusal says why no Raft messages may flow, whichever
// side refuses.
func (t *Transport) acceptAnswer(r *remote, l *outbound, h *peers.Hello) (*peers.Refusal, error) {
	why := t.mismatch(h)
	switch {
	case h.To == 0 && h.Refusal != nil:
		why = h.Refusal
	case why == nil && h.Node != r.node:
		why = t.misdirected(t.env.NodeID, r.node, h.Node, h.Address)
	}
	if why != nil {
		return nil, wrongPeerError{why}
	}
	why = t.acceptHello(h, l.scope, l.address)
	if why == nil {
		why = h.Refusal
	}
	return why, nil
}

// connect opens a connection to the member that has an address in Config.Members, to ask it for admission. It ends with ctx.
func (t *Transport) connect(ctx context.Context, address string) (*outbound, error) {
	r, err := t.remoteAt(t.env.Cluster.Members(), address)
	if err != nil {
		return nil, err
	}
	v := t.env.Peers.View(r.node)
	scope := newScope(ctx)
	scope.via = v.Via
	l, err := t.dialWithHello(r, v.Address, scope)
	if err != nil {
		scope.release()
		return nil, err
	}
	drop := l.drop
	l.drop = func() { drop(); scope.release() }
	if err := t.noteOffer(l.answer); err != nil {
		l.drop()
		return nil, datadir.StoreError(err)
	}
	return l, nil
}

// remoteAt returns the other member that has an address in members.
func (t *Transport) remoteAt(members map[uint64]string, address string) (*remote, error) {
	for id, r := range t.remotes() {
		if strings.EqualFold(members[id], address) {
			return r, nil
		}
	}
	return nil, fmt.Errorf("no other member has the address %q", address)
}

// dial opens a connection for Raft messages or a snapshot. It ends with ctx, and when the member restarts, moves or falls silent.
func (t *Transport) dial(ctx context.Context, r *remote, ends pathEnd) (*outbound, error) {
	scope := newScope(ctx)
	scope.ends = ends
	l, err := t.dialForData(r, scope)
	if err != nil {
		scope.release()
		return nil, err
	}
	l.watch()
	if l.refusal != nil {
		l.hangUp()
		return nil, errors.New(l.refusal.Text)
	}
	return l, nil
}

// dialForData opens a connection with keep-alives on the current path to a member.
func (t *Transport) dialForData(r *remote, scope *scope) (*outbound, error) {
	scope.pending = true
	scope.watched = true
	l, err := t.dialWithHello(r, t.bind(r, scope), scope)
	if errors.Is(err, errSilent) {
		t.noteUnreachable(r, scope, err) // the pings may be small enough to pass
	}
	return l, err
}

// keepAlive starts the keep-alives of a connection with a member. They end with drop.
func (l *outbound) keepAlive(r *remote) {
	closeRaw := l.drop
	watched := newWatchedConn(l.conn)
	stop := watched.start(closeRaw, r.doubt.raise)
	l.conn = watched
	l.drop = stop
}

// withSilenceTimeout runs f, which waits for the other node. If that node stays silent for SilenceTimeout, it closes the connection and
// returns errSilent.
func (l *outbound) withSilenceTimeout(f func() error) error {
	done, silent := make(chan struct{}), make(chan bool)
	go func() { // waited for below
		tick := time.NewTicker(silenceTick)
		defer tick.Stop()
		for quiet := 0; quiet < silenceTicks; quiet++ {
			select {
			case <-done:
				silent <- false
				return
			case <-tick.C:
			}
			if l.alive.Swap(false) {
				quiet = 0
			}
		}
		l.drop()
		silent <- true
	}()
	err := f()
	close(done)
	if <-silent {
		return errSilent
	}
	return err
}

func (l *outbound) readAnswer() (*peers.Hello, error) {
	for {
		kind, body, err := l.in.read(l.conn)
		switch {
		case err != nil:
			return nil, err
		case kind == frameHello:
			return decodeHello(body)
		case kind == framePing && l.answers != nil:
			return pong, nil
		case kind != frameWorking:
			return nil, ErrBadFrame
		}
		l.alive.Store(true)
	}
}

// watch starts a goroutine that reads the connection, so that its end is noticed at once. The caller must call hangUp.
func (l *outbound) watch() {
	l.answers = make(chan *peers.Hello, 1)
	l.ended = make(chan struct{})
	go func() { // ends with the connection; hangUp waits for it
		defer close(l.ended)
		for l.endErr == nil {
			var h *peers.Hello
			h, l.endErr = l.readAnswer()
			if l.endErr == nil {
				select {
				case l.answers <- h:
				default:
					l.endErr = ErrBadFrame
				}
			}
		}
	}()
}

// hangUp closes the connection, waits for the goroutine of watch, and releases the scope.
func (l *outbound) hangUp() {
	l.hangUpKeepScope()
	l.scope.release()
}

// hangUpKeepScope is hangUp for a connection whose scope is still needed.
func (l *outbound) hangUpKeepScope() {
	l.drop()
	<-l.ended
}
