package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: members stay in touch while links or single connections are broken, and a relay serves nobody else. Method: transports without
// Raft, each on a machine of its own, send large messages to each other all the time, in virtual time.

// mesh is such a set of transports. Node 0 does not exist.
type mesh struct {
	*simnet.Network
	t     *testing.T
	cfgs  []nodeConfig
	nodes []*Transport
	hosts []*simnet.Host
	dials atomic.Int64

	mu    sync.Mutex
	heard map[[2]uint64]time.Time // when the last message has arrived, by sender and receiver
	gap   time.Duration           // the longest time between two of them
}

func ipOf(node uint64) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 1, byte(node)}) }

// newMesh returns a mesh that has not started. Its nodes share a secret if secure is true.
func newMesh(t *testing.T, size uint64, secure bool) *mesh {
	m := &mesh{Network: testkit.NetworkOf(t).Network, t: t, heard: map[[2]uint64]time.Time{}}
	members := map[uint64]string{}
	for id := uint64(1); id <= size; id++ {
		members[id] = fmt.Sprint(ipOf(id), ":1")
	}
	for id := range size + 1 {
		cfg := nodeConfig{NodeID: id, RaftAddress: members[id], Members: members, Dir: t.TempDir(), RTT: 50 * time.Millisecond}
		cfg.InsecureLoopback = true
		m.cfgs = append(m.cfgs, cfg)
	}
	if secure {
		(&trioConfig{m.cfgs}).shareSecret()
	}
	m.nodes = make([]*Transport, size+1)
	m.hosts = make([]*simnet.Host, size+1)
	return m
}

func (m *mesh) ids() (all []uint64) {
	for id := 1; id < len(m.nodes); id++ {
		all = append(all, uint64(id))
	}
	return all
}

// start starts a node that only pings.
func (m *mesh) start(id uint64) { m.startAt(id, id) }

// startAt starts a node on the machine of another.
func (m *mesh) startAt(id, machine uint64) {
	host := m.Host(ipOf(machine))
	cfg := m.cfgs[id]
	cfg.RaftAddress = m.cfgs[machine].RaftAddress
	cfg.Members = maps.Clone(cfg.Members)
	cfg.Members[id] = cfg.RaftAddress
	cfg.network = Network{Listen: host.Listen, Dial: func(ctx context.Context, address string) (net.Conn, error) {
		m.dials.Add(1)
		return host.Dial(ctx, address)
	}}
	tr, _ := rawTransport(m.t, cfg)
	tr.messages = func(b pb.MessageBatch) { m.note(b.Requests[0].From, id) }
	if err := tr.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.nodes[id] = tr
	m.hosts[id] = host
}

func (m *mesh) startAll() *mesh {
	for _, id := range m.ids() {
		m.start(id)
	}
	testkit.Passes(time.Second)
	return m
}

// load makes each node send ten messages a second to each other one, until it closes.
func (m *mesh) load() *mesh {
	for _, tr := range m.nodes[1:] {
		for _, r := range tr.remotes() {
			s := &sender{t: tr, ctx: tr.ctx, to: r}
			tr.serving.Go(func() {
				defer s.Close()
				tr.every(100*time.Millisecond, func() {
					b := numbered(1, 2000)
					b.Requests[0].From = tr.env.NodeID
					b.Requests[0].To = r.node
					_ = s.SendMessageBatch(b)
				})
			})
		}
	}
	testkit.Passes(time.Second)
	return m
}

func (m *mesh) note(from, to uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if last, ok := m.heard[[2]uint64{from, to}]; ok {
		m.gap = max(m.gap, time.Since(last))
	}
	m.heard[[2]uint64{from, to}] = time.Now()
}

// flowsFor lets some time pass. It fails if any node has waited longer than gap for a message of any other.
func (m *mesh) flowsFor(d, gap time.Duration) {
	m.t.Helper()
	testkit.Passes(d)
	m.mu.Lock()
	defer m.mu.Unlock()
	if size := len(m.ids()); len(m.heard) != size*(size-1) {
		m.t.Fatalf("only these are in touch: %v", m.heard)
	}
	for pair, last := range m.heard {
		if time.Since(last) > min(gap, time.Second) {
			m.t.Fatalf("%v: no message for %v", pair, time.Since(last))
		}
	}
	if m.gap > gap {
		m.t.Fatalf("the messages have paused for %v", m.gap)
	}
	m.gap = 0
}

func (m *mesh) view(from, to uint64) peers.View { return m.nodes[from].env.Peers.View(to) }

func (m *mesh) cut(a, b uint64) {
	m.Cut(ipOf(a), ipOf(b))
	m.Cut(ipOf(b), ipOf(a))
}

func (m *mesh) kill(id uint64) {
	m.hosts[id].Kill()
	_ = m.nodes[id].Close()
}

// brokenLinks returns the texts of the problems that all nodes have.
func (m *mesh) brokenLinks() (texts []string) {
	for _, tr := range m.nodes[1:] {
		for _, p := range tr.env.Problems.All() {
			if p.Kind != problems.BrokenLink {
				m.t.Errorf("node %d has the problem %+v", tr.env.NodeID, p)
			}
			texts = append(texts, p.Text)
		}
	}
	return texts
}

func (m *mesh) relayed() (total int) {
	for _, tr := range m.nodes[1:] {
		tr.relays.mu.Lock()
		total += tr.relays.total
		tr.relays.mu.Unlock()
	}
	return total
}

const (
	bypassLimit = 4 * time.Second        // a node lets its lease lapse after 4.7 s at the earliest
	noPause     = 250 * time.Millisecond // between the messages of load
)

func TestBrokenLinksAreBypassed(t *testing.T) {
	shapes := map[string]struct {
		size  uint64
		links [][2]uint64
	}{
		"one link": {3, [][2]uint64{{1, 2}}},
		"bridge":   {7, [][2]uint64{{1, 4}, {1, 5}, {1, 6}, {2, 4}, {2, 5}, {2, 6}, {3, 4}, {3, 5}, {3, 6}}},
		"ring":     {5, [][2]uint64{{1, 3}, {2, 4}, {3, 5}, {4, 1}, {5, 2}}},
	}
	faults := map[string]func(m *mesh, a, b uint64){
		"cut":           (*mesh).cut,
		"cut one way":   func(m *mesh, a, b uint64) { m.Cut(ipOf(a), ipOf(b)) },
		"refused":       func(m *mesh, a, b uint64) { m.Refuse(ipOf(a), ipOf(b)) },
		"large packets": func(m *mesh, a, b uint64) { m.DropLarge(ipOf(a), ipOf(b)) },
	}
	for name, shape := range shapes {
		for kind, fault := range faults {
			testkit.SimulateCase(t, name+", "+kind, func(t *testing.T) {
				m := newMesh(t, shape.size, shape.size == 3).startAll().load()
				m.flowsFor(time.Second, noPause)
				for _, link := range shape.links {
					fault(m, link[0], link[1])
				}
				m.flowsFor(6*time.Second, bypassLimit)
				m.flowsFor(6*time.Second, noPause)
				texts := strings.Join(m.brokenLinks(), "\n")
				for _, link := range shape.links {
					via := m.view(link[0], link[1]).Via
					if !strings.Contains(texts, fmt.Sprintf("the link from node %d to node %d at", link[0], link[1])) ||
						!strings.Contains(texts, fmt.Sprintf("through node %d.", via)) {
						t.Errorf("%v is relayed by %d, and the problems are: %s", link, via, texts)
					}
				}
				m.Heal()
				m.flowsFor(12*time.Second, noPause)
				if texts := m.brokenLinks(); len(texts) > 0 || m.relayed() > 0 {
					t.Errorf("after the repair %d connections are relayed: %q", m.relayed(), texts)
				}
			})
		}
	}
}

func TestLinkIsBrokenFromTheStart(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, true)
		m.cut(1, 2)
		m.startAll().load().flowsFor(time.Second, noPause)
	})
}

// Each end then finds itself at the address that it has for the other.
func TestEndsOfABrokenLinkSwapAddresses(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, true).startAll()
		m.cut(1, 2)
		m.kill(1)
		m.kill(2)
		m.startAt(1, 2)
		m.startAt(2, 1)
		testkit.Passes(10 * time.Second)
		m.load().flowsFor(5*time.Second, noPause)
		texts := fmt.Sprint(m.nodes[1].env.Problems.All(), m.nodes[2].env.Problems.All()) // they also say that Members is out of date
		for _, link := range []string{"from node 1 to node 2 at 127.0.1.1:1 is", "from node 2 to node 1 at 127.0.1.2:1 is"} {
			if !strings.Contains(texts, link) {
				t.Errorf("no problem has %q: %s", link, texts)
			}
		}
		m.Heal()
		m.flowsFor(15*time.Second, noPause)
		if texts := m.brokenLinks(); len(texts) > 0 {
			t.Errorf("after the repair: %q", texts)
		}
	})
}

func TestEachConnectionIsReplacedAlone(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 2, true).startAll().load()
		connections := m.Connections(ipOf(1), ipOf(2))
		if len(connections) != 2 {
			t.Fatalf("%d connections, and not one for pings and one for messages", len(connections))
		}
		connections[0].Lose()
		m.flowsFor(10*time.Second, noPause)
		connections[1].Lose()
		m.flowsFor(10*time.Second, bypassLimit)
		if open := m.Connections(ipOf(1), ipOf(2)); len(open) != 2 || len(m.brokenLinks()) > 0 {
			t.Errorf("%d connections, and the problems %q", len(open), m.brokenLinks())
		}
	})
}

func TestLargePacketsWithoutARelay(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 2, false).startAll().load()
		m.DropLarge(ipOf(1), ipOf(2))
		testkit.Passes(15 * time.Second)
		for range 45 {
			if v := m.view(1, 2); v.Contact != peers.Silent {
				t.Fatalf("no message arrives, and node 1 sees %+v", v)
			}
			testkit.Passes(time.Second)
		}
		m.Heal()
		m.flowsFor(5*time.Second, 65*time.Second)
		m.flowsFor(10*time.Second, noPause)
	})
}

func TestFlappingLinkStaysBypassed(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, false).startAll().load()
		for flap := range 5 {
			m.cut(1, 2)
			if flap < 2 {
				m.flowsFor(6*time.Second, bypassLimit)
			} else {
				m.flowsFor(6*time.Second, noPause)
			}
			m.Heal()
			m.flowsFor(12*time.Second, noPause)
		}
	})
}

func TestSnapshotOutlastsAChangeOfThePath(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, false).startAll()
		l, err := m.nodes[1].dial(t.Context(), m.nodes[1].remotes()[2], endsByItself)
		testkit.Must(err)
		defer l.hangUp()
		m.Delay(ipOf(1), ipOf(2), 1500*time.Millisecond) // as behind a full buffer
		testkit.Passes(10 * time.Second)
		if v := m.view(1, 2); v.Via != 3 || chans.IsClosed(l.ended) {
			t.Errorf("the connection has ended with %v, and the member is %+v", l.scope.ctx.Err(), v)
		}
	})
}

func TestAnotherRelayTakesOver(t *testing.T) {
	for _, death := range []string{"process", "machine"} {
		testkit.SimulateCase(t, death, func(t *testing.T) {
			m := newMesh(t, 4, true).startAll()
			m.cut(1, 2)
			testkit.Passes(bypassLimit)
			first := m.view(1, 2).Via
			if death == "machine" {
				for _, id := range m.ids() {
					m.cut(first, id)
				}
			}
			m.kill(first)
			for range bypassLimit / time.Millisecond / 10 {
				if v := m.view(1, 2); v.Contact == peers.Gone {
					t.Fatalf("the end of the relay is taken for that of the member: %+v", v)
				}
				testkit.Passes(10 * time.Millisecond)
			}
			if v := m.view(1, 2); v.Contact != peers.Up || v.Via != 7-first {
				t.Errorf("after the end of node %d: %+v", first, v)
			}
		})
	}
}

func TestDeathIsNoticedThroughARelay(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, true).startAll()
		m.cut(1, 2)
		testkit.Passes(bypassLimit)
		m.kill(2)
		testkit.Passes(20 * time.Millisecond)
		if v := m.view(1, 2); v.Contact != peers.Gone {
			t.Errorf("after the end of the process: %+v", v)
		}
		testkit.Passes(5 * time.Second)
		if all := m.nodes[1].env.Problems.All(); len(all) > 0 {
			t.Errorf("a dead member is blamed on its link: %+v", all)
		}
		m.start(2)
		testkit.Passes(bypassLimit)
		if there, back := m.view(1, 2), m.view(2, 1); !there.Exchanges() || !back.Exchanges() {
			t.Errorf("after its restart: %+v and %+v", there, back)
		}
	})
}

func TestDeadMemberCausesFewAttempts(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		const size = 12
		m := newMesh(t, size, false).startAll()
		for _, id := range m.ids() {
			m.cut(1, id)
		}
		m.dials.Store(0)
		testkit.Passes(SilenceTimeout + time.Second)
		for _, id := range m.ids()[1:] {
			if v := m.view(id, 1); v.Contact != peers.Silent {
				t.Errorf("node %d sees %+v", id, v)
			}
		}
		m.kill(1)
		testkit.Passes(time.Second)
		if each := m.dials.Swap(0) / (size - 1); each > 2*size {
			t.Errorf("%d attempts of each node", each)
		}
		testkit.Passes(10 * time.Second)
		if each := m.dials.Load() / (size - 1); each > 12 {
			t.Errorf("%d attempts of each node in 10 s", each)
		}
	})
}

func idFrame(l *outbound, kind uint16, node uint64) []byte {
	return l.out.encodeBytes(kind, binary.BigEndian.AppendUint64(nil, node), nil)
}

// isRefused sends a frame, and reports whether the connection then ends without opening a relay.
func isRefused(l *outbound, kind uint16, node uint64) bool {
	defer l.drop()
	if write(l.conn, idFrame(l, kind, node)) != nil {
		return true
	}
	answer, err := l.readRelayAnswer()
	return hungUp(err) || err == nil && answer != relayOpen
}

// refusingGate refuses the data of node 1.
type refusingGate struct{ openGate }

func (refusingGate) Judge(h *peers.Hello, _ bool) *peers.Refusal {
	if h.Node == 1 {
		return peers.Refuse(problems.OtherCluster, "other data")
	}
	return nil
}

func TestRelayOpensNoDoor(t *testing.T) {
	member := func(m *mesh, to, via uint64) *outbound {
		scope := newScope(m.t.Context())
		scope.via = via
		l, err := m.nodes[1].dialWithHello(m.nodes[1].remotes()[to], m.cfgs[to].RaftAddress, scope)
		if err != nil {
			m.t.Fatal(err)
		}
		return l
	}
	withoutHello := func(m *mesh) *outbound {
		l, err := m.nodes[1].dialBare(2, m.cfgs[2].RaftAddress, newScope(m.t.Context()))
		if err != nil {
			m.t.Fatal(err)
		}
		return l
	}
	for name, holds := range map[string]func(m *mesh) bool{
		"a member is served":        func(m *mesh) bool { return !isRefused(member(m, 2, 0), frameRelay, 3) },
		"without a hello":           func(m *mesh) bool { return isRefused(withoutHello(m), frameRelay, 3) },
		"as a relay, without hello": func(m *mesh) bool { return isRefused(withoutHello(m), frameRelayed, 3) },
		"to no member":              func(m *mesh) bool { return isRefused(member(m, 2, 0), frameRelay, 9) },
		"to the relay":              func(m *mesh) bool { return isRefused(member(m, 2, 0), frameRelay, 2) },
		"to the origin":             func(m *mesh) bool { return isRefused(member(m, 2, 0), frameRelay, 1) },
		"through a relay":           func(m *mesh) bool { return isRefused(member(m, 2, 4), frameRelay, 3) },
		"to a member behind a relay": func(m *mesh) bool {
			m.cut(2, 3)
			testkit.Passes(bypassLimit)
			return m.view(2, 3).Exchanges() && isRefused(member(m, 2, 0), frameRelay, 3)
		},
		"with data that is refused": func(m *mesh) bool {
			m.kill(2)
			cfg := m.cfgs[2]
			host := m.Host(ipOf(2))
			cfg.network = Network{Listen: host.Listen, Dial: host.Dial}
			tr, _ := rawTransport(m.t, cfg)
			tr.env.Gate = refusingGate{}
			testkit.Must(tr.Start())
			testkit.Passes(time.Second)
			return isRefused(member(m, 2, 0), frameRelay, 3)
		},
		"as another member": func(m *mesh) bool {
			scope := newScope(m.t.Context())
			scope.via = 2
			l, err := m.nodes[1].dialBare(3, m.cfgs[3].RaftAddress, scope)
			testkit.Must(err)
			defer l.drop()
			testkit.Must(write(l.conn, m.nodes[4].opening(&l.out, m.nodes[4].helloFor(3))))
			answer, err := l.readAnswer()
			return err == nil && answer.Refusal != nil
		},
		"beyond the limit": func(m *mesh) bool {
			for range maxRelayedEach {
				conn, err := m.nodes[1].dialRelay(m.t.Context(), 2, 3)
				testkit.Must(err)
				defer conn.Close()
			}
			other, err := m.nodes[4].dialRelay(m.t.Context(), 2, 3)
			testkit.Must(err)
			defer other.Close()
			refused := isRefused(member(m, 2, 0), frameRelay, 3)
			testkit.Passes(time.Minute)
			return refused && m.relayed() == 0 // idle connections end
		},
	} {
		testkit.SimulateCase(t, name, func(t *testing.T) {
			if !holds(newMesh(t, 4, name != "beyond the limit").startAll()) {
				t.Error("the relay does the opposite")
			}
		})
	}
}

func TestRelayLimitsAllOrigins(t *testing.T) {
	var limit relayLimit
	for origin := range uint64(maxRelayed) {
		limit.enter(origin)
	}
	if limit.enter(1) {
		t.Error("there is no limit")
	}
	limit.leave(2)
	if !limit.enter(1) {
		t.Error("a connection that has ended still counts")
	}
}

// What the origin writes into the stream is what the relay sees.
func TestRelayCannotReadOrHoldTheBytes(t *testing.T) {
	testkit.Simulate(t, func(t *testing.T) {
		m := newMesh(t, 3, true).startAll()
		stream, err := m.nodes[1].dialRelay(t.Context(), 2, 3)
		testkit.Must(err)
		defer stream.Close()
		var passed bytes.Buffer
		tapped := &relayedConn{Conn: tap{stream, &passed}, reader: stream, drop: func() { _ = stream.Close() }}
		inner, err := m.nodes[1].secureDialed(t.Context(), tapped, 3, m.cfgs[3].RaftAddress)
		testkit.Must(err)
		l := &outbound{conn: inner}
		testkit.Must(write(inner, m.nodes[1].opening(&l.out, m.nodes[1].helloFor(3))))
		answer, err := l.readAnswer()
		if err != nil || answer.Node != 3 || !bytes.HasPrefix(passed.Bytes(), tlsRecord) || bytes.Contains(passed.Bytes(), []byte(openingMark)) {
			t.Fatalf("the answer is %+v, %v, and the relay has got %.100q", answer, err, passed.Bytes())
		}

		m.Cut(ipOf(2), ipOf(3))
		testkit.Must(stream.SetWriteDeadline(time.Now().Add(time.Second)))
		taken, _ := io.Copy(stream, bytes.NewReader(slices.Repeat([]byte{1}, 64<<20)))
		if taken > 5<<20 { // the network in memory holds up to 2 MiB for each hop
			t.Errorf("the relay has taken %d bytes that it cannot pass on", taken)
		}
	})
}

// tap copies what is written to a connection.
type tap struct {
	net.Conn
	written *bytes.Buffer
}

func (c tap) Write(b []byte) (int, error) {
	c.written.Write(b)
	return c.Conn.Write(b)
}
