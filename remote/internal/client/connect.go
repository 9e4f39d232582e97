package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/boursemq/bourse/remote/internal/protocol"
)

const (
	// attemptTimeout bounds dialling one server, and its answer to a hello.
	attemptTimeout = 4 * time.Second
	// The server of the session is dialled a twentieth of its lease before the others, within these bounds. A longer wait for a dead server
	// would use up the lease.
	minHeadStart, maxHeadStart = 100 * time.Millisecond, 2 * time.Second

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
			c.sleep(jittered(c.hurried(backoff)))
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
		c.drop(c.current(), ending{cause: err, releases: true})
		c.giveUp(c.carrier.list(), err)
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

// connect searches all servers once.
func (c *Client) connect() (*connection, error) {
	ctx, cancel := c.attemptContext()
	defer cancel()
	targets, err := c.Targets(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := c.connectTo(ctx, targets, c.Tokens.renewable())
	if c.Tokens.renewable() && isRefusal(err) {
		return c.connectWithNewToken(ctx, targets, err)
	}
	return conn, err
}

// connectTo prefers the server of the current session, even if that is no longer among the targets. Next it prefers a server that stores
// the queue Near, and then one that is ready. For hurry, see search.
func (c *Client) connectTo(ctx context.Context, targets []Target, hurry bool) (*connection, error) {
	several := len(targets) > 1
	best := search{c: c, targets: shuffled(targets), hurry: hurry, hello: func() protocol.Hello {
		hello := c.hello(several, true)
		if several {
			hello.Near = c.Near
		}
		return hello
	}}
	if home, lease, ok := c.home(); ok {
		best.targets = slices.Insert(without(best.targets, home.Name), 0, home)
		best.headStart = min(max(lease/20, minHeadStart), maxHeadStart)
	}
	conn := best.run(ctx)
	if conn == nil && several {
		fallback := search{c: c, targets: best.fallbacks(), hello: func() protocol.Hello { return c.hello(false, true) }}
		conn = fallback.run(ctx)
	}
	if conn == nil {
		return nil, best.failure()
	}
	conn.others = several
	return conn, nil
}

// home returns the server and the lease of the current session, if there is one.
func (c *Client) home() (_ Target, lease time.Duration, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.session; s != nil {
		return s.conn.target, s.lease, true
	}
	return Target{}, 0, false
}

// shuffled returns a copy of targets in random order, which spreads the clients over the servers.
func shuffled(targets []Target) []Target {
	targets = slices.Clone(targets)
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	return targets
}

// without removes the target with that name, in place.
func without(targets []Target, name string) []Target {
	return slices.DeleteFunc(targets, func(t Target) bool { return t.Name == name })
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

// connectToReady returns a connection to a ready server in place of conn, or nil. The only address of a cluster may be that of a load
// balancer, so it is dialled again. A single process is all that its address can lead to.
func (c *Client) connectToReady(s *session, conn *connection) *connection {
	ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
	defer cancel()
	hello := c.hello(true, false)
	if conn.others {
		return c.connectElsewhere(ctx, s, hello)
	}
	if id := &conn.welcome.Identity; id.ID == 0 || id.Run.ID != 0 || c.SameHost { // only a cluster has an identity without runs
		return nil
	}
	again := search{c: c, targets: []Target{conn.target}, hello: func() protocol.Hello { return hello }}
	return again.run(ctx)
}

// connectElsewhere returns a connection to another server that accepts the hello, or nil.
func (c *Client) connectElsewhere(ctx context.Context, s *session, hello protocol.Hello) *connection {
	targets, _ := c.Targets(ctx)
	others := search{c: c, targets: without(shuffled(targets), s.target), hello: func() protocol.Hello { return hello }}
	conn := others.run(ctx)
	if conn != nil {
		conn.others = true
	}
	return conn
}
