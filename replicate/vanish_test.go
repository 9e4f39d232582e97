package replicate

import (
	"io"
	"net"
	"sync"
	"testing"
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
	drop := closeWith(p.t.Context(), outside)
	p.copying.Go(func() { _, _ = io.Copy(outside, proxy) })
	p.copying.Go(func() {
		defer drop()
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
	c, check := newCluster(t), newCallers(t)
	copying := new(sync.WaitGroup)
	t.Cleanup(copying.Wait)
	// so that node 3 starts alone
	c.nodes[0] = new(Node)
	c.nodes[1] = new(Node)
	err := c.start()
	c.nodes[0] = nil
	c.nodes[1] = nil
	check.ok(err)
	tr := c.nodes[2].transport
	check.ok(tr.listeners[0].Close())
	port, err := networkOf(t).listen("tcp", c.cfgs[2].RaftAddress)
	check.ok(err)
	tr.listeners[0] = port
	tr.serving.Go(func() { tr.accept(vanishingPort{port, t, copying}) })

	l := newBacklog(t, c)
	c.gather(1, 2)
	l.add(0, 10)
	l.stop(2)
	l.ok(l.resume())
	l.stop(1)
	l.add(0, 10)
	l.whole(2)
}
