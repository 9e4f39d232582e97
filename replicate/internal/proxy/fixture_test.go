package proxy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

const (
	testGroup  = 3
	testStream = raftentry.StreamBit | 7
	testTerm   = 5
)

var testTiming = timing.Timeouts{RTT: 50 * time.Millisecond}

// fixture is one group whose proxy is node 1, and whose hosts are nodes 2 and 3. Node 3 leads. The test plays Raft and the goroutine of
// the proxy's log.
type fixture struct {
	testkit.Checker
	client *Client
	log    *fakeClientLog
	hosts  map[uint64]*fakeHost
	peers  *peers.Table

	tunnels sync.WaitGroup
}

// withFixture runs a test in a bubble. The client is active, and both hosts have applied the beginning of its stream.
func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Checker: testkit.Check(t), hosts: map[uint64]*fakeHost{}, peers: new(peers.Table)}
		cluster := clustermap.New(1, "a:1", map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}, f.peers)
		cluster.SetLayout(&layout.Layout{Groups: []layout.Group{{ID: testGroup, Version: 1, Slots: []layout.Slot{{Node: 2}, {Node: 3}}}}})
		cluster.SetLedGroups(map[uint64]peers.LedGroup{testGroup: {Group: testGroup, Term: testTerm, Leader: 3}})
		for _, node := range []uint64{2, 3} {
			f.hosts[node] = newFakeHost(t, node)
			f.peers.Update(node, func(v *peers.View) { v.Contact = peers.Up })
		}
		pool := NewPool(Env{
			NodeID: 1, Timing: testTiming, Cluster: cluster, Peers: f.peers,
			OpenTunnel:   f.openTunnel,
			Client:       func(uint64) *Client { return f.client },
			Disconnected: func() {},
		})
		f.log = &fakeClientLog{done: make(chan struct{})}
		f.log.EndTerm()
		f.client = pool.NewClient(testGroup, f.log)
		f.client.Activate(0)
		f.commit(raftentry.BeginStream(testStream, 0, 1), 2, 3)
		t.Cleanup(f.tunnels.Wait)
		test(f)
	})
}

// openTunnel connects the two ends in memory. The tunnel ends with the host, or when either end returns an error.
func (f *fixture) openTunnel(node uint64, open func(context.Context) transport.TunnelEnd) {
	ctx, cancel := context.WithCancel(f.hosts[node].ctx)
	near, far := open(ctx), f.hosts[node].pool.ServeTunnel(ctx, 1)
	carry := func(from, to transport.TunnelEnd) {
		from.Drain(func(frame []byte) error { return to.Receive(slices.Clone(frame[transport.FrameHeaderBytes:])) })
		cancel()
		to.Closed()
	}
	f.tunnels.Go(func() { carry(near, far) })
	f.tunnels.Go(func() { carry(far, near) })
}

// step steps the client, and waits until all messages have arrived.
func (f *fixture) step() {
	f.client.Step(testStream, time.Time{}, time.Now())
	synctest.Wait()
}

// commit applies an entry on some hosts.
func (f *fixture) commit(entry []byte, nodes ...uint64) {
	for _, node := range nodes {
		h := f.hosts[node]
		_, err := h.replica.Update([]sm.Entry{{Index: h.replica.AppliedIndex() + 1, Cmd: entry}})
		f.OK(err)
	}
	synctest.Wait()
}

// kill ends a host's connections, and marks the host as gone.
func (f *fixture) kill(node uint64) {
	f.hosts[node].cancel()
	f.peers.Update(node, func(v *peers.View) { v.Contact = peers.Gone })
	synctest.Wait()
}

// ask sends a query in the background. The returned function says how the query has ended so far.
func (f *fixture) ask(ctx context.Context, query string) (outcome func() (string, error)) {
	var answer []byte
	var err error
	done := make(chan struct{})
	go func() { // ends with ctx at the latest
		defer close(done)
		answer, err = f.client.Ask(ctx, []byte(query))
	}()
	synctest.Wait()
	return func() (string, error) {
		synctest.Wait()
		select {
		case <-done:
			return string(answer), err
		default:
			return "pending", nil
		}
	}
}

// batch returns the batch with a sequence number. It has one command, whose answer has that number as its code.
func batch(seq uint64) []byte { return testkit.BatchEntry(testStream, seq, seq) }

// journal records calls from any goroutine.
type journal struct {
	mu    sync.Mutex
	calls []string
}

func (j *journal) add(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls = append(j.calls, fmt.Sprintf(format, args...))
}

// take returns the calls since the last take.
func (j *journal) take() string {
	synctest.Wait()
	j.mu.Lock()
	defer j.mu.Unlock()
	calls := j.calls
	j.calls = nil
	return strings.Join(calls, ", ")
}

// fakeClientLog is the log of the proxy.
type fakeClientLog struct {
	journal
	done chan struct{}

	stateMu  sync.Mutex // guards below
	answered uint64
	term     context.Context
	endTerm  context.CancelFunc
}

func (l *fakeClientLog) Poke()                         {}
func (l *fakeClientLog) Sharer() logapi.Sharer         { return proxyMachine{journal: &l.journal} }
func (l *fakeClientLog) Done() <-chan struct{}         { return l.done }
func (l *fakeClientLog) CatchUp(context.Context) error { return nil }

func (l *fakeClientLog) StreamPosition() (stream, answered uint64) {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	return testStream, l.answered
}

func (l *fakeClientLog) Answer(seq uint64, encoded []byte) {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	l.answered = seq
	in := wire.NewReader(encoded)
	in.Uvarint() // skip the number of answers
	l.add("batch %d has code %d", seq, in.Uvarint())
}

func (l *fakeClientLog) HeardHost(_, gap uint64, _ bool) {
	if gap != 0 {
		l.add("gap in attempt %d", gap-1)
	}
}

func (l *fakeClientLog) TermContext() context.Context {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	return l.term
}

func (l *fakeClientLog) EndTerm() {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	if l.endTerm != nil {
		l.endTerm()
	}
	l.term, l.endTerm = context.WithCancel(context.Background())
}

// proxyMachine is the machine of the proxy.
type proxyMachine struct {
	logapi.Sharer
	journal *journal
}

func (proxyMachine) Visit()          {}
func (proxyMachine) Session() uint32 { return 1 }
func (m proxyMachine) Host()         { m.journal.add("machine hosts") }

func (m proxyMachine) Receive(events []byte) error {
	m.journal.add("%s", events)
	return nil
}

// fakeHost is a node with a replica. It is the ServerLog of its server, and the observer of its replica.
type fakeHost struct {
	fsm.Observer // the methods that these tests do not reach
	journal
	node    uint64
	ctx     context.Context
	cancel  context.CancelFunc
	pool    *Pool
	server  *Server // nil if the node is no host
	replica *fsm.Replica
}

func newFakeHost(t *testing.T, node uint64) *fakeHost {
	h := &fakeHost{node: node}
	h.ctx, h.cancel = context.WithCancel(t.Context())
	h.pool = NewPool(Env{
		NodeID: node, Timing: testTiming, Stopper: stopper.New(), Cluster: placedCluster(node),
		Server: func(uint64) *Server { return h.server },
		Client: func(uint64) *Client { return nil },
	})
	h.replica = fsm.New(testGroup, enginetest.NewMachine(), h, fsm.Env{})
	h.server = h.pool.NewServer(testGroup, h.replica, h)
	return h
}

func (h *fakeHost) Applied(stream, seq uint64, entries []logapi.Entry) {
	h.server.KeepAnswers(stream, seq, entries)
}

func (h *fakeHost) Began(stream uint64)               { h.server.StreamBegan(stream) }
func (h *fakeHost) Gap(stream uint64, attempt uint32) { h.server.NoteGap(stream, attempt) }
func (h *fakeHost) LedBy() (leader, term uint64)      { return 3, testTerm }
func (h *fakeHost) Proxied() bool                     { return false }
func (h *fakeHost) Sharer() logapi.Sharer             { return hostMachine{host: h} }
func (h *fakeHost) CatchUp(context.Context) error     { return nil }
func (h *fakeHost) ProposeForProxy(entry []byte) {
	h.add("proposes %d", raftentry.ParseHeader(entry).Seq)
}

// hostMachine is the machine of a host. It answers the query "block" only when that is cancelled.
type hostMachine struct {
	logapi.Sharer
	host *fakeHost
}

func (m hostMachine) Feed(uint32, func()) logapi.Feed { return hostFeed{host: m.host} }

func (m hostMachine) Answer(ctx context.Context, query []byte) ([]byte, error) {
	if string(query) == "block" {
		<-ctx.Done()
		m.host.add("query cancelled")
	}
	return fmt.Appendf(nil, "%s at node %d", query, m.host.node), nil
}

// hostFeed has events whenever a batch is answered.
type hostFeed struct{ host *fakeHost }

func (f hostFeed) Close() { f.host.add("feed closed") }

func (f hostFeed) Take(always bool) func([]byte) []byte {
	if !always {
		return nil
	}
	return func(dst []byte) []byte { return fmt.Appendf(dst, "events of node %d", f.host.node) }
}

// placedCluster returns what a host knows of its cluster.
func placedCluster(node uint64) *clustermap.Map {
	cluster := clustermap.New(node, "", nil, new(peers.Table))
	cluster.SetTable(&membership.Table{Version: 1, Replicas: 3, Members: []membership.Member{{Node: node}}})
	return cluster
}
