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

	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/datadir"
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

// Dragonboat's own transport knows neither hellos nor ALPN.
func TestNodeWithoutAHelloIsRefused(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"plain", "TLS"} {
		t.Run(how, func(t *testing.T) {
			c, l, log := newTrioConfig(t), testkit.Check(t), new(testkit.Log)
			hc := rafthost.HostConfig(c.cfgs[1].Cluster, c.cfgs[1].Dir, c.cfgs[1].RaftAddress, c.cfgs[1].RTT)
			if how == "TLS" {
				c.secure(t)
				hc.MutualTLS = true
				hc.CAFile = c.cfgs[1].CAFile
				hc.CertFile = c.cfgs[1].CertFile
				hc.KeyFile = c.cfgs[1].KeyFile
			}
			c.cfgs[0].Logger = log.Logger()
			one, _ := pinging(t, c.cfgs[0])
			const remedy = "node 2 is refused: its release is too old for a rolling upgrade. Stop all nodes"
			for range 20 { // a node that stops, at any point of the exchange, is never taken for one
				two, _ := pinging(t, c.cfgs[1])
				one.SendHellos()
				_ = two.Close()
			}
			l.Equal("false", log.Has(remedy))

			rafthost.BridgeLogger(slog.New(slog.DiscardHandler))
			old, err := dragonboat.NewNodeHost(hc)
			l.OK(err)
			awaitContact(t, one, 2, peers.Refused)
			l.Equal("true true false", complainsOf(one, problems.OldRelease, remedy), log.Has(remedy), one.Flows(2))
			old.Close()
			pinging(t, c.cfgs[1])
			awaitContact(t, one, 2, peers.Up)
			awaitNoProblems(t, one)
		})
	}
}

func TestNothingIsTakenWithoutAHello(t *testing.T) {
	c, l := newTrioConfig(t), testkit.Check(t)
	c.cfgs[0].handler = admitsNobody{}
	to, got := listening(t, c.cfgs[0])
	answerTo := func(frame []byte) string {
		conn, err := net.Dial("tcp", to.env.Address)
		l.OK(err)
		defer conn.Close()
		l.OK(write(conn, frame))
		_, body, _ := (&frames{checksummed: true}).read(conn)
		return string(body)
	}
	out, b := &frames{checksummed: true}, numbered(1, 1)
	answerTo(append(out.encode(frameMessages, &b, b.SizeUpperLimit()), closeFrame...))
	l.Equal("0", len(got))

	request := out.encodeBytes(frameReplace, wire.AppendUint64(nil, to.env.DeploymentID), datadir.Owner{Node: 1, Replica: 1}.Encode())
	l.Equal("true", strings.Contains(answerTo(request), "Stop all nodes"))
}

// admitsNobody is a Handler that panics at any request.
type admitsNobody struct{ Handler }

func (admitsNobody) ReceiveSnapshots(*Inbound) SnapshotReceiver { return noSnapshots{} }

type noSnapshots struct{ SnapshotReceiver }

func (noSnapshots) Close() {}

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
