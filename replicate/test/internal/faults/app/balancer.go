package app

import (
	"context"
	"io"
	"net"
	"net/netip"
	"time"
)

// A TCP balancer sends each connection to the next server, whatever its client has done before. It runs on the machine of each client, like
// a sidecar proxy. So a cut between two machines means the same as without it.

const (
	balancerPort = 7002
	// balancerTimeout is how long the balancer waits for a server to accept a connection.
	balancerTimeout = time.Second
)

// startBalancer returns the address of the balancer, which ends with ctx.
func (a *app) startBalancer(ctx context.Context, servers []string) (string, error) {
	address := netip.AddrPortFrom(a.IP, balancerPort).String()
	l, err := a.listen(address)
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	a.running.Go(func() {
		for turn := a.Process; ; turn++ {
			client, err := l.Accept()
			if err != nil {
				return
			}
			a.running.Go(func() { a.forward(ctx, client, servers[turn%len(servers)]) })
		}
	})
	return address, nil
}

// forward copies bytes in both directions until one side closes. If the server is down, the client sees its connection close.
func (a *app) forward(ctx context.Context, client net.Conn, address string) {
	defer func() { _ = client.Close() }()
	dialling, cancel := context.WithTimeout(ctx, balancerTimeout)
	server, err := a.connect(dialling, address)
	cancel()
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()
	ctx, cancel = context.WithCancel(ctx)
	defer cancel()
	pump := func(to, from net.Conn) {
		defer cancel()
		_, _ = io.Copy(to, from) // the two sides see the end, whatever its cause
	}
	a.running.Go(func() { pump(server, client) })
	a.running.Go(func() { pump(client, server) })
	<-ctx.Done()
}
