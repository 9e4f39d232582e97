package transport

import (
	"bytes"
	"cmp"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/flowcontrol"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// nodeConfig has the fields of replicate.Config that matter to a transport.
type nodeConfig struct {
	NodeID      uint64
	RaftAddress string
	Listen      string
	Members     map[uint64]string
	Cluster     string
	Dir         string
	RTT         time.Duration
	Logger      *slog.Logger
	TLS

	network Network
	handler Handler
}

// trioConfig has the settings of three fixed members, on the network of a test.
type trioConfig struct{ cfgs []nodeConfig }

func newTrioConfig(t *testing.T) *trioConfig {
	base := nodeConfig{RTT: 50 * time.Millisecond, Members: map[uint64]string{}}
	base.InsecureLoopback = true
	if w := testkit.NetworkOf(t); w != nil {
		base.network = Network{Listen: w.Listen, Dial: w.Dial, Lookup: w.Lookup}
	}
	for id := uint64(1); id <= 3; id++ {
		base.Members[id] = testkit.FreeAddress(t)
	}
	base.Cluster = base.Members[1] // a port that is used again belongs to another cluster
	c := new(trioConfig)
	for id := uint64(1); id <= 3; id++ {
		cfg := base
		cfg.NodeID = id
		cfg.RaftAddress = cfg.Members[id]
		cfg.Dir = t.TempDir()
		c.cfgs = append(c.cfgs, cfg)
	}
	return c
}

// secure gives all nodes certificates of a new CA.
func (c *trioConfig) secure(t *testing.T) {
	authority := testkit.NewCA(t)
	for i := range c.cfgs {
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].CAFile, c.cfgs[i].CertFile, c.cfgs[i].KeyFile = authority.Issue(t)
	}
}

func (c *trioConfig) shareSecret() {
	for i := range c.cfgs {
		c.cfgs[i].InsecureLoopback = false
		c.cfgs[i].Secret = "3q2+7wAAtest+only+AAAAyv66vgAAAAAAAAAAAAAAA="
	}
}

// openGate accepts every member.
type openGate struct{}

func (openGate) Claim() identity.Claim                   { return identity.Claim{} }
func (openGate) Judge(*peers.Hello, bool) *peers.Refusal { return nil }
func (openGate) Carries(uint64) bool                     { return true }

// rawTransport returns a transport without Raft, and the batches that it receives.
func rawTransport(t testing.TB, cfg nodeConfig) (*Transport, <-chan pb.MessageBatch) {
	got, table := make(chan pb.MessageBatch, 10), new(peers.Table)
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	tr := New(Env{
		NodeID: cfg.NodeID, Address: cfg.RaftAddress, Listen: cfg.Listen, ClusterName: cfg.Cluster, Dir: cfg.Dir,
		Timing: timing.Timeouts{RTT: cfg.RTT}, Logger: log, TLS: cfg.TLS, DeploymentID: rafthost.DeploymentID(cfg.Cluster),
		Network: cfg.network,
		Cluster: clustermap.New(cfg.NodeID, cfg.RaftAddress, cfg.Members, table), Peers: table, Problems: problems.NewList(log),
		Followers: flowcontrol.New(cfg.RTT), Gate: openGate{}, Handler: cfg.handler,
	})
	tr.Create(config.NodeHostConfig{}, func(b pb.MessageBatch) { got <- b }, nil)
	t.Cleanup(func() { _ = tr.Close() })
	return tr, got
}

// pinging returns a transport that has started.
func pinging(t *testing.T, cfg nodeConfig) (*Transport, <-chan pb.MessageBatch) {
	tr, got := rawTransport(t, cfg)
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	return tr, got
}

// listening returns a transport that dials nobody. It is node 3.
func listening(t *testing.T, cfg nodeConfig) (*Transport, <-chan pb.MessageBatch) {
	cfg.Cluster = ""
	cfg.NodeID = 3
	cfg.Members = map[uint64]string{1: "127.0.0.1:1", 2: "127.0.0.2:1", 3: cfg.RaftAddress}
	tr, got := rawTransport(t, cfg)
	tr.attached.Store(true)
	if err := tr.listen(); err != nil {
		t.Fatal(err)
	}
	return tr, got
}

// afterHello returns the bytes with which a member opens a connection to a transport, and sends a batch.
func afterHello(to *Transport, member uint64, out *frames, b pb.MessageBatch) []byte {
	members := to.env.Cluster.Members()
	opening := to.opening(out, peers.Hello{Node: member, Members: members, Address: members[member], Start: 1, To: to.env.NodeID})
	return slices.Concat(opening, out.encode(frameMessages, &b, b.SizeUpperLimit()))
}

func numbered(n uint64, size int) pb.MessageBatch {
	m := pb.Message{From: 1, LogIndex: n, Entries: []pb.Entry{{Cmd: bytes.Repeat([]byte{byte(n)}, size)}}}
	return pb.MessageBatch{DeploymentId: rafthost.DeploymentID(""), SourceAddress: "127.0.0.1:1", Requests: []pb.Message{m}}
}
