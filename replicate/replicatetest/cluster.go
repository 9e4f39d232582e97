// Package replicatetest runs a cluster inside a test or a benchmark, for programs that embed a node of package replicate.
//
//	func TestOnACluster(t *testing.T) {
//		cluster := replicatetest.New(t, 3, bourse.Options{})
//		signUp(t.Context(), cluster.Broker(0), "ann@example.com")
//		cluster.Stop(0)
//		// ... check that cluster.Broker(1) has the job ...
//		cluster.Restart(0)
//	}
//
// Kill crashes a node, and Cut isolates one until Heal. Add and Remove scale the cluster, and Wipe empties the volume of a node.
//
// The nodes are real ones, with the default settings: they run in real time, talk TLS on loopback, and fsync to temporary directories. Each
// cluster keeps its ports from New to the end of the test, so tests may run in parallel. The package does not work in a testing/synctest
// bubble. To test handlers without a cluster, use package boursetest, which is much faster.
package replicatetest

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/seam"
)

const (
	readyTimeout = 2 * time.Minute // it only ends a hang
	pollInterval = 10 * time.Millisecond
)

// errKilled is the failure of a node that Kill has crashed.
var errKilled = errors.New("replicatetest has killed it")

// Cluster is the nodes of one test, which are numbered from 0. Broker, Stop, Kill and Cut may be called from any goroutine, such as that of
// a handler. Call the other methods on the test's goroutine, since they may end the test. A misuse, such as the number of a node that does
// not exist, calls tb.Fatalf.
type Cluster struct {
	tb      testing.TB
	shared  replicate.Config
	options bourse.Options
	ports   *ports

	mu    sync.Mutex // guards nodes against other goroutines than the test's, which alone changes it; leaf lock
	nodes []*node
}

// node is one member of a Cluster, across its restarts.
type node struct {
	config  replicate.Config
	options bourse.Options
	latest  atomic.Pointer[process] // nil before the first start
	failure atomic.Pointer[error]   // nil unless the node has failed other than by Kill
	removed bool                    // belongs to the test's goroutine
}

// process is one start of a node.
type process struct {
	engine   *replicate.Node
	broker   *bourse.Broker
	isolated chan struct{} // closed when the node has failed, and has left the network

	killed atomic.Bool
	dead   chan struct{} // closed when Kill is done with the directory
}

// New starts a cluster of n nodes, and returns when all of them are ready, which takes a few seconds. n is from 1 to replicate.MaxMembers,
// and all nodes vote. They are named node-0, node-1 and so on. At the end of the test they are closed, and their data is deleted.
//
// Each node gets a broker with opts, in which Dir and Engine must not be set. opts.Logger also gets the records of the nodes, and each
// record has the attribute "at" with the name of its node. If the cluster does not start, New calls tb.Fatalf. A node whose
// disk fails later fails the test.
func New(tb testing.TB, n int, opts bourse.Options) *Cluster {
	tb.Helper()
	if n < 1 || n > replicate.MaxMembers {
		tb.Fatalf("replicatetest: a cluster has 1 to %d nodes, not %d", replicate.MaxMembers, n)
	}
	if opts.Dir != "" || opts.Engine != nil {
		tb.Fatalf("replicatetest: Options.Dir and Options.Engine must not be set, since each node has its own")
	}
	c := &Cluster{tb: tb, shared: replicate.Config{Expect: n, Secret: newSecret()}, options: opts, ports: new(ports)}
	tb.Cleanup(c.ports.close)
	for range n {
		c.newNode()
	}
	tb.Cleanup(c.reportFailures)
	tb.Cleanup(c.stopAll) // cleanups run in reverse order, so the directories and the ports outlast the nodes
	for _, added := range c.nodes {
		c.start(added)
	}
	c.awaitReady()
	return c
}

// newNode adds a node that has not started.
func (c *Cluster) newNode() *node {
	c.tb.Helper()
	address, err := c.ports.open()
	if err != nil {
		c.tb.Fatalf("replicatetest: %v", err)
	}
	n := &node{config: c.shared, options: c.options}
	n.config.Name = fmt.Sprint("node-", len(c.nodes))
	n.config.Listen = address
	n.config.Dir = c.tb.TempDir()
	dial := func(ctx context.Context, to string) (net.Conn, error) { return c.ports.dial(ctx, address, to) }
	*seam.Of(&n.config) = seam.Seams{Listen: c.ports.listen, Dial: dial}
	n.options.Logger = cmp.Or(c.options.Logger, slog.Default()).With("at", n.config.Name)
	n.config.Logger = n.options.Logger
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
	return n
}

// Broker returns the broker of node i. After Stop or Kill that broker is closed, and after Restart the node has a new one.
func (c *Cluster) Broker(i int) *bourse.Broker {
	c.tb.Helper()
	return c.node(i).latest.Load().broker
}

func (c *Cluster) all() []*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes
}

func (c *Cluster) node(i int) *node {
	all := c.all()
	if i < 0 || i >= len(all) {
		c.tb.Helper()
		c.tb.Fatalf("replicatetest: the nodes are numbered from 0 to %d, so %d is none of them", len(all)-1, i)
	}
	return all[i]
}

// Stop stops node i with Broker.Close, and keeps its data. It does nothing if the node is stopped. To let handlers finish first, call
// Shutdown on the broker before. A node that has no majority takes some seconds to stop.
func (c *Cluster) Stop(i int) {
	c.tb.Helper()
	n := c.node(i)
	p := n.latest.Load()
	if p.awaitKill() {
		return
	}
	// This does not fail the test, since a node that a test has left without a majority may have reason to complain.
	if err := p.broker.Close(); err != nil {
		c.tb.Logf("replicatetest: stop %s: %v", n.config.Name, err)
	}
}

// Kill crashes node i, which must be running, and keeps its data for Restart. As after kill -9, the node requeues nothing and sends no last
// acks. Each job that it held counts a failure and a crash, and is delivered again when the node's lease of 10 seconds has ended, or when
// the node restarts.
//
// The goroutines of the test cannot be killed. The contexts of the node's handlers are cancelled, what they return has no effect, and calls
// on its broker fail with bourse.ErrStorage. Kill does not wait for the handlers.
func (c *Cluster) Kill(i int) {
	c.tb.Helper()
	n := c.node(i)
	p := n.latest.Load()
	if !c.ports.isBorrowed(n.config.Listen) || p.killed.Swap(true) {
		c.tb.Fatalf("replicatetest: Kill(%d): the node is not running", i)
	}
	defer close(p.dead)
	kept, err := datadir.ReadSettlements(n.config.Dir)
	seam.Fail(p.engine, errKilled) // from here on the node takes no command
	<-p.isolated
	_ = p.broker.Close() // it returns errKilled
	// A broker that closes can leave a file for its next start: a waiver for the jobs that are suspected of crashes, or its uncommitted
	// acks if it was closing already. A killed process could not, so the file becomes what it was.
	if err == nil {
		err = datadir.WriteSettlements(n.config.Dir, kept)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.tb.Fatalf("replicatetest: Kill(%d): %v", i, err)
	}
}

// awaitKill reports whether Kill has been called for p, and if so waits for its end.
func (p *process) awaitKill() bool {
	if !p.killed.Load() {
		return false
	}
	<-p.dead
	return true
}

// Cut isolates node i from all other nodes until Heal, also across Restart. Its traffic is lost in both directions, and neither side gets
// an error, so both notice only by their timeouts. Calls on its broker wait until their contexts end. Within 7 seconds it cancels the
// contexts of its handlers, and within its lease of 10 seconds the majority requeues their jobs, with one failure each.
//
// Cut returns at once. The node must not be cut off already, and the cluster must have another.
func (c *Cluster) Cut(i int) {
	c.tb.Helper()
	n := c.node(i)
	if len(c.all()) == 1 {
		c.tb.Fatalf("replicatetest: Cut(%d): the cluster has no other node", i)
	}
	if !c.ports.cuts.cut(n.config.Listen) {
		c.tb.Fatalf("replicatetest: Cut(%d): the node is cut off already", i)
	}
}

// Heal ends the Cut of node i, and waits as Restart does. The workers and subscriptions of the node go on by themselves.
func (c *Cluster) Heal(i int) {
	c.tb.Helper()
	if !c.ports.cuts.heal(c.node(i).config.Listen) {
		c.tb.Fatalf("replicatetest: Heal(%d): the node is not cut off", i)
	}
	c.awaitReady()
}

// Restart starts node i again, with its data and at its address. If the node is running, it is stopped first. Workers and subscriptions
// ended with the old broker, so start them again on the new one.
//
// If a majority of the voters is running then and is not cut off, Restart returns when all nodes that are so are ready. Otherwise none can
// become ready, and it returns at once.
func (c *Cluster) Restart(i int) {
	c.tb.Helper()
	if c.node(i).removed {
		c.tb.Fatalf("replicatetest: Restart(%d): the node was removed; call Add", i)
	}
	c.Stop(i)
	c.start(c.nodes[i])
	c.awaitReady()
}

func (c *Cluster) start(n *node) {
	c.tb.Helper()
	p := &process{isolated: make(chan struct{}), dead: make(chan struct{})}
	config := n.config
	for _, other := range c.nodes {
		if !other.removed {
			config.Join = append(config.Join, other.config.Listen)
		}
	}
	config.OnFailure = func(err error) {
		if !errors.Is(err, errKilled) {
			n.failure.Store(&err)
		}
		close(p.isolated)
	}
	var err error
	p.engine, err = replicate.Start(config)
	if err != nil {
		c.tb.Fatalf("replicatetest: start %s: %v", n.config.Name, err)
	}
	opts := n.options
	opts.Engine = p.engine
	p.broker, err = bourse.NewBroker(c.tb.Context(), opts)
	if err != nil {
		c.tb.Fatalf("replicatetest: start %s: %v", n.config.Name, err)
	}
	n.latest.Store(p)
}

// stopAll stops the nodes at the end of the test. Close would wait for seconds for a majority, to save what nobody will read.
func (c *Cluster) stopAll() {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	var stops sync.WaitGroup
	for _, n := range c.nodes {
		if p := n.latest.Load(); p != nil && !p.awaitKill() {
			stops.Go(func() { _ = p.broker.Shutdown(ended) }) // ends when the broker is closed; waited for below
		}
	}
	stops.Wait()
}

// reportFailures fails the test for each node that has failed. OnFailure cannot do that itself, since it may run after the end of the test.
func (c *Cluster) reportFailures() {
	for _, n := range c.nodes {
		if err := n.failure.Load(); err != nil {
			c.tb.Errorf("replicatetest: %s has failed: %v", n.config.Name, *err)
		}
	}
}

// awaitReady waits until the running nodes that are not cut off are ready, unless they are no majority.
func (c *Cluster) awaitReady() {
	c.tb.Helper()
	c.await(c.whyNotReady)
}

// await waits until obstacle returns "".
func (c *Cluster) await(obstacle func() string) {
	c.tb.Helper()
	deadline := time.Now().Add(readyTimeout)
	for why := obstacle(); why != ""; why = obstacle() {
		if time.Now().After(deadline) {
			c.tb.Fatalf("replicatetest: the cluster is not ready after %v: %s", readyTimeout, why)
		}
		time.Sleep(pollInterval)
	}
}

// whyNotReady returns what awaitReady waits for, or "".
func (c *Cluster) whyNotReady() string {
	live := c.live()
	for _, p := range live {
		if health := p.broker.Health(); !health.Ready && c.canBeReady(live) {
			return health.WhyNotReady
		}
	}
	return ""
}

// live returns the nodes that run and are not cut off.
func (c *Cluster) live() (all []*process) {
	for _, n := range c.nodes {
		p := n.latest.Load()
		health := p.broker.Health()
		if (health.Live || health.Ready) && !c.ports.cuts.isCut(n.config.Listen) { // a node with hung handlers is ready
			all = append(all, p)
		}
	}
	return all
}

// canBeReady reports whether the live nodes have a majority of the voters, or are empty and can form a cluster.
func (c *Cluster) canBeReady(live []*process) bool {
	var newest *membership.Table
	for _, p := range live {
		if table := seam.Inspect(p.engine).Table; table != nil && (newest == nil || table.Version > newest.Version) {
			newest = table
		}
	}
	if newest == nil {
		present := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.removed })
		return len(live) == len(present) && len(live) >= c.shared.Expect
	}
	voters := slices.DeleteFunc(slices.Clone(newest.Members), func(m membership.Member) bool { return m.Role == membership.Spare })
	running := 0
	for _, p := range live {
		if slices.ContainsFunc(voters, func(m membership.Member) bool { return m.Node == p.engine.Node() }) {
			running++
		}
	}
	return running > len(voters)/2
}

func newSecret() string {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // it never fails
	return base64.StdEncoding.EncodeToString(secret)
}
