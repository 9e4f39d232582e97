package transport

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: nodes learn from their hellos who is on the other end, and name what does not match. Method: transports without Raft.

func awaitContact(t *testing.T, tr *Transport, node uint64, want peers.Contact) {
	t.Helper()
	testkit.Until(t, fmt.Sprintf("node %d has contact %d with node %d", tr.env.NodeID, want, node), func() bool {
		return tr.env.Peers.View(node).Contact == want
	})
}

// complainsOf reports whether a transport has a problem of a kind whose text has all parts.
func complainsOf(tr *Transport, kind problems.Kind, parts ...string) bool {
	return slices.ContainsFunc(tr.env.Problems.All(), func(p problems.Problem) bool {
		return p.Kind == kind && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(p.Text, part) })
	})
}

func awaitNoProblems(t *testing.T, tr *Transport) {
	t.Helper()
	testkit.Until(t, "the problems are over", func() bool { return len(tr.env.Problems.All()) == 0 })
}

// movedTo returns the nodeConfig of a node at another address. The other entries of Members stay.
func movedTo(cfg nodeConfig, address string) nodeConfig {
	cfg.RaftAddress = address
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[cfg.NodeID] = address
	return cfg
}

func TestSettingsMismatchIsNamed(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*testing.T, *trioConfig)
		kind   problems.Kind
		text   string
	}{
		"cluster":   {func(_ *testing.T, c *trioConfig) { c.cfgs[1].Cluster = "staging" }, problems.OtherCluster, `"staging"`},
		"fewer ids": {func(_ *testing.T, c *trioConfig) { delete(c.cfgs[1].Members, 3) }, problems.OtherMembers, "[1 2]"},
		"more ids": {func(t *testing.T, c *trioConfig) {
			c.cfgs[1].Members[9] = testkit.FreeAddress(t)
		}, problems.OtherMembers, "[1 2 3 9]"},
		"swapped addresses": {func(_ *testing.T, c *trioConfig) {
			m := c.cfgs[1].Members
			m[1], m[3] = m[3], m[1]
		}, problems.OtherMembers, "for node 3 leads to node 1"},
		"own id": {func(_ *testing.T, c *trioConfig) {
			m := c.cfgs[1].Members
			c.cfgs[1].NodeID = 1
			m[1], m[2] = m[2], m[1]
		}, problems.DuplicateNode, "two processes have the NodeID 1"},
		"TLS": {func(t *testing.T, c *trioConfig) {
			c.cfgs[1].InsecureLoopback = false
			c.cfgs[1].Secret = "Zk3mQ0v8r1TgX7bYpLw2sDnE5uHcJ9aVxR4oKi6NfBM="
		}, problems.Certificate, "InsecureLoopback"},
	} {
		testkit.SimulateCase(t, name, func(t *testing.T) {
			c, log := newTrioConfig(t), new(testkit.Log)
			c.cfgs[0].Logger = log.Logger()
			c.cfgs[1].Logger = log.Logger()
			right := c.cfgs[1]
			c.cfgs[1].Members = maps.Clone(right.Members)
			tc.change(t, c)
			one, _ := pinging(t, c.cfgs[0])
			two, _ := pinging(t, c.cfgs[1])
			testkit.Until(t, "both name it", func() bool {
				return complainsOf(one, tc.kind, tc.text) && complainsOf(two, tc.kind, tc.text)
			})
			_ = two.Close()
			pinging(t, right)
			awaitContact(t, one, 2, peers.Up)
			awaitNoProblems(t, one)
			if log.Has("frame was corrupt") {
				t.Error("a corrupt frame was logged")
			}
		})
	}
}

func TestStrangerLeavesMemberAlone(t *testing.T) { testkit.Simulate(t, testStrangerLeavesMemberAlone) }

func testStrangerLeavesMemberAlone(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, c.cfgs[1])
	awaitContact(t, one, 2, peers.Up)
	line, err := one.dial(t.Context(), one.remotes()[2], endsAfterFailure)
	l.OK(err)
	defer line.hangUp()
	staging := movedTo(c.cfgs[1], testkit.FreeAddress(t))
	staging.Cluster = "staging"
	stranger, _ := pinging(t, staging)
	testkit.Until(t, "it is named", func() bool { return complainsOf(one, problems.OtherCluster, staging.RaftAddress) })
	v := one.env.Peers.View(2)
	l.Equal("true true true <nil> <nil>", v.Contact == peers.Up, v.Hello.Start == two.start, v.Address == two.env.Address,
		v.Refusal, line.scope.ctx.Err())
	l.Equal("0", one.env.Problems.All()[0].Node)
	_ = stranger.Close()
	awaitNoProblems(t, one)
}

// A node with Dragonboat's transport stands for the earlier releases: like them, it returns a close frame and knows no hello.
func TestEarlierReleaseIsRecognised(t *testing.T) {
	t.Parallel()
	c, l := newTrioConfig(t), testkit.Check(t)
	one, _ := pinging(t, c.cfgs[0])
	for range 20 { // a new node that stops, at any point of the exchange, is never taken for one
		two, _ := pinging(t, c.cfgs[1])
		one.SendHellos()
		_ = two.Close()
		l.Equal("false", one.env.Peers.View(2).EarlierRelease)
	}
	hc := rafthost.HostConfig(c.cfgs[1].Cluster, c.cfgs[1].Dir, c.cfgs[1].RaftAddress, c.cfgs[1].RTT)
	rafthost.BridgeLogger(slog.New(slog.DiscardHandler))
	old, err := dragonboat.NewNodeHost(hc)
	l.OK(err)
	testkit.Until(t, "it is an earlier release", func() bool {
		v := one.env.Peers.View(2)
		return v.EarlierRelease && v.Contact == peers.Up
	})
	first := one.env.Peers.View(2).Heard
	testkit.Until(t, "it is pinged", func() bool { return one.env.Peers.View(2).Heard.After(first) })
	old.Close()
	awaitContact(t, one, 2, peers.Gone)
	pinging(t, c.cfgs[1])
	testkit.Until(t, "it is upgraded", func() bool { v := one.env.Peers.View(2); return !v.EarlierRelease && v.Hello != nil })
}

func TestEarlierReleaseOfOtherClusterIsNamed(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	to, got := listening(t, c.cfgs[0])
	for text, change := range map[string]func(*pb.MessageBatch){
		"Config.Cluster is not": func(b *pb.MessageBatch) { b.DeploymentId++ },
		"with the id 9":         func(b *pb.MessageBatch) { b.Requests[0].From = 9 },
		`at "elsewhere:1"`:      func(b *pb.MessageBatch) { b.SourceAddress = "elsewhere:1" },
	} {
		b := numbered(1, 1)
		change(&b)
		conn, err := net.Dial("tcp", to.env.Address)
		l.OK(err)
		l.OK(write(conn, (&frames{checksummed: true}).encode(frameMessages, &b, b.SizeUpperLimit())))
		testkit.Until(t, text, func() bool {
			return complainsOf(to, problems.OtherCluster, text) || complainsOf(to, problems.OtherMembers, text)
		})
		_ = conn.Close()
	}
	l.Equal("0", len(got))
}

func TestAnswerIsLimited(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	port, err := net.Listen("tcp", c.cfgs[1].RaftAddress)
	l.OK(err)
	defer port.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var server sync.WaitGroup
	defer server.Wait()
	defer cancel()
	server.Go(func() {
		if conn, err := port.Accept(); err == nil {
			out := frames{checksummed: true}
			_, _ = conn.Write(out.encodeBytes(frameHello, make([]byte, peers.MaxHelloBytes+1), nil)[:FrameHeaderBytes])
			<-ctx.Done()
			_ = conn.Close()
		}
	})
	one, _ := rawTransport(t, c.cfgs[0])
	if _, err := one.dial(ctx, one.remotes()[2], endsAfterFailure); err == nil || !strings.Contains(err.Error(), "is no node") {
		t.Errorf("after a header with too large a size: %v", err)
	}
}

func FuzzHello(f *testing.F) {
	cfg := nodeConfig{NodeID: 1, RaftAddress: "a:1", Members: map[uint64]string{1: "a:1", 2: "b:1"}, Logger: slog.New(slog.DiscardHandler)}
	cfg.Dir = f.TempDir()
	tr, _ := rawTransport(f, cfg)
	h := tr.helloFor(2)
	h.Node = 2
	h.RaftAddresses = cfg.Members
	h.Moved = cfg.Members
	h.Refusal = &peers.Refusal{Kind: problems.Rejoining, Text: "why", Node: 2}
	f.Add(h.Encode())
	f.Add([]byte(`{"Node":2,"Start":1,"Address":"[::1]:1","Members":null,"Refusal":{"Kind":"\"}"}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHello(b)
		if err != nil {
			return
		}
		if h.Refusal != nil && (strings.ContainsAny(string(h.Refusal.Kind), "\"\n{}") || strings.Contains(h.Refusal.Text, "\x1b")) {
			t.Fatalf("the refusal %q is taken", h.Refusal.Text)
		}
		if tr.mismatch(h) == nil && (tr.remotes()[h.Node] == nil || h.RaftAddresses != nil && h.RaftAddresses[1] == "") {
			t.Fatalf("%s is taken for a member", b)
		}
		if again, err := decodeHello(h.Encode()); len(b) < peers.MaxHelloBytes/8 && (err != nil || again.Start != h.Start) {
			t.Fatalf("%s does not survive encoding: %v", b, err)
		}
	})
}

func TestOtherRaftAddressesAreRefused(t *testing.T) {
	testkit.Simulate(t, testOtherRaftAddressesAreRefused)
}

func testOtherRaftAddressesAreRefused(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, movedTo(c.cfgs[1], testkit.FreeAddress(t)))
	awaitContact(t, one, 2, peers.Up)
	awaitContact(t, two, 1, peers.Up)
	one.env.Cluster.SetRaftAddresses(one.env.Cluster.Members())
	two.env.Cluster.SetRaftAddresses(two.env.Cluster.Members())
	testkit.Until(t, "both name it", func() bool {
		return complainsOf(one, problems.OtherMembers, "began with") && complainsOf(two, problems.OtherMembers, "began with")
	})
	l.Equal("false false", one.Flows(2), two.Flows(1))
}
