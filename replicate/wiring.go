package replicate

import (
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/membership"
)

// This file creates the parts of a node, from the bottom up, and gives each what it needs. Where a part has to call one above it, it gets
// a function that finds that part when it is called. So no part imports one above it, and none knows Node.

// newNode returns a node that has neither touched its directory nor started a goroutine. file is what its directory says about its cluster.
func newNode(cfg Config, file membersFile) *Node {
	n := &Node{cfg: cfg, stopper: newStopper(), suspends: newSuspends(cfg.seams.Suspended)}
	n.wireView(file.Table)
	n.wireFeatures()
	n.wireTransport(n.features, peerHandler{n})
	n.wireSpace()
	n.wireGroups()
	n.wireHealth()
	n.wireLeaders()
	n.wireMembers()
	n.wirePlacement()
	n.wireStarter(file.Promise)
	return n
}

// wireView creates the parts that hold what the node knows about its cluster. table is nil if the directory has none.
func (n *Node) wireView(table *membership.Table) {
	cfg := &n.cfg
	n.problems = newProblems(cfg.Logger)
	n.peers = new(peers)
	n.followers = newCatchUps(cfg.RTT)
	n.cluster = newClusterMap(cfg.NodeID, cfg.RaftAddress, cfg.Members, n.peers)
	if table != nil {
		n.cluster.storeTable(table)
	}
}

func (n *Node) wireFeatures() {
	cfg := &n.cfg
	n.features = newFeatures(featureEnv{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper,
		Announce:  n.announce,
		Shared:    func() bool { return n.groups.isShared() },
		Supported: cfg.seams.Features,
	})
}

// wireTransport creates the transport and its gate. Both arguments are nil during Replace.
func (n *Node) wireTransport(gate featureGate, h handler) {
	cfg := &n.cfg
	n.identity = newRoster(rosterEnv{
		NodeID: cfg.NodeID, ClusterName: cfg.Cluster, Joins: cfg.joins(), Dir: cfg.Dir,
		Cluster: n.cluster, Peers: n.peers, Features: gate,
		Announce: n.announce,
	})
	n.transport = newTransport(transportEnv{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Listen: cfg.Listen, ClusterName: cfg.Cluster, Joins: cfg.joins(),
		Expect: cfg.Expect, Zone: cfg.Zone, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger, TLS: cfg.tls(),
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Followers: n.followers, Gate: n.identity, Handler: h,
		DeploymentID: deploymentID(cfg.Cluster),
		Network:      sockets2{Listen: cfg.seams.Listen, Dial: cfg.seams.Dial, Lookup: cfg.seams.Lookup},
	})
}

func (n *Node) wireSpace() {
	cfg := &n.cfg
	n.host = newRaftHost(cfg.NodeID, n.cluster)
	n.space = newSpace(spaceEnv{
		NodeID: cfg.NodeID, Dir: cfg.Dir, MinFreeDisk: cfg.MinFreeDisk, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Host: n.host,
		SegmentBytes:  cfg.seams.Log.Storage.SegmentBytes,
		Probe:         cfg.seams.DiskSpace,
		Groups:        replicasAs[storedGroup](n),
		Group:         replicaAs[storedGroup](n),
		RoomToReceive: func(shard, node uint64) (int64, bool) { return n.transfers.roomToReceive(shard, node) },
		Announce:      n.announce,
		Low:           func() { n.balancer.holdOff() },
		Pressure:      func(state *spaceState, roomy, now time.Time) { n.balancer.relieve(state, roomy, now) },
	})
}

func (n *Node) wireGroups() {
	cfg := &n.cfg
	n.proxies = newPassages(proxyEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper,
		OpenTunnel:   n.transport.openTunnel,
		Client:       func(shard uint64) *guest { return n.groups.client(shard) },
		Server:       func(shard uint64) *hosting { return n.groups.server(shard) },
		Disconnected: func() { n.groups.pokeAll() },
	})
	n.compaction = newCompaction(compactionEnv{
		Dir: cfg.Dir, SnapshotBytes: cfg.SnapshotBytes, Timing: cfg.timing(),
		Cluster: n.cluster, Followers: n.followers, Space: n.space, Host: n.host, Stopper: n.stopper,
		Groups: func() []*compactor { return n.groups.compactors() },
	})
	n.groups = newRegistry(groupEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Logger: cfg.Logger,
		Host: n.hostWithSeams(), Cluster: n.cluster, Space: n.space, Proxies: n.proxies, Compaction: n.compaction, Stopper: n.stopper,
		Events:        groupListener{n},
		AdoptTable:    func(table *membership.Table) { n.tables.adopt(table) },
		Draining:      func() bool { return n.departure.isDraining() },
		OtherMembers:  func() error { return n.starter.otherMembers() },
		Corrupt:       func(err error) { n.starter.damaged(err) },
		Exit:          n.exit,
		ReplicaConfig: cfg.seams.ReplicaConfig,
		Applied:       cfg.seams.Applied,
	})
	n.transfers = newTransfers(transferEnv{
		Timing: cfg.timing(), Peers: n.peers, Followers: n.followers, Host: n.host, Space: n.space, Groups: n.groups,
		Warn:     n.transport.warn,
		NoBlocks: cfg.seams.NoBlocks,
	})
}

func (n *Node) wireHealth() {
	cfg := &n.cfg
	n.health = newHealth(healthEnv{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Zone: cfg.Zone, Joins: cfg.joins(), Expect: cfg.Expect, Timing: cfg.timing(),
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Identity: n.identity,
		Groups:   replicasAs[checkedGroup](n),
		IsOpen:   func(shard uint64) bool { return n.groups.anyLog(shard) != nil },
		Running:  n.host.running,
		Leaving:  n.groups.isLeaving,
		Drained:  func() bool { return n.departure.isDrained() },
		Features: n.features.ownFeatures,
		Space:    n.space.report,
		Changes:  func() map[uint64]string { return n.coordinator.inProgress() },
		Announce: n.announce,
	})
}

func (n *Node) wireLeaders() {
	cfg := &n.cfg
	n.failover = newFailover(failoverEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Host: n.host,
		Groups:   replicasAs[failoverGroup](n),
		Group:    replicaAs[failoverGroup](n),
		Space:    n.space.report,
		Leaving:  n.groups.isLeaving,
		Inject:   func(all []pb.Message) { n.transport.inject(n.space.withoutUnstorable(all)) },
		Announce: n.announce,
		Disabled: cfg.seams.NoFailover,
	})
	n.balancer = newBalancer(balancerEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Groups: n.groups, Stopper: n.stopper,
		KeepLeaders: func() bool { return cfg.KeepLeaders || cfg.seams.NoBalancing != nil && cfg.seams.NoBalancing() },
	})
}

func (n *Node) wireMembers() {
	cfg := &n.cfg
	n.tables = newTables(tablesEnv{
		NodeID: cfg.NodeID, Joins: cfg.joins(), Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Transport: n.transport, Identity: n.identity,
		Host: n.host, Groups: n.groups,
		Proposing: cfg.seams.Proposing,
	})
	n.finder = newFinder(finderEnv{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Advertise: cfg.Advertise, Join: cfg.Join, Dir: cfg.Dir, Timing: cfg.timing(),
		Logger: cfg.Logger, Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Transport: n.transport, Tables: n.tables,
	})
	n.admitter = newAdmitter(admitterEnv{
		Timing: cfg.timing(), Logger: cfg.Logger, Cluster: n.cluster, Stopper: n.stopper, Transport: n.transport, Identity: n.identity,
		Host: n.host, Groups: n.groups, Tables: n.tables,
	})
	n.steps = newStepper(stepperEnv{
		Cluster: n.cluster, Transport: n.transport, Host: n.host, Groups: n.groups,
		Promoting: cfg.seams.Promoting,
	})
	n.planner = newPlanning(planningEnv{
		Timing: cfg.timing(), Logger: cfg.Logger, Cluster: n.cluster, Groups: n.groups, Health: n.health,
		Warn:    n.transport.warn,
		Distort: cfg.seams.Planning,
	})
	n.coordinator = newChanges(changesEnv{
		NodeID: cfg.NodeID, Joins: cfg.joins(), Expect: cfg.Expect, ReplaceAfter: cfg.ReplaceAfter, Timing: cfg.timing(),
		Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Identity: n.identity, Host: n.host, Groups: n.groups, Health: n.health,
		Tables: n.tables, Steps: n.steps, Planner: n.planner,
		EachRound: func() { n.departure.followOwnFate() },
	})
	n.departure = newDeparture(departureEnv{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Problems: n.problems, Stopper: n.stopper, Identity: n.identity, Host: n.host, Groups: n.groups,
		Health: n.health, Coordinator: n.coordinator,
		Announce: n.announce,
		HandOver: n.balancer.handOver,
		Close:    n.Close,
	})
}

func (n *Node) wirePlacement() {
	cfg := &n.cfg
	n.reporter = newReporter(reporterEnv{
		NodeID: cfg.NodeID, Cluster: n.cluster, Peers: n.peers, Groups: n.groups,
		Progress: n.health.progressReport,
		Space:    n.space.report,
		Features: n.features.ownFeatures,
		Announce: n.announce,
	})
	n.keeper = newKeeper(keeperEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(),
		Cluster: n.cluster, Stopper: n.stopper, Host: n.host, Groups: n.groups, Steps: n.steps, Reporter: n.reporter,
		Exit:   n.exit,
		Moving: cfg.seams.Moving,
	})
	n.placer = newPlacing(placingEnv{
		Timing: cfg.timing(), Cluster: n.cluster, Stopper: n.stopper, Groups: n.groups, Tables: n.tables, Coordinator: n.coordinator,
		Planner: n.planner,
	})
}

// wireStarter creates the part that gets the node into its cluster. promise is from the directory, and may be nil.
func (n *Node) wireStarter(promise *membership.Proposal) {
	cfg := &n.cfg
	hc := cfg.nodeHost()
	hc.Expert.TransportFactory = n.transport
	hc.RaftEventListener = n.groups
	if cfg.seams.HostConfig != nil {
		cfg.seams.HostConfig(&hc)
	}
	n.starter = newEntry(entryEnv{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Dir: cfg.Dir, Members: cfg.Members, Joins: cfg.joins(), Expect: cfg.Expect,
		Replicas: cfg.formingReplicas(), Zone: cfg.Zone, NoRejoin: cfg.NoRejoin, KeepDamaged: cfg.KeepDamaged,
		CacheBytes: cfg.CacheBytes, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Followers: n.followers, Transport: n.transport,
		Identity: n.identity, Features: n.features, Host: n.host, Groups: n.groups, Health: n.health, Finder: n.finder,
		Promise:    promise,
		HostConfig: hc,
		Log:        n.space.limitLog(cfg.seams.Log),
		Admits:     n.admitter.admits,
		FreeSpace:  cfg.seams.FreeSpace,
		Exit:       n.exit,
	})
}

// announce sends a hello to all members now.
func (n *Node) announce() { n.transport.greetNow() }

// exit ends the process, because the node cannot go on.
func (n *Node) exit(err error) {
	if n.cfg.seams.Exit != nil {
		n.cfg.seams.Exit(err)
		return
	}
	end(err)
}

// A part that needs little from a group takes it as an interface. The next two functions rely on these assertions.
var (
	_ storedGroup   = (*shardLog)(nil)
	_ checkedGroup  = (*shardLog)(nil)
	_ failoverGroup = (*shardLog)(nil)
)

// replicasAs returns a function that lists the groups of which the node has a replica.
func replicasAs[Group any](n *Node) func() []Group {
	return func() []Group {
		logs := n.groups.openLogs()
		all := make([]Group, len(logs))
		for i, l := range logs {
			all[i], _ = any(l).(Group)
		}
		return all
	}
}

// replicaAs returns a function that finds one of those groups. Its result is nil if the node has no replica of the group.
func replicaAs[Group any](n *Node) func(shard uint64) Group {
	return func(shard uint64) (g Group) {
		if l := n.groups.logOf(shard); l != nil {
			g, _ = any(l).(Group)
		}
		return g
	}
}
