package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: where all nodes propose, each command that was accepted is applied once, in the order of its node, and its proposer hears so,
// whoever leads and whatever is lost. Method: three nodes that all propose while the leader moves, is closed, or proposals go astray.

// streamsOfAll has every node propose n numbers, each its own ones, and calls at with the count of the first.
func streamsOfAll(c *cluster, logs []logapi.Log, n int, at func(i int)) []*testkit.Stream {
	all := make([]*testkit.Stream, len(logs))
	var running sync.WaitGroup
	for i, l := range logs {
		all[i] = testkit.NewStream(c.tb)
		all[i].First = uint32(i * n)
		disturb := func(int) {}
		if i == 0 {
			disturb = at
		}
		running.Go(func() { all[i].Run(n, 100, func() logapi.Log { return l }, disturb) })
	}
	running.Wait()
	return all
}

// checkAll compares the machines with each other and with what the tries of each node were told. Nothing may be refused.
func checkAll(t *testing.T, streams []*testkit.Stream, ms ...*enginetest.Machine) {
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
		of := slices.IndexFunc(streams, func(s *testkit.Stream) bool { return number > s.First && number <= s.First+uint32(len(s.Tries)) })
		if of < 0 || l.ID>>32 <= last[of] {
			t.Fatalf("number %d is out of order", number)
		}
		last[of] = l.ID >> 32
	}
	for i, s := range streams {
		for _, x := range s.Tries {
			if x.Dones != 1 || x.Err != nil || there[x.Number] != 1 {
				t.Fatalf("node %d: number %d was done %d times with %v, and is there %d times",
					i+1, x.Number, x.Dones, x.Err, there[x.Number])
			}
		}
	}
}

func sharedCluster(t *testing.T) (*cluster, []logapi.Log, []*enginetest.Machine) {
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

// moveLeaderOn moves the leader of group 1 to the next node.
func (c *cluster) moveLeaderOn() {
	if leader := c.nodes[0].Leader(1); leader != 0 {
		_ = c.nodes[leader-1].MoveLeader(1, leader%3+1)
	}
}

func TestAllPropose(t *testing.T) { simulate(t, testAllPropose) }

func testAllPropose(t *testing.T) {
	c, logs, ms := sharedCluster(t)
	streams := streamsOfAll(c, logs, 3000, func(i int) {
		if i%300 == 299 {
			c.moveLeaderOn()
		}
	})
	until(t, "the nodes agree", func() bool { return ms[0].Count() == ms[1].Count() && ms[1].Count() == ms[2].Count() })
	checkAll(t, streams, ms...)
}

// Batches of all nodes are lost, doubled, delayed and refused on their way into Dragonboat.
func TestAllProposeUnreliably(t *testing.T) { simulate(t, testAllProposeUnreliably) }

func testAllProposeUnreliably(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(3, 4))
	for _, n := range c.nodes {
		propose := partsOf(n).host.NodeHost().Propose
		interceptProposals(n, func(cs *client.Session, cmd []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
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
		})
		n.Share()
	}
	logs, ms := c.openAll()
	streams := streamsOfAll(c, logs, 500, func(i int) {
		if i%100 == 99 {
			c.moveLeaderOn()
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
	up := func(all []logapi.Log) []logapi.Log { return slices.Delete(slices.Clone(all), down, down+1) }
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
	more := testkit.NewStream(t)
	more.First = 1 << 20
	more.Run(100, 10, func() logapi.Log { return l }, func(int) {})
	until(t, "all agree", func() bool { return m.Count() == rest[0].Count() && rest[0].Count() == rest[1].Count() })
	checkAll(t, append(streams, more), append(rest, m)...)
	if n := m.Count(); n != 4100 {
		t.Errorf("%s", fmt.Sprintf("%d commands, want 4100", n))
	}
}
