package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: whatever happens to leaders and to single proposals, a stream of commands is applied in order, and each command reports its true
// outcome. Method: numbered commands are proposed at whichever node leads, while a fault disturbs them. A refused number is proposed again
// as a new try. At the end the machines of all nodes agree, and the tries are in order. A confirmed try is applied once, a refused one
// never, and one with an unknown outcome at most once.

// openAll opens group 1 on the nodes that are up.
func (c *cluster) openAll() (logs []logapi.Log, ms []*enginetest.Machine) {
	c.tb.Helper()
	for _, n := range c.nodes {
		if n == nil {
			continue
		}
		m := enginetest.NewMachine()
		l, err := n.Open(context.Background(), 1, m)
		if err != nil {
			c.tb.Fatal(err)
		}
		logs = append(logs, l)
		ms = append(ms, m)
	}
	return logs, ms
}

// leading returns the log that accepts proposals, or nil.
func leading(logs []logapi.Log) logapi.Log {
	for _, l := range logs {
		if accepting(l) {
			return l
		}
	}
	return nil
}

// awaitLeader returns the index of a log that has just accepted proposals.
func awaitLeader(t *testing.T, logs []logapi.Log) (i int) {
	t.Helper()
	until(t, "a leader", func() bool { i = indexOf(logs, leading(logs)); return i >= 0 })
	return i
}

func indexOf(logs []logapi.Log, l logapi.Log) int {
	for i, x := range logs {
		if x == l {
			return i
		}
	}
	return -1
}

// crash stops a node without an orderly shutdown, as far as that is possible within one process.
func (c *cluster) crash(i int) {
	partsOf(c.nodes[i]).host.NodeHost().Close()
	_ = c.nodes[i].Close() // ends our side; Dragonboat complains of a second Close
}

func TestLeaderClosedMidStream(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"closed", "crashed"} {
		simulateCase(t, how, func(t *testing.T) {
			c := newCluster(t)
			if err := c.start(); err != nil {
				t.Fatal(err)
			}
			logs, ms := c.openAll()
			const n = 3000
			s := testkit.NewStream(t)
			down := -1
			closed := make(chan error, 1)
			s.Run(n, 200, func() logapi.Log { return leading(logs) }, func(i int) {
				if i != n/2 {
					return
				}
				down = awaitLeader(t, logs)
				go func() { // ends when the node is down; waited for below
					if how == "closed" {
						closed <- c.nodes[down].Close()
					} else {
						c.crash(down)
						closed <- nil
					}
				}()
			})
			if err := <-closed; err != nil {
				t.Fatalf("Close of the leader: %v", err)
			}
			var up []*enginetest.Machine
			for i, m := range ms {
				if i != down {
					up = append(up, m)
				}
			}
			until(t, "the survivors agree", func() bool { return up[0].Count() == up[1].Count() })
			confirmed, refused, unknown := s.Check(up...)
			t.Logf("%d confirmed, %d refused and proposed again, %d unknown", confirmed, refused, unknown)
			if how == "closed" && unknown > 0 {
				t.Errorf("%d outcomes are unknown after an orderly close", unknown)
			}

			c.nodes[down] = nil
			if err := c.start(); err != nil {
				t.Fatal(err)
			}
			m := enginetest.NewMachine()
			if _, err := c.nodes[down].Open(context.Background(), 1, m); err != nil {
				t.Fatal(err)
			}
			until(t, "the restarted node has caught up", func() bool { return m.Hash() == up[0].Hash() })
			s.Check(append(up, m)...)
		})
	}
}

// Two of three nodes go, and the one that is left says so until one of them is back.
func TestMajorityLost(t *testing.T) { simulate(t, testMajorityLost) }

func testMajorityLost(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, _ := c.openAll()
	left := awaitLeader(t, logs)
	for i := range c.nodes {
		if i != left {
			c.crash(i)
			c.nodes[i] = nil
		}
	}
	until(t, "the majority is missed", func() bool {
		return errors.Is(logs[left].(*group.Log).Refusal(), bourse.ErrNoQuorum)
	})
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	back := (left + 1) % 3
	l, err := c.nodes[back].Open(context.Background(), 1, enginetest.NewMachine())
	if err != nil {
		t.Fatal(err)
	}
	until(t, "a leader again", func() bool { return leading([]logapi.Log{logs[left], l}) != nil })
}

// The leadership moves from node to node under load, and nobody is restarted.
func TestLeaderMoves(t *testing.T) { simulate(t, testLeaderMoves) }

func testLeaderMoves(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, ms := c.openAll()
	s := testkit.NewStream(t)
	s.Run(4000, 200, func() logapi.Log { return leading(logs) }, func(i int) {
		if l := leading(logs); i%300 == 299 && l != nil {
			from := indexOf(logs, l)
			_ = c.nodes[from].MoveLeader(1, c.cfgs[(from+1)%3].NodeID)
		}
	})
	until(t, "the nodes agree", func() bool { return ms[0].Count() == ms[1].Count() && ms[1].Count() == ms[2].Count() })
	confirmed, refused, unknown := s.Check(ms...)
	t.Logf("%d confirmed, %d refused and proposed again, %d unknown", confirmed, refused, unknown)
	if unknown > 0 {
		t.Errorf("%d outcomes are unknown, and no node was ever cut off", unknown)
	}
}

// Batches are lost, doubled, delayed and refused on their way into Dragonboat. Nothing of
// that is seen from outside.
func TestUnreliableProposals(t *testing.T) { simulate(t, testUnreliableProposals) }

func testUnreliableProposals(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	did := [5]int{}
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, n := range c.nodes {
		propose := partsOf(n).host.NodeHost().Propose
		interceptProposals(n, func(cs *client.Session, cmd []byte, timeout time.Duration) (*dragonboat.RequestState, error) {
			mu.Lock()
			what := rnd.IntN(20)
			if what < len(did) {
				did[what]++
			}
			mu.Unlock()
			answer := make(chan dragonboat.RequestResult, 1)
			//lint:ignore SA1019 an answer that is made up has no other way in
			lost := &dragonboat.RequestState{CompletedC: answer} //nolint:staticcheck // likewise
			switch what {
			case 0: // lost, and the answer is that nobody knows
				time.AfterFunc(50*time.Millisecond, func() { answer <- dragonboat.RequestResult{} })
				return lost, nil
			case 1: // arrives, and the answer is that nobody knows
				_, err := propose(cs, cmd, timeout)
				time.AfterFunc(20*time.Millisecond, func() { answer <- dragonboat.RequestResult{} })
				return lost, err
			case 2: // arrives twice
				if _, err := propose(cs, cmd, timeout); err != nil {
					return nil, err
				}
			case 3: // refused
				return nil, dragonboat.ErrSystemBusy
			case 4: // arrives again later
				late := append([]byte(nil), cmd...)
				time.AfterFunc(30*time.Millisecond, func() {
					defer func() { _ = recover() }() // the host may be closed
					_, _ = propose(cs, late, timeout)
				})
			}
			return propose(cs, cmd, timeout)
		})
	}
	logs, ms := c.openAll()
	s := testkit.NewStream(t)
	s.Run(4000, 40, func() logapi.Log { return leading(logs) }, func(i int) {
		if l := leading(logs); i == 2000 && l != nil {
			from := indexOf(logs, l)
			_ = c.nodes[from].MoveLeader(1, c.cfgs[(from+1)%3].NodeID)
		}
	})
	until(t, "the nodes agree", func() bool { return ms[0].Count() == ms[1].Count() && ms[1].Count() == ms[2].Count() })
	confirmed, refused, unknown := s.Check(ms...)
	mu.Lock()
	defer mu.Unlock()
	t.Logf("%d confirmed, %d refused and proposed again, %d unknown; lost, unanswered, doubled, busy, late: %v",
		confirmed, refused, unknown, did)
	for i, n := range did {
		if n == 0 {
			t.Errorf("disturbance %d never happened", i)
		}
	}
}
