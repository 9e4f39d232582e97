package replicate

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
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
	"github.com/boursemq/bourse/replicate/internal/membership"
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

// This file creates the parts of a node, from the bottom up, and gives each what it needs. Where a part has to call one above it, it gets
// a function that finds that part when it is called. So no part imports one above it, and none knows Node.

// newNode returns a node that has neither touched its directory nor started a goroutine. at is what its directory says.
func newNode(cfg Config, at bootstrap.Location) *Node {
	n := &Node{cfg: cfg, stopper: stopper.New(), suspends: timing.NewSuspendMeter(cfg.seams.Suspended)}
	n.wireView(at.File.Table)
	n.wireFaults()
	n.wireArbiter(cfg.restoration(at))
	n.wireFeatures()
	n.wireTransport(n.features, peerHandler{n})
	n.wireSpace()
	n.wireGroups()
	n.wireHealth()
	n.wireLeaders()
	n.wireMembers(at)
	n.wirePlacement()
	n.wireGuard()
	n.wireStarter(at)
	n.directHandle = direct.NewHandle(direct.Parts{
		FastTransient: cfg.FastTransient, Link: n.proxies, Disk: n.disk, ShareJobProblems: n.health.ShareJobProblems,
		PrepareStop: n.shutdown.Await,
		ExpectStop:  n.jointStop.ExpectStop,
		ShareClocks: func(m *clock.Majority) {
			n.clocks.Attach(m)
			n.announce()
		},
	})
	return n
}

// wireView creates the parts that hold what the node knows about its cluster. table is nil if the directory has none.
func (n *Node) wireView(table *membership.Table) {
	cfg := &n.cfg
	n.problems = problems.NewList(cfg.Logger)
	n.peers = new(peers.Table)
	n.followers = flowcontrol.New(cfg.RTT)
	n.cluster = clustermap.New(cfg.NodeID, cfg.RaftAddress, cfg.Members, n.peers)
	n.cluster.SetOwnNaming(cfg.naming())
	n.disk = diskhealth.New(nil) // package health logs its changes as problems
	n.clocks = health.NewClocks(cfg.NodeID, n.cluster, n.peers)
	n.problems.SetNames(n.cluster.Name)
	if table != nil {
		n.cluster.SetTable(table)
	}
}

// wireFaults creates the parts that take the errors of the disk: one for those that pass, and one for those that do not.
func (n *Node) wireFaults() {
	cfg := &n.cfg
	n.shortages = shortage.New(
		func() error { return rafthost.Probe(n.files, cfg.Dir) },
		func(cause error) { n.problems.SetOutOfFiles(cfg.NodeID, cause) },
	)
	n.disk.SetObstacle(n.shortages.Obstacle)
	n.failure = &crash.Handler{
		Logger: cfg.Logger, Disk: n.disk, OnFailure: cfg.OnFailure,
		Isolate: n.isolate,
		Close:   func() { _ = n.Close() }, // it returns the failure
	}
	n.stranded = make(chan struct{})
	strand := sync.OnceFunc(func() { close(n.stranded) })
	datadir.SetFaults(cfg.Dir, datadir.Faults{Shortages: n.shortages, Lost: func(err error) {
		n.failure.Fail(err)
		n.disk.Abandon()
		strand()
	}})
}

// wireArbiter creates the part that keeps two clusters from serving the same jobs. restored is nil unless the directory was just filled.
func (n *Node) wireArbiter(restored *membership.Restoration) {
	cfg := &n.cfg
	n.arbiter = discovery.NewArbiter(discovery.ArbiterEnv{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Expect: cfg.Expect, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Problems: n.problems,
		Restored:  restored,
		ClusterID: n.ClusterID,
		Serves:    func() bool { return n.host.Running() && n.groups.Leader(1) != 0 },
	})
}

func (n *Node) wireFeatures() {
	cfg := &n.cfg
	n.features = features.New(features.Env{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper,
		Hold:      cfg.HoldFeatures,
		Announce:  n.announce,
		Shared:    func() bool { return n.groups.IsShared() },
		Supported: cfg.seams.Features,
	})
}

// wireTransport creates the transport and its gate. Both arguments are nil during Replace.
func (n *Node) wireTransport(gate fencing.FeatureGate, h transport.Handler) {
	cfg := &n.cfg
	n.identity = fencing.New(fencing.Env{
		NodeID: cfg.NodeID, ClusterName: cfg.Cluster, Joins: cfg.joins(), Dir: cfg.Dir,
		Cluster: n.cluster, Peers: n.peers, Features: gate,
		Announce: n.announce,
	})
	n.transport = transport.New(transport.Env{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Listen: cfg.Listen, ClusterName: cfg.Cluster, Joins: cfg.joins(),
		Expect: cfg.Expect, Zone: cfg.Zone, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger, TLS: cfg.tls(),
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Followers: n.followers, Gate: n.identity, Handler: h,
		Shortages:    n.shortages,
		Asking:       n.clocks.Asking,
		Reconnected:  func(node uint64) { n.groups.Reconnected(node) },
		Standing:     func() *membership.Standing { return n.arbiter.Standing() },
		Inspect:      func(groupID uint64) ([]byte, error) { return n.reviver.Inspect(groupID) },
		DeploymentID: rafthost.DeploymentID(cfg.Cluster),
		Network:      transport.Network{Listen: cfg.seams.Listen, Dial: cfg.seams.Dial, Lookup: cfg.seams.Lookup},
	})
}

func (n *Node) wireSpace() {
	cfg := &n.cfg
	n.host = rafthost.New(cfg.NodeID, n.cluster)
	n.host.SetFaults(rafthost.Faults{Shortages: n.shortages, Failure: n.failure})
	n.space = diskspace.New(diskspace.Env{
		NodeID: cfg.NodeID, Dir: cfg.Dir, MinFreeDisk: cfg.MinFreeDisk, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Host: n.host, Shortages: n.shortages,
		SegmentBytes:  cfg.seams.Log.Storage.SegmentBytes,
		Probe:         cfg.seams.DiskSpace,
		Groups:        replicasAs[diskspace.Group](n),
		Group:         replicaAs[diskspace.Group](n),
		RoomToReceive: func(groupID, node uint64) (int64, bool) { return n.transfers.RoomToReceive(groupID, node) },
		Announce:      n.announce,
		Low:           func() { n.balancer.HoldOff() },
		Pressure:      func(state *diskspace.State, roomy, now time.Time) { n.balancer.Relieve(state, roomy, now) },
	})
}

func (n *Node) wireGroups() {
	cfg := &n.cfg
	n.pacer = rounds.New(rounds.Env{
		RTT: cfg.RTT, BusyCommands: cfg.seams.BusyCommands,
		Route: n.routeToLeader, Send: n.transport.Forward, Inject: n.transport.Inject,
	})
	n.proxies = proxy.NewPool(proxy.Env{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper,
		OpenTunnel:   n.transport.OpenTunnel,
		Client:       func(groupID uint64) *proxy.Client { return n.groups.ProxyClient(groupID) },
		Server:       func(groupID uint64) *proxy.Server { return n.groups.ProxyServer(groupID) },
		Disconnected: func() { n.groups.PokeAll() },
	})
	n.compaction = compaction.New(compaction.Env{
		Dir: cfg.Dir, SnapshotBytes: cfg.SnapshotBytes, Timing: cfg.timing(), Logger: cfg.Logger, Disk: n.disk,
		Cluster: n.cluster, Followers: n.followers, Space: n.space, Host: n.host, Stopper: n.stopper, Shortages: n.shortages,
		Groups: func() []*compaction.Policy { return n.groups.CompactionPolicies() },
	})
	n.groups = group.NewRegistry(group.Env{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Host: n.hostWithSeams(), Cluster: n.cluster, Space: n.space, Proxies: n.proxies, Compaction: n.compaction, Stopper: n.stopper,
		Peers:          n.peers,
		Pacer:          n.pacer,
		Events:         groupListener{n},
		Inject:         func(all []pb.Message) { n.transport.Inject(n.space.DropUnstorable(all)) },
		AdoptTable:     func(table *membership.Table) { n.tables.Adopt(table) },
		Draining:       func() bool { return n.departure.IsDraining() },
		AwaitOthers:    func(hurried func() bool) { n.jointStop.Await(hurried) },
		ReportOverfull: func(queues []model.QueueID) { n.overfull.Set(queues, n.announce) },
		OtherMembers:   func() error { return n.starter.OtherMembers() },
		Corrupt:        func(err error) { n.starter.HandleCorruption(err) },
		Exit:           n.failure.Fail,
		Abandon:        n.failure.Abandon,
		Disk:           n.disk,
		Shortages:      n.shortages,
		ReplicaConfig:  cfg.seams.ReplicaConfig,
		Applied:        cfg.seams.Applied,
		KeptLogBytes:   cfg.seams.KeptLogBytes,
	})
	n.transfers = transfer.New(transfer.Env{
		Timing: cfg.timing(), Peers: n.peers, Followers: n.followers, Host: n.host, Space: n.space, Groups: n.groups,
		Shortages:       n.shortages,
		Warn:            n.transport.Warn,
		Problems:        n.problems,
		Corrupt:         n.compaction.ReplaceSnapshot,
		NoBlocks:        cfg.seams.NoBlocks,
		SendsUnverified: cfg.seams.SendsUnverified,
	})
}

func (n *Node) wireHealth() {
	cfg := &n.cfg
	n.health = health.New(health.Env{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Zone: cfg.Zone, Joins: cfg.joins(), Expect: cfg.Expect, Timing: cfg.timing(),
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Identity: n.identity, Disk: n.disk, Clocks: n.clocks,
		Logger:   cfg.Logger,
		Groups:   replicasAs[health.Group](n),
		IsOpen:   func(groupID uint64) bool { return n.groups.Find(groupID) != nil },
		Running:  n.host.Running,
		Leaving:  n.groups.IsLeaving,
		Drained:  func() bool { return n.departure.IsDrained() },
		Features: n.features.Announced,
		Space:    n.space.Report,
		Transfer: n.transfers.Report,
		Changes:  func() map[uint64]string { return n.coordinator.InProgress() },
		Announce: n.announce,

		Elections: n.groups.Elections,
	})
}

func (n *Node) wireLeaders() {
	cfg := &n.cfg
	n.failover = leaders.NewFailover(leaders.FailoverEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Host: n.host, Disk: n.disk,
		Groups:   replicasAs[leaders.FailoverGroup](n),
		Group:    replicaAs[leaders.FailoverGroup](n),
		Space:    n.space.Report,
		Leaving:  n.groups.IsLeaving,
		Inject:   func(all []pb.Message) { n.transport.Inject(n.space.DropUnstorable(all)) },
		Announce: n.announce,
		Disabled: cfg.seams.NoFailover,
	})
	n.balancer = leaders.NewBalancer(leaders.BalancerEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Groups: n.groups, Stopper: n.stopper, Peers: n.peers, Disk: n.disk,
		Announce:    n.announce,
		KeepLeaders: func() bool { return cfg.KeepLeaders || cfg.seams.NoBalancing != nil && cfg.seams.NoBalancing() },
	})
}

func (n *Node) wireMembers(at bootstrap.Location) {
	cfg := &n.cfg
	n.tables = members.NewTables(members.TablesEnv{
		NodeID: cfg.NodeID, Joins: cfg.joins(), Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Transport: n.transport, Identity: n.identity,
		Host: n.host, Groups: n.groups,
		Stopped:   at.File.Stopped,
		Proposing: cfg.seams.Proposing,
	})
	n.finder = discovery.New(discovery.Env{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Advertise: cfg.Advertise, Join: cfg.Join, Dir: cfg.Dir, Timing: cfg.timing(),
		Logger: cfg.Logger, Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Transport: n.transport, Tables: n.tables,
		Arbiter: n.arbiter, Shortages: n.shortages, Exit: n.failure.Fail, WhyNotForm: cfg.whyNotForm(),
	})
	n.admitter = members.NewAdmitter(members.AdmitterEnv{
		Timing: cfg.timing(), Logger: cfg.Logger, Cluster: n.cluster, Stopper: n.stopper, Transport: n.transport, Identity: n.identity,
		Host: n.host, Groups: n.groups, Tables: n.tables,
		Statuses: func() membership.Statuses { return n.coordinator.Statuses() },
	})
	n.steps = members.NewStepper(members.StepperEnv{
		Cluster: n.cluster, Transport: n.transport, Host: n.host, Groups: n.groups,
		Promoting: cfg.seams.Promoting,
	})
	n.planner = rebalance.NewPlanner(rebalance.PlannerEnv{
		Timing: cfg.timing(), Logger: cfg.Logger, Cluster: n.cluster, Groups: n.groups, Health: n.health,
		Warn:    n.transport.Warn,
		Distort: cfg.seams.Planning,
	})
	n.coordinator = members.NewCoordinator(members.CoordinatorEnv{
		NodeID: cfg.NodeID, Joins: cfg.joins(), Expect: cfg.Expect, ReplaceAfter: cfg.ReplaceAfter, Timing: cfg.timing(),
		Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Identity: n.identity, Host: n.host, Groups: n.groups, Health: n.health,
		Tables: n.tables, Steps: n.steps, Planner: n.planner,
		Restoration: n.arbiter.Restoration,
		EachRound: func() {
			n.demoter.Step()
			n.departure.FollowTable()
		},
	})
	n.departure = members.NewDeparture(members.DepartureEnv{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Problems: n.problems, Stopper: n.stopper, Identity: n.identity, Host: n.host, Groups: n.groups,
		Peers: n.peers, Health: n.health, Tables: n.tables, Coordinator: n.coordinator,
		Announce:    n.announce,
		IsOnlyRelay: func() bool { return n.coordinator.Statuses()[cfg.NodeID].Relays != "" },
		HandOver:    n.balancer.HandOver,
		Close:       n.Close,
	})
}

func (n *Node) wirePlacement() {
	cfg := &n.cfg
	n.reporter = rebalance.NewReporter(rebalance.ReporterEnv{
		NodeID: cfg.NodeID, Cluster: n.cluster, Peers: n.peers, Groups: n.groups,
		Progress: n.health.ProgressReport,
		Space:    n.space.Report,
		Features: n.features.Announced,
		Announce: n.announce,
	})
	n.reviver = revive.New(revive.Env{
		NodeID: cfg.NodeID, Dir: cfg.Dir, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Stopper: n.stopper, Transport: n.transport, Host: n.host, Groups: n.groups, Shortages: n.shortages,
		Slept:   n.suspends.Total,
		HasRoom: func(bytes int64) bool { return n.space.Measure().Headroom > bytes },
		Reached: cfg.seams.Reviving,
	})
	replicas := rebalance.ReconcilerEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Peers: n.peers,
		Cluster: n.cluster, Stopper: n.stopper, Host: n.host, Groups: n.groups, Tables: n.tables, Steps: n.steps, Reporter: n.reporter,
		Exit:      n.failure.Fail,
		Supersede: n.reviver.Supersede,
		MayRescue: n.reviver.MayRescue,
		Rescue:    n.reviver.Rescue,
		Moving:    cfg.seams.Moving,
	}
	n.reconciler = rebalance.NewReconciler(replicas)
	n.demoter = rebalance.NewDemoter(replicas, n.coordinator.Poke)
	n.placer = rebalance.NewPlacer(rebalance.PlacerEnv{
		Timing: cfg.timing(), Cluster: n.cluster, Stopper: n.stopper, Groups: n.groups, Tables: n.tables, Coordinator: n.coordinator,
		Planner: n.planner,
	})
}

func (n *Node) wireGuard() {
	cfg := &n.cfg
	n.guard = disruption.New(disruption.Env{
		NodeID: cfg.NodeID, Joins: cfg.joins(), ReplaceAfter: cfg.ReplaceAfter, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Health: n.health, Tables: n.tables, Disk: n.disk,
		Groups:   n.groups,
		Features: n.Features,
		Announce: func() {
			n.announce()
			n.coordinator.Poke()
		},
	})
	n.shutdown = disruption.NewShutdown(n.guard)
	n.jointStop = disruption.NewJointStop(disruption.JointStopEnv{
		NodeID: cfg.NodeID, Timing: cfg.timing(), Cluster: n.cluster, Peers: n.peers, Stopper: n.stopper, Groups: n.groups,
		Announce: n.announce,
	})
}

// wireStarter creates the part that gets the node into its cluster. at is what the directory says.
func (n *Node) wireStarter(at bootstrap.Location) {
	cfg := &n.cfg
	hc := cfg.nodeHost()
	hc.Expert.TransportFactory = n.transport
	hc.RaftEventListener = n.groups
	if cfg.seams.HostConfig != nil {
		cfg.seams.HostConfig(&hc)
	}
	n.files = hc.Expert.FS
	n.starter = bootstrap.New(bootstrap.Env{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Dir: cfg.Dir, Members: cfg.Members, Joins: cfg.joins(), Expect: cfg.Expect,
		Replicas: cfg.formingReplicas(), OnVoters: cfg.onVoters(), Zone: cfg.Zone, NoRejoin: cfg.NoRejoin, KeepDamaged: cfg.KeepDamaged,
		RestoreID: cfg.RestoreID, CacheBytes: cfg.CacheBytes, Timing: cfg.timing(), Logger: cfg.Logger,
		Cluster: n.cluster, Peers: n.peers, Problems: n.problems, Stopper: n.stopper, Followers: n.followers, Transport: n.transport,
		Identity: n.identity, Features: n.features, Host: n.host, Groups: n.groups, Health: n.health, Finder: n.finder,
		Arbiter:    n.arbiter,
		Compaction: n.compaction,
		Promise:    at.File.Promise,
		OtherData:  at.OtherData,
		WhyNotForm: cfg.whyNotForm(),
		HostConfig: hc,
		Log:        n.space.LimitLog(n.logWithSeams()),
		Admits:     n.admitter.Admits,
		FreeSpace:  cfg.seams.FreeSpace,
		Exit:       n.failure.Fail,
	})
}

// routeToLeader is rounds.Env.Route.
func (n *Node) routeToLeader(groupID uint64) (own, leader uint64, ok bool) {
	if !n.host.Running() {
		return 0, 0, false
	}
	own = n.cluster.ReplicaID(groupID)
	leader, _, known, err := n.host.NodeHost().GetLeaderID(groupID)
	return own, leader, err == nil && known && leader != own
}

// announce sends a hello to all members now.
func (n *Node) announce() { n.transport.SendHellos() }

// A part that needs only a few methods of a group takes the group as an interface. The type assertions in the next two functions cannot
// fail as long as these lines compile.
var (
	_ diskspace.Group       = (*group.Log)(nil)
	_ health.Group          = (*group.Log)(nil)
	_ leaders.FailoverGroup = (*group.Log)(nil)
)

// replicasAs returns a function that lists the groups of which the node has a replica.
func replicasAs[Group any](n *Node) func() []Group {
	return func() []Group {
		logs := n.groups.AllHosted()
		all := make([]Group, len(logs))
		for i, l := range logs {
			all[i], _ = any(l).(Group)
		}
		return all
	}
}

// replicaAs returns a function that finds one of those groups. Its result is nil if the node has no replica of the group.
func replicaAs[Group any](n *Node) func(groupID uint64) Group {
	return func(groupID uint64) (g Group) {
		if l := n.groups.Hosted(groupID); l != nil {
			g, _ = any(l).(Group)
		}
		return g
	}
}

func (n *Node) ownAddress() discovery.OwnAddress {
	cfg := &n.cfg
	a := discovery.OwnAddress{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Timing: cfg.timing(), Stopper: n.stopper, Problems: n.problems,
		Successor: func() string { return hostport.Successor(cfg.RaftAddress, cfg.Listen, cfg.Join) },
	}
	if cfg.OnFailure != nil {
		a.Fail = n.failure.Fail
	}
	return a
}
