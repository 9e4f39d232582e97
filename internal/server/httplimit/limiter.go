package httplimit

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/server/accept"
)

const (
	// maxConnections leaves file descriptors to the logs. KEDA keeps a connection for each scaler.
	maxConnections = 4096
	// Requests and responses have an account each, so that publishes that wait at a full queue do not hold up the metrics.
	accountBytes = 64 << 20

	// A header or a body up to freeBytes is bounded by maxConnections alone.
	freeBytes = 8 << 10
	// largeHeaderBytes is charged for a larger header, whose size is not known before it is read.
	largeHeaderBytes = 1 << 20
	// bodyCopies is the number of copies that decoding makes of a body.
	bodyCopies = 3
	// reservedBytes is charged for each broker of a response until its size is known.
	reservedBytes = 4 << 20

	stallTime = time.Second      // without progress, after which a client may lose its connection to one that waits
	maxWait   = 30 * time.Second // for room
)

// ErrBusy is the error of a request that has found no room within maxWait.
var ErrBusy = errors.New("too many HTTP requests are in progress; try again later")

// A Limiter is safe for concurrent use.
type Limiter struct {
	clock     *clock.Keeper // fixed, like the other fields of this group
	log       *accept.Refusals
	requests  *account
	responses *account

	mu    sync.Mutex // guards conns; leaf lock
	conns map[*conn]struct{}
}

// New returns a Limiter that logs the stalled connections that it closes.
func New(log *slog.Logger) *Limiter {
	l := &Limiter{clock: clock.New(nil, nil), log: accept.NewRefusals(log), conns: map[*conn]struct{}{}}
	l.requests = newAccount(l)
	l.responses = newAccount(l)
	return l
}

// now returns a monotonic time.
func (l *Limiter) now() time.Duration { return time.Duration(l.clock.Own()) }

// Listen returns a listener whose connections count. TLS must be added on top of it.
func (l *Limiter) Listen(inner net.Listener) net.Listener {
	return listener{Listener: inner, limiter: l}
}

type listener struct {
	net.Listener
	limiter *Limiter
}

func (l listener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	limitUnsent(socket)
	c := &conn{Conn: socket, limiter: l.limiter}
	c.awaitClient()
	if excess := l.limiter.add(c); excess != nil {
		excess.abort()
	}
	return c, nil
}

// add returns the connection to close if there are too many: the one that has been waiting longest. That may be c.
func (l *Limiter) add(c *conn) (excess *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = struct{}{}
	if len(l.conns) <= maxConnections {
		return nil
	}
	excess = c
	longest := time.Duration(0)
	now := l.now()
	for other := range l.conns {
		if waited := max(other.forClient.waited(now), other.forRoom.waited(now)); waited > longest {
			excess = other
			longest = waited
		}
	}
	return excess
}

func (l *Limiter) remove(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}

type connKey struct{}

// connOf returns nil unless a socket has come from Listen.
func connOf(socket net.Conn) *conn {
	if secured, ok := socket.(*tls.Conn); ok {
		socket = secured.NetConn()
	}
	c, _ := socket.(*conn)
	return c
}

// Apply makes the requests of a server count. The server must have its Handler, get its listeners from a Limiter, and speak only HTTP/1.
func Apply(server *http.Server) {
	server.ConnContext = func(ctx context.Context, socket net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, connOf(socket))
	}
	server.ConnState = func(socket net.Conn, state http.ConnState) {
		if state == http.StateIdle {
			connOf(socket).endRequest()
		}
	}
	next := server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := r.Context().Value(connKey{}).(*conn)
		c.beginHandler()
		defer c.endHandler()
		if r.Body != http.NoBody {
			own := *r // the server goes by the type of the body in its own request
			own.Body = &body{ReadCloser: r.Body, ctx: r.Context(), conn: c, length: r.ContentLength}
			r = &own
		}
		next.ServeHTTP(&response{ResponseWriter: w, conn: c}, r)
	})
}

// Reserve waits for room to build a response whose size depends on the state of that many brokers. ctx is that of the request. The room
// is held until the handler returns, so a long poll calls Reserve after its wait. It does nothing when it is called again, or for a server
// without Apply. The error is ErrBusy, or that of ctx.
func Reserve(ctx context.Context, brokers int) error {
	c, _ := ctx.Value(connKey{}).(*conn)
	if c == nil || c.limiter.responses.heldBy(c) > 0 {
		return nil
	}
	return c.limiter.responses.acquire(ctx, c, int64(brokers)*reservedBytes)
}
