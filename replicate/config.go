package replicate

import (
	"cmp"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/bootstrap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// MaxMembers is the maximum number of Config.Members, and of voters.
const MaxMembers = 7

// MaxCommandBytes is the maximum length of a command: 32 MiB.
const MaxCommandBytes = raftentry.MaxCommandBytes

// MaxNodes is the maximum number of nodes, voters and spares together, in a cluster that uses Config.Join. It is 14 while
// every member stores every queue; see Config.Replicas.
const MaxNodes = membership.MaxNodes

// EveryNode in Config.Replicas makes every member store every queue. Such a cluster has at most 14 nodes.
const EveryNode = -1

// MaxGroups is the maximum of Config.Groups.
const MaxGroups = 1024

const (
	minGroups           = 3  // of a new cluster, by default
	defaultGroups       = 32 // of an older one
	defaultReplaceAfter = 10 * time.Minute
)

// Config describes this node and its cluster. Start copies it and fills in the defaults. For a field that cannot work
// Start returns a *bourse.InvalidError, which names the field.
type Config struct {
	// Join names the instances of the application as host:port, and may include this one. A DNS name stands for all its addresses. An
	// empty node joins the cluster that any of them belongs to. A new cluster forms only when all of them answer and none has data.
	// Join and Expect are the alternative to NodeID, RaftAddress and Members, and are the same on all instances.
	Join []string
	// Expect is the number of empty nodes that must meet to form a cluster, and the number of its voters: 1 to 7, usually 3. Further
	// nodes join as spares. If all members are restarted with another value, that becomes the number of voters, as with Node.SetVoters.
	Expect int
	// Advertise is the host:port at which the other nodes reach this one. Default: Listen; if that is on all interfaces, the address
	// from which this machine reaches Join, with the port of Listen. Set it behind NAT or a published port. It may change between starts.
	Advertise string
	// ReplaceAfter is how long a member may be down before it is removed: a spare at once, a voter as soon as a spare can take its
	// place. With Replicas, its replicas are first rebuilt on other nodes, which begins after that time. Default 10 minutes; at least
	// 100 × RTT; negative: never, except by Name. The value of the node that leads the metadata group counts. It needs Join.
	//
	// Unless it is negative, a member that has stopped by Broker.Shutdown is waited for only two leases, 20 seconds by default.
	ReplaceAfter time.Duration
	// Replicas is how many nodes of a new cluster store a queue that does not set Queue.Replicas: 1, 3, 5 or EveryNode. The default
	// tolerates as many failures as Expect suggests: 3, and 5 from Expect 5 on. Below Expect 3 it is the number of voters, and rises with
	// that up to 3; with Groups it is EveryNode there. It counts only while the cluster forms, and when it is imported, restored or
	// recovered; there Groups without RestoreID makes the default EveryNode. For a cluster that exists, call Broker.Rebalance. It needs
	// Join.
	//
	// If Replicas or Groups is set, the queues spread over all nodes. Otherwise they live on the voters, except those with Shards or with
	// more replicas than there are voters, and further nodes only forward calls.
	Replicas int
	// Zone names the failure domain of this node, such as a rack or an availability zone: up to 64 printable ASCII characters
	// without spaces. The replicas of a queue go to different zones, and so do the voters when they are chosen. A node without one shares
	// no zone. It needs Join.
	Zone string

	// Name is what messages and views call this node: up to 63 ASCII letters, digits, '-', '_' and '.'. It begins with a letter or a
	// digit, and is not a number. It may change between starts. With Join the default comes from the host name, may be shared by several
	// nodes, and is only shown.
	//
	// A Name that is set must be unique, and identifies the node in place of its address. An empty node replaces the member of its Name
	// once that has been unreachable for a lease, whatever ReplaceAfter is. While that member is running, the node waits and reports a
	// problem. If the cluster has its maximum number of nodes, the old member is removed first. With Members, a Name is only shown.
	//
	// Set it to a name that the node's replacement will have too, such as that of a StatefulSet's pod. Without it, an empty node at a new
	// address takes over only after ReplaceAfter. Leave it empty if each instance gets a new name: an empty node at the address of a dead
	// member takes over early only if neither has a Name.
	Name string

	// RestoreID makes a restore safe whatever the other nodes have on their volumes, and in any order of starts. It is a label like Name,
	// or a number, and is new for each restore. Give it to Restore, Recover or Import, and to Start on all nodes. A node whose data is not
	// of the cluster with this id does not serve that data, forms no cluster, and joins only that one. When that cluster has answered, the
	// node moves the data into a folder of Dir, where it stays. The restored node serves only when all Join addresses answer and Expect
	// nodes have met; if it finds that the cluster exists already, it joins instead. So the id may stay set, and may be unset later. It
	// needs Join.
	RestoreID string

	// NodeID is the key of this node in Members. It cannot change for a Dir.
	NodeID uint64
	// RaftAddress is the host:port at which the other nodes reach this node. It must equal Members[NodeID]. The host is a DNS name or
	// an IPv4 or IPv6 address. A node may restart at another address, and then tells the others where it is.
	RaftAddress string
	// Listen is the address on which this node accepts connections, if that is not RaftAddress or Advertise. ":7000" means all interfaces.
	Listen string
	// Members are the addresses of all nodes by NodeID, including this one. All nodes must have the same ids, at every start.
	Members map[uint64]string
	// Cluster is the name of the cluster. Nodes with different names refuse each other. Default "bourse". It cannot change.
	Cluster string

	// Dir is the directory with the data of this node. It is bound to NodeID and Cluster, but not to the host name, the address or its
	// own path. If it is lost, corrupt or restored from an old copy, the node rejoins by itself and gets all data from the others,
	// unless NoRejoin is set. Start refuses the directory of a single process (bourse.Options.Dir) with ErrForeignDir; see Import.
	// Neither Dir nor a directory above it may be renamed while the node runs.
	Dir string

	// RTT is the time unit of Raft. An election starts after 10 to 20 RTT without a heartbeat. A leader sends one every 3 RTT, or every
	// RTT if every node stores every queue. From 10 ms to 1 s; default 50 ms.
	RTT time.Duration
	// SnapshotBytes is the log size that triggers a snapshot of a Raft group. Default 64 MiB. For a group with a long backlog the
	// threshold is 8 × the size of its last snapshot, if that is more.
	SnapshotBytes int64
	// CacheBytes is the size of the cache of recent log entries. Default 32 MiB; negative: as little as possible. The cache shrinks
	// while no recent entry is read. Read-ahead takes up to 20 MiB more.
	CacheBytes int
	// MinFreeDisk is the disk space in bytes to keep free, in addition to the space for the next snapshots. Below it, publishes and
	// declarations on this node fail with ErrDiskFull. They fail on all nodes if fewer than a majority of the members are up and have
	// space. Deliveries, acks and deletions continue, and publishing resumes automatically. A node with a smaller disk than the others
	// keeps replicating their messages below this limit. Default 64 MiB. Values under 16 MiB are raised to 16 MiB, which a full cluster
	// needs in order to be drained. bourse.Options.MinFreeDisk has no effect in a cluster.
	MinFreeDisk int64

	// Groups is the number of Raft groups that the queues are spread over: 1 to MaxGroups. A new queue gets a group of its own while there
	// are fewer, and otherwise joins the least loaded one. The value of the node that declares the queue counts. Queues never change their
	// group and groups never end, so a lower value only prevents new groups. The metadata group and the group of the parking queue do not
	// count. A Declare that creates a group waits for its first election, which takes up to a second while a node is down.
	//
	// The default is the largest of 3, Expect and the number of nodes that store queues, for each value of Queue.Replicas, and a sharded
	// queue may add a group for each shard. A group occupies as many nodes as it has replicas. So if the queues of three nodes are to spread
	// over more than nine, set Groups before they are declared. A cluster that was founded with another default keeps it: 32, or with
	// Replicas 8 for each node if that is more.
	Groups int

	// KeepLeaders disables leader balancing on this node. If it is set on all nodes, leaders stay where elections and MoveLeader put
	// them. A node that shuts down, or whose disk is sick, still transfers its leaderships.
	KeepLeaders bool

	// FastTransient trades the durability of transient traffic for latency. Without it, a cluster replicates and fsyncs every message.
	//
	//   - An Exclusive queue that this node declares lives in its memory. Other nodes send straight to it, without a Raft entry or an fsync.
	//     One that is declared before the cluster has the feature resilience is replicated.
	//   - On this node, Publish of a Transient message does not wait for replication or an fsync; see bourse.Message.Transient.
	//
	// Nodes may differ in it, and it may change between starts.
	FastTransient bool
	// HoldFeatures keeps the cluster from starting the features of a newer release, so that all nodes can still go back to the earlier
	// one. One member with it is enough. The features start when all members run without it. Until then they are listed in the problem
	// old_release, and calls that need one return ErrOldMember. It stops no feature that has started, and a new cluster starts with all.
	HoldFeatures bool

	// NoRejoin disables the automatic rejoin of a node whose directory is empty, corrupt or stale. You must then call Replace.
	// It also makes Start return ErrRemoved for a node that has left or that an operator has removed.
	NoRejoin bool

	// KeepDamaged lets the node run with corrupt message bodies; reading one returns ErrStorage. Use it if too few nodes are intact for
	// this one to rejoin. It does not help a node that has lost votes, log entries or a snapshot.
	KeepDamaged bool

	// Secret authenticates the nodes to each other, by mutual TLS without certificate files. It is the same on all nodes, and has at
	// least 32 random bytes, such as the output of `openssl rand -base64 32`. White space in it is ignored. Whoever has it can act as
	// any member. It is never logged, stored or sent. A text that is a secret only by mistake, such as a client's token or an
	// unexpanded variable, is refused for a new Dir. A node that has run before uses it as it is, and logs a warning. A secret that
	// has 32 bytes only with its white space forms no new cluster; nodes of an existing one, also empty ones, log a warning.
	Secret string
	// PreviousSecret is accepted beside Secret during a rotation. Restart each node with the new Secret and the old one here; then
	// restart each node without it.
	PreviousSecret string
	// CAFile, CertFile and KeyFile are PEM files for mutual TLS, in place of Secret. A certificate of this CA can act as the members
	// whose hosts in Members it names. It needs the key usages serverAuth and clientAuth. The files can be renewed while the node runs.
	// A node with both files and Secret reaches nodes with either, so a cluster can move between the two by rolling restarts.
	CAFile, CertFile, KeyFile string
	// CertName is required with Join and PEM files: the DNS name for which the certificates of all nodes are valid. Any certificate of
	// the CA with that name can join, and act as any member.
	CertName string
	// InsecureLoopback turns off TLS, for tests and for trying things out. All Members and Listen must be loopback addresses.
	InsecureLoopback bool

	// OnFailure, if not nil, is called once when the node has failed: a write or fsync has failed, Dir was deleted, or its data has turned
	// out to be corrupt, stale or of a cluster that must yield. A program needs it only if it has no call that waits, such as Work.
	//
	// With or without it, a failed node stops taking part, as if its process had ended. The error matches bourse.ErrStorage and has the
	// cause. All calls of the broker return it, also those that were waiting, and Health.Live is false. Shut the application down then,
	// and let its supervisor restart it: the directory may stay locked until the process ends. A lack of file descriptors, inodes or disk
	// space is no failure: the node waits, and reports a problem.
	//
	// With OnFailure the node also fails if its machine has replaced the IP address that it advertises by default, since a restart cures
	// that. Without it, that is the problem "unreachable".
	//
	// It runs on a goroutine of its own, and may call Close or Shutdown. A panic in it is logged. The cancel function of
	// context.WithCancelCause fits.
	OnFailure func(error) `json:"-"`

	// Logger receives the log records of the node. The default is slog.Default(). Dragonboat has one logger for the whole process, so its
	// records go to the Logger of the node that was started last. The handler is called like that of bourse.Options.Logger.
	Logger *slog.Logger

	moreGroups bool       // Groups was not set, so the number of groups grows with the cluster
	seams      seam.Seams // zero, except in tests and in bourse-node
}

// complete returns a checked copy with the defaults filled in.
func (c Config) complete() (Config, error) {
	c.Members = maps.Clone(c.Members)
	c.Cluster = cmp.Or(c.Cluster, "bourse")
	c.RTT = cmp.Or(c.RTT, timing.DefaultRTT)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 64<<20)
	c.moreGroups = c.Groups == 0
	c.Groups = cmp.Or(c.Groups, defaultGroups)
	c.Logger = logging.Detach(c.Logger)
	check := c.checkFixed
	if c.joins() {
		c.Join = slices.Clone(c.Join)
		c.ReplaceAfter = cmp.Or(c.ReplaceAfter, defaultReplaceAfter)
		check = c.checkJoin
	}
	switch err := check(); {
	case err != nil:
		return c, err
	case c.Name != "" && membership.CheckName(c.Name) != nil:
		return c, invalid("Name", "%.80q %v", c.Name, membership.CheckName(c.Name))
	case c.Dir == "":
		return c, invalid("Dir", "is empty")
	case c.RTT < 10*time.Millisecond || c.RTT > time.Second:
		return c, invalid("RTT", "%v is not between 10ms and 1s", c.RTT)
	case c.RTT%time.Millisecond != 0:
		return c, invalid("RTT", "%v is not in whole milliseconds", c.RTT)
	case c.SnapshotBytes < 1<<20:
		return c, invalid("SnapshotBytes", "%d is less than 1 MiB", c.SnapshotBytes)
	case c.Groups < 1 || c.Groups > MaxGroups:
		return c, invalid("Groups", "%d is not between 1 and %d", c.Groups, MaxGroups)
	}
	if err := c.checkAddresses(); err != nil {
		return c, err
	}
	if err := c.checkTLS(); err != nil {
		return c, err
	}
	return c, datadir.CheckForeign(c.Dir, c.Logger)
}

// timing returns the timeouts that follow from RTT.
func (c Config) timing() timing.Timeouts { return timing.Timeouts{RTT: c.RTT} }

// tls returns the fields that say how the nodes authenticate each other.
func (c Config) tls() transport.TLS {
	return transport.TLS{
		InsecureLoopback: c.InsecureLoopback, Secret: c.Secret, PreviousSecret: c.PreviousSecret,
		CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile, CertName: c.CertName,
	}
}

// nodeHost returns the configuration of the node's Raft host, without its transport.
func (c Config) nodeHost() config.NodeHostConfig {
	hc := rafthost.HostConfig(c.Cluster, c.Dir, c.RaftAddress, c.RTT)
	// Dragonboat requires file names with MutualTLS, although only its own transport opens the files.
	if c.Secret != "" && c.CAFile == "" {
		c.CAFile = "unused"
		c.CertFile = "unused"
		c.KeyFile = "unused"
	}
	hc.MutualTLS = !c.InsecureLoopback
	hc.CAFile = c.CAFile
	hc.CertFile = c.CertFile
	hc.KeyFile = c.KeyFile
	return hc
}

// located returns a completed Config with the real path of its directory, and claims that directory. With Join it also fills in NodeID,
// RaftAddress and Members. After an error nothing is claimed.
func (c Config) located() (_ Config, at bootstrap.Location, err error) {
	if c.joins() {
		c.RaftAddress, err = hostport.Advertised(c.Advertise, c.Listen, c.Join)
		if err != nil {
			return c, at, err
		}
	}
	dir, err := datadir.RealPath(c.Dir)
	if err != nil {
		return c, at, datadir.StoreError(err)
	}
	c.Dir = dir
	if !datadir.Claim(dir) {
		return c, at, bourse.ErrDirInUse
	}
	at, err = bootstrap.Locate(bootstrap.LocateEnv{
		Dir: dir, Joins: c.joins(), Address: c.RaftAddress, NoRejoin: c.NoRejoin, RestoreID: c.RestoreID, Logger: c.Logger,
	})
	if o := at.Origin; o != nil {
		c.Replicas = cmp.Or(c.Replicas, o.Replicas)
		c.Name = cmp.Or(c.Name, o.Name)
		c.Zone = cmp.Or(c.Zone, o.Zone)
	}
	if c.joins() {
		c.NodeID = at.NodeID
		c.Members = at.Members
	}
	if err != nil {
		datadir.Unclaim(dir)
	}
	return c, at, err
}

// naming returns what the node calls itself. Fixed members have ids that an operator chose, so they need no default.
func (c Config) naming() membership.Naming {
	if c.Name != "" || !c.joins() {
		return membership.Naming{NodeName: c.Name, Named: c.Name != ""}
	}
	host, _ := os.Hostname() // DefaultName has a name for "" too
	return membership.Naming{NodeName: membership.DefaultName(host)}
}

// nodeName returns the node's name for the errors of Start.
func (c Config) nodeName() string {
	return engine.NodeNames{c.NodeID: c.naming().NodeName}.Of(c.NodeID)
}

// joins reports whether the node finds its cluster by Join, and not by Members.
func (c Config) joins() bool { return len(c.Join) > 0 || c.Expect != 0 }

// restoration returns what the first member table of a filled directory records, or nil for any other directory.
func (c Config) restoration(at bootstrap.Location) *membership.Restoration {
	if at.Origin == nil || at.File.Table != nil {
		return nil
	}
	r := &membership.Restoration{ID: at.Origin.RestoreID, OnVoters: c.onVoters()}
	if c.Replicas != 0 || r.ID != "" || r.OnVoters {
		r.Replicas = c.formingReplicas()
	}
	return r
}

// onVoters returns the membership.Table.OnVoters that the node asks of a new cluster.
func (c Config) onVoters() bool { return c.Replicas == 0 && c.moreGroups && !c.seams.Spread }

// formingReplicas returns the membership.Table.Replicas that the node asks of a new cluster. With onVoters, the cluster
// lowers that to the number of its voters.
func (c Config) formingReplicas() int {
	switch {
	case c.Replicas != 0:
		return max(c.Replicas, 0)
	case c.Expect < 3 && !c.onVoters():
		return 0
	case c.Expect < 5:
		return 3
	}
	return 5
}
