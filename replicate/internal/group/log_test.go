package group

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/compaction"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/proxy"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/rafthost"
	"github.com/boursemq/bourse/replicate/internal/rounds"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: what a log says of a proposal is true whatever happens to its node in between. Method:
// a log without a Raft group, stepped by hand; the test decides who leads and what the
// group commits.

// steppedLog is a log that the test steps by hand. The test plays Raft: it finds the proposed entries in sent, and calls commit.
type steppedLog struct {
	*Log
	t     *testing.T
	m     *enginetest.Machine
	now   time.Time
	term  uint64   // in which this node leads; 0 if it does not
	sent  [][]byte // proposed to the group and not looked at yet
	index uint64   // of the last entry that was committed
	ahead uint64   // entries that are stored beyond index

	// What Dragonboat answers.
	leader   func(uint64) (leader, term uint64, known bool, err error)
	transfer func(to uint64) error
	read     func(context.Context) error

	free  int64 // bytes of the disk, at the next measurement
	peers *peers.Table
}

// fakeHost stands in for Dragonboat.
type fakeHost struct {
	*rafthost.Host // which has not started
	p              *steppedLog
}

func (h fakeHost) Propose(_ *client.Session, b []byte, _ time.Duration) (*dragonboat.RequestState, error) {
	h.p.sent = append(h.p.sent, bytes.Clone(b))
	return &dragonboat.RequestState{}, nil
}

func (h fakeHost) LeaderOf(groupID uint64) (leader, term uint64, known bool, err error) {
	return h.p.leader(groupID)
}
func (h fakeHost) TransferTo(_, node uint64) error               { return h.p.transfer(node) }
func (h fakeHost) ReadIndex(ctx context.Context, _ uint64) error { return h.p.read(ctx) }
func (h fakeHost) GetRange() (first, last uint64)                { return 1, h.p.index + h.p.ahead }
func (h fakeHost) Term(uint64) (uint64, error)                   { return h.p.term, nil }

// noEvents is a node on which nothing follows the groups.
type noEvents struct{}

func (noEvents) LogOpened()                           {}
func (noEvents) ReplicaChanged()                      {}
func (noEvents) LeaderUpdated(_, _, _ uint64, _ bool) {}
func (noEvents) TableApplied()                        {}
func (noEvents) LayoutChanged()                       {}

const diskBytes = 1 << 30

var threeMembers = map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}

// newSteppedLog returns the log of the metadata group on the only member of a cluster.
func newSteppedLog(t *testing.T) *steppedLog {
	return newSteppedLogOf(t, 1, 1, map[uint64]string{1: "a:1"})
}

func newSteppedLogOf(t *testing.T, node, groupID uint64, members map[uint64]string) *steppedLog {
	p := &steppedLog{t: t, m: enginetest.NewMachine(), now: time.Unix(1, 0), free: diskBytes, peers: new(peers.Table)}
	p.leader = func(uint64) (uint64, uint64, bool, error) {
		if p.term == 0 {
			return 0, 0, false, nil
		}
		return node, p.term, true, nil
	}
	times, stop := timing.Timeouts{RTT: 10 * time.Millisecond}, stopper.New()
	cluster := clustermap.New(node, members[node], members, p.peers)
	host := fakeHost{rafthost.New(node, cluster), p}
	disk := diskspace.New(diskspace.Env{
		NodeID: node, Timing: times, Cluster: cluster, Peers: p.peers, Stopper: stop, Host: host,
		Probe:  func(string) (free, total int64, err error) { return p.free, diskBytes, nil },
		Groups: func() []diskspace.Group { return []diskspace.Group{p.Log} },
	})
	groups := NewRegistry(Env{
		Pacer:  rounds.New(rounds.Env{}),
		NodeID: node, Timing: times, Host: host, Cluster: cluster, Space: disk, Stopper: stop, Events: noEvents{},
		Proxies:    proxy.NewPool(proxy.Env{}),
		Compaction: compaction.New(compaction.Env{SnapshotBytes: 1 << 40, Timing: times, Space: disk}),
	})
	p.Log = newLog(groups, groupID, p.m)
	groups.hosted[groupID] = p.Log
	reader := logReader(host)
	p.reader.Store(&reader)
	disk.Measure()
	return p
}

// snapshotAfter returns the snapshot of another replica that has applied the entries.
func snapshotAfter(t *testing.T, entries ...[]byte) io.Reader {
	r := fsm.New(1, enginetest.NewMachine(), nil, fsm.Env{})
	for i, entry := range entries {
		_, err := r.Update([]sm.Entry{{Index: uint64(i + 1), Cmd: entry}})
		require.NoError(t, err)
	}
	state, err := r.PrepareSnapshot()
	require.NoError(t, err)
	snapshot := new(bytes.Buffer)
	require.NoError(t, r.SaveSnapshot(state, snapshot, nil, nil))
	return snapshot
}

// stepOnce steps the log one RTT later, and returns the entries that it has sent.
func (p *steppedLog) stepOnce() [][]byte {
	p.t.Helper()
	p.now = p.now.Add(p.env.Timing.RTT + 1)
	if _, more := p.step(p.now); !more {
		p.t.Fatal("the log has ended")
	}
	sent := p.sent
	p.sent = nil
	return sent
}

// commit has the group commit entries.
func (p *steppedLog) commit(payloads ...[]byte) {
	p.t.Helper()
	var es []sm.Entry
	for _, b := range payloads {
		p.index++
		es = append(es, sm.Entry{Index: p.index, Cmd: bytes.Clone(b)})
	}
	if _, err := p.replica.Update(es); err != nil {
		p.t.Fatal(err)
	}
	for _, text := range p.m.Problems() {
		p.t.Error(text)
	}
}

// elect makes this node lead in term, up to Lead(true).
func (p *steppedLog) elect(term uint64) {
	p.t.Helper()
	p.term = term
	sent := p.stepOnce()
	if len(sent) != 1 || raftentry.ParseHeader(sent[0]) != (raftentry.Header{Kind: raftentry.KindOpenEpoch, Epoch: term}) {
		p.t.Fatalf("elected, the log sent %d batches", len(sent))
	}
	if p.m.Leading() {
		p.t.Fatal("Lead(true) before the opening was committed")
	}
	if err := p.Propose(&testkit.Try{Of: testkit.NewStream(p.t)}); !errors.Is(err, bourse.ErrNotLeader) {
		p.t.Fatalf("Propose before Lead(true): %v", err)
	}
	p.commit(sent[0])
	p.stepOnce()
	if !p.m.Leading() {
		p.t.Fatal("no Lead(true)")
	}
}

// put proposes a command, and returns its proposal and the batch in which it was sent.
func (p *steppedLog) put(s *testkit.Stream, id uint64) (*testkit.Try, []byte) {
	p.t.Helper()
	t := &testkit.Try{Of: s, ID: id, Number: uint32(id)}
	s.Open++
	if err := p.Propose(t); err != nil {
		p.t.Fatal(err)
	}
	sent := p.stepOnce()
	if len(sent) != 1 {
		p.t.Fatalf("%d batches sent", len(sent))
	}
	return t, sent[0]
}

func TestDeposed(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	b, inB := p.put(s, 2)
	p.term = 0
	p.stepOnce()
	if p.m.Leading() {
		t.Fatal("no Lead(false)")
	}
	if a.Dones+b.Dones > 0 {
		t.Fatalf("done with %v and %v, and nobody can know yet", a.Err, b.Err)
	}
	if err := p.Propose(a); !errors.Is(err, bourse.ErrNotLeader) {
		t.Fatalf("Propose: %v", err)
	}
	p.commit(inA) // by the next leader, which found it in its log
	a.Ended(t, nil)
	p.commit(raftentry.OpenEpoch(7), inB) // too late
	b.Ended(t, bourse.ErrNotLeader)
	if n := p.m.Count(); n != 1 {
		t.Fatalf("%d commands applied", n)
	}

	// The successor's opening is the first that this node hears of it.
	p.elect(8)
	c, _ := p.put(s, 3)
	p.commit(raftentry.OpenEpoch(9))
	if p.m.Leading() {
		t.Fatal("no Lead(false) at the opening of a successor")
	}
	c.Ended(t, bourse.ErrNotLeader)
}

func TestCutOff(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.term = 0
	p.stepOnce()
	p.now = p.now.Add(p.env.Timing.Leaderless() / 2)
	p.stepOnce()
	if a.Dones > 0 {
		t.Fatalf("done early with %v", a.Err)
	}
	p.now = p.now.Add(p.env.Timing.Leaderless())
	p.stepOnce()
	a.Ended(t, bourse.ErrUnknownOutcome)
	p.commit(inA)
	a.Ended(t, bourse.ErrUnknownOutcome)
	if n := p.m.Count(); n != 1 {
		t.Fatalf("%d commands applied", n)
	}

	// Elected again in a later term, it starts from a clean slate.
	p.elect(6)
	b, inB := p.put(s, 2)
	p.commit(inB, inA)
	b.Ended(t, nil)
	if n := p.m.Count(); n != 2 {
		t.Fatalf("%d commands applied", n)
	}
}

// Without a leader for a while there may be an election; for longer, there is no majority. A leader elsewhere, or here, ends that.
func TestNoQuorum(t *testing.T) {
	p := newSteppedLog(t)
	p.elect(5)
	refused := func(noQuorum bool) {
		t.Helper()
		p.stepOnce()
		err := p.Propose(&testkit.Try{Of: testkit.NewStream(t)})
		if !errors.Is(err, bourse.ErrNotLeader) || errors.Is(err, bourse.ErrNoQuorum) != noQuorum {
			t.Fatalf("Propose: %v", err)
		}
	}
	p.term = 0
	refused(false)
	p.now = p.now.Add(p.env.Timing.Leaderless() / 2)
	refused(false)
	if again, _ := p.step(p.now); again > p.env.Timing.Leaderless() {
		t.Fatalf("it looks again after %v only", again)
	}
	p.now = p.now.Add(p.env.Timing.Leaderless())
	refused(true)
	none := p.leader
	p.leader = func(uint64) (uint64, uint64, bool, error) { return 2, 6, true, nil }
	refused(false)
	p.leader = none
	refused(false)
	p.now = p.now.Add(2 * p.env.Timing.Leaderless())
	refused(true)
	p.elect(7)
	p.put(testkit.NewStream(t), 1)
}

// A batch whose attempt has ended is sent again after a pause. If it is applied before that, the batches behind it are still sent, and
// not only when there is something else to do.
func TestSentAfterAPause(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.inFlight[0].result = nil
	if sent := p.stepOnce(); len(sent) > 0 {
		t.Fatalf("%d batches sent at once", len(sent))
	}
	b := &testkit.Try{Of: s, ID: 2, Number: 2}
	s.Open++
	if err := p.Propose(b); err != nil {
		t.Fatal(err)
	}
	p.commit(inA)
	a.Ended(t, nil)
	again, _ := p.step(p.now)
	if len(p.sent) == 0 && again > p.env.Timing.RTT {
		t.Fatalf("it looks again after %v only", again)
	}
	sent := p.stepOnce()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent", len(sent))
	}
	p.commit(sent[0])
	b.Ended(t, nil)
}

func TestSentAgainInOrder(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, _ := p.put(s, 1) // lost
	b, inB := p.put(s, 2)
	c, inC := p.put(s, 3)
	p.commit(inB, inC) // gaps, both
	again := p.stepOnce()
	var seqs []uint64
	for _, x := range again {
		seqs = append(seqs, raftentry.ParseHeader(x).Seq)
	}
	if !slices.Equal(seqs, []uint64{1, 2, 3}) {
		t.Fatalf("sent again: %v", seqs)
	}
	p.commit(inC) // a gap of the first attempt is no reason
	if sent := p.stepOnce(); len(sent) != 0 {
		t.Fatalf("%d batches sent for a gap of an earlier attempt", len(sent))
	}
	p.commit(append(again, again...)...)
	for _, x := range []*testkit.Try{a, b, c} {
		x.Ended(t, nil)
	}
	if n := p.m.Count(); n != 3 {
		t.Fatalf("%d commands applied", n)
	}
}

// A snapshot from the next leader jumps over what was in flight.
func TestSkipped(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.term = 0
	p.stepOnce()
	if err := p.replica.RecoverFromSnapshot(snapshotAfter(t, raftentry.OpenEpoch(5), inA), nil, nil); err != nil {
		t.Fatal(err)
	}
	a.Ended(t, bourse.ErrUnknownOutcome)
	p.commit(inA) // a repeat
	if n := p.m.Count(); n != 1 {
		t.Fatalf("%d commands applied", n)
	}
}

// While the batches in flight leave no room, commands gather in the next, up to its size,
// and a large one travels alone.
func TestBatching(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	var flight [][]byte
	for i := range uint64(raftentry.MaxInFlight) {
		_, b := p.put(s, i+1)
		flight = append(flight, b)
	}
	put := func(id uint64, size int) {
		t.Helper()
		s.Open++
		if err := p.Propose(proposal(enginetest.Command(id, size, false))); err != nil {
			t.Fatal(err)
		}
	}
	for i := range uint64(100) {
		put(100+i, 1000)
	}
	put(300, 1<<20)
	put(301, 1000)
	if sent := p.stepOnce(); len(sent) != 0 {
		t.Fatalf("%d batches sent beyond the limit", len(sent))
	}
	p.commit(flight...)
	var sizes []int
	sent := p.stepOnce()
	for _, b := range sent {
		h := raftentry.ParseHeader(b)
		sizes = append(sizes, int(h.Commands))
		if len(b) > raftentry.MaxBatchBytes && h.Commands > 1 {
			t.Errorf("a batch of %d commands has %d bytes", h.Commands, len(b))
		}
	}
	if want := []int{65, 35, 1, 1}; !slices.Equal(sizes, want) {
		t.Fatalf("commands in the batches: %v, want %v", sizes, want)
	}
	p.commit(sent...)
	if n := p.m.Count(); n != raftentry.MaxInFlight+102 {
		t.Fatalf("%d commands applied", n)
	}
	if err := p.Propose(proposal(make([]byte, raftentry.MaxCommandBytes+1))); !errors.Is(err, bourse.ErrInvalid) {
		t.Fatalf("a command that is too large: %v", err)
	}
	if sent := p.stepOnce(); len(sent) != 0 {
		t.Fatalf("%d batches sent after a refusal", len(sent))
	}
}

// A closing log waits for what is in flight, and then calls the machine no more.
func TestClosing(t *testing.T) {
	p := newSteppedLog(t)
	s := testkit.NewStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.mu.Lock()
	p.closing = true
	p.mu.Unlock()
	p.stepOnce()
	if a.Dones > 0 {
		t.Fatalf("done with %v", a.Err)
	}
	if err := p.Propose(a); !errors.Is(err, bourse.ErrClosed) {
		t.Fatalf("Propose: %v", err)
	}
	p.commit(inA)
	a.Ended(t, nil)
	if _, more := p.step(p.now); more {
		t.Fatal("the log goes on")
	}
	if p.m.Leading() {
		t.Fatal("no Lead(false)")
	}
	p.commit(testkit.BatchEntry(5, 2, 4))
	if n := p.m.Count(); n != 1 {
		t.Fatalf("%d commands applied after Close", n)
	}
}

// A log that has had no leader for long does not wait again when it is closed.
func TestClosingWithoutMajority(t *testing.T) {
	p := newSteppedLog(t)
	p.groups.shared.Store(true)
	p.stepOnce()
	a := &testkit.Try{Of: testkit.NewStream(t)}
	a.Of.Open++
	if err := p.Propose(a); err != nil {
		t.Fatal(err)
	}
	p.now = p.now.Add(p.env.Timing.Leaderless() / 2)
	p.mu.Lock()
	p.closing = true
	p.mu.Unlock()
	p.stepOnce()
	p.now = p.now.Add(p.env.Timing.Leaderless() / 2)
	if _, more := p.step(p.now); more {
		t.Fatal("the log goes on")
	}
	a.Ended(t, bourse.ErrClosed)
}

// proposal is a command that nobody waits for.
type proposal []byte

func (p proposal) AppendTo(dst []byte) []byte { return append(dst, p...) }

func (p proposal) Durable() bool { return true }

func (p proposal) Done(logapi.Answer, error) {}
