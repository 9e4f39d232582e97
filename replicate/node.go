package replicate

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/chansync"
)

// Node is the member of a cluster in this process. It is a bourse.Engine with one Raft group for each log that the broker opens.
type Node struct {
	cfg        Config
	moreGroups bool // Config.Groups was not set, so the number of groups grows with the cluster

	// The parts of the node. newNode creates and connects them, and DESIGN.md says what each does.
	stopper     *stopper
	suspends    *suspends
	problems    *problems
	peers       *peers
	cluster     *clusterMap
	followers   *catchUps
	host        *raftHost
	features    *features
	identity    *roster
	transport   *transport
	space       *space
	proxies     *passages
	compaction  *compaction
	groups      *registry
	transfers   *transfers
	health      *health
	failover    *failover
	balancer    *balancer
	tables      *tables
	admitter    *admitter
	steps       *stepper
	coordinator *changes
	departure   *departure
	finder      *finder
	planner     *planning
	reporter    *reporter
	keeper      *keeper
	placer      *placing
	starter     *entry

	closeOnce chansync.Once
	closeErr  error
}

var (
	_ bourse.Engine   = (*Node)(nil)
	_ engine.Limited  = (*Node)(nil)
	_ engine.Monitor  = (*Node)(nil)
	_ engine.Placer   = (*Node)(nil)
	_ engine.Resizer  = (*Node)(nil)
	_ engine.Upgrader = (*Node)(nil)
)

// Start starts or restarts this node. It waits at most one second for unresponsive members, and does not wait for a quorum.
// If the host name in RaftAddress does not resolve to this machine yet, Start succeeds, and the node retries in the background.
//
// A node whose directory is empty, corrupt or an old copy starts too, but does not vote. It forms a new cluster with other empty nodes, or
// rejoins the existing one automatically. Until then calls on its broker block, and its log and its problems give the reason.
//
// The directory of a node that was removed is refused with ErrRemoved.
//
// The error is a *bourse.InvalidError for a bad Config, and a *net.OpError if the node cannot listen. All other errors match ErrDirInUse,
// ErrForeignDir or ErrStorage. ErrDamaged is such an error, and names the file and the offset. Start returns it only for a corrupt
// node that may not rejoin: with Config.NoRejoin or Config.KeepDamaged, or with fewer than three members.
func Start(cfg Config) (*Node, error) {
	moreGroups := cfg.Groups == 0
	cfg, err := cfg.complete()
	if err != nil {
		return nil, fmt.Errorf("replicate: %w", err)
	}
	defer logging.Flush(cfg.Logger)
	n, err := startNode(cfg, moreGroups)
	if errors.Is(err, errReplaced) { // the directory says so by now, so the second attempt starts a new node
		n, err = startNode(cfg, moreGroups)
	}
	return n, withRemedy(err, cfg.joins())
}

func startNode(cfg Config, moreGroups bool) (*Node, error) {
	cfg, file, err := cfg.located()
	if err != nil {
		return nil, fmt.Errorf("replicate: start %s in %s: %w", cfg.nodeName(), cfg.Dir, err)
	}
	n := newNode(cfg, file)
	n.moreGroups = moreGroups
	if err := n.starter.start(); err != nil {
		n.starter.release()
		unclaimDir(cfg.Dir)
		return nil, fmt.Errorf("replicate: start node %d in %s: %w", cfg.NodeID, cfg.Dir, err)
	}
	n.run()
	return n, nil
}

// run starts the background goroutines of the parts. They end with Close, which waits for them.
func (n *Node) run() {
	n.stopper.Go(n.balancer.spread)
	n.stopper.Go(n.space.watchSpace)
	n.stopper.Go(n.failover.watchLeaders)
	n.stopper.Go(n.health.watchHealth)
	n.stopper.Go(n.features.watchFeatures)
	n.stopper.Go(n.starter.watchRoster)
	if n.cfg.joins() {
		ctx := n.stopper.Context()
		n.stopper.Go(func() { n.finder.watchJoin(ctx) })
		n.stopper.Go(func() { n.finder.checkAdvertise(ctx) })
		n.stopper.Go(func() { n.keeper.watchSeats(ctx) })
		n.stopper.Go(func() { n.coordinator.watchMembers(ctx) })
	}
}

// Close implements bourse.Engine. It closes the logs, hands over the groups that this node leads, and releases
// RaftAddress.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

func (n *Node) close() error {
	n.departure.awaitRemoval()
	n.stopper.Stop()
	n.balancer.handOver()
	n.stopper.Wait()
	logsErr := n.groups.Close()
	hostErr := n.host.Close()
	n.starter.release()
	unclaimDir(n.cfg.Dir)
	logging.Flush(n.cfg.Logger)
	return errors.Join(logsErr, hostErr)
}
