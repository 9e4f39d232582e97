package replicate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/enginetest"
)

// Goal: where all nodes propose, each command that was accepted is applied once, in the order of its node, and its proposer hears so,
// whoever leads and whatever is lost. Method: entries fed by hand; a log stepped by hand; and three nodes that all propose while the
// leader moves, is closed, or proposals go astray.

func TestStreams(t *testing.T) {
	f := newFeed(t)
	step := func(what string, want []uint64, payloads ...[]byte) {
		t.Helper()
		if got := f.update(payloads...); !slices.Equal(got, want) {
			t.Fatalf("%s: verdicts %v, want %v", what, got, want)
		}
	}
	const applied, repeat, gap, stale = verdictApplied, verdictRepeat, verdictGap, verdictStale
	const a, b, c, other = streamBit | 10, streamBit | 11, streamBit | 12, streamBit | 20
	step("nothing before the beginning", []uint64{stale}, sealed(a, 1, 99))
	step("two nodes begin, one of them twice", []uint64{applied, applied, repeat},
		beginning(a, 0, 1), beginning(other, 0, 2), beginning(a, 0, 1))
	step("each in its own order", []uint64{applied, applied, applied}, sealed(a, 1, 1, 2), sealed(other, 1, 3), sealed(a, 2, 4))
	step("repeats and a gap", []uint64{repeat, gap, applied, applied},
		sealed(a, 1, 1, 2), sealed(a, 4, 98), sealed(a, 3, 5), sealed(a, 4, 6))
	step("a leader comes, which ends no stream", []uint64{applied, applied}, opening(7), sealed(other, 2, 7))
	step("what an earlier process has sent comes late", []uint64{stale, applied, stale, stale, applied},
		beginning(c, b, 1), beginning(b, a, 1), beginning(a, 0, 1), sealed(a, 5, 97), sealed(b, 1, 8))
	step("the stream that was sent too early, again", []uint64{applied, stale, applied},
		beginning(c, b, 1), sealed(b, 2, 96), sealed(c, 1, 9))
	if want := []uint64{1, 2, 3, 4, 5, 6, 7, 8, 9}; !slices.Equal(f.ids(), want) {
		t.Fatalf("applied %v, want %v", f.ids(), want)
	}
	f.bodiesRead()

	g := newFeed(t)
	if err := g.RecoverFromSnapshot(bytes.NewReader(f.snapshotNow()), nil, nil); err != nil {
		t.Fatal(err)
	}
	if g.position != f.position {
		t.Fatalf("restored as %+v, was %+v", g.position, f.position)
	}
	g.index = f.index
	if got := g.update(sealed(c, 1, 9), sealed(c, 2, 10), sealed(other, 3, 11)); !slices.Equal(got, []uint64{repeat, applied, applied}) {
		t.Fatalf("after a snapshot: verdicts %v", got)
	}
	// A flipped bit in the list of streams is noticed.
	damaged := f.snapshotNow()
	damaged[snapshotHeader+20] ^= 1
	if err := newFeed(t).RecoverFromSnapshot(bytes.NewReader(damaged), nil, nil); !errors.Is(err, bourse.ErrStorage) {
		t.Fatalf("damaged: %v", err)
	}
	// There is room for as many nodes as a cluster can have.
	for node := uint64(3); node <= mostStreams; node++ {
		step("more nodes", []uint64{applied}, beginning(streamBit|100+node, 0, node))
	}
	step("one node too many", []uint64{stale}, beginning(streamBit|200, 0, mostStreams+1))
	step("a removed node makes room", []uint64{applied, applied, stale},
		binary.LittleEndian.AppendUint64(bareBatch(batchForgets), 3), beginning(streamBit|200, 0, mostStreams+1),
		beginning(streamBit|201, 0, 3))
}

// snapshotNow returns a snapshot of the state.
func (f *feed) snapshotNow() []byte {
	f.t.Helper()
	captured, err := f.PrepareSnapshot()
	if err != nil {
		f.t.Fatal(err)
	}
	var buf bytes.Buffer
	if err := f.SaveSnapshot(captured, &buf, nil, nil); err != nil {
		f.t.Fatal(err)
	}
	return buf.Bytes()
}

// follow makes another node lead in a term.
func (p *puppet) follow(term uint64) {
	p.node.leader = func(uint64) (uint64, uint64, bool, error) { return 2, term, true, nil }
	p.changes.Add(1)
}

// shared returns a puppet that has begun its stream, while another node leads.
func shared(t *testing.T) *puppet {
	p := newPuppet(t)
	p.follow(5)
	p.node.Share()
	sent := p.look()
	if len(sent) != 1 || parseHeader(sent[0]).kind != batchBegins {
		t.Fatalf("shared, the log sent %d batches", len(sent))
	}
	p.streaming.beginning = nil
	p.commit(sent[0])
	if sent := p.look(); len(sent) > 0 || p.m.Leading() {
		t.Fatalf("%d batches sent, leading: %v", len(sent), p.m.Leading())
	}
	return p
}

func TestStreamOfFollower(t *testing.T) {
	p := shared(t)
	s := newStream(t)
	a, _ := p.put(s, 1)
	b, inB := p.put(s, 2)
	if sent := p.look(); len(sent) > 0 {
		t.Fatalf("%d batches sent for no reason", len(sent))
	}
	// The leader changes: what was under way is lost, without a word.
	p.follow(6)
	again := p.look()
	if len(again) != 2 {
		t.Fatalf("%d batches sent again after a change of the leader, want 2", len(again))
	}
	p.commit(again[0])
	a.ended(t, nil)
	p.commit(inB, again[1]) // both arrive
	b.ended(t, nil)
	if n := p.m.Count(); n != 2 {
		t.Fatalf("%d commands applied", n)
	}

	// Nothing is heard of a batch for long.
	c, _ := p.put(s, 3)
	if sent := p.look(); len(sent) > 0 {
		t.Fatalf("%d batches sent again at once", len(sent))
	}
	p.now = p.now.Add(p.node.timeout())
	sent := p.look()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent again after a long silence, want 1", len(sent))
	}
	p.commit(sent[0])
	c.ended(t, nil)

	// Without a leader, proposals are taken and wait.
	p.node.leader = func(uint64) (uint64, uint64, bool, error) { return 0, 0, false, nil }
	d := &try{of: s, id: 4, number: 4}
	s.open++
	if err := p.Propose(d); err != nil {
		t.Fatal(err)
	}
	if sent := p.look(); len(sent) > 0 {
		t.Fatalf("%d batches sent to nobody", len(sent))
	}
	p.now = p.now.Add(10 * p.node.patience())
	p.look()
	if d.dones > 0 {
		t.Fatalf("done with %v, and nobody can know yet", d.err)
	}
	p.follow(7)
	sent = p.look()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent to the next leader, want 1", len(sent))
	}
	p.commit(sent[0])
	d.ended(t, nil)
}

// A node that leads goes on with its stream when it is deposed, and when it leads again.
func TestStreamOfLeader(t *testing.T) {
	p := shared(t)
	s := newStream(t)
	a, inA := p.put(s, 1)
	p.term = 8
	p.node.leader = func(uint64) (uint64, uint64, bool, error) { return 1, p.term, true, nil }
	sent := p.look()
	if len(sent) != 1 || parseHeader(sent[0]).kind != batchOpens {
		t.Fatalf("elected, the log sent %d batches", len(sent))
	}
	p.commit(sent[0], inA)
	p.look()
	if !p.m.Leading() {
		t.Fatal("no Lead(true)")
	}
	a.ended(t, nil)
	b, inB := p.put(s, 2)
	p.follow(9)
	p.look()
	if p.m.Leading() {
		t.Fatal("no Lead(false)")
	}
	p.commit(opening(9), inB)
	b.ended(t, nil)
}

// The batches of the last epoch are done before the stream begins, so that no command overtakes another.
func TestStreamAfterEpoch(t *testing.T) {
	p := newPuppet(t)
	s := newStream(t)
	p.elect(5)
	a, inA := p.put(s, 1)
	p.node.Share()
	b := &try{of: s, id: 2, number: 2}
	s.open++
	if err := p.Propose(b); err != nil {
		t.Fatal(err)
	}
	if sent := p.look(); len(sent) > 0 {
		t.Fatalf("%d batches sent beside one of the epoch", len(sent))
	}
	p.commit(inA)
	a.ended(t, nil)
	sent := p.look()
	if len(sent) != 1 || parseHeader(sent[0]).kind != batchBegins {
		t.Fatalf("the log sent %d batches, and no beginning", len(sent))
	}
	p.streaming.beginning = nil
	p.commit(sent[0])
	sent = p.look()
	if len(sent) != 1 {
		t.Fatalf("%d batches sent", len(sent))
	}
	p.commit(sent[0])
	b.ended(t, nil)
	if !p.m.Leading() {
		t.Fatal("it leads no more")
	}
}

// What a snapshot jumps over has an unknown outcome. What comes after it is sent again.
func TestStreamSkipped(t *testing.T) {
	p := shared(t)
	s := newStream(t)
	a, inA := p.put(s, 1)
	b, inB := p.put(s, 2)
	f := newFeed(t)
	f.update(beginning(p.stream, 0, 1), inA)
	if err := p.replica.RecoverFromSnapshot(bytes.NewReader(f.snapshotNow()), nil, nil); err != nil {
		t.Fatal(err)
	}
	a.ended(t, bourse.ErrUnknownOutcome)
	if b.dones > 0 {
		t.Fatalf("done with %v, and it is still under way", b.err)
	}
	p.commit(inB)
	b.ended(t, nil)
}

// streamsOfAll has every node propose n numbers, each its own ones, and calls at with the count of the first.
func streamsOfAll(c *cluster, logs []bourse.Log, n int, at func(i int)) []*stream {
	all := make([]*stream, len(logs))
	var running sync.WaitGroup
	for i, l := range logs {
		all[i] = newStream(c.tb)
		all[i].first = uint32(i * n)
		disturb := func(int) {}
		if i == 0 {
			disturb = at
		}
		running.Go(func() { all[i].run(n, 100, func() bourse.Log { return l }, disturb) })
	}
	running.Wait()
	return all
}

// checkAll compares the machines with each other and with what the tries of each node were told. Nothing may be refused.
func checkAll(t *testing.T, streams []*stream, ms ...*enginetest.Machine) {
	t.Helper()
	for _, m := range ms {
		for _, p := range m.Problems() {
			t.Error(p)
		}
		if diff := m.Diff(ms[0]); diff != "" {
			t.Fatalf("replicas differ: %s", diff)
		}
	}
	there := map[uint32]int{}
	last := make([]uint64, len(streams))
	for _, l := range ms[0].Lines() {
		number := uint32(l.ID)
		there[number]++
		of := slices.IndexFunc(streams, func(s *stream) bool { return number > s.first && number <= s.first+uint32(len(s.tries)) })
		if of < 0 || l.ID>>32 <= last[of] {
			t.Fatalf("number %d is out of order", number)
		}
		last[of] = l.ID >> 32
	}
	for i, s := range streams {
		for _, x := range s.tries {
			if x.dones != 1 || x.err != nil || there[x.number] != 1 {
				t.Fatalf("node %d: number %d was done %d times with %v, and is there %d times",
					i+1, x.number, x.dones, x.err, there[x.number])
			}
		}
	}
}

func sharedCluster(t *testing.T) (*cluster, []bourse.Log, []*enginetest.Machine) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		n.Share()
	}
	logs, ms := c.openAll()
	return c, logs, ms
}

// moves moves the leader of shard 1 to the next node.
func (c *cluster) moves() {
	if leader := c.nodes[0].Leader(1); leader != 0 {
		_ = c.nodes[leader-1].MoveLeader(1, leader%3+1)
	}
}

func TestAllPropose(t *testing.T) { simulate(t, testAllPropose) }

func testAllPropose(t *testing.T) {
	c, logs, ms := sharedCluster(t)
	streams := streamsOfAll(c, logs, 3000, func(i int) {
		if i%300 == 299 {
			c.moves()
		}
	})
	until(t, "the nodes agree", func() bool { return ms[0].Count() == ms[1].Count() && ms[1].Count() == ms[2].Count() })
	checkAll(t, streams, ms...)
}

// Batches of all nodes are lost, doubled, delayed and refused on their way into the library.
func TestAllProposeUnreliably(t *testing.T) { simulate(t, testAllProposeUnreliably) }

func testAllProposeUnreliably(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(3, 4))
	for _, n := range c.nodes {
		propose := n.host.Propose
		n.propose = func(cs *client.Session, cmd []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
			mu.Lock()
			what := rnd.IntN(20)
			mu.Unlock()
			switch what {
			case 0: // lost
				//lint:ignore SA1019 an answer that is made up has no other way in
				lost := &dragonboat.RequestState{CompletedC: make(chan dragonboat.RequestResult)} //nolint:staticcheck // likewise
				return lost, nil
			case 1: // arrives twice
				if _, err := propose(cs, cmd, timeout); err != nil {
					return nil, err
				}
			case 2:
				return nil, dragonboat.ErrSystemBusy
			}
			return propose(cs, cmd, timeout)
		}
		n.Share()
	}
	logs, ms := c.openAll()
	streams := streamsOfAll(c, logs, 500, func(i int) {
		if i%100 == 99 {
			c.moves()
		}
	})
	until(t, "the nodes agree", func() bool { return ms[0].Count() == ms[1].Count() && ms[1].Count() == ms[2].Count() })
	checkAll(t, streams, ms...)
}

// The leader goes while the other nodes propose. They notice nothing but a pause.
func TestAllProposeLeaderCrashes(t *testing.T) { simulate(t, testAllProposeLeaderCrashes) }

func testAllProposeLeaderCrashes(t *testing.T) {
	c, logs, ms := sharedCluster(t)
	var down int
	until(t, "a leader", func() bool { down = int(c.nodes[0].Leader(1)) - 1; return down >= 0 })
	up := func(all []bourse.Log) []bourse.Log { return slices.Delete(slices.Clone(all), down, down+1) }
	crashed := make(chan struct{})
	streams := streamsOfAll(c, up(logs), 2000, func(i int) {
		if i == 1000 {
			go func() { // ends when the node is down; waited for below
				c.crash(down)
				close(crashed)
			}()
		}
	})
	<-crashed
	rest := slices.Delete(slices.Clone(ms), down, down+1)
	until(t, "the survivors agree", func() bool { return rest[0].Count() == rest[1].Count() })
	checkAll(t, streams, rest...)

	// It comes back with another stream.
	c.nodes[down] = nil
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	c.nodes[down].Share()
	m := enginetest.NewMachine()
	l, err := c.nodes[down].Open(t.Context(), 1, m)
	if err != nil {
		t.Fatal(err)
	}
	more := newStream(t)
	more.first = 1 << 20
	more.run(100, 10, func() bourse.Log { return l }, func(int) {})
	until(t, "all agree", func() bool { return m.Count() == rest[0].Count() && rest[0].Count() == rest[1].Count() })
	checkAll(t, append(streams, more), append(rest, m)...)
	if n := m.Count(); n != 4100 {
		t.Errorf("%s", fmt.Sprintf("%d commands, want 4100", n))
	}
}
