package httplimit

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/server/accept"
)

// A conn is a connection that counts.
type conn struct {
	net.Conn
	limiter *Limiter

	forClient wait // for a request, for more of one, or for the client to read
	forRoom   wait // in an account

	closed      atomic.Bool
	handled     atomic.Bool  // its present request has reached the handler
	headerBytes atomic.Int64 // read since the last request, until handled
}

// A wait records since when a connection has been waiting. It is safe for concurrent use.
type wait struct{ since atomic.Pointer[time.Duration] }

func (w *wait) begin(now time.Duration) { w.since.Store(&now) }

func (w *wait) end() { w.since.Store(nil) }

func (w *wait) waits() bool { return w.since.Load() != nil }

// waited returns 0 if there is no wait.
func (w *wait) waited(now time.Duration) time.Duration {
	if since := w.since.Load(); since != nil {
		return now - *since
	}
	return 0
}

func (c *conn) awaitClient() { c.forClient.begin(c.limiter.now()) }

// Read waits for room when a header turns out to be large.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && !c.handled.Load() && accept.HungUp(err) {
		return n, io.EOF // an http.Server logs only the text of an error, and this text is the same on all systems
	}
	if n == 0 || c.handled.Load() {
		return n, err
	}
	total := c.headerBytes.Add(int64(n))
	if total > freeBytes && total-int64(n) <= freeBytes {
		if busy := c.limiter.requests.acquire(context.Background(), c, largeHeaderBytes); busy != nil {
			c.abort()
			return 0, busy
		}
		c.awaitClient()
	}
	return n, err
}

func (c *conn) beginHandler() {
	c.handled.Store(true)
	c.forClient.end()
}

// endHandler frees the response. The server may still wait for the client, to send the rest of it or to discard a body.
func (c *conn) endHandler() {
	c.limiter.responses.set(c, 0)
	c.awaitClient()
}

func (c *conn) endRequest() {
	c.limiter.requests.set(c, 0)
	c.headerBytes.Store(0)
	c.handled.Store(false)
	c.awaitClient()
}

// Close frees the charges at once. A handler that waits for this connection returns soon after.
func (c *conn) Close() error {
	c.closed.Store(true)
	c.limiter.remove(c)
	c.limiter.requests.set(c, 0)
	c.limiter.responses.set(c, 0)
	return c.Conn.Close()
}

// CloseWrite lets the server end a connection so that the client still gets the response to a request that was not read in full.
func (c *conn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

// abort closes c. If its client has stopped reading, the kernel drops what it has not sent.
func (c *conn) abort() {
	if tcp, ok := c.Conn.(*net.TCPConn); ok && c.handled.Load() {
		_ = tcp.SetLinger(0) // the server may have closed it
	}
	_ = c.Close()
}
