package accept

import (
	"context"
	"net"
)

// Sockets stands in for the sockets of shared directories, for tests in virtual time.
type Sockets interface {
	Listen(dir string) net.Listener
	Dial(ctx context.Context, dir string) (net.Conn, error)
}

type socketsKey struct{}

// WithSockets returns a context with which remote.Share uses s. It may be nil.
func WithSockets(ctx context.Context, s Sockets) context.Context {
	return context.WithValue(ctx, socketsKey{}, s)
}

// SocketsOf returns the argument of WithSockets, or nil.
func SocketsOf(ctx context.Context) Sockets {
	s, _ := ctx.Value(socketsKey{}).(Sockets)
	return s
}
