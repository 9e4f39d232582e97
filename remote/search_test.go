package remote_test

// Goal: a silent or slow address, or a failing resolver, delays neither Dial nor a reconnect, and the race between addresses leaves no
// session behind. Method: one server behind several addresses that the test makes slow, silent or dead, in a synctest bubble.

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
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// The latencies of addresses that do not work.
const (
	dead   = time.Duration(-1) // refuses connections
	silent = time.Hour         // drops packets
	mute   = time.Duration(-2) // accepts connections and says nothing, as a suspended process does
)

// routes leads each address to a server, after the latency of that address.
type routes struct {
	to      func(address string) *testServer
	latency sync.Map
}

func routesTo(s *testServer, latencies map[string]time.Duration) *routes {
	r := &routes{to: func(string) *testServer { return s }}
	for address, latency := range latencies {
		r.latency.Store(address, latency)
	}
	return r
}

func (r *routes) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	stored, _ := r.latency.Load(address)
	switch latency, _ := stored.(time.Duration); {
	case latency == dead:
		return nil, errors.New("connection refused")
	case latency == mute:
		conn, _ := net.Pipe()
		return conn, nil
	case latency > 0:
		if err := brokertest.Takes(ctx, latency); err != nil {
			return nil, err
		}
	}
	return r.to(address).Dial(ctx, network, address)
}

func (r *routes) client(t *testing.T, addresses string, lookup func(context.Context, string) ([]string, error)) *bourse.Broker {
	c, err := remote.DialResolving(ctx, addresses, remote.Options{Token: remotetest.Token(t, "c"), Dialer: r.Dial}, lookup)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// takes returns how long f takes on the clock of the bubble.
func takes(f func()) time.Duration {
	began := time.Now()
	f()
	return time.Since(began)
}

func TestASilentAddressCostsNoDial(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		r := routesTo(s, map[string]time.Duration{"silent:1": silent, "mute:1": mute, "dead:1": dead})
		seen := map[time.Duration]bool{}
		for i := 0; i < 500 && len(seen) < 3; i++ {
			seen[takes(func() { require.True(s, r.client(s.T, "silent:1,mute:1,dead:1,live:1", nil).Health().Ready) })] = true
		}
		require.Equal(s, map[time.Duration]bool{0: true, 250 * time.Millisecond: true, 500 * time.Millisecond: true}, seen)
	})
}

func TestASilentAddressCostsNoReconnect(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		c := routesTo(s, map[string]time.Duration{"silent:1": silent}).client(s.T, "silent:1,live:1", nil)
		heal := s.cut(true)
		brokertest.Elapse(time.Second)
		heal()
		require.LessOrEqual(s, takes(func() { require.NoError(s, c.Declare(ctx)) }), 500*time.Millisecond)
	})
}

func TestOnlyTheWinnerGetsAHello(t *testing.T) {
	inBubble(t, func(s *testServer) {
		var hellos atomic.Int64
		s.opts.Authorize = func(remote.Access) bool {
			hellos.Add(1)
			<-time.After(time.Second) // the other connections are ready meanwhile
			return true
		}
		s.start()
		const slow = 600 * time.Millisecond
		c := routesTo(s, map[string]time.Duration{"a:1": slow, "b:1": slow, "c:1": slow}).client(s.T, "a:1,b:1,c:1", nil)
		brokertest.Elapse(time.Second)
		require.Equal(s, []int{3, 1, 1}, []int{s.dials(), int(hellos.Load()), len(inspect.Stats(t, s.b).Clients)})
		require.NoError(s, c.Close())

		routesTo(s, nil).client(s.T, "a:1,b:1,c:1", nil)
		require.Equal(s, 4, s.dials(), "a first choice that answers is the only one dialled")
	})
}

func TestAClientPrefersTheServerOfItsSession(t *testing.T) {
	inBubble(t, func(home *testServer) {
		home.start()
		other := &testServer{T: home.T, opts: home.opts, b: home.b}
		other.serve()
		r := &routes{to: func(address string) *testServer {
			return map[string]*testServer{"home:1": home, "other:1": other}[address]
		}}
		var addresses atomic.Pointer[[]string]
		addresses.Store(&[]string{"home"})
		c := r.client(home.T, "jobs:1", func(context.Context, string) ([]string, error) { return *addresses.Load(), nil })
		r.latency.Store("home:1", 400*time.Millisecond)
		for _, now := range [][]string{{"other", "home"}, {"other"}} {
			addresses.Store(&now)
			home.cut(false)
			require.NoError(home, c.Declare(ctx))
			require.Zero(home, other.dials(), now)
		}
		r.latency.Store("home:1", silent)
		home.cut(false)
		require.Less(home, takes(func() { require.NoError(home, c.Declare(ctx)) }), time.Second)
	})
}

func TestTheLastAddressesServeWithoutDNS(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start()
		var latency atomic.Int64
		var address atomic.Value
		address.Store("10.0.0.1")
		lookup := func(ctx context.Context, host string) ([]string, error) {
			switch d := time.Duration(latency.Load()); {
			case host == "silent":
				return nil, brokertest.Takes(ctx, silent)
			case d == dead:
				return nil, &net.DNSError{Err: "server misbehaving", Name: host}
			case d > 0:
				if err := brokertest.Takes(ctx, d); err != nil {
					return nil, err
				}
			}
			return []string{address.Load().(string)}, nil
		}
		r := routesTo(s, nil)
		require.Equal(s, 250*time.Millisecond, takes(func() {
			c := r.client(s.T, "silent:1,jobs:1", lookup)
			require.True(s, c.Health().Ready)
			require.NoError(s, c.Close())
		}))
		c := r.client(s.T, "jobs:1", lookup)
		reconnect := func() {
			s.cut(false)
			require.NoError(s, c.Declare(s.within(time.Minute)))
		}
		for _, d := range []time.Duration{dead, silent} {
			latency.Store(int64(d))
			require.Less(s, takes(reconnect), 300*time.Millisecond)
		}

		latency.Store(int64(dead))
		r.latency.Store("10.0.0.1:1", dead)
		s.cut(false)
		brokertest.Elapse(10 * time.Second)
		synctest.Wait()
		require.Contains(s, c.Health().WhyNotReady, "connection refused (this is the last known address: lookup jobs: server misbehaving)")

		address.Store("10.0.0.2")
		latency.Store(int64(2 * time.Second))
		require.Less(s, takes(reconnect), 5*time.Second, "a slow answer serves a later attempt")
	})
}
