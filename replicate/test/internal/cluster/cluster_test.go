package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/bubble"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/storage"
)

// smallLog has sizes that make a test reach segment boundaries and checkpoints.
var smallLog = raftlog.Options{Storage: storage.Options{SegmentBytes: 1 << 20}, CheckpointBytes: 2 << 20}

// cluster is the nodes of a test, in this process and with the shipped timers. Under simulate they run in virtual time on a network in
// memory, and otherwise in real time on loopback. All that it has started is closed at the end of the test.
//
// Fixed members are numbered, so they are in cfgs and nodes. Nodes with Config.Join come and go, so a test holds each as an instance.
type cluster struct {
	tb    testing.TB
	base  replicate.Config // what all nodes have in common
	cfgs  []replicate.Config
	nodes []*replicate.Node // nil while the node is down

	pebble  []uint64 // the nodes with Dragonboat's log store; they need real time
	log     func(i int, small *raftlog.Options)
	prepare func(*replicate.Config) // is called before a node starts, and may set its seams
	noWait  bool                    // start does not wait for the cluster to form

	memoryLimit int64                 // of the brokers of try
	maxPending  int                   // likewise
	options     func(*bourse.Options) // may change their other options

	mu        sync.Mutex
	instances []*instance
	started   []*replicate.Node // all that have controls
}

// instance is one run of an application: a node and its broker.
type instance struct {
	cfg    replicate.Config
	node   *replicate.Node
	broker *bourse.Broker
}

func emptyCluster(tb testing.TB) *cluster {
	c := &cluster{tb: tb, base: replicate.Config{RTT: defaultRTT, InsecureLoopback: true}}
	*seamsIn(&c.base) = seamsOf(tb)
	if testkit.NetworkOf(tb) == nil {
		// These nodes share the scheduler with bubbles, which never wait. Under the race detector, their heartbeats would come too late.
		c.base.RTT *= bubble.Slowdown
	}
	dataDir(tb) // so that the directories are removed after the nodes have closed
	tb.Cleanup(func() {
		together(len(c.instances), func(i int) { c.instances[i].stop() })
		c.closeNodes()
		for _, n := range c.started {
			controlled.Delete(n)
		}
	})
	return c
}

// newCluster returns a cluster of three fixed members that have not started.
func newCluster(tb testing.TB) *cluster {
	tb.Helper()
	return newClusterOf(tb, 3)
}

func newClusterOf(tb testing.TB, size uint64) *cluster {
	tb.Helper()
	c := emptyCluster(tb)
	c.base.Members = map[uint64]string{}
	for id := uint64(1); id <= size; id++ {
		c.base.Members[id] = freeAddress(tb)
	}
	c.base.Cluster = c.base.Members[1] // a port that is used again belongs to another cluster
	c.base.KeepLeaders = true          // where a test puts them
	dir := dataDir(tb)
	for id := uint64(1); id <= size; id++ {
		cfg := c.base
		cfg.NodeID = id
		cfg.RaftAddress = cfg.Members[id]
		cfg.Dir = filepath.Join(dir, fmt.Sprint(id))
		c.cfgs = append(c.cfgs, cfg)
	}
	c.nodes = make([]*replicate.Node, size)
	return c
}

// newJoinCluster returns a cluster with so many Join addresses, and without instances.
func newJoinCluster(tb testing.TB, addresses, expect int) *cluster {
	tb.Helper()
	c := emptyCluster(tb)
	for range addresses {
		c.base.Join = append(c.base.Join, freeAddress(tb))
	}
	c.base.Cluster = c.base.Join[0]
	c.base.Expect = expect
	c.base.Groups = 2
	c.base.Replicas = replicate.EveryNode
	return c
}

// boot starts a node of either kind.
func (c *cluster) boot(cfg replicate.Config, log raftlog.Options) (*replicate.Node, error) {
	if cfg.Logger == nil && os.Getenv("BOURSE_TEST_LOG") != "" {
		cfg.Logger = slog.Default().With("at", cmp.Or(cfg.Listen, cfg.RaftAddress))
	}
	if cfg.OnFailure == nil {
		cfg.OnFailure = func(err error) { c.tb.Errorf("a node has failed: %v", err) }
	}
	controls := installControls(seamsIn(&cfg))
	seamsIn(&cfg).Log = log
	seamsIn(&cfg).HostConfig = func(hc *config.NodeHostConfig) { c.host(cfg.NodeID, hc) }
	if c.prepare != nil {
		c.prepare(&cfg)
	}
	n, err := replicate.Start(cfg)
	if err == nil {
		controlled.Store(n, controls)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.started = append(c.started, n)
	}
	return n, err
}

// start starts the fixed members that are down.
func (c *cluster) start() error {
	forms := !c.noWait && !slices.ContainsFunc(c.nodes, func(n *replicate.Node) bool { return n != nil })
	for i, n := range c.nodes {
		if n == nil {
			if err := c.startNode(i); err != nil {
				return err
			}
		}
	}
	if forms {
		until(c.tb, "the cluster has formed", func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *replicate.Node) bool {
				return !partsOf(n).host.Running() && !slices.ContainsFunc(partsOf(n).cluster.Others(), func(id uint64) bool {
					return partsOf(n).peers.View(id).Contact == peers.Refused // the test wants a stranger
				})
			})
		})
	}
	c.noWait = true
	return nil
}

func (c *cluster) startNode(i int) (err error) {
	log := smallLog
	if c.log != nil {
		c.log(i, &log)
	}
	if cfg := c.cfgs[i]; len(c.pebble) > 0 && !slices.Contains(c.pebble, cfg.NodeID) && !datadir.Exists(cfg.Dir) {
		benchMust(datadir.BeginLog(cfg.Dir, datadir.Owner{Node: cfg.NodeID}, log)) // like the others, it has data and no IDENTITY
	}
	c.nodes[i], err = c.boot(c.cfgs[i], log)
	return err
}

func (c *cluster) closeNodes() {
	together(len(c.nodes), func(i int) {
		if c.nodes[i] != nil {
			_ = c.nodes[i].Close()
		}
	})
	clear(c.nodes)
}

// config returns that of a new instance; "" is a new address.
func (c *cluster) config(address string) replicate.Config {
	cfg := c.base
	cfg.Dir = dataDir(c.tb)
	cfg.Listen = address
	if address == "" {
		cfg.Listen = freeAddress(c.tb)
	}
	return cfg
}

// try starts an instance.
func (c *cluster) try(cfg replicate.Config) (*instance, error) {
	node, err := c.boot(cfg, smallLog)
	if err != nil {
		return nil, err
	}
	opts := bourse.Options{Engine: node, MemoryLimit: c.memoryLimit, MaxPending: c.maxPending}
	if c.options != nil {
		c.options(&opts)
	}
	broker, err := bourse.NewBroker(context.Background(), opts)
	if err != nil {
		return nil, errors.Join(err, node.Close())
	}
	in := &instance{cfg: cfg, node: node, broker: broker}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.instances = append(c.instances, in)
	return in, nil
}

// run is try for an instance that must start.
func (c *cluster) run(cfg replicate.Config) *instance {
	c.tb.Helper()
	in, err := c.try(cfg)
	if err != nil {
		c.tb.Fatal(err)
	}
	return in
}

// form starts an instance at each Join address, all at once.
func (c *cluster) form() []*instance {
	c.tb.Helper()
	all, errs := make([]*instance, len(c.base.Join)), make([]error, len(c.base.Join))
	together(len(all), func(i int) { all[i], errs[i] = c.try(c.config(c.base.Join[i])) })
	c.ok(errors.Join(errs...))
	c.await(c.base.Expect, all...)
	return all
}

// add starts a new instance that knows some running ones.
func (c *cluster) add(known ...*instance) *instance {
	c.tb.Helper()
	cfg := c.config("")
	cfg.Join = nil
	for _, in := range known {
		cfg.Join = append(cfg.Join, in.cfg.Listen)
	}
	return c.run(cfg)
}

func (c *cluster) ok(err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatal(err)
	}
}

// await waits until each instance sees exactly these as members, all up and at rest, with so many voters in every Raft group.
func (c *cluster) await(voters int, members ...*instance) {
	c.tb.Helper()
	var last logapi.Report
	if !poll(func() bool {
		return !slices.ContainsFunc(members, func(in *instance) bool {
			last = in.node.Report()
			return last.Voters == 0 || len(last.Members) != len(members) || len(partsOf(in.node).cluster.Voters()) != voters ||
				slices.ContainsFunc(last.Members, func(m engine.MemberStats) bool { return m.State != engine.MemberUp || m.Change != "" })
		})
	}) {
		c.tb.Fatalf("not %d members with %d voters: %+v", len(members), voters, last)
	}
	n := members[0].node
	for _, l := range partsOf(n).groups.AllHosted() {
		until(c.tb, fmt.Sprint("group ", l.ID(), " has these members"), func() bool {
			ctx, cancel := context.WithTimeout(c.tb.Context(), partsOf(n).timeouts.Request())
			defer cancel()
			m, err := partsOf(n).host.NodeHost().SyncGetShardMembership(ctx, l.ID())
			return err == nil && len(m.Nodes) == voters && len(m.NonVotings) == len(members)-voters
		})
	}
}

func (in *instance) stop() {
	_ = in.broker.Close()
}

// put declares a queue and publishes the numbers below n.
func (c *cluster) put(in *instance, queue string, n int) {
	c.tb.Helper()
	ctx := ctxOf(c.tb)
	c.ok(in.broker.Declare(ctx, bourse.Queue{Name: queue}))
	for i := range n {
		_, err := in.broker.Enqueue(ctx, queue, bourse.Message{Body: fmt.Append(nil, i)})
		c.ok(err)
	}
}

// take consumes what put has published.
func (c *cluster) take(in *instance, queue string, n int) {
	c.tb.Helper()
	ctx := ctxOf(c.tb)
	s, err := in.broker.Subscribe(ctx, queue, bourse.SubscribeOptions{})
	c.ok(err)
	defer func() { _ = s.Close() }()
	for i := range n {
		d, err := s.Next(ctx)
		c.ok(err)
		if string(d.Body) != fmt.Sprint(i) {
			c.tb.Fatalf("message %d of %s is %q", i, queue, d.Body)
		}
		c.ok(d.AckSync(ctx))
	}
}

// together calls f with 0 to n-1 at the same time. Nodes that close without a majority wait for one, and need not do so in turn.
func together(n int, f func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// host gives a node Dragonboat's log store, if the test asks for that.
func (c *cluster) host(node uint64, h *config.NodeHostConfig) {
	if slices.Contains(c.pebble, node) {
		host, err := os.Hostname()
		benchMust(errors.Join(err, os.MkdirAll(filepath.Join(h.NodeHostDir, host, fmt.Sprintf("%020d", h.DeploymentID), "logdb-0"), 0o700)))
	}
}

// logState logs what the nodes are doing. A hang is seldom easy to repeat, so the first one has to show its cause. In real time, high
// terms mean that the nodes were short of CPU.
func (c *cluster) logState() {
	var b strings.Builder
	for _, n := range c.nodes {
		if n == nil || !partsOf(n).host.Running() || partsOf(n).stopper.Stopped() {
			continue
		}
		space := partsOf(n).space.State()
		fmt.Fprintf(&b, "\nnode %d: disk %+v, dropping %v, problems %+v", n.Node(), partsOf(n).space.Report(), space.Dropping,
			partsOf(n).problems.All())
		for _, l := range partsOf(n).groups.AllHosted() {
			fmt.Fprintf(&b, "\n  %v", l)
		}
	}
	c.tb.Log(b.String())
}

// accepting reports whether proposals are accepted at l.
func accepting(l logapi.Log) bool {
	return l.(*group.Log).Refusal() == nil
}

// moveLeadersTo makes a node lead the groups from 1 to last.
func (c *cluster) moveLeadersTo(node, last uint64) {
	c.tb.Helper()
	asked := map[uint64]time.Time{}
	until(c.tb, fmt.Sprintf("node %d leads %d groups", node, last), func() bool {
		all := true
		for groupID := uint64(1); groupID <= last; groupID++ {
			leader := c.nodes[node-1].Leader(groupID)
			if leader != 0 && leader != node && time.Since(asked[groupID]) > 6*c.cfgs[0].RTT {
				asked[groupID] = time.Now()
				_ = c.nodes[leader-1].MoveLeader(groupID, node)
			}
			all = all && leader == node
		}
		return all
	})
}

// snapshotGroup makes a node take a snapshot of a group, unless it has one of that state.
func snapshotGroup(n *replicate.Node, groupID uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	_, err := partsOf(n).host.NodeHost().SyncRequestSnapshot(ctx, groupID, dragonboat.SnapshotOption{})
	if errors.Is(err, dragonboat.ErrRejected) {
		return nil
	}
	return err
}

func snapshotAll(t *testing.T, b *brokers) {
	for _, n := range b.nodes {
		for _, l := range partsOf(n).groups.AllHosted() {
			if err := snapshotGroup(n, l.ID()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// seamsOf returns the seams that put a node on the network of a test.
func seamsOf(tb testing.TB) seam.Seams {
	w := testkit.NetworkOf(tb)
	if w == nil {
		return seam.Seams{}
	}
	return seam.Seams{Listen: w.Listen, Dial: w.Dial, Lookup: w.Lookup, Log: smallLog}
}

// defaultRTT is that of the nodes in virtual time.
const defaultRTT = timing.DefaultRTT

// hangTimeout is how long these tests wait for what must happen.
const hangTimeout = testkit.Timeout

// Short names for the helpers that nearly every test uses.
var (
	simulate     = testkit.Simulate
	simulateCase = testkit.SimulateCase
	freeAddress  = testkit.FreeAddress
	until        = testkit.Until
	poll         = testkit.Poll
	passes       = testkit.Passes
	benchMust    = testkit.Must
	bodyOf       = testkit.Body
)

// secure gives all nodes certificates.
func (c *cluster) secure(t *testing.T) {
	authority := testkit.NewCA(t)
	for i := range c.cfgs {
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].CAFile, c.cfgs[i].CertFile, c.cfgs[i].KeyFile = authority.Issue(t)
	}
}

// movedTo returns the Config of a node at another address. The other entries of Members stay.
func movedTo(cfg replicate.Config, address string) replicate.Config {
	cfg.RaftAddress = address
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[cfg.NodeID] = address
	return cfg
}

// storedRange returns the index before the first entry of a node's log of a group, and that of the last entry.
func storedRange(n *replicate.Node, groupID uint64) (before, last uint64) {
	if l := partsOf(n).groups.Hosted(groupID); l != nil {
		return l.StoredRange()
	}
	return 0, 0
}
