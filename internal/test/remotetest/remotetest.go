// Package remotetest puts a connection between a test and its broker, so that the suites of a broker also test package remote.
package remotetest

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/remote"
)

// Secret is the secret of all servers in tests.
const Secret = "a secret for tests, and long enough for one"

// Token returns the token of a client.
func Token(t require.TestingT, name string) string {
	token, err := remote.NewToken(Secret, name)
	require.NoError(t, err)
	return token
}

// Serve serves b on a loopback port until b is closed or the test ends, and returns the address.
func Serve(t testing.TB, b *bourse.Broker, opts remote.ServerOptions) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	serveOn(t, b, opts, l)
	return l.Addr().String()
}

func serveOn(t testing.TB, b *bourse.Broker, opts remote.ServerOptions, l net.Listener) {
	t.Helper()
	opts.Secret = Secret
	srv, err := remote.NewServer(b, opts)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }() // ends with Shutdown
	t.Cleanup(func() { require.NoError(t, errors.Join(srv.Shutdown(context.Background()), <-served)) })
}

// Dial returns a client with the name "test", which is closed when the test ends.
func Dial(t testing.TB, address string) *bourse.Broker {
	t.Helper()
	return dialWith(t, address, remote.Options{})
}

func dialWith(t testing.TB, address string, opts remote.Options) *bourse.Broker {
	t.Helper()
	opts.Token = Token(t, "test")
	b, err := remote.Dial(t.Context(), address, opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

// ServeOnPipes is Serve for a synctest bubble. Each call of dial returns a client, which is closed when the test ends.
func ServeOnPipes(t testing.TB, b *bourse.Broker) (dial func() *bourse.Broker) {
	t.Helper()
	pipes := NewPipes()
	serveOn(t, b, remote.ServerOptions{}, pipes)
	return func() *bourse.Broker { return dialWith(t, "pipes:1", remote.Options{Dialer: pipes.Dial}) }
}

// ThroughLease is the lease of the client of Through.
const ThroughLease = time.Hour

// Through returns a client of far, over TLS on pipes in memory, which also work in a synctest bubble. Closing the client closes far.
func Through(far *bourse.Broker, opts bourse.Options) (*bourse.Broker, error) {
	srv, err := remote.NewServer(far, remote.ServerOptions{Secret: Secret, Lease: ThroughLease})
	if err != nil {
		return nil, err
	}
	l := NewPipes()
	go func() { _ = srv.Serve(l) }() // ends when far closes
	token, _ := remote.NewToken(Secret, "test")
	near, err := remote.Dial(context.Background(), "pipes:1", remote.Options{
		Token: token, Dialer: l.Dial, Clock: opts.Clock, Logger: opts.Logger,
	})
	if err != nil {
		return nil, err
	}
	parts := backend.PartsOf(near)
	both, _ := backend.NewBroker(closingBoth{parts.Backend, far}, parts.Clock, parts.Log).(*bourse.Broker)
	return both, nil
}

type closingBoth struct {
	backend.Backend
	far *bourse.Broker
}

func (c closingBoth) Close() error { return errors.Join(c.Backend.Close(), c.far.Close()) }

// Pipes is a net.Listener whose connections are made by its Dial.
type Pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// NewPipes returns a listener.
func NewPipes() *Pipes { return &Pipes{conns: make(chan net.Conn), closed: make(chan struct{})} }

// Dial is a remote.Options.Dialer.
func (p *Pipes) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.conns <- far:
		return near, nil
	case <-p.closed:
		return nil, errors.New("connection refused")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *Pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *Pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (*Pipes) Addr() net.Addr { return &net.TCPAddr{} }
