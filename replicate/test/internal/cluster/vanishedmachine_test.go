package cluster

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/boursemq/bourse/replicate"
)

// vanishingPort accepts connections whose end never reaches the other side, as with a machine that loses power.
type vanishingPort struct {
	net.Listener
	t       *testing.T
	copying *sync.WaitGroup
}

func (p vanishingPort) Accept() (net.Conn, error) {
	outside, err := p.Listener.Accept()
	if err != nil {
		return nil, err
	}
	inside, proxy := net.Pipe()
	context.AfterFunc(p.t.Context(), func() { _ = outside.Close() })
	p.copying.Go(func() { _, _ = io.Copy(outside, proxy) })
	p.copying.Go(func() {
		defer outside.Close()
		defer proxy.Close()
		_, _ = io.Copy(proxy, outside)
		_, _ = io.Copy(io.Discard, outside)
	})
	return inside, nil
}

// Goal: a node that has vanished without closing its connections counts for the majority when it is back. Method: a proxy keeps the
// connections to node 3 open and discards their bytes; node 3 starts again, and node 2 stops. TestVanishedMachineReturns has the time.
func TestMajorityAfterVanishedMachine(t *testing.T) { simulate(t, testMajorityAfterVanishedMachine) }

func testMajorityAfterVanishedMachine(t *testing.T) {
	c := newCluster(t)
	copying := new(sync.WaitGroup)
	t.Cleanup(copying.Wait)
	var vanishes sync.Once // only in the first run of node 3
	c.prepare = func(cfg *replicate.Config) {
		if cfg.NodeID != 3 {
			return
		}
		vanishes.Do(func() {
			listen := seamsIn(cfg).Listen
			seamsIn(cfg).Listen = func(network, address string) (net.Listener, error) {
				port, err := listen(network, address)
				return vanishingPort{port, t, copying}, err
			}
		})
	}
	l := newBacklog(t, c)
	c.moveLeadersTo(1, 2)
	l.add(0, 10)
	l.stop(2)
	l.ok(l.resume())
	l.stop(1)
	l.add(0, 10)
	l.verifyAt(2)
}
