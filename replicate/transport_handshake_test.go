package replicate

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
)

// Goal: nodes learn from their hellos who is on the other end, and name what does not match. Method: transports without Raft.

func awaitContact(t *testing.T, tr *transport, node uint64, want contact) {
	t.Helper()
	kitUntil(t, fmt.Sprintf("node %d has contact %d with node %d", tr.env.NodeID, want, node), func() bool {
		return tr.env.Peers.view(node).contact == want
	})
}

// complainsOf reports whether a transport has a problem of a kind whose text has all parts.
func complainsOf(tr *transport, kind problemKind, parts ...string) bool {
	return slices.ContainsFunc(tr.env.Problems.all(), func(p problem) bool {
		return p.kind == kind && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(p.text, part) })
	})
}

func awaitNoProblems(t *testing.T, tr *transport) {
	t.Helper()
	kitUntil(t, "the problems are over", func() bool { return len(tr.env.Problems.all()) == 0 })
}

// movedConfig returns the nodeConfig of a node at another address. The other entries of Members stay.
func movedConfig(cfg nodeConfig, address string) nodeConfig {
	cfg.RaftAddress = address
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[cfg.NodeID] = address
	return cfg
}

func TestSettingsMismatchIsNamed(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*testing.T, *trioConfig)
		kind   problemKind
		text   string
	}{
		"cluster":   {func(_ *testing.T, c *trioConfig) { c.cfgs[1].Cluster = "staging" }, problemOtherCluster, `"staging"`},
		"fewer ids": {func(_ *testing.T, c *trioConfig) { delete(c.cfgs[1].Members, 3) }, problemOtherMembers, "[1 2]"},
		"more ids":  {func(t *testing.T, c *trioConfig) { c.cfgs[1].Members[9] = kitFreeAddress(t) }, problemOtherMembers, "[1 2 3 9]"},
		"swapped addresses": {func(_ *testing.T, c *trioConfig) {
			m := c.cfgs[1].Members
			m[1], m[3] = m[3], m[1]
		}, problemOtherMembers, "for node 3 leads to node 1"},
		"own id": {func(_ *testing.T, c *trioConfig) {
			m := c.cfgs[1].Members
			c.cfgs[1].NodeID = 1
			m[1], m[2] = m[2], m[1]
		}, problemDuplicateNode, "two processes have the NodeID 1"},
		"TLS": {func(t *testing.T, c *trioConfig) {
			c.cfgs[1].InsecureLoopback = false
			c.cfgs[1].Secret = "Zk3mQ0v8r1TgX7bYpLw2sDnE5uHcJ9aVxR4oKi6NfBM="
		}, problemCertificate, "InsecureLoopback"},
	} {
		kitSimulateCase(t, name, func(t *testing.T) {
			c, log := newTrioConfig(t), new(wireLog)
			c.cfgs[0].Logger = log.logger()
			c.cfgs[1].Logger = log.logger()
			right := c.cfgs[1]
			c.cfgs[1].Members = maps.Clone(right.Members)
			tc.change(t, c)
			one, _ := pinging(t, c.cfgs[0])
			two, _ := pinging(t, c.cfgs[1])
			kitUntil(t, "both name it", func() bool { return complainsOf(one, tc.kind, tc.text) && complainsOf(two, tc.kind, tc.text) })
			_ = two.Close()
			pinging(t, right)
			awaitContact(t, one, 2, contactUp)
			awaitNoProblems(t, one)
			if log.has("frame was corrupt") {
				t.Error("a damaged frame was logged")
			}
		})
	}
}

func TestStrangerLeavesMemberAlone(t *testing.T) { kitSimulate(t, testStrangerLeavesMemberAlone) }

func testStrangerLeavesMemberAlone(t *testing.T) {
	c, l := newTrioConfig(t), newChecker(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, c.cfgs[1])
	awaitContact(t, one, 2, contactUp)
	line, err := one.dial(t.Context(), one.remotes()[2])
	l.ok(err)
	defer line.hangUp()
	staging := movedConfig(c.cfgs[1], kitFreeAddress(t))
	staging.Cluster = "staging"
	stranger, _ := pinging(t, staging)
	kitUntil(t, "it is named", func() bool { return complainsOf(one, problemOtherCluster, staging.RaftAddress) })
	v := one.env.Peers.view(2)
	l.equal("true true true <nil> <nil>", v.contact == contactUp, v.hello.Start == two.start, v.address == two.env.Address,
		v.refusal, line.tie.ctx.Err())
	l.equal("0", one.env.Problems.all()[0].node)
	_ = stranger.Close()
	awaitNoProblems(t, one)
}

// A node with the library's transport stands for the earlier releases: like them, it returns a farewell and knows no hello.
func TestEarlierReleaseIsRecognised(t *testing.T) {
	t.Parallel()
	c, l := newTrioConfig(t), newChecker(t)
	one, _ := pinging(t, c.cfgs[0])
	for range 20 { // a new node that stops, at any point of the exchange, is never taken for one
		two, _ := pinging(t, c.cfgs[1])
		one.greetNow()
		_ = two.Close()
		l.equal("false", one.env.Peers.view(2).earlier)
	}
	hc := hostConfig(c.cfgs[1].Cluster, c.cfgs[1].Dir, c.cfgs[1].RaftAddress, c.cfgs[1].RTT)
	bridge(slog.New(slog.DiscardHandler))
	old, err := dragonboat.NewNodeHost(hc)
	l.ok(err)
	kitUntil(t, "it is an earlier release", func() bool { v := one.env.Peers.view(2); return v.earlier && v.contact == contactUp })
	first := one.env.Peers.view(2).heard
	kitUntil(t, "it is pinged", func() bool { return one.env.Peers.view(2).heard.After(first) })
	old.Close()
	awaitContact(t, one, 2, contactGone)
	pinging(t, c.cfgs[1])
	kitUntil(t, "it is upgraded", func() bool { v := one.env.Peers.view(2); return !v.earlier && v.hello != nil })
}

func TestEarlierReleaseOfOtherClusterIsNamed(t *testing.T) {
	c, l := newTrioConfig(t), newChecker(t)
	to, got := listening(t, c.cfgs[0])
	for text, change := range map[string]func(*pb.MessageBatch){
		"Config.Cluster is not": func(b *pb.MessageBatch) { b.DeploymentId++ },
		"as node 9":             func(b *pb.MessageBatch) { b.Requests[0].From = 9 },
		`at "elsewhere:1"`:      func(b *pb.MessageBatch) { b.SourceAddress = "elsewhere:1" },
	} {
		b := numbered(1, 1)
		change(&b)
		conn, err := net.Dial("tcp", to.env.Address)
		l.ok(err)
		l.ok(write(conn, (&frames{summed: true}).encode(frameMessages, &b, b.SizeUpperLimit())))
		kitUntil(t, text, func() bool {
			return complainsOf(to, problemOtherCluster, text) || complainsOf(to, problemOtherMembers, text)
		})
		_ = conn.Close()
	}
	l.equal("0", len(got))
}

func TestAnswerIsLimited(t *testing.T) {
	c, l := newTrioConfig(t), newChecker(t)
	port, err := net.Listen("tcp", c.cfgs[1].RaftAddress)
	l.ok(err)
	defer port.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var server sync.WaitGroup
	defer server.Wait()
	defer cancel()
	server.Go(func() {
		if conn, err := port.Accept(); err == nil {
			_, _ = conn.Write((&frames{summed: true}).encodeBytes(frameHello, make([]byte, helloMost+1), nil)[:frameHeader])
			<-ctx.Done()
			_ = conn.Close()
		}
	})
	one, _ := rawTransport(t, c.cfgs[0])
	if _, err := one.dial(ctx, one.remotes()[2]); err == nil || !strings.Contains(err.Error(), "is no node") {
		t.Errorf("after a header with too large a size: %v", err)
	}
}

func FuzzHello(f *testing.F) {
	cfg := nodeConfig{NodeID: 1, RaftAddress: "a:1", Members: map[uint64]string{1: "a:1", 2: "b:1"}, Logger: slog.New(slog.DiscardHandler)}
	cfg.Dir = f.TempDir()
	tr, _ := rawTransport(f, cfg)
	h := tr.greeting(2)
	h.Node = 2
	h.Library = cfg.Members
	h.Moved = cfg.Members
	h.Refusal = &refusal{Kind: problemRejoining, Text: "why", Node: 2}
	f.Add(h.encode())
	f.Add([]byte(`{"Node":2,"Start":1,"Address":"[::1]:1","Members":null,"Refusal":{"Kind":"\"}"}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHello(b)
		if err != nil {
			return
		}
		if h.Refusal != nil && (strings.ContainsAny(string(h.Refusal.Kind), "\"\n{}") || strings.Contains(h.Refusal.Text, "\x1b")) {
			t.Fatalf("the refusal %q is taken", h.Refusal.Text)
		}
		if tr.mismatch(h) == nil && (tr.remotes()[h.Node] == nil || h.Library != nil && h.Library[1] == "") {
			t.Fatalf("%s is taken for a member", b)
		}
		if again, err := decodeHello(h.encode()); len(b) < helloMost/8 && (err != nil || again.Start != h.Start) {
			t.Fatalf("%s does not survive encoding: %v", b, err)
		}
	})
}

func TestOtherLibraryAddressesAreRefused(t *testing.T) {
	kitSimulate(t, testOtherLibraryAddressesAreRefused)
}

func testOtherLibraryAddressesAreRefused(t *testing.T) {
	c, l := newTrioConfig(t), newChecker(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, movedConfig(c.cfgs[1], kitFreeAddress(t)))
	awaitContact(t, one, 2, contactUp)
	awaitContact(t, two, 1, contactUp)
	one.env.Cluster.chooseAddresses(one.env.Cluster.members())
	two.env.Cluster.chooseAddresses(two.env.Cluster.members())
	kitUntil(t, "both name it", func() bool {
		return complainsOf(one, problemOtherMembers, "began with") && complainsOf(two, problemOtherMembers, "began with")
	})
	l.equal("false false", one.flows(2), two.flows(1))
}
