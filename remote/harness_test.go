package remote_test

// This file has what the tests share: a server on an in-memory disk that can crash and restart, and an in-memory network that can fail.
// Both work in a synctest bubble, so leases and backoffs take no real time.

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	m.Run()
}

var ctx = context.Background()

// testServer is a server with its disk and its network.
type testServer struct {
	*testing.T
	opts   remote.ServerOptions
	broker bourse.Options
	disk   *storage.MemFS
	b      *bourse.Broker
	srv    *remote.Server

	mu          sync.Mutex
	pipes       *remotetest.Pipes // nil: connections are refused
	conns       []*faultyConn
	dropReplies atomic.Bool // drop everything that the server sends
	budget      func() int  // bytes after which a new connection breaks; nil: never
	dialled     int
	rate        atomic.Int64 // bytes per second of each connection and direction; 0: no limit
}

// inBubble runs f in a synctest bubble, with a server that is not started yet.
func inBubble(t *testing.T, f func(s *testServer)) {
	synctest.Test(t, func(t *testing.T) { f(newTestServer(t)) })
}

func newTestServer(t *testing.T) *testServer {
	return &testServer{T: t, opts: remote.ServerOptions{Secret: remotetest.Secret}, disk: new(storage.MemFS)}
}

func (s *testServer) start(ds ...bourse.Declaration) {
	s.Helper()
	s.startOn(s.disk, ds...)
}

func (s *testServer) startOn(disk storage.FS, ds ...bourse.Declaration) {
	s.Helper()
	opts := s.broker
	opts.Engine = brokertest.OnFS(s, disk)
	b, err := bourse.NewBroker(ctx, brokertest.Defaults(opts))
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, b.Close()) })
	require.NoError(s, b.Declare(ctx, ds...))
	s.b = b
	s.serve()
}

func (s *testServer) serve() {
	srv, err := remote.NewServer(s.b, s.opts)
	require.NoError(s, err)
	pipes := remotetest.NewPipes()
	go func() { _ = srv.Serve(pipes) }() // ends when the broker closes
	s.mu.Lock()
	defer s.mu.Unlock()
	s.srv = srv
	s.pipes = pipes
}

// cut breaks all connections. If refuse is set, new connections fail until the returned function is called.
func (s *testServer) cut(refuse bool) (heal func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	pipes := s.pipes
	if refuse {
		s.pipes = nil
	}
	for _, c := range s.conns {
		_ = c.Close()
	}
	s.conns = nil
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pipes = pipes
	}
}

// crash ends the server as a kill does: the clients receive nothing more, and the disk keeps what was written.
func (s *testServer) crash() {
	s.cut(true)
	synctest.Wait()
	s.disk = brokertest.Crashed(s.disk)
	require.NoError(s, s.b.Close())
	s.dropReplies.Store(false)
}

func (s *testServer) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	s.mu.Lock()
	pipes := s.pipes
	s.dialled++
	s.mu.Unlock()
	if pipes == nil {
		return nil, errors.New("connection refused")
	}
	raw, err := pipes.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &faultyConn{Conn: raw, s: s}
	c.left.Store(1 << 62)
	if s.budget != nil {
		c.left.Store(int64(s.budget()))
	}
	s.conns = append(s.conns, c)
	return c, nil
}

func (s *testServer) dials() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dialled
}

// client returns a client with that name, which is closed at the end.
func (s *testServer) client(name string) *bourse.Broker {
	s.Helper()
	b := s.failingClient(name)
	s.Cleanup(func() { require.NoError(s, b.Close()) })
	return b
}

// failingClient is client for a test in which Close returns an error.
func (s *testServer) failingClient(name string) *bourse.Broker {
	s.Helper()
	b, err := remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(s, name), Dialer: s.Dial})
	require.NoError(s, err)
	s.Cleanup(func() { _ = b.Close() })
	return b
}

// faultyConn is the client's end of a connection.
type faultyConn struct {
	net.Conn
	s    *testServer
	left atomic.Int64
}

// spend returns how many of n bytes may pass before the connection breaks.
func (c *faultyConn) spend(n int) int { return n + int(max(min(c.left.Add(-int64(n)), 0), -int64(n))) }

func (c *faultyConn) pace(n int) {
	if rate := c.s.rate.Load(); rate > 0 && n > 0 {
		<-time.After(time.Duration(int64(n) * int64(time.Second) / rate))
	}
}

func (c *faultyConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		c.pace(n)
		if passed := c.spend(n); passed < n {
			return passed, errors.Join(net.ErrClosed, c.Close())
		}
		if err != nil || !c.s.dropReplies.Load() {
			return n, err
		}
	}
}

func (c *faultyConn) Write(p []byte) (int, error) {
	c.pace(len(p))
	passed := c.spend(len(p))
	n, err := c.Conn.Write(p[:passed])
	if passed < len(p) {
		err = errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}

// bodies returns the bodies in a queue, in order.
func bodies(t require.TestingT, b *bourse.Broker, queue string) (all []string) {
	for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		all = append(all, string(m.Body))
	}
	return all
}

// running is a handler that has started.
type running struct {
	ctx context.Context
	*bourse.Delivery
}

// holdJobs starts a Work whose handlers send themselves on started, and then wait for the end of their context. Each then acks, and sends
// the result on acks.
func holdJobs(t *testing.T, b *bourse.Broker, queue string) (started <-chan running, acks <-chan error, w *bourse.Worker) {
	jobs, acked := make(chan running, 100), make(chan error, 100)
	working, stop := context.WithCancel(ctx)
	w, err := b.StartWork(working, queue, func(ctx context.Context, d *bourse.Delivery) error {
		jobs <- running{ctx, d}
		select {
		case <-ctx.Done():
			acked <- d.Ack()
		case <-working.Done():
		}
		return context.Canceled
	}, bourse.WorkOptions{Concurrency: 2, AutoExtend: true})
	require.NoError(t, err)
	t.Cleanup(func() { stop(); <-w.Done() })
	return jobs, acked, w
}
