package replicate

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse/replicate/internal/bubble"
	"github.com/boursemq/bourse/replicate/internal/simnet"
)

// Tests of clusters run in the virtual time of a synctest bubble, on a network in memory. Computing takes no time there, so the nodes have
// the shipped timers, and a slow computer causes no election and ends no lease. An idle minute of three nodes costs about a CPU second.
//
// A test that needs real sockets, Dragonboat's transport, Pebble or another process does not call kitSimulate. Its cluster then runs on
// loopback in real time, and the test must tolerate an election at any moment.

// simulatedStart is when each bubble begins. It is later than the golden directories were written.
var simulatedStart = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// kitSimulate runs a test in a bubble, in parallel with other tests. The test cannot have subtests.
func kitSimulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	inBubble(t, test)
}

// kitSimulateCase is kitSimulate for a subtest.
func kitSimulateCase(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { kitSimulate(t, test) })
}

// runCase is kitSimulateCase for a table of which some cases need real time.
func runCase(t *testing.T, name string, realTime bool, test func(*testing.T)) {
	t.Helper()
	if !realTime {
		kitSimulateCase(t, name, test)
		return
	}
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(t)
	})
}

// inBubble calls f in a bubble with a network of its own, and returns when f and its cleanups have ended.
func inBubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	bubble.RunAt(t, simulatedStart, func(t *testing.T) {
		networks.Store(t, &network{Network: simnet.New()})
		t.Cleanup(func() { networks.Delete(t) })
		f(t)
	})
}

// networks has the network of each testing.TB that is in a bubble.
var networks sync.Map

// network is one machine with all loopback addresses.
type network struct {
	*simnet.Network
	ports atomic.Int32 // how many kitFreeAddress has returned
}

var localhost = netip.MustParseAddr("127.0.0.1")

// networkOf returns nil for a test in real time.
func networkOf(tb testing.TB) *network {
	found, _ := networks.Load(tb)
	w, _ := found.(*network)
	return w
}

func (w *network) listen(kind, address string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	return w.Host(at.Addr()).Listen(kind, address)
}

func (w *network) dial(ctx context.Context, address string) (net.Conn, error) {
	return w.Host(localhost).Dial(ctx, address)
}

// slowDown is for a load that sends as fast as it gets answers. Commands are then always in flight, and yet a virtual second costs little.
func (w *network) slowDown() { w.Delay(localhost, localhost, 15*time.Millisecond) }

// kitFreeAddress returns a loopback address on the network of a test that no other node has.
func kitFreeAddress(tb testing.TB) string {
	tb.Helper()
	if w := networkOf(tb); w != nil {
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
