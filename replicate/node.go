package replicate

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/crash"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/discovery"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/disruption"
	"github.com/boursemq/bourse/replicate/internal/features"
	"github.com/boursemq/bourse/replicate/internal/fencing"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/health"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/leaders"
	"github.com/boursemq/bourse/replicate/internal/members"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/proxy"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/rebalance"
	"github.com/boursemq/bourse/replicate/internal/rebalance/revive"
	"github.com/boursemq/bourse/replicate/internal/rounds"
	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transfer"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Node is the member of a cluster in this process. It is a bourse.Engine with one Raft group for each log that the broker opens.
type Node struct {
	directHandle

	cfg Config

	// The parts of the node. newNode creates and connects them, and DESIGN.md says what each does.
	stopper     *stopper.Stopper
	suspends    *timing.SuspendMeter
	problems    *problems.List
	peers       *peers.Table
	cluster     *clustermap.Map
	disk        *diskhealth.Meter
	files       vfs.FS // of Dragonboat; nil, except in tests
	shortages   *shortage.Watch
	failure     *crash.Handler
	clocks      *health.Clocks
	overfull    health.Overfull
	followers   *flowcontrol.Throttle
	host        *rafthost.Host
	features    *features.Negotiator
	identity    *fencing.Tracker
	transport   *transport.Transport
	space       *diskspace.Monitor
	pacer       *rounds.Pacer
	proxies     *proxy.Pool
	compaction  *compaction.Compactor
	groups      *group.Registry
	transfers   *transfer.Service
	health      *health.Monitor
	failover    *leaders.Failover
	balancer    *leaders.Balancer
	tables      *members.Tables
	admitter    *members.Admitter
	steps       *members.Stepper
	coordinator *members.Coordinator
	departure   *members.Departure
	guard       *disruption.Guard
	shutdown    *disruption.Shutdown
	jointStop   *disruption.JointStop
	finder      *discovery.Finder
	arbiter     *discovery.Arbiter
	planner     *rebalance.Planner
	reporter    *rebalance.Reporter
	reconciler  *rebalance.Reconciler
	demoter     *rebalance.Demoter
	placer      *rebalance.Placer
	reviver     *revive.Reviver
	starter     *bootstrap.Starter

	stranded chan struct{} // closed when a write of a Pebble store has failed, whose goroutine then blocks for ever

	closeOnce chansync.Once
	closeErr  error
}

var _ direct.ClusterNode = (*Node)(nil)

// directHandle gives the embedded field an unexported name.
type directHandle = direct.Handle

// Start starts or restarts this node. It waits at most one second for unresponsive members, and does not wait for a quorum.
// If the host name in RaftAddress does not resolve to this machine yet, Start succeeds, and the node retries in the background.
//
// A node whose directory is empty, corrupt or an old copy starts too, but does not vote. It forms a new cluster with other empty nodes, or
// rejoins the existing one automatically. Until then calls on its broker block, and its log and its problems give the reason.
//
// A node that was removed moves its data aside and joins as a new node; it never forms a cluster. With Config.NoRejoin, Start returns
// ErrRemoved instead. A node whose cluster was restored elsewhere behind the same Join addresses starts, but does not serve.
//
// The error is a *bourse.InvalidError for a bad Config, and a *net.OpError if the node cannot listen. All other errors match ErrDirInUse,
// ErrForeignDir or ErrStorage. ErrDamaged is such an error, and names the file and the offset. Start returns it only for a corrupt
// node that may not rejoin: with Config.NoRejoin or Config.KeepDamaged, or with fewer than three members.
func Start(cfg Config) (*Node, error) {
	cfg, err := cfg.complete()
	if err != nil {
		return nil, fmt.Errorf("replicate: %w", err)
	}
	defer logging.Flush(cfg.Logger)
	n, err := startNode(cfg)
	if errors.Is(err, bootstrap.ErrReplaced) { // the directory says so by now, so the second attempt starts a new node
		n, err = startNode(cfg)
	}
	return n, datadir.WithRemedy(err, cfg.joins())
}

func startNode(cfg Config) (*Node, error) {
	cfg, at, err := cfg.located()
	if err != nil {
		return nil, fmt.Errorf("replicate: start node %s in %s: %w", cfg.nodeName(), cfg.Dir, err)
	}
	n := newNode(cfg, at)
	if err := n.open(); err != nil {
		return nil, fmt.Errorf("replicate: start node %s in %s: %w", cfg.nodeName(), cfg.Dir, err)
	}
	n.run()
	return n, nil
}

// open opens the directory and the transport, and releases both after an error.
func (n *Node) open() error {
	result := make(chan error, 1)
	go func() { result <- n.starter.Start() }() // It is waited for below, unless it is stranded.
	select {
	case err := <-result:
		if err != nil {
			n.starter.Release()
			datadir.Unclaim(n.cfg.Dir)
		}
		return err
	case <-n.stranded:
		return n.Close()
	}
}

// run starts the background goroutines of the parts. They end with Close, which waits for them.
func (n *Node) run() {
	ctx := n.stopper.Context()
	n.shortages.Begin()
	n.stopper.Go(func() { n.shortages.Run(ctx) })
	n.stopper.Go(n.balancer.Run)
	n.stopper.Go(n.space.Run)
	n.stopper.Go(n.failover.Run)
	n.stopper.Go(n.health.Run)
	n.stopper.Go(n.features.Run)
	n.stopper.Go(n.starter.Run)
	if n.cfg.joins() {
		n.stopper.Go(func() { n.finder.Watch(ctx) })
		n.stopper.Go(func() { n.finder.CheckAdvertise(ctx) })
		n.stopper.Go(func() { n.reconciler.Run(ctx) })
		n.stopper.Go(func() { n.reviver.Run(ctx) })
		n.stopper.Go(func() { n.coordinator.Run(ctx) })
		n.stopper.Go(func() { n.guard.Run(ctx) })
	}
	if n.cfg.joins() && hostport.IsChosen(n.cfg.Advertise, n.cfg.Listen) {
		n.stopper.Go(n.ownAddress().Watch)
	}
}

// Close implements bourse.Engine. It closes the logs, hands over the groups that this node leads, and releases
// RaftAddress. It gives up with ErrStorage if the disk hangs, or if the node has to wait for file descriptors or disk space. The directory
// stays locked for as long as that lasts. A node that has failed returns its failure.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.disk.UnlessStuck(n.close) })
	return cmp.Or(n.disk.Failure(), n.closeErr)
}

// isolate ends the part that a failed node has in its cluster.
func (n *Node) isolate() {
	n.transport.Disconnect()
	n.stopper.Cancel()
	n.groups.Fail()
}

// unlessFailed makes a call of the program. On a node that has failed before or during the call, the error is that failure.
func (n *Node) unlessFailed(call func() error) error {
	if failure := n.disk.Failure(); failure != nil {
		return failure
	}
	err := call()
	switch failure := n.disk.Failure(); {
	case err == nil || failure == nil:
		return err
	case errors.Is(err, bourse.ErrUnknownOutcome):
		return fmt.Errorf("%w: %w", bourse.ErrUnknownOutcome, failure)
	default:
		return failure
	}
}

func (n *Node) close() error {
	if n.disk.Failure() == nil {
		n.departure.AwaitRemoval()
		n.shutdown.End()
	}
	n.stopper.Stop()
	n.balancer.HandOver()
	n.stopper.Wait()
	logsErr := n.groups.Close()
	n.pacer.Close()
	hostErr := n.host.Close()
	n.starter.Release()
	datadir.Unclaim(n.cfg.Dir)
	logging.Flush(n.cfg.Logger)
	return errors.Join(logsErr, hostErr)
}
