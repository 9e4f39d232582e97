package testkit

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse/replicate/internal/test/bubble"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
)

// Tests of clusters run in the virtual time of a synctest bubble, on a network in memory. Computing takes no time there, so the nodes have
// the shipped timers, and a slow computer causes no election and ends no lease. An idle minute of three nodes costs about a CPU second.
//
// A test that needs real sockets, Pebble or another process does not call Simulate. Its cluster then runs on
// loopback in real time, and the test must tolerate an election at any moment.

// simulatedStart is when each bubble begins. It is later than the golden directories were written.
var simulatedStart = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// Simulate runs a test in a bubble, in parallel with other tests. The test cannot have subtests.
func Simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	InBubble(t, test)
}

// SimulateCase is Simulate for a subtest.
func SimulateCase(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Simulate(t, test) })
}

// RunCase is SimulateCase for a table of which some cases need real time.
func RunCase(t *testing.T, name string, realTime bool, test func(*testing.T)) {
	t.Helper()
	if !realTime {
		SimulateCase(t, name, test)
		return
	}
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(t)
	})
}

// InBubble calls f in a bubble with a network of its own, and returns when f and its cleanups have ended.
func InBubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	bubble.RunAt(t, simulatedStart, func(t *testing.T) {
		networks.Store(t, &Network{Network: simnet.New()})
		t.Cleanup(func() { networks.Delete(t) })
		f(t)
	})
}

// networks has the network of each testing.TB that is in a bubble.
var networks sync.Map

// Network is one machine with all loopback addresses.
type Network struct {
	*simnet.Network
	ports atomic.Int32 // how many FreeAddress has returned
}

// Localhost is the address from which all connections on a Network come.
var Localhost = netip.MustParseAddr("127.0.0.1")

// NetworkOf returns nil for a test in real time.
func NetworkOf(tb testing.TB) *Network {
	found, _ := networks.Load(tb)
	w, _ := found.(*Network)
	return w
}

// Listen is net.Listen on the network.
func (w *Network) Listen(kind, address string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	return w.Host(at.Addr()).Listen(kind, address)
}

// Dial connects to an address on the network.
func (w *Network) Dial(ctx context.Context, address string) (net.Conn, error) {
	return w.Host(Localhost).Dial(ctx, address)
}

// SlowDown is for a load that sends as fast as it gets answers. Commands are then always in flight, and yet a virtual second costs little.
func (w *Network) SlowDown() { w.Delay(Localhost, Localhost, 15*time.Millisecond) }

// FreeAddress returns a loopback address on the network of a test that no other node has.
func FreeAddress(tb testing.TB) string {
	tb.Helper()
	if w := NetworkOf(tb); w != nil {
		return fmt.Sprint("127.0.0.1:", 7000+w.ports.Add(1))
	}
	return freePort(tb)
}

// ports are those of this process. They are below the ones that systems give to connections, so none is taken while its node is down.
var ports struct {
	sync.Mutex
	claim        net.Listener // on the first one, which keeps other processes with these tests away
	first, given int
}

func freePort(tb testing.TB) string {
	tb.Helper()
	const lowest, highest, block = 10000, 26000, 500
	ports.Lock()
	defer ports.Unlock()
	for port := lowest; ports.claim == nil; port += block {
		l, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", port))
		if err != nil && port >= highest {
			tb.Fatal(err)
		}
		ports.claim = l
		ports.first = port
	}
	for range block {
		ports.given++
		if l, err := net.Listen("tcp4", fmt.Sprint("127.0.0.1:", ports.first+1+ports.given%(block-1))); err == nil {
			_ = l.Close()
			return l.Addr().String()
		}
	}
	tb.Fatalf("no port is free from %d on", ports.first)
	return ""
}
