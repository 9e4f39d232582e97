package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// attemptTimeout bounds dialling and the handshake with one server, so that a dead host does not keep the client from the others.
	attemptTimeout = 4 * time.Second
	// nearTimeout bounds the search for a node that stores Config.Near, from when another ready server is known.
	nearTimeout  = time.Second
	firstBackoff = 2 * time.Millisecond
)

// connection is a connection to a server whose handshake has succeeded.
type connection struct {
	net.Conn
	target  Target
	others  bool // the client knows other servers too
	sent    time.Time
	welcome protocol.Welcome
}

// closeConn closes the connection without waiting to write a TLS alert.
func closeConn(conn net.Conn) {
	if secured, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secured.NetConn()
	}
	_ = conn.Close()
}

// run keeps the client connected until it is closed.
func (c *Client) run() {
	defer func() { c.drop(c.current(), ending{cause: errors.New("the client has closed")}) }()
	var next *connection
	for backoff := time.Duration(0); next != nil || c.needsServer(true); {
		var err error
		if next == nil {
			next, err = c.connect()
		}
		if err == nil {
			began := time.Now()
			next = c.use(next)
			if time.Since(began) > c.MaxBackoff {
				backoff = 0 // reset only after a lasting session, or a server that ends each at once would be hammered
			}
		} else if c.ctx.Err() != nil || c.failed(err) {
			continue
		} else if !c.needsServer(false) {
			return
		}
		if backoff > 0 && next == nil {
			c.sleep(jittered(backoff))
		}
		backoff = min(max(2*backoff, firstBackoff), c.MaxBackoff)
	}
}

// jittered returns a random duration between d/2 and d, so that clients do not all reconnect or move at once.
func jittered(d time.Duration) time.Duration { return d/2 + rand.N(d/2) }

func (c *Client) sleep(d time.Duration) {
	closing := c.closing
	if c.isClosing() {
		closing = nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-closing:
	case <-c.ctx.Done():
	}
}

// needsServer reports whether the client should keep connecting. It is false once the client is closing and has no publishes left to send.
// With resume it is also true while there is a session, whose last acks may be unsent.
func (c *Client) needsServer(resume bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ctx.Err() == nil && (!c.isClosing() || c.budgets[publishing].Count > 0 || resume && c.session != nil)
}

func (c *Client) current() *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.session
}

// refused wraps the error of a connection attempt that would fail again, such as a wrong token.
type refused struct{ error }

func (r refused) Unwrap() error { return r.error }

// failed records that no server has accepted the client, and reports whether to try again at once.
func (c *Client) failed(err error) (retryNow bool) {
	_, permanent := errors.AsType[refused](err)
	if !permanent && c.Unreachable != nil {
		retry, fatal := c.Unreachable(c.ctx)
		if retry {
			return true
		}
		permanent = fatal != nil && c.ctx.Err() == nil
		err = cmp.Or(fatal, err)
	}
	var failed []*request
	if permanent {
		c.drop(c.current(), ending{cause: err})
	}
	c.mu.Lock()
	// A shared directory has no server for a moment whenever its owner changes.
	announce := !c.outageLogged && (permanent || c.Unreachable == nil || time.Since(c.since) > time.Second)
	c.outageLogged = c.outageLogged || announce
	c.connErr = err
	c.refusal = nil
	if permanent {
		failed = c.removeLocked(func(*request) bool { return true })
		c.refusal = err
		c.dropped.addLocked(err, failed...)
	}
	c.changeLocked()
	c.mu.Unlock()
	fail(failed, err)
	if announce {
		c.Log.Warn("there is no connection to a server; the client keeps trying", "err", err)
	}
	return false
}

var errElsewhere = errors.New("another node is nearer to the queue")

// connect tries each server once, starting with that of the current session. It prefers a server that stores the queue Near, and then one
// that is ready.
func (c *Client) connect() (*connection, error) {
	ctx, cancel := c.attemptContext()
	defer cancel()
	targets, err := c.Targets(ctx)
	if err != nil {
		return nil, err
	}
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	s := c.current()
	if i := slices.IndexFunc(targets, func(t Target) bool { return s != nil && t.Name == s.target }); i > 0 {
		targets[0], targets[i] = targets[i], targets[0]
	}
	several, answered, refusals := len(targets) > 1, []Target(nil), 0
	var errs []error
	search, endSearch := context.WithCancel(ctx)
	defer endSearch()
	var searched *time.Timer
	for _, t := range targets {
		hello := c.hello(several, true)
		if several {
			hello.Near = c.Near
		}
		conn, reached, err := c.attempt(search, t, hello)
		switch {
		case err == nil:
			conn.others = several
			return conn, nil
		case errors.Is(err, protocol.ErrDenied), errors.Is(err, protocol.ErrUnsupported):
			refusals++
		case errors.Is(err, errElsewhere):
			answered = slices.Insert(answered, 0, t)
			if searched == nil {
				searched = time.AfterFunc(nearTimeout, endSearch)
				defer searched.Stop()
			}
		case reached && several:
			answered = append(answered, t)
		}
		errs = append(errs, err)
		if search.Err() != nil {
			break
		}
	}
	for _, t := range answered {
		if conn, _, err := c.attempt(ctx, t, c.hello(false, true)); err == nil {
			conn.others = true
			return conn, nil
		}
	}
	err = errs[0]
	if several {
		err = errtext.Wrap(strings.ReplaceAll(errors.Join(errs...).Error(), "\n", "; "), errors.Join(errs...))
	}
	if refusals == len(targets) {
		return nil, refused{err}
	}
	return nil, err
}

// attemptContext returns a context that ends when the client is closing and no longer needs a server.
func (c *Client) attemptContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(c.ctx)
	go func() { // ends with ctx
		select {
		case <-c.closing:
			if !c.needsServer(true) {
				cancel()
			}
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// connectElsewhere returns a connection to another server that accepts the hello, or nil.
func (c *Client) connectElsewhere(ctx context.Context, s *session, hello protocol.Hello) *connection {
	targets, _ := c.Targets(ctx)
	for _, i := range rand.Perm(len(targets)) {
		if t := targets[i]; t.Name != s.target && ctx.Err() == nil {
			if conn, _, err := c.attempt(ctx, t, hello); err == nil {
				conn.others = true
				return conn
			}
		}
	}
	return nil
}
