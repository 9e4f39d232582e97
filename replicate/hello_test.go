package replicate

import (
	"bytes"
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

// wireLog keeps the records of a logger.
type wireLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *wireLog) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *wireLog) has(text string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.text.String(), text)
}

func (w *wireLog) logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func awaitContact(t *testing.T, tr *transport, node uint64, want contact) {
	t.Helper()
	until(t, fmt.Sprintf("node %d has contact %d with node %d", tr.cfg.NodeID, want, node), func() bool {
		return tr.peers.view(node).contact == want
	})
}

// complainsOf reports whether a transport has a problem of a kind whose text has all parts.
func complainsOf(tr *transport, kind problemKind, parts ...string) bool {
	return slices.ContainsFunc(tr.problems.all(), func(p problem) bool {
		return p.kind == kind && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(p.text, part) })
	})
}

func awaitNoProblems(t *testing.T, tr *transport) {
	t.Helper()
	until(t, "the problems are over", func() bool { return len(tr.problems.all()) == 0 })
}

// movedTo returns the Config of a node at another address. The other entries of Members stay.
func movedTo(cfg Config, address string) Config {
	cfg.RaftAddress = address
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[cfg.NodeID] = address
	return cfg
}

func TestSettingsMismatchIsNamed(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*testing.T, *cluster)
		kind   problemKind
		text   string
	}{
		"cluster":   {func(_ *testing.T, c *cluster) { c.cfgs[1].Cluster = "staging" }, problemOtherCluster, `"staging"`},
		"fewer ids": {func(_ *testing.T, c *cluster) { delete(c.cfgs[1].Members, 3) }, problemOtherMembers, "[1 2]"},
		"more ids":  {func(t *testing.T, c *cluster) { c.cfgs[1].Members[9] = freeAddress(t) }, problemOtherMembers, "[1 2 3 9]"},
		"swapped addresses": {func(_ *testing.T, c *cluster) {
			m := c.cfgs[1].Members
			m[1], m[3] = m[3], m[1]
		}, problemOtherMembers, "for node 3 leads to node 1"},
		"own id": {func(_ *testing.T, c *cluster) {
			m := c.cfgs[1].Members
			c.cfgs[1].NodeID = 1
			m[1], m[2] = m[2], m[1]
		}, problemDuplicateNode, "two processes have the NodeID 1"},
		"TLS": {func(t *testing.T, c *cluster) {
			c.cfgs[1].InsecureLoopback = false
			c.cfgs[1].Secret = "Zk3mQ0v8r1TgX7bYpLw2sDnE5uHcJ9aVxR4oKi6NfBM="
		}, problemCertificate, "InsecureLoopback"},
	} {
		simulateCase(t, name, func(t *testing.T) {
			c, log := newCluster(t), new(wireLog)
			c.cfgs[0].Logger = log.logger()
			c.cfgs[1].Logger = log.logger()
			right := c.cfgs[1]
			c.cfgs[1].Members = maps.Clone(right.Members)
			tc.change(t, c)
			one, _ := pinging(t, c.cfgs[0])
			two, _ := pinging(t, c.cfgs[1])
			until(t, "both name it", func() bool { return complainsOf(one, tc.kind, tc.text) && complainsOf(two, tc.kind, tc.text) })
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

func TestStrangerLeavesMemberAlone(t *testing.T) { simulate(t, testStrangerLeavesMemberAlone) }

func testStrangerLeavesMemberAlone(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, c.cfgs[1])
	awaitContact(t, one, 2, contactUp)
	line, err := one.dial(t.Context(), one.remotes()[2])
	l.ok(err)
	defer line.hangUp()
	staging := movedTo(c.cfgs[1], freeAddress(t))
	staging.Cluster = "staging"
	stranger, _ := pinging(t, staging)
	until(t, "it is named", func() bool { return complainsOf(one, problemOtherCluster, staging.RaftAddress) })
	v := one.peers.view(2)
	l.equal("true true true <nil> <nil>", v.contact == contactUp, v.hello.Start == two.start, v.address == two.cfg.RaftAddress,
		v.refusal, line.tie.ctx.Err())
	l.equal("0", one.problems.all()[0].node)
	_ = stranger.Close()
	awaitNoProblems(t, one)
}

// A node with the library's transport stands for the earlier releases: like them, it returns a farewell and knows no hello.
func TestEarlierReleaseIsRecognised(t *testing.T) {
	t.Parallel()
	c, l := newCluster(t), newCallers(t)
	one, _ := pinging(t, c.cfgs[0])
	for range 20 { // a new node that stops, at any point of the exchange, is never taken for one
		two, _ := pinging(t, c.cfgs[1])
		one.greetNow()
		_ = two.Close()
		l.equal("false", one.peers.view(2).earlier)
	}
	hc := c.cfgs[1].nodeHost()
	hc.Expert.TransportFactory = nil
	bridge(slog.New(slog.DiscardHandler))
	old, err := dragonboat.NewNodeHost(hc)
	l.ok(err)
	until(t, "it is an earlier release", func() bool { v := one.peers.view(2); return v.earlier && v.contact == contactUp })
	first := one.peers.view(2).heard
	until(t, "it is pinged", func() bool { return one.peers.view(2).heard.After(first) })
	old.Close()
	awaitContact(t, one, 2, contactGone)
	pinging(t, c.cfgs[1])
	until(t, "it is upgraded", func() bool { v := one.peers.view(2); return !v.earlier && v.hello != nil })
}

func TestEarlierReleaseOfOtherClusterIsNamed(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
	to, got := listening(t, c.cfgs[0])
	for text, change := range map[string]func(*pb.MessageBatch){
		"Config.Cluster is not": func(b *pb.MessageBatch) { b.DeploymentId++ },
		"as node 9":             func(b *pb.MessageBatch) { b.Requests[0].From = 9 },
		`at "elsewhere:1"`:      func(b *pb.MessageBatch) { b.SourceAddress = "elsewhere:1" },
	} {
		b := numbered(1, 1)
		change(&b)
		conn, err := net.Dial("tcp", to.cfg.RaftAddress)
		l.ok(err)
		l.ok(write(conn, (&frames{summed: true}).encode(frameMessages, &b, b.SizeUpperLimit())))
		until(t, text, func() bool {
			return complainsOf(to, problemOtherCluster, text) || complainsOf(to, problemOtherMembers, text)
		})
		_ = conn.Close()
	}
	l.equal("0", len(got))
}

func TestAnswerIsLimited(t *testing.T) {
	c, l := newCluster(t), newCallers(t)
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
	cfg := Config{NodeID: 1, RaftAddress: "a:1", Members: map[uint64]string{1: "a:1", 2: "b:1"}, Logger: slog.New(slog.DiscardHandler)}
	cfg.Dir = f.TempDir()
	tr := &transport{cfg: cfg}
	tr.prepare()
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
