package crashloop

// This file has the places in which a program can run, all in virtual time.

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/storage"
)

const secret = "a secret for crash loops, and long enough for one"

// process is one run of a program. In a cluster it stands for all nodes, which start and end together.
type process struct {
	brokers []*bourse.Broker
	kill    func() // as kill -9
}

// close ends the process in order.
func (p process) close() {
	var closing sync.WaitGroup
	for _, b := range p.brokers {
		closing.Go(func() { _ = b.Close() }) // the last node of a cluster may miss its quorum
	}
	closing.Wait()
}

// site is a kind of deployment.
type site struct {
	name    string
	open    func(t *testing.T) (start func() process)
	servers int  // how many places must each learn that a worker is short-lived
	cluster bool // its restarts cost much CPU time
	runsOn  bool // a cluster runs while the program is down, so hours cost too much
}

var sites = []site{
	{name: "one process", open: oneProcess, servers: 1},
	{name: "client", open: clientOfOneServer(sameName), servers: 1},
	{name: "client with new names", open: clientOfOneServer(newNames), servers: 1},
	{name: "cluster", open: threeNodes, servers: 1, cluster: true},
	{name: "client of a cluster", open: clientOfThreeNodes, servers: 3, cluster: true, runsOn: true},
}

func oneProcess(t *testing.T) func() process {
	disk := new(storage.MemFS)
	return func() process {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: brokertest.OnFS(t, disk), Logger: quiet})
		require.NoError(t, err)
		return process{brokers: []*bourse.Broker{b}, kill: func() {
			synctest.Wait()
			disk = brokertest.Crashed(disk)
			require.NoError(t, b.Close())
		}}
	}
}

func machine(number int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(number + 1)}) }

func serverAddress(number int) string { return netip.AddrPortFrom(machine(number), 7001).String() }

func serve(t *testing.T, b *bourse.Broker, network *simnet.Network, number int) {
	server, err := remote.NewServer(b, remote.ServerOptions{Secret: secret})
	require.NoError(t, err)
	l, err := network.Host(machine(number)).Listen("tcp", serverAddress(number))
	require.NoError(t, err)
	go func() { _ = server.Serve(l) }() // ends when the broker closes
}

func sameName(int) string { return "worker" }

func newNames(run int) string { return fmt.Sprint("worker-", run) }

// clients returns a function that starts a client, each time at the next of the servers.
func clients(t *testing.T, network *simnet.Network, servers int, name func(run int) string) func() process {
	run := 0
	return func() process {
		run++
		host := network.Host(machine(100))
		token, err := remote.NewToken(secret, name(run))
		require.NoError(t, err)
		dial := func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) }
		b, err := remote.Dial(t.Context(), serverAddress(run%servers), remote.Options{Token: token, Dialer: dial, Logger: quiet})
		require.NoError(t, err)
		return process{brokers: []*bourse.Broker{b}, kill: func() {
			host.Kill()
			var closing sync.WaitGroup
			closing.Go(func() { _ = b.Close() }) // a dead client waits in vain for its server
			t.Cleanup(closing.Wait)
		}}
	}
}

func clientOfOneServer(name func(run int) string) func(*testing.T) func() process {
	return func(t *testing.T) func() process {
		network, server := simnet.New(), oneProcess(t)()
		t.Cleanup(server.close)
		serve(t, server.brokers[0], network, 0)
		return clients(t, network, 1, name)
	}
}

func clientOfThreeNodes(t *testing.T) func() process {
	network := simnet.New()
	nodes := startNodes(t, network, t.TempDir())
	t.Cleanup(nodes.close)
	for i, b := range nodes.brokers {
		serve(t, b, network, i)
	}
	return clients(t, network, len(nodes.brokers), sameName)
}

func threeNodes(t *testing.T) func() process {
	network, root := simnet.New(), t.TempDir()
	return func() process { return startNodes(t, network, root) }
}

func startNodes(t *testing.T, network *simnet.Network, root string) (p process) {
	const nodes = 3
	data, atKill := filepath.Join(root, "data"), filepath.Join(root, "copy")
	var addresses []string
	for i := range nodes {
		addresses = append(addresses, netip.AddrPortFrom(machine(i), 7000).String())
	}
	var hosts []*simnet.Host
	for i, address := range addresses {
		host := network.Host(machine(i))
		name := fmt.Sprint("node-", i)
		cfg := replicate.Config{
			Name: name, Dir: filepath.Join(data, name), Listen: address, Join: addresses, Expect: nodes, Groups: 2, Secret: secret, Logger: quiet,
		}
		smallLog := raftlog.Options{Storage: storage.Options{SegmentBytes: 1 << 20}, CheckpointBytes: 2 << 20}
		*seam.Of(&cfg) = seam.Seams{Listen: host.Listen, Dial: host.Dial, Lookup: network.Lookup, Log: smallLog}
		node, err := replicate.Start(cfg)
		require.NoError(t, err)
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: node, Logger: quiet})
		require.NoError(t, err)
		hosts = append(hosts, host)
		p.brokers = append(p.brokers, b)
	}
	for _, b := range p.brokers {
		require.True(t, within(hangLimit, func() bool { return b.Health().Ready }), "the cluster does not form")
	}
	// Goroutines cannot be killed. So they lose their network, and what they write from then on is thrown away.
	p.kill = func() {
		for _, host := range hosts {
			host.Kill()
		}
		synctest.Wait()
		require.NoError(t, os.CopyFS(atKill, os.DirFS(data)))
		p.close()
		require.NoError(t, os.RemoveAll(data))
		require.NoError(t, os.Rename(atKill, data))
	}
	return p
}
